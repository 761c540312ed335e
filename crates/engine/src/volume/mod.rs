//! The engine for databases that trine knows only from a description. This module contains the description,
//! the database's processes, and the replicated volume that holds the database's files.
//!
//! | file | content |
//! |---|---|
//! | `table.rs` | the table `[database]` of trine.toml, and the rules for its values |
//! | `template.rs` | texts with placeholders |
//! | `preset.rs`, `presets/` | the descriptions that are part of trine: short files with the same table |
//! | `spec.rs` | the description resolved on one node: programs, arguments, files, checks |
//! | `resolve.rs`, `placeholders.rs` | resolve the description; the values of the placeholders on a node |
//! | `program.rs` | finds programs |
//! | `fingerprint.rs` | the fingerprint of the database's program that a node would start |
//! | `run.rs` | runs a program to its end, with a deadline; makes the initial data |
//! | `checks.rs` | checks whether the database answers |
//! | `container/` | databases in containers |
//! | `engine.rs` | the [`crate::Engine`]: a copy of the volume, and on the primary the database |
//! | `config.rs` | the engine's configuration |
//! | `state.rs` | the engine's state: opens, seals and closes the volume |
//! | `primary.rs`, `standby.rs`, `inspect.rs` | the engine on a primary; on a standby; its inspection |
//! | `log_receiver.rs`, `mounted_database.rs` | a standby's replication; the primary's mount and database |
//! | `measure.rs` | the figures for the metrics |
//! | `writer_probe.rs` | the client that checks whether a writer endpoint serves |
//! | `verify.rs` | the primary compares the copies with each other |
//! | `kept_data.rs` | saves what only this node's copy has, before a rewind or a rebuild |
//! | `backup.rs`, `restore.rs` | the log and the snapshots for the store; the first copy from the store |
//! | `replica/` | a read replica: the database on views of a copy that follows the store |
//! | `paths.rs` | the folders of the volume |
//! | `process.rs` | the database's processes: starts them under a guard, checks and stops them |

mod backup;
mod checks;
mod config;
mod container;
mod container_spec;
mod engine;
mod fingerprint;
mod inspect;
mod kept_data;
mod log_receiver;
mod measure;
mod mounted_database;
mod paths;
mod placeholders;
mod preset;
mod primary;
mod process;
mod program;
mod replica;
mod resolve;
mod restore;
mod run;
mod spec;
mod standby;
mod state;
mod table;
mod template;
mod verify;
mod writer_probe;

pub use crate::container_error::ContainerError;
pub use checks::{CheckAnswer, CheckError};
pub use config::VolumeConfig;
pub use container::end_containers;
pub use container_spec::ContainerSpec;
pub use engine::VolumeEngine;
pub use placeholders::Placeholders;
pub use preset::{PRESETS, PRESETS_WITH_STORED_PASSWORD, preset};
pub use process::Instance;
pub use spec::{
    Check, CheckMethod, DatabaseSpec, HealthCheck, ListenAddress, Program, ReadyCheck, StopMethod,
};
pub use table::{
    BindMount, DatabaseDescription, DatabaseTable, InvalidValue, PartialDescription, PullPolicy,
    RegistryLogin,
};

#[cfg(test)]
mod tests;
