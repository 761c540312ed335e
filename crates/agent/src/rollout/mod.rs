//! Brings this node to its part of the specification.

mod file_trial;
mod loader;
mod members;
mod moved;
mod peers;
mod trial;

pub use file_trial::{PROVEN_CONFIG_FILE, REFUSAL_FILE};
pub(crate) use file_trial::{fall_back_to_file, judge_file};
pub(crate) use loader::{run_loader, with_stored_specification};
pub(crate) use members::run_members;
pub(crate) use peers::set_peers;
pub(crate) use trial::fall_back;
