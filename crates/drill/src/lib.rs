//! Drills: failures that a person causes on purpose in a real cluster, and what clients notice of them.
//!
//! Clients write rows into a table of their own while the steps of the drill run. After each step, the
//! cluster must become healthy by itself. At the end, every acknowledged row must exist. The command line and
//! the agent run the same drills: [`DrillCluster`] is the cluster as a drill sees it, and a [`DrillObserver`]
//! hears how far the drill is.

mod cluster;
mod drill;
mod error;
mod libpq;
mod moves;
mod mysql;
mod observer;
mod plan;
mod postgres;
mod protocol;
mod redis;
mod report;
mod session;
mod session_error;
mod steps;
mod tls;
mod volume_rows;
mod workload;

pub use cluster::{ActingControl, DrillCluster};
pub use drill::Drill;
pub use error::DrillError;
pub use libpq::LibpqHost;
pub use observer::{DrillObserver, DrillStage};
pub use plan::{CustomFault, DrillOptions, DrillPlan};
pub use protocol::{DrillProtocol, known_database};
pub use session::{DrillDatabase, DrillSession};
pub use session_error::{DrillSessionError, DrillStatementError};
pub use tls::{UriStream, UriTls};
pub use trine_api::{DrillReport, DrillStepResult, VerifiedRows};
pub use volume_rows::{DrillAgent, volume_rows};
pub use workload::remove_table;
