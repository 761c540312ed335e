//! Compares the data of the nodes, and has those rebuilt that differ.

mod context;
mod ddl_check;
mod proving;
mod repair;
mod report;
mod state;
mod task;

pub(crate) use context::Context;
pub(crate) use ddl_check::run_verifier;
pub(crate) use report::{finding, problems};
pub(crate) use task::{comparing_node, request_verification, start_verification, take_over_differences};
