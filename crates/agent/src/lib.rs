//! The agent: the process that runs on each node. Each duty is a task.
//!
//! Each folder has one duty and uses only the folders below it:
//!
//! | folder | duty |
//! |---|---|
//! | `preflight.rs` | checks a node's files without a start |
//! | `agent/` | opens the ports, and starts the tasks |
//! | `shutdown.rs` | ends the tasks and the database; a primary steps down first |
//! | `operations/` | takes the steps of all planned operations while this node leads consensus |
//! | `rollout/` | loads this node's part of the specification |
//! | `slowness/` | compares the speed of the nodes |
//! | `replacement/` | replaces failed and slow volumes, and machines |
//! | `reconciler/` | brings the database to the node's goal |
//! | `peers/` | answers the other nodes |
//! | `notifications/` | tells people and their tools about events and alarms |
//! | `dns/` | the cluster's names in DNS |
//! | `ports.rs` | serves the ports, apart from the other tasks |
//! | `operator/` | handles operator requests, runs drills, and shows the state of the cluster |
//! | `applications/` | sets up the users, databases and extensions of applications |
//! | `rotation/` | brings new passwords, tokens and certificates into force |
//! | `upgrade/` | brings new versions into use |
//! | `replicas/` | registers read replicas, keeps them in the reader's route, and scales them |
//! | `store/` | ships the log to the store, and makes base backups |
//! | `alarms/` | finds and investigates troubles while this node leads consensus |
//! | `endpoints/` | chooses where the endpoints lead, and opens the connections |
//! | `observe/` | inspects the database, the disk and the network; reports to the controller; measures |
//! | `lease/` | renews the primary's lease, and fences the node when the lease is over |
//! | `controller/` | runs the controller while this node leads consensus; handles reformed consensus groups |
//! | `observer.rs` | asks an outside observer before a repair |
//! | `node/` | what the tasks share: handles, channels, this node's vote |
//! | `installed.rs` | asks the installed program whether it would start |
//! | `errors.rs`, `restart.rs` | why an agent ends, or starts anew |
//! | `file_system.rs` | names the device and the mount point of a directory |
//! | `incarnation/` | changes the node's folder for a restore in place |
//! | `disks/` | knows the node's disks by their identity, and prepares new ones |
//!
//! `testing/` contains what the unit tests of these folders share, and `fuzzing.rs` calls the parsers for the
//! fuzzer.

mod agent;
mod alarms;
mod applications;
mod controller;
pub mod disks;
mod dns;
mod endpoints;
mod errors;
mod file_system;
#[doc(hidden)]
pub mod fuzzing;
mod incarnation;
mod installed;
mod lease;
mod node;
mod notifications;
mod observe;
mod observer;
mod operations;
mod operator;
mod peers;
mod ports;
mod preflight;
mod reconciler;
mod replacement;
mod replicas;
mod restart;
mod rollout;
mod rotation;
mod shutdown;
mod site;
mod sizing;
mod slowness;
mod store;
#[cfg(test)]
mod testing;
mod upgrade;

pub use agent::{Machine, OpenEngine, run, start};
pub use controller::prepare_restart;
pub use errors::AgentError;
pub use incarnation::{
    IncarnationSwitch, NodeLock, RestoreOrigin, SwitchError, fit_specification, hand_down, install_copy,
    loaded_specification,
};
pub use installed::InstalledPrograms;
pub use node::{Host, StoreClaim};
pub use observe::make_room;
pub use preflight::preflight;
pub use replacement::unusable_spares;
pub use restart::RestartReason;
pub use rollout::{PROVEN_CONFIG_FILE, REFUSAL_FILE};
pub use site::{SOURCE_FILE, site_in};
pub use store::{CatalogView, REPLACEMENT_INTERVAL, VERIFIER_VERSION, VerifyFolder, used_series};
