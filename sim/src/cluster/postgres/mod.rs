//! The simulated PostgreSQL: its engine, its inspections and its replication.

mod backup;
pub(super) mod engine;
pub(super) mod inspection;
mod major;
pub(super) mod stream;
