//! Changes the members of the cluster, and tells the transport and the database about them.

mod addresses;
mod context;
mod moved;
mod peers;
mod preview;
mod requests;
mod task;

pub(crate) use addresses::run_address_checks;
pub(crate) use context::Context;
pub(crate) use peers::set_peers;
pub(crate) use preview::crowded_zone;
pub(crate) use requests::{change, machine_edit, successor_finding, wanted_members};
pub(crate) use task::run_members;
