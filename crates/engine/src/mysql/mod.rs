//! The engine for MariaDB and MySQL. It uses their own lossless semi-synchronous replication.
//!
//! | file | what |
//! |---|---|
//! | `log_end.rs` | the end of a log as one number, for the protocol |
//! | `dialect/`, `dialect_info.rs` | the differences between MariaDB and MySQL |
//! | `config.rs` | the configuration of the engine |
//! | `settings.rs`, `settings_check.rs` | the settings file, and whether the database accepts it |
//! | `paths.rs`, `binaries.rs` | the node's folders; the database's programs |
//! | `session.rs`, `agent_sessions.rs` | the agent's own connections to the database |
//! | `state.rs` | the engine's state on this node |
//! | `bootstrap.rs`, `adopt.rs` | the first copy, created or adopted |
//! | `private_run.rs` | private runs of the database, which nobody else can reach |
//! | `start.rs`, `stop.rs` | starting and stopping the database |
//! | `seal.rs`, `promote.rs`, `follow.rs`, `copy/` | sealing, promotion, following a primary, new copies |
//! | `replication/` | what the database itself does to follow a primary, and to complete its log |
//! | `accounts.rs`, `maintenance.rs` | the cluster's own accounts; regular maintenance by a primary's agent |
//! | `applier_blockers.rs` | clients' sessions that delay a failover |
//! | `events.rs` | the users' scheduled events |
//! | `epoch_table.rs`, `epochs.rs` | the table of the epochs, and what each node remembers of it |
//! | `errant.rs` | transactions that a standby has written itself |
//! | `standby_sessions.rs` | keeps what clients run on a standby out of its binary log |
//! | `sync.rs` | the sync rule, and the commit that proves it |
//! | `log_reset.rs` | a binary log that somebody has reset |
//! | `kept_log.rs` | before a rebuild: saves the part of the log that the primary does not have |
//! | `standby_registry.rs` | replication through the agents, on the primary |
//! | `receiver_proxy.rs`, `receiver.rs` | the same on a standby |
//! | `tunnel.rs`, `tunnel_messages.rs` | the stream that replication takes between the agents |
//! | `stream.rs`, `acks.rs` | what the agents check on that stream: the log, the acknowledgements |
//! | `foreign_acks.rs` | replicas outside the cluster that acknowledge commits |
//! | `inspect.rs`, `stalled_commit.rs` | inspections; a transaction that holds up all other commits |
//! | `measure.rs`, `last_measurement.rs`, `file_sizes.rs` | the figures for the metrics |
//! | `contents/` | the content of a copy, to compare it with the other copies |
//! | `diagnose.rs`, `variables.rs` | findings for a person |
//! | `long_transactions.rs` | work that a switchover would cut off |
//! | `writer_probe.rs` | the client that checks whether a writer endpoint serves |
//! | `probe_tls.rs` | TLS for this client |
//! | `testing.rs` | an engine for unit tests |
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

mod accounts;
mod acks;
mod adopt;
mod agent_sessions;
mod applier_blockers;
mod binaries;
mod bootstrap;
mod config;
mod contents;
mod copy;
mod diagnose;
pub(crate) mod dialect;
mod dialect_info;
mod engine;
mod epoch_table;
mod epochs;
mod errant;
mod events;
mod file_sizes;
mod follow;
mod foreign_acks;
mod inspect;
mod kept_log;
mod last_measurement;
mod log_end;
mod log_reset;
mod long_transactions;
mod maintenance;
mod measure;
mod paths;
mod private_run;
mod probe_tls;
mod promote;
mod receiver;
mod receiver_proxy;
mod replication;
mod seal;
mod session;
mod settings;
mod settings_check;
mod stalled_commit;
mod standby_registry;
mod standby_sessions;
mod start;
mod state;
mod stop;
pub(crate) mod stream;
mod sync;
#[cfg(test)]
mod testing;
mod tunnel;
mod tunnel_messages;
mod variables;
mod writer_probe;

pub use config::{MysqlConfig, server_id};
pub use dialect::Dialect;
pub use engine::MysqlEngine;
