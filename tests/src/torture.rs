//! Torture tests: random faults from a seed on a real cluster under load, for any length of time, with an
//! exact check of the clients' answers.
//!
//! A [`TorturePlan`] says which faults happen, in which order, on nodes of which role, and for how long.
//! [`faults`] causes and repairs the faults. Meanwhile, [`workload`] writes and reads. [`history`] decides
//! whether a database that loses nothing could have given these answers. [`run`](mod@run) controls the whole
//! test. [`report`] and [`chart`] show the results. Only a few parts depend on the kind of database:
//! [`engine`] lists the databases, [`session`] says how each of them is asked, and [`verify`] runs the
//! database's own check of its data. If the cluster has a store, the run ends with [`restores`].
//! [`effects`] proves that the faults have hurt.

mod applications;
mod changes;
pub mod chart;
pub mod commands;
pub mod effects;
pub mod engine;
pub mod faults;
pub mod foreign_replica;
mod hardware;
pub mod history;
pub mod kind;
pub mod plan;
pub mod record;
pub mod report;
pub mod restores;
pub mod run;
pub mod session;
pub mod user_faults;
pub mod verify;
pub mod workload;

pub use engine::TestedEngine;
pub use hardware::HardwareShare;
pub use kind::{FaultKind, FaultTarget};
pub use plan::{PlannedFault, TorturePlan, TortureStep};
pub use record::{RestoreResult, StepResult, TortureRecord};
pub use run::{RunLimits, run};
