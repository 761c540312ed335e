//! Runs the controller, and handles consensus groups that an operator has reformed.

mod incarnations;
mod member_lists;
mod reform;
mod runner;
#[cfg(test)]
mod tests;

pub(crate) use incarnations::{Greeting, own_greeting, wait_for_majority};
pub(crate) use member_lists::{
    compare_member_list, config_findings, member_list_difference, own_member_list,
};
pub(crate) use reform::{complete_reform, pending_reform, prepare_restart, run_peer_checks};
pub(crate) use runner::run_controller;
