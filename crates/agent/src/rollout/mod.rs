//! Brings the cluster to its specification: the leader takes the steps, and each node loads its part.

mod loader;
mod members;
mod moved;
mod runner;
mod trial;

pub(crate) use loader::{run_loader, with_stored_specification};
pub(crate) use members::{run_members, set_peers};
pub(crate) use runner::run_rollout;
pub(crate) use trial::fall_back;
