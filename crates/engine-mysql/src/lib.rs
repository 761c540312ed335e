//! The engine for MariaDB and MySQL. It uses their own lossless semi-synchronous replication.
//!
//! | file or folder | what |
//! |---|---|
//! | `engine.rs`, `config.rs` | the engine as the agent uses it, and its configuration |
//! | `lifecycle/` | the first copy; starts and stops; the cluster's accounts; regular maintenance |
//! | `failover/` | the seal, the promotion, following a primary; logs that are errant or reset |
//! | `copy/` | new copies |
//! | `backup/` | the log and the base backups for the store; restores |
//! | `replication/` | what the database itself does to follow a primary, and to complete its log |
//! | `memory_tables/` | the rows of MEMORY tables, which a start of the database loses |
//! | `semisync/` | the sync rule; the log and the acknowledgements on their way through the agents |
//! | `observe/` | inspections, metrics, and work that holds up commits or a switchover |
//! | `contents/` | the content of a copy, to compare it with the other copies |
//! | `diagnose.rs`, `variables.rs`, `move_checks.rs` | findings for a person |
//! | `writer_probe.rs`, `probe_tls.rs` | the client that checks whether a writer endpoint serves |
//! | `client_login.rs`, `client_accounts.rs`, `socket_tls.rs` | accounts' rules by host and TLS |
//! | `session_moves.rs` | what an endpoint needs to move a session, and only the agent can read |
//! | `dialect/`, `dialect_info.rs` | the differences between MariaDB and MySQL |
//! | `binlog_format.rs`, `binlog_reader.rs` | the numbers of the binary log's format; its one reader |
//! | `damage.rs` | what is known of damage in the copy |
//! | `state.rs`, `ddl_state.rs` | the engine's state on this node; the part of it about new DDL |
//! | `settings.rs`, `paths.rs`, `binaries.rs` | the settings file; the node's folders; the programs |
//! | `session.rs`, `agent_sessions.rs` | the agent's own connections to the database |
//! | `epoch_table.rs`, `log_end.rs` | the table of the epochs; the end of a log as one number |
//! | `standby_registry.rs`, `receiver_proxy.rs`, `tunnel_messages.rs` | the state of `semisync/` |
//! | `last_measurement.rs`, `file_sizes.rs` | the state of `observe/` |
//! | `testing.rs`, `fuzzing.rs` | an engine for unit tests; the parsers for the fuzzer |
//!
//! Most files add methods to the engine's state (`Mysql` in `state.rs`). The files that the state itself
//! imports, such as `session.rs` and `dialect/`, must not import the state.
//!
//! The databases of two nodes never connect to each other directly. A standby's receiver connects to its own
//! agent, and the agents forward the connection to the primary's database. This has three advantages:
//!
//! - Only members get the log.
//! - The standby's own agent cuts replication, and sees that it is cut.
//! - The primary's agent decides whose acknowledgements count: only those of standbys in the sync rule. The
//!   database itself has no setting for this.

mod agent_sessions;
mod applications;
mod backup;
mod binaries;
mod binlog_format;
mod binlog_reader;
mod client_accounts;
mod client_kill;
mod client_login;
mod config;
mod contents;
mod copy;
mod damage;
mod ddl_state;
mod diagnose;
mod dialect;
mod dialect_info;
mod engine;
mod epoch_table;
mod failover;
mod file_sizes;
#[doc(hidden)]
pub mod fuzzing;
mod last_measurement;
mod lifecycle;
mod log_end;
mod memory_tables;
pub mod move_checks;
mod observe;
mod paths;
mod probe_tls;
mod receiver_proxy;
mod relay_flush;
mod replication;
mod semisync;
mod session;
mod session_moves;
mod settings;
mod socket_tls;
mod standby_registry;
mod state;
#[cfg(test)]
mod testing;
mod tunnel_messages;
mod variables;
mod writer_probe;

pub use binaries::installed_server;
pub use config::{MysqlConfig, server_id};
pub use dialect::Dialect;
pub use engine::MysqlEngine;
pub use lifecycle::apparmor::apparmor_advice;
pub use lifecycle::events::in_event_charset;
