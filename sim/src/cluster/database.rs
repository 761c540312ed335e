//! The state of a simulated database: its log, how much of the log is on disk, its upstream, and what makes
//! PostgreSQL difficult. `semi` contains the additional state of MariaDB and MySQL.

use std::collections::BTreeMap;

use tokio::sync::watch;
use trine_engine_core::{CopyId, CopyState, EpochHistory, Fork, Inspection, ProcessState, Role};
use trine_protocol::{Epoch, NodeName, Position, SyncSetting};

use super::entry::{Entry, EntryKind};
use super::parameters::Parameters;
use super::receiver::Receiver;
use super::semisync_state::SemiSyncState;

/// The timeline of a copy that no epoch has written to.
pub(super) const FIRST: u64 = 1;

/// A client that receives a primary's log and acknowledges commits, although the client is not a member of
/// the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ForeignReceiver {
    Absent,
    /// No inspection has seen the client yet.
    New,
    /// An inspection has not ended the client's connection.
    Overlooked,
}

/// The database of one node.
#[derive(Debug)]
pub(super) struct Database {
    pub(super) copy: CopyState,
    /// The identity of the data. `None`: the database has no data.
    pub(super) id: Option<u64>,
    /// The identity of the copy that a major upgrade has made beside this one.
    pub(super) converted_id: Option<u64>,
    /// The password that the agent has last handed to its engine.
    pub(super) app_password: String,
    pub(super) log: Vec<Entry>,
    /// Whether the data is not what the log says.
    pub(super) is_rotten: bool,
    /// The number of records that are certain to survive a power loss.
    pub(super) flushed: usize,
    /// The number of records that a standby shows to readers.
    pub(super) replayed: usize,
    pub(super) process: watch::Sender<ProcessState>,
    /// Increases with each start. Operations that began before the last start are void.
    pub(super) run_id: u64,
    pub(super) role: Role,
    /// On a primary: its epoch. The next field is the length of its log at the promotion.
    pub(super) epoch: u64,
    pub(super) base: usize,
    /// The sync settings that some sessions may still use. The last one is the newest.
    pub(super) settings: Vec<SyncSetting>,
    /// On a primary: the standbys that receive its log, and how many records each has on disk.
    pub(super) confirmed: BTreeMap<usize, usize>,
    /// The number of records that clients have been told are committed.
    pub(super) released: usize,
    /// The number of records that are visible because somebody has cancelled a wait. PostgreSQL can't undo
    /// such a commit.
    pub(super) cancelled: usize,
    /// How far the database has left a trace of this. A foreign receiver or a reset of the log leaves none.
    pub(super) traced: usize,
    pub(super) receiver: Option<Receiver>,
    /// When the guard kills the database, by the machine's clock.
    pub(super) guard_deadline: Option<u64>,
    pub(super) next_flush: u64,
    /// The longest duration of a sync, in milliseconds.
    pub(super) slow_flush: u64,
    pub(super) next_replay: u64,
    pub(super) last_answer: u64,
    /// Whether the database accepts no more requests, because it is stopping.
    pub(super) stopping: bool,
    /// Whether a reader has a transaction open that blocks the replay. The reader ends with the process.
    pub(super) blocking_reader: bool,
    /// On a primary: the foreign receiver, which ends with the process.
    pub(super) foreign_receiver: ForeignReceiver,
    pub(super) parameters: Parameters,
    pub(super) faults: DatabaseFaults,
    pub(super) semi: SemiSyncState,
}

/// The present faults of a database.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct DatabaseFaults {
    /// The disk or all processes of the database hang.
    pub(super) hung: bool,
    pub(super) slow_replay: bool,
    pub(super) full: bool,
    /// The number of starts that will fail.
    pub(super) failing_starts: u32,
}

