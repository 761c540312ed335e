//! Simulated clusters of real agents. The same seed always gives exactly the same run.
//!
//! The real parts are the agent (with its reconciler, lease, operator requests, controller and endpoints),
//! consensus with its log in redb, the transport with TLS, and the API. The machines below are simulated.
//! [turmoil](https://docs.rs/turmoil) simulates the network and the time, and `machine` the rest.
//! `database` and `postgres` simulate a database with the difficult behaviour of PostgreSQL, and `semisync`
//! with that of MariaDB and MySQL. `machine::entropy` makes all randomness depend on the seed.
//!
//! The modules for the state are at the bottom: `entry`, `receiver`, `semisync_receiver`, `semisync_state`,
//! `database` and `world`, in this order. The modules above add behaviour to `Database` and `World`, and
//! `tick` calls this behaviour in each millisecond.

mod administrator;
mod campaign;
mod checks;
mod client;
mod conditions;
mod database;
mod engine;
mod entry;
mod faults;
mod firewall;
mod foreign_receiver;
mod handle;
mod host;
mod lying_disk;
mod machine;
mod node;
mod operations;
mod operator;
mod parameters;
mod plan;
mod postgres;
mod product;
mod reader;
mod receiver;
mod rewording;
mod runner;
mod semisync;
mod semisync_receiver;
mod semisync_state;
mod session;
mod shrink;
mod simulation;
mod site_plan;
mod sites;
mod storage;
mod tick;
mod trace;
mod world;

pub use campaign::{Campaign, CampaignTotals};
pub use conditions::RunConditions;
pub use firewall::{ClosedPorts, FirewallManner, FirewallRule};
pub use node::Folders;
pub use operations::draw_operations;
pub use plan::{Alteration, Chore, DiskLie, Fault, InjectedBug, Plan, Step, TargetNode};
pub use product::Product;
pub use runner::{PlanRunner, run_from_stdin};
pub use shrink::shrink_plan;
pub use simulation::RunOutcome;
pub use site_plan::{SiteEvent, SitePlan, draw_sites};
