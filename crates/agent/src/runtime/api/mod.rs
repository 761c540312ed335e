//! Answers the API. It passes each request to its feature, and handles those that concern the whole cluster.

mod control;
mod data_loss;
mod doctor;
mod drill;
mod forced_promotion;
mod health;
mod outline;
mod patroni;
mod preview;
mod requests;
mod routine;
mod status;
#[cfg(test)]
mod tests;

pub(crate) use control::NodeControl;
pub(crate) use doctor::{check_disks, missing_addresses, own_findings};
pub(crate) use drill::end_own_database;
pub(crate) use requests::prepare_switchover;
pub(crate) use routine::run_doctor;
#[cfg(test)]
pub(crate) use status::status;
pub(crate) use status::status_source;
