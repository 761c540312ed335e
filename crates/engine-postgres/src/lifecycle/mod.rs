//! The life of a database: its first copy, its starts and stops.

pub(super) mod adopt;
pub(super) mod bootstrap;
pub(super) mod start;
pub(super) mod start_errors;
