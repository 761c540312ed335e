//! What the agent reads from a running database: inspections and metrics.

mod activity;
mod applier_work;
mod flush_time;
pub(super) mod inspect;
pub(super) mod long_transactions;
pub(super) mod measure;
mod pages;
pub(super) mod stalled_commit;
mod supplies;
