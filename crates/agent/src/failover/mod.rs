//! Everything that decides or changes the role of this node's database. Only this folder replicates and
//! fences.

pub(crate) mod controller;
mod crashes;
mod disk_presence;
mod flow_control;
mod history;
mod inspector;
pub(crate) mod lease;
mod position_history;
mod reachability;
pub(crate) mod reconciler;
mod report;
mod shutdown;
mod state;
mod store_log;
mod survivors;
mod switchover;
mod witness;

pub(crate) use crashes::run_crash_reports;
pub(crate) use disk_presence::{known_disks, layout_findings, watch_disks};
#[cfg(test)]
pub(crate) use history::HistoryResponse;
pub(crate) use history::history;
pub(crate) use inspector::run_inspector;
pub(crate) use position_history::PositionHistory;
pub(crate) use reachability::{PROBE_KEY, answer_probe, own_outlook, run_reachability_checks};
pub(crate) use report::link_problems;
pub(crate) use shutdown::shut_down;
pub(crate) use state::Failover;
pub(crate) use store_log::{cancel_catch_up, check_catch_up, compare_with_store, require_store_log};
pub(crate) use survivors::{
    RESPONSE_TIMEOUT, Survivors, own_position, reachable_positions, read_own_position, read_positions,
};
pub(crate) use switchover::{
    DRAIN_TIMEOUT, FORCE_HINT, await_writes, check_successor, check_switchover, delays_stop,
    switchover_blocker,
};
pub(crate) use witness::{adopt_verdict, run_witness};
