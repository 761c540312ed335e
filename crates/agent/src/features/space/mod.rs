//! Watches the free disk space, and removes what is no longer needed.

mod ballast;
mod kept_data;
mod log_holders;
mod monitor;

pub use ballast::make_room;
pub(crate) use kept_data::{KeptEntry, kept_entries, run_kept_data_cleanup};
pub(crate) use log_holders::run_log_trimmer;
pub(crate) use monitor::{lack_of_space, run_disk_space_monitor};
