//! Tests of the engine for PostgreSQL, without agents.

mod administrators;
mod archive;
mod cloning;
mod commit_times;
pub(crate) mod common;
mod connections;
pub(crate) mod contents;
mod copies;
mod epochs;
mod foreign_data;
mod guards;
mod measurements;
mod names;
mod rejoining;
mod replay;
mod roles;
mod sealing;
mod settings;
mod slots;
mod sync_rule;
mod tablespaces;
mod unauthorized_receivers;
