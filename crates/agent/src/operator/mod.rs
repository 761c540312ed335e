//! Handles operator requests, and shows the state of the cluster.

mod availability;
mod certificates;
mod client_tls;
mod control;
mod data_loss;
mod ddl_check;
mod doctor;
mod drill;
mod drill_list;
mod drill_runner;
mod forced_promotion;
mod health;
mod member_preview;
mod members;
mod moves;
mod notifications;
mod outline;
mod patroni;
mod preview;
mod proving;
mod request;
mod restraints;
mod rollout;
mod secrets;
mod session_moves;
mod settings;
mod site;
mod status;
mod store_log;
mod survivors;
mod switchover;
#[cfg(test)]
mod tests;
mod tokens;
mod troubles;
mod upgrade;
mod verify;

pub(crate) use client_tls::with_tls;
pub(crate) use control::NodeControl;
pub(crate) use ddl_check::run_verifier;
pub(crate) use doctor::{check_disks, missing_addresses, own_findings};
pub(crate) use drill::{end_own_database, own_drill_rows};
pub(crate) use drill_runner::{drill_database, run_drills};
pub(crate) use members::machine_edit;
pub(crate) use request::{prepare_switchover, propose};
pub(crate) use secrets::adopt_passwords;
pub(crate) use session_moves::run_move_events;
pub(crate) use settings::{judge_values, own_settings};
pub(crate) use status::status;
pub(crate) use survivors::{own_position, read_own_position};
pub(crate) use switchover::{
    await_writes, check_successor, check_switchover, delays_stop, has_unlogged, reach_successor,
    switchover_blocker, wait_drained, wait_for_successor,
};
pub(crate) use tokens::await_revision;
pub(crate) use verify::{start_verification, take_over_differences};
