//! The life of a database: its first copy, its starts and stops.

pub(super) mod adopt;
pub(super) mod bootstrap;
mod lower;
mod reconfigure;
pub(super) mod start;
pub(super) mod start_errors;
