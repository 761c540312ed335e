//! The changes of a database's role, and what keeps its log fit for them.

pub(super) mod applier_blockers;
pub(super) mod epochs;
pub(super) mod errant;
pub(super) mod follow;
pub(super) mod kept_log;
pub(super) mod log_reset;
pub(super) mod promote;
pub(super) mod seal;
pub(super) mod standby_sessions;