impl Database {
    pub(super) fn new() -> Self {
        Self {
            copy: CopyState::Missing,
            id: None,
            converted_id: None,
            app_password: String::new(),
            log: Vec::new(),
            is_rotten: false,
            flushed: 0,
            replayed: 0,
            process: watch::channel(ProcessState::Stopped).0,
            run_id: 0,
            role: Role::Standby,
            epoch: 0,
            base: 0,
            settings: vec![SyncSetting::Wait],
            confirmed: BTreeMap::new(),
            released: 0,
            cancelled: 0,
            traced: 0,
            receiver: None,
            guard_deadline: None,
            next_flush: 0,
            slow_flush: 3,
            next_replay: 0,
            last_answer: 0,
            stopping: false,
            blocking_reader: false,
            foreign_receiver: ForeignReceiver::Absent,
            parameters: Parameters::default(),
            faults: DatabaseFaults::default(),
            semi: SemiSyncState::default(),
        }
    }

    pub(super) fn is_running(&self) -> bool {
        *self.process.borrow() == ProcessState::Running
    }

    /// What all products show alike. Only a database that answers has a role.
    pub(super) fn inspect(&mut self, now: u64) -> Inspection {
        let mut seen = Inspection::of(self.copy, *self.process.borrow());
        seen.identity = self.id.map(CopyId);
        if self.is_running() && self.faults.hung {
            seen.process = ProcessState::Hung;
            seen.silent = std::time::Duration::from_nanos(now.saturating_sub(self.last_answer));
        } else if self.is_running() {
            (self.last_answer, seen.role) = (now, Some(self.role));
        }
        seen
    }

    pub(super) fn is_primary(&self) -> bool {
        self.is_running() && self.role == Role::Primary
    }

    pub(super) fn is_upgraded(&self) -> bool {
        self.log.iter().any(|entry| entry.kind == EntryKind::MajorUpgrade)
    }

    /// Kills the database.
    pub(super) fn kill(&mut self) {
        self.run_id += 1;
        let committed = (self.role == Role::Primary).then(|| self.visible());
        self.semi.process_ended(committed);
        self.receiver = None;
        self.confirmed.clear();
        self.guard_deadline = None;
        self.role = Role::Standby;
        self.cancelled = 0;
        self.traced = 0;
        self.released = 0;
        self.stopping = false;
        self.blocking_reader = false;
        self.foreign_receiver = ForeignReceiver::Absent;
        self.process
            .send_if_modified(|p| std::mem::replace(p, ProcessState::Stopped) != ProcessState::Stopped);
    }

    /// Starts the database as a standby without an upstream. Everything that was written is there, synced or
    /// not.
    pub(super) fn start(&mut self) {
        self.run_id += 1;
        self.role = Role::Standby;
        self.replayed = 0;
        self.settings = vec![SyncSetting::Wait];
        self.process.send_replace(ProcessState::Running);
    }

    /// Simulates a power loss. Of the records that were not synced, `kept` survive.
    pub(super) fn lose_power(&mut self, kept: usize) {
        self.kill();
        self.log.truncate(self.flushed.saturating_add(kept));
        self.flushed = self.log.len();
        self.replayed = self.replayed.min(self.log.len());
    }

    /// Deletes the data.
    pub(super) fn wipe(&mut self) {
        self.kill();
        self.log.clear();
        (self.flushed, self.replayed, self.id) = (0, 0, None);
        self.copy = CopyState::Missing;
        self.semi.reset();
    }

    /// Replaces the data by the log of another database.
    pub(super) fn replace(&mut self, log: Vec<Entry>) {
        self.flushed = log.len();
        self.replayed = 0;
        self.log = log;
        self.copy = CopyState::Complete;
        self.semi.reset();
    }

    /// Returns the newest epoch in the log.
    pub(super) fn timeline(&self) -> u64 {
        timeline(&self.log)
    }

    /// Returns the position after the first `upto` records.
    pub(super) fn position(&self, upto: usize) -> Position {
        let epoch = timeline(self.log.get(..upto).unwrap_or(&self.log));
        Position { epoch: Epoch(epoch), offset: upto as u64 }
    }

