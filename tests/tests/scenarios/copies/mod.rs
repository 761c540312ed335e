//! The copies of the data are made, compared and repaired.

mod collations;
pub(crate) mod from_the_store;
mod missing_log;
mod other_engines;
pub(crate) mod semisync_repairs;
mod statements;
mod verify_and_import;
