//! The roles of a database and their changes: seal, promotion, following, rewind and rebuild.

mod admission;
pub(super) mod archive;
pub(super) mod cancelled_waits;
pub(super) mod clone;
pub(super) mod closed;
pub(super) mod early_receiver;
pub(super) mod follow;
pub(super) mod log_start;
pub(super) mod position;
mod prepare_stop;
pub(super) mod promote;
pub(super) mod rejoin;
pub(super) mod seal;
pub(super) mod slots;
mod spare_files;
pub(super) mod subscriptions;
pub(super) mod sync;
pub(super) mod unlogged;
