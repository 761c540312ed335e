//! The engine for databases that trine knows only from a description. This crate contains the replicated
//! volume that holds the database's files. [`trine_description`] has the description and the processes.
//!
//! | file | content |
//! |---|---|
//! | `engine.rs` | the [`trine_engine_core::Engine`]: a copy of the volume, and on the primary the database |
//! | `config.rs` | the engine's configuration |
//! | `state.rs` | the engine's state: opens, seals and closes the volume |
//! | `primary.rs`, `standby.rs`, `inspect.rs` | the engine on a primary; on a standby; its inspection |
//! | `log_receiver.rs`, `mounted_database.rs` | a standby's replication; the primary's mount and database |
//! | `host_name.rs`, `root_attribute.rs` | the host name that belongs to the data; notes in the volume |
//! | `sync_watch.rs` | notices a database that writes and does not sync |
//! | `measure.rs` | the figures for the metrics |
//! | `writer_probe.rs` | the client that checks whether a writer endpoint serves |
//! | `drill_rows.rs` | the rows that a drill keeps in the volume |
//! | `verify.rs` | the primary compares the copies with each other |
//! | `kept_data.rs` | saves what only this node's copy has, before a rewind or a rebuild |
//! | `backup.rs`, `restore.rs` | the log and the snapshots for the store; the first copy from the store |
//! | `missing_log.rs` | the log that the primary no longer has, from the store |
//! | `adoption/` | the first copy from an existing data directory |
//! | `replica/` | a read replica: the database on views of a copy that follows the store |
//! | `paths.rs` | the folders of the volume |

mod adoption;
mod backup;
mod config;
mod drill_rows;
mod engine;
mod host_name;
mod inspect;
mod kept_data;
mod log_receiver;
mod measure;
mod missing_log;
mod mounted_database;
mod opening;
mod paths;
mod primary;
mod replica;
mod restore;
mod root_attribute;
mod standby;
mod state;
mod sync_watch;
mod verify;
mod writer_probe;

pub use config::VolumeConfig;
pub use engine::VolumeEngine;
