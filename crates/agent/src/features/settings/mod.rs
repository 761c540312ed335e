//! Changes the cluster's settings, and brings this node to them.

mod context;
mod draft;
mod file_trial;
pub(crate) mod files;
mod loader;
mod member_history;
mod nodes;
mod plan;
mod requests;
mod restart;
mod sizing;
#[cfg(test)]
mod tests;
mod trial;
mod view;
mod wanted;

pub(crate) use context::Context;
pub use file_trial::{PROVEN_CONFIG_FILE, REFUSAL_FILE};
pub(crate) use file_trial::{fall_back_to_file, judge_file};
pub(crate) use loader::{run_loader, with_stored_specification};
use member_history::MemberHistory;
pub(crate) use nodes::own_settings;
pub(crate) use requests::{change, judge_values, show};
pub(crate) use restart::{cancel_restart, order_restart};
pub(crate) use sizing::{on_this_machine, run_sizing, sizing_finding};
pub(crate) use trial::fall_back;
