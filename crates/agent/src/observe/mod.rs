//! Observes this node, and reports to the controller and to people.

mod availability;
mod ballast;
mod clone_progress;
mod crashes;
mod disk_presence;
mod disk_space;
mod events;
mod flow_control;
mod kept_data;
mod log_holders;
mod metrics;
mod problems;
mod reachability;
mod reporter;
mod sessions;
#[cfg(test)]
mod tests;
mod view_history;
mod witness;

pub(crate) use availability::{MinutesRequest, MonthCollector, minutes_for_peer, run_availability_monitor};
pub use ballast::make_room;
pub(crate) use clone_progress::{clone_finding, run_clone_monitor};
pub(crate) use crashes::run_crash_reports;
pub(crate) use disk_presence::{known_disks, layout_findings, require_disks, watch_disks};
pub(crate) use disk_space::{lack_of_space, run_disk_space_monitor};
pub(crate) use events::{EventsRequest, events_after, events_for_peer, run_event_writer};
pub(crate) use kept_data::{KeptEntry, kept_entries, run_kept_data_cleanup};
pub(crate) use log_holders::run_log_trimmer;
pub(crate) use metrics::run_metrics;
pub(crate) use problems::{claim_finding, expiry_finding, problem_findings, slow_finding, store_finding};
pub(crate) use reachability::{
    PROBE_KEY, answer_probe, check_paths_now, own_outlook, run_reachability_checks,
};
pub(crate) use reporter::{is_readable, is_steady, own_report, run_inspector, run_reporter};
pub(crate) use witness::run_witness;
