//! Runs the controller, and watches who belongs to the consensus group.

mod incarnations;
mod new_vote;
mod reform;
mod runner;
mod second_group;
#[cfg(test)]
mod tests;
mod votes;

pub(crate) use incarnations::{Greeting, own_greeting, wait_for_majority};
pub(crate) use new_vote::{announce_new_vote, awaits_new_vote, give_up_vote, leave_damaged_log};
pub use reform::prepare_restart;
pub(crate) use reform::{complete_reform, pending_reform, run_peer_checks};
pub(crate) use runner::run_controller;
pub(crate) use second_group::own_group;
pub(crate) use votes::{are_votes_settled, vote_finding, vote_problems};
