//! Runs drills, and keeps their results.

mod context;
mod list;
mod queue;
mod records;
mod rows;
mod runner;

pub(crate) use context::Context;
pub(crate) use list::{all_drills, record_drill};
pub(crate) use records::DrillStore;
pub(crate) use rows::{drill_rows, own_drill_rows};
pub(crate) use runner::{check_drill, drill_database, run_drills, start_drill};