    /// Returns the epochs in the log, with the place where each ends.
    pub(super) fn history(&self) -> Vec<Fork> {
        let mut forks = vec![(FIRST, 0)];
        for (at, entry) in self.log.iter().enumerate() {
            if let EntryKind::EpochStart(epoch) = entry.kind {
                forks.push((epoch, at));
            }
        }
        let ends = forks.iter().skip(1).map(|(_, at)| *at as u64);
        forks.iter().zip(ends).map(|((epoch, _), end)| Fork { epoch: Epoch(*epoch), end }).collect()
    }

    /// Returns the reason why this log is not a prefix of a log with that history. `None`: according to the
    /// numbers, it is.
    pub(super) fn divergence_from(&self, upstream: &EpochHistory) -> Option<String> {
        let (own, length) = (Epoch(self.timeline()), self.log.len() as u64);
        match upstream.end_of(own) {
            None => Some(format!("epoch {own} is not in this server's history")),
            Some(_) if own == upstream.epoch && length > upstream.end => {
                Some(format!("{length} is ahead of the WAL flush position {}", upstream.end))
            }
            Some(end) if length > end => {
                Some(format!("it has {length} records, and the other left epoch {own} at {end}"))
            }
            Some(_) => None,
        }
    }

    /// Returns `true` if the first `length` records satisfy this sync setting.
    pub(super) fn is_met(
        &self,
        setting: &SyncSetting,
        length: usize,
        index: impl Fn(&NodeName) -> Option<usize>,
    ) -> bool {
        match setting {
            SyncSetting::Wait => false,
            SyncSetting::Alone => self.flushed >= length,
            SyncSetting::Any { acks, standbys } => {
                let has = |n: &&NodeName| {
                    index(n).and_then(|i| self.confirmed.get(&i)).is_some_and(|flushed| *flushed >= length)
                };
                self.flushed >= length && standbys.iter().filter(has).count() >= *acks
            }
        }
    }

    /// Returns how many records satisfy one of these sync settings, if the first `known` records do.
    pub(super) fn acknowledged_length(
        &self,
        known: usize,
        settings: &[SyncSetting],
        index: impl Fn(&NodeName) -> Option<usize> + Copy,
    ) -> usize {
        let mut length = known;
        while length < self.log.len() && settings.iter().any(|s| self.is_met(s, length + 1, index)) {
            length += 1;
        }
        length
    }

    /// Returns `true` if the standby receives its primary's log.
    pub(super) fn is_streaming(&self) -> bool {
        self.receiver.as_ref().is_some_and(Receiver::is_streaming) || self.semi.is_streaming()
    }

    /// Returns the number of records that a reader sees.
    pub(super) fn visible(&self) -> usize {
        match self.role {
            Role::Standby => self.replayed,
            Role::Primary => self.base.max(self.released).max(self.cancelled).min(self.log.len()),
        }
    }

    /// Returns `true` if readers see records that the standbys may not have, and no trace tells of it.
    pub(super) fn shows_unreplicated(&self) -> bool {
        self.role == Role::Primary && self.cancelled > self.released.max(self.base).max(self.traced)
    }

    /// Returns the length of the list and its last value.
    pub(super) fn list(&self) -> (usize, Option<u64>) {
        let appends = self.log.iter().take(self.visible()).filter_map(|e| match e.kind {
            EntryKind::Append(value) => Some(value),
            _ => None,
        });
        appends.fold((0, None), |(n, _), value| (n + 1, Some(value)))
    }

    /// Returns the value of a register.
    pub(super) fn register(&self, wanted: u64) -> Option<u64> {
        let seen = self.log.iter().take(self.visible()).rev();
        seen.filter_map(|e| match e.kind {
            EntryKind::Write { key, value } if key == wanted => Some(value),
            _ => None,
        })
        .next()
    }
}

pub(super) fn timeline(log: &[Entry]) -> u64 {
    let switch = |e: &Entry| match e.kind {
        EntryKind::EpochStart(epoch) => Some(epoch),
        _ => None,
    };
    log.iter().rev().find_map(switch).unwrap_or(FIRST)
}
