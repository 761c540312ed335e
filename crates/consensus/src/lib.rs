//! Consensus among the voters. openraft and redb keep one small replicated state, behind the trait
//! [`Consensus`].
//!
//! Log entries are on disk (fsync) before a voter acknowledges them. The state is small. Every voter has the
//! state in memory and a snapshot of it on disk. At a start the voter replays the log entries after the
//! snapshot.
//!
//! The voters know each other by random ids, which are stored beside the logs, and never by the names of the
//! nodes. A voter that lost its disk comes back under a new id. So no voter can forget a vote that it gave.

mod backend;
mod change_count;
mod config;
mod consensus;
mod election_gate;
mod errors;
#[doc(hidden)]
pub mod fuzzing;
mod held_entries;
mod join;
mod leader_contact;
mod levels;
mod log;
mod membership_changes;
mod messages;
mod network;
mod observer;
mod raft;
mod runtime;
mod slow_leader;
mod state_machine;
mod store;
mod types;

pub use config::{ConsensusConfig, StartMode};
pub use consensus::Consensus;
pub use errors::{ConsensusError, RaftLogError};
pub use raft::RaftConsensus;
pub use types::{ConsensusStatus, Membership};

/// The files of a [`Disk`](trine_platform::Disk) that hold a voter's log and id. A node without these files
/// comes back as a new voter.
pub const CONSENSUS_FILES: [&str; 3] = [store::LOG_FILE, store::ID_FILE, change_count::COUNT_FILE];
