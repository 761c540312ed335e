//! A read replica: a process without a vote and without membership, whose database follows the store.
//!
//! The replica restores the newest base backup, and then applies each new piece of the log. It needs no node
//! of the cluster, and writes nothing to the store. The work on the database is behind
//! [`trine_engine_core::ReplicaDatabase`].
//!
//! | file | what |
//! |---|---|
//! | `replica.rs` | the steps from the start of the process to its end |
//! | `port.rs` | the replica's own endpoint |
//! | `cluster/` | reports to the nodes, and serves the sessions of their reader endpoints |
//! | `follower.rs` | gives the log to the database, and decides when the copy is replaced |
//! | `copy.rs` | makes a copy from a base backup |
//! | `access.rs` | applies the cluster's rules for clients, and notices new ones |
//! | `series.rs` | finds the series that has replaced this one |
//! | `handle.rs`, `session.rs` | what the tasks share, and the sessions that others forward |
//! | `condition.rs`, `freshness.rs` | the state for people; the staleness, without input or output |
//! | `folder.rs` | the replica's disk |
//!
//! # Invariants
//! - The record on the disk names an offset before the copy gets the log up to it. So the replica knows,
//!   also after a crash, whether a new history lacks something that the copy may have.
//! - The staleness is that of the data which a new session sees. An unknown staleness exceeds each limit.

mod access;
mod cluster;
mod condition;
mod copy;
mod error;
mod folder;
mod follower;
mod freshness;
mod handle;
mod port;
mod replica;
mod series;
mod session;

pub use access::{inherit_access_rules, inherited_parameters};
pub use cluster::{ClusterLink, ClusterLinkError};
pub use condition::{ReplicaCondition, ReplicaPhase};
pub use error::ReplicaError;
pub use folder::ReplicaFolder;
pub use handle::ReplicaHandle;
pub use replica::{Replica, ReplicaSettings};
pub use series::{cluster_id_of, replaces};
pub use session::ReplicaSession;
