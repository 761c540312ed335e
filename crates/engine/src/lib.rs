//! Opens the engine that a configuration names. Code that works with any engine needs only
//! [`trine_engine_core`].

pub mod guard;
mod installed;
mod open;

pub use installed::{installed_database, refuse_unknown_version};
pub use open::{database_spec, engine, engine_in};
