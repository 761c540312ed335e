//! What the agent reads from a running database: inspections, metrics, findings and contents.

mod activity;
pub(super) mod contents;
pub(super) mod damage;
mod ddl;
pub(super) mod diagnose;
pub(super) mod inspect;
pub(super) mod measure;
mod read_offset;
pub(super) mod senders;
pub(super) mod stalled_commit;
mod supplies;
pub(super) mod writer_probe;
