//! Finds the cluster's troubles and investigates them. A trouble that lasts becomes an alarm.
//!
//! The leader of consensus runs the rules of [`trine_protocol::TroubleMonitor`]. When a trouble begins, every
//! node makes its checks at once, and their results become a part of the trouble.

mod checks;
mod context;
mod monitor;
mod restraint_requests;
mod restraints;
#[cfg(test)]
mod tests;
mod troubles;
mod verdict;

pub(crate) use checks::{CheckRequest, own_checks};
pub(crate) use context::Context;
pub(crate) use monitor::run_trouble_monitor;
pub(crate) use restraint_requests::{held_repairs, restrain, warning};
pub(crate) use restraints::run_restraints;
pub(crate) use troubles::{acknowledge, alarms, degrades, find_trouble, troubles};
pub(crate) use verdict::verdict;
