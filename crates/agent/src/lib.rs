//! The agent: the process that runs on each node. Each duty is a task.
//!
//! Each folder uses only those below it:
//!
//! | folder | duty |
//! |---|---|
//! | `runtime/` | starts the tasks, answers the API and the other nodes, and puts the reports together |
//! | `failover/` | leases, elections, and the role of the database. Only this folder replicates and fences |
//! | `features/` | one folder for each feature |
//! | `shared/` | the `Core` that every task has, and the state that several features read |
//! | `incarnation/`, `disks/`, and the single files | the node's directory, its ports and its errors |
//!
//! `testing/` contains what the unit tests of these folders share, and `fuzzing.rs` calls the parsers for the
//! fuzzer.

pub mod disks;
mod errors;
mod failover;
mod features;
mod file_system;
#[doc(hidden)]
pub mod fuzzing;
mod incarnation;
mod installed;
mod ports;
mod restart;
mod runtime;
mod shared;
#[cfg(test)]
mod testing;

pub use errors::AgentError;
pub use failover::controller::prepare_restart;
pub use features::replacement::unusable_spares;
pub use features::settings::{PROVEN_CONFIG_FILE, REFUSAL_FILE};
pub use features::site::{SOURCE_FILE, site_in};
pub use features::space::make_room;
pub use features::store::{CatalogView, REPLACEMENT_INTERVAL, VERIFIER_VERSION, VerifyFolder, used_series};
pub use incarnation::{
    IncarnationSwitch, NodeLock, RestoreOrigin, SwitchError, fit_specification, hand_down, install_copy,
    loaded_specification,
};
pub use installed::InstalledPrograms;
pub use restart::RestartReason;
pub use runtime::{Machine, OpenEngine, preflight, run, start};
pub use shared::{Host, StoreClaim};
