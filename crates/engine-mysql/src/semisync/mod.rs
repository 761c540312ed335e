//! Semi-synchronous replication through the agents: the log, and whose acknowledgements count.

pub(super) mod acks;
mod consumers;
pub(super) mod exported_counter;
pub(super) mod foreign_acks;
pub(super) mod killed_waits;
pub(super) mod receiver;
pub(crate) mod stream;
pub(super) mod sync;
pub(super) mod tunnel;
