//! A database that trine knows only from a description: the description, and the database's processes.
//!
//! The configuration contains a description, and the engine for volumes runs the database.
//!
//! | file | content |
//! |---|---|
//! | `table.rs` | the table `[database]` of trine.toml, and the rules for its values |
//! | `template.rs` | texts with placeholders |
//! | `preset.rs`, `presets/` | the descriptions that are part of trine: short files with the same table |
//! | `spec.rs` | the description resolved on one node: programs, arguments, files, checks |
//! | `resolve.rs`, `placeholders.rs` | resolve the description; the values of the placeholders on a node |
//! | `existing_data.rs` | what the presets need of a data directory that is adopted |
//! | `program.rs` | finds programs |
//! | `fingerprint.rs` | the fingerprint of the database's program that a node would start |
//! | `run.rs` | runs a program to its end, with a deadline; makes the initial data |
//! | `checks.rs` | checks whether the database answers |
//! | `source_address.rs` | the address from which clients' connections reach the database |
//! | `container/` | databases in containers |
//! | `process.rs` | the database's processes: starts them under a guard, checks and stops them |
//! | `container_holder.rs` | the process that stands for a container under the guard |

mod checks;
mod container;
pub mod container_holder;
mod container_spec;
mod existing_data;
mod fingerprint;
mod outside_writes;
mod placeholders;
mod preset;
mod process;
mod program;
mod resolve;
mod run;
mod source_address;
mod spec;
mod table;
mod template;

pub use checks::{CheckAnswer, CheckError, read_answer};
pub use container::end_containers;
pub use container_spec::ContainerSpec;
pub use existing_data::ExistingData;
pub use fingerprint::program_fingerprint;
pub use outside_writes::WrittenFiles;
pub use placeholders::Placeholders;
pub use preset::{PRESETS, PRESETS_WITH_STORED_PASSWORD, preset};
pub use process::{Instance, describe_exit};
pub use run::clear_folder;
pub use spec::{
    Check, CheckMethod, DatabaseSpec, HealthCheck, ListenAddress, Program, ReadyCheck, StopMethod,
};
pub use table::{
    BindMount, DatabaseDescription, DatabaseTable, InvalidValue, PartialDescription, PullPolicy,
    RegistryLogin,
};
pub use trine_engine_core::ContainerError;

#[cfg(test)]
mod tests;
