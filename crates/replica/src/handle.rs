//! What the tasks of a read replica share.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use trine_endpoint::WireProtocol;
use trine_engine_core::ReplicaDatabase;
use trine_platform::{BoxStream, Clock};
use trine_protocol::{ClientOrigin, KillOutcome, KillRequest, Moment, Position};
use trine_store::{LogHistory, LogTail};

use crate::freshness::Freshness;
use crate::{ReplicaCondition, ReplicaPhase, ReplicaSession};

/// The problem of a stale replica that knows no other reason.
const STALE: &str = "the data is older than --max-staleness-ms: the replica is catching up, the store \
    receives no new transaction log, or this machine's clock is ahead";

/// Shows the state of a read replica, and opens its sessions. Clones refer to the same replica.
#[derive(Clone, Debug)]
pub struct ReplicaHandle(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    database: Arc<dyn ReplicaDatabase>,
    wire: WireProtocol,
    clock: Arc<dyn Clock>,
    max_staleness: Option<Duration>,
    facts: Mutex<Facts>,
    forwarded: Arc<AtomicUsize>,
    condition: watch::Sender<ReplicaCondition>,
}

#[derive(Debug, Default)]
struct Facts {
    history: Option<LogHistory>,
    visible: Option<u64>,
    freshness: Freshness,
    problem: Option<String>,
    is_draining: bool,
    /// Ends the forwarded sessions. It is replaced when it is cancelled.
    sessions: CancellationToken,
}

impl ReplicaHandle {
    pub(crate) fn new(
        database: Arc<dyn ReplicaDatabase>,
        wire: WireProtocol,
        clock: Arc<dyn Clock>,
        max_staleness: Option<Duration>,
    ) -> Self {
        let (facts, forwarded, condition) = Default::default();
        Self(Arc::new(Shared { database, wire, clock, max_staleness, facts, forwarded, condition }))
    }

    /// The state of the replica. It is renewed ten times a second.
    #[must_use]
    pub fn condition(&self) -> watch::Receiver<ReplicaCondition> {
        self.0.condition.subscribe()
    }

    /// The first process of the database. `None`: no database runs.
    #[must_use]
    pub fn database_pid(&self) -> Option<u32> {
        self.0.database.pid()
    }

    /// Refuses new sessions from now on. Open sessions stay.
    pub fn drain(&self) {
        self.0.facts.lock().is_draining = true;
    }

    /// Notes that the primary's log ended at `end` at some time after `asked`, which is a moment of this
    /// machine's clock. `end` must be of the replica's series.
    ///
    /// An idle MariaDB, MySQL or volume ships nothing, so only this call keeps its replica from getting
    /// stale. The call also corrects the staleness on a machine whose clock is ahead.
    pub fn confirm_log_end(&self, end: Position, asked: Moment) {
        let mut facts = self.0.facts.lock();
        if facts.history.as_ref().is_some_and(|history| history.contains(end)) {
            facts.freshness.confirm(end.offset, asked);
        }
    }

    /// Connects to the database, for a session that the endpoint of a node forwards. That endpoint checks the
    /// client's login.
    ///
    /// # Errors
    /// The replica takes no sessions now. The error says why.
    pub async fn open_session(&self) -> io::Result<ReplicaSession> {
        self.open_client(ClientOrigin::default()).await
    }

    pub(crate) async fn open_client(&self, origin: ClientOrigin) -> io::Result<ReplicaSession> {
        let cancel = self.0.facts.lock().sessions.child_token();
        Ok(ReplicaSession::new(self.connect(origin).await?, self.0.wire, cancel, self.0.forwarded.clone()))
    }

    pub(crate) async fn kill_session(&self, request: KillRequest) -> io::Result<KillOutcome> {
        self.0.database.kill_session(request).await.map_err(io::Error::other)
    }

    pub(crate) async fn connect(&self, origin: ClientOrigin) -> io::Result<BoxStream> {
        let refusal = {
            let mut facts = self.0.facts.lock();
            let draining = || "this read replica is being stopped".to_owned();
            self.refusal(&mut facts).or(facts.is_draining.then(draining))
        };
        match refusal {
            Some(why) => Err(io::Error::other(why)),
            None => self.0.database.connect(origin).await,
        }
    }

    /// Renews the [`condition`](Self::condition). `own_sessions` are those of the replica's port. If no
    /// session may go on, this method ends the forwarded ones and returns the reason.
    pub(crate) fn publish(&self, own_sessions: usize) -> Option<String> {
        let mut facts = self.0.facts.lock();
        let refusal = self.refusal(&mut facts);
        let phase = match (&refusal, facts.visible) {
            _ if facts.is_draining => ReplicaPhase::Draining,
            (None, _) => ReplicaPhase::Serving,
            (Some(_), None) => ReplicaPhase::Starting,
            (Some(_), Some(_)) => ReplicaPhase::Stale,
        };
        if refusal.is_some() {
            std::mem::take(&mut facts.sessions).cancel();
        }
        let position = facts.history.as_ref().zip(facts.visible);
        let position = position.map(|(log, offset)| Position { epoch: log.epoch_before(offset), offset });
        self.0.condition.send_replace(ReplicaCondition {
            phase,
            position,
            staleness: self.staleness(&mut facts),
            connections: own_sessions + self.0.forwarded.load(Ordering::Relaxed),
            direct_connections: own_sessions,
            problem: self
                .0
                .database
                .problem()
                .or_else(|| facts.problem.clone())
                .or_else(|| (phase == ReplicaPhase::Stale).then(|| STALE.to_owned())),
        });
        refusal
    }

    /// Why no session may use the database now, as a text for clients. They have not logged in, so the text
    /// has no details of the store.
    fn refusal(&self, facts: &mut Facts) -> Option<String> {
        if facts.visible.is_none() {
            return Some("this read replica is starting".to_owned());
        }
        let limit = self.0.max_staleness?;
        let age = match self.staleness(facts) {
            Some(staleness) if staleness <= limit => return None,
            Some(_) => "is",
            None => "may be",
        };
        Some(format!("the data of this read replica {age} more than {} s old", limit.as_secs_f64()))
    }

    fn staleness(&self, facts: &mut Facts) -> Option<Duration> {
        facts.freshness.staleness(facts.visible?, self.0.clock.now())
    }

    /// Takes over the history of `tail`, and its marks from `from` up to `to`.
    pub(crate) fn note_log(&self, tail: &LogTail, from: u64, to: u64) {
        let (mut facts, clock) = (self.0.facts.lock(), &self.0.clock);
        if facts.history.as_ref() != Some(tail.history()) {
            facts.history = Some(tail.history().clone());
        }
        facts.freshness.add_marks(tail.marks(from, to), tail.newest_mark(), (clock.now(), clock.wall_ms()));
    }

    pub(crate) fn set_visible(&self, visible: Option<u64>) {
        self.0.facts.lock().visible = visible;
    }

    /// Ends the sessions, and forgets the log. The next log may have other content at the same offsets.
    pub(crate) fn close(&self) {
        let mut facts = self.0.facts.lock();
        (facts.visible, facts.history, facts.freshness) = (None, None, Freshness::default());
        std::mem::take(&mut facts.sessions).cancel();
    }

    /// Sets what the replica waits for. A new text is logged.
    pub(crate) fn set_problem(&self, problem: Option<String>) {
        let old = std::mem::replace(&mut self.0.facts.lock().problem, problem.clone());
        if let Some(problem) = problem.filter(|new| old.as_ref() != Some(new)) {
            tracing::warn!(problem, "the replica does not follow the transaction log");
        }
    }
}
