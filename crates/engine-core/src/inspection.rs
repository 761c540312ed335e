//! The state of a database, as an inspection sees it.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use trine_protocol::{CopyState, Moment, NodeName, Position};

use crate::CopyId;

/// The result of [`crate::Observation::inspect`]. The fields about the running database come from the
/// database's answer. They are `None` when it did not answer.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct Inspection {
    /// The state of the copy on disk.
    pub copy: CopyState,
    /// The state of the database's processes.
    pub process: ProcessState,
    /// How long the database has not answered although it should.
    pub silent: Duration,
    /// The role of the running database.
    pub role: Option<Role>,
    /// The process id of the guard.
    pub guard_pid: Option<u32>,
    /// The process id of the database's first process.
    pub database_pid: Option<u32>,
    /// The identity of the data.
    pub identity: Option<CopyId>,
    /// The current timeline. On a primary this is the epoch in which the database was promoted.
    pub timeline: Option<u64>,
    /// The position of the data, as far as known now. Only [`crate::Replication::seal`] returns a position
    /// that decisions may rely on.
    pub position: Option<Position>,
    /// The node that the database is configured to follow.
    pub following: Option<NodeName>,
    /// Whether the standby receives the log.
    pub streaming: bool,
    /// On a standby: the offset up to which the log is durable.
    pub received: Option<u64>,
    /// On a standby: the offset up to which the log is applied.
    pub replayed: Option<u64>,
    /// On a standby: the age of the data that readers see. Zero when the standby streams and has applied
    /// everything that it has received.
    pub lag: Option<Duration>,
    /// On a primary that sends log before it has flushed it: the offset up to which the log is acknowledged.
    #[serde(default)]
    pub committed: Option<u64>,
    /// On a primary: the standbys that receive its log and are not far behind.
    pub standbys: BTreeMap<NodeName, StandbyStatus>,
    /// On a primary: whether other nodes can rewind to it. True once the primary has passed its first
    /// checkpoint in its epoch.
    pub rewind_ready: bool,
    /// On a standby that should stream and does not: the last message of the database about the reason.
    pub receiver_error: Option<String>,
    /// A problem that a person should know now and that no other field shows.
    pub alarm: Option<String>,
    /// Recent events that people should hear of, once each.
    pub notices: Vec<String>,
    /// Whether queries may miss rows, as in tables in memory that are still empty. Readers are led elsewhere
    /// meanwhile.
    #[serde(default)]
    pub lacks_rows: bool,
    /// On a standby: how its collations differ from those that have sorted the indexes.
    #[serde(default)]
    pub other_order: Option<String>,
    /// Why a database that has been starting for a long time does not count as up yet.
    pub not_ready: Option<String>,
    /// The failure of the last health check, for a database that was up before. `None`: the check succeeded.
    pub unwell: Option<String>,
    /// On a primary: how long flow control now delays the answer to each commit.
    #[serde(default)]
    pub flow_delay: Duration,
    /// On a standby that is cut off from its primary: what its applier is still busy with, for people.
    pub applying: Option<String>,
    /// On a primary: the standbys whose promotion would lose a replication slot, with a text for people.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub lacking_slots: BTreeMap<NodeName, String>,
    /// On a standby: whether a reader or a person holds up the replay.
    #[serde(skip)]
    pub is_replay_blocked: bool,
    /// On a standby: when somebody last switched the guard against writes, by the database's clock. What was
    /// written meanwhile may be in no log.
    #[serde(skip)]
    pub unguarded_at: Option<u64>,
    /// On a primary whose offsets count bytes: a number that grows with each writing transaction.
    #[serde(skip)]
    pub transaction_count: Option<u64>,
}

/// The state of the database's processes.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ProcessState {
    /// No process of the database is left.
    Stopped,
    /// The database runs and has not answered yet.
    Starting,
    /// The database runs and answers.
    Running,
    /// The database runs and has answered before, but does not answer now.
    Hung,
}

/// The role of a running database.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Role {
    /// The database applies the log of another node, or is ready to do so.
    Standby,
    /// The database takes writes.
    Primary,
}

/// A standby, as its primary sees it.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct StandbyStatus {
    /// Whether the standby receives the log as it is written. False: the standby is still catching up.
    pub streaming: bool,
    /// The offset up to which the standby has reported the log as durable.
    pub flushed: Option<u64>,
    /// The offset up to which the standby has applied the log.
    pub replayed: Option<u64>,
    /// The recent delay between a commit on the primary and its application on the standby.
    pub replay_lag: Option<Duration>,
}

impl Inspection {
    /// An inspection in which nothing else is known yet.
    #[must_use]
    pub fn of(copy: CopyState, process: ProcessState) -> Self {
        Self {
            copy,
            process,
            silent: Duration::ZERO,
            role: None,
            guard_pid: None,
            database_pid: None,
            identity: None,
            timeline: None,
            position: None,
            following: None,
            streaming: false,
            received: None,
            replayed: None,
            lag: None,
            committed: None,
            standbys: BTreeMap::new(),
            rewind_ready: false,
            receiver_error: None,
            alarm: None,
            notices: Vec::new(),
            lacks_rows: false,
            other_order: None,
            not_ready: None,
            unwell: None,
            flow_delay: Duration::ZERO,
            applying: None,
            lacking_slots: BTreeMap::new(),
            is_replay_blocked: false,
            unguarded_at: None,
            transaction_count: None,
        }
    }

    /// Adds the fields that need no answer of the database. `pids`: the guard's and the database's. A
    /// database that runs and has not answered counts as hung.
    pub fn add_process_state(&mut self, pids: Option<(u32, u32)>, answered: Option<Moment>, now: Moment) {
        if self.process == ProcessState::Running && self.role.is_none() {
            self.process = ProcessState::Hung;
            self.silent = answered.map_or(Duration::ZERO, |a| now.since(a));
        } else {
            // A database that is starting does not answer yet, so this is not a failure.
            self.unwell = None;
        }
        self.guard_pid = pids.map(|(guard, _)| guard);
        self.database_pid = pids.map(|(_, database)| database);
    }
}
