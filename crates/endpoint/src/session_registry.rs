//! The sessions of an endpoint as a whole: the orders that they get before a move, and their answers.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use serde::{Deserialize, Serialize};
use tokio::sync::{Semaphore, watch};
use tokio::time::Instant;
use trine_protocol::Epoch;

use crate::Target;
use crate::counters::BusySessions;
use crate::session_state::{SessionIdentity, SharedAnswers, Unmovable};

/// The number of idle sessions that are captured or restored at a time. Others have clients that wait.
const BACKGROUND_TURNS: usize = 3;
/// The same for those others. Thousands at once would starve the database, and the agent's checks of it.
const URGENT_TURNS: usize = 32;

/// What the agent wants of the sessions, apart from their route.
#[derive(Clone, Debug, Default)]
pub(crate) struct Orders {
    /// Each session is captured once for each new number.
    pub(crate) survey: u64,
    /// Idle sessions leave the primary of this epoch after their capture.
    pub(crate) release: Option<Epoch>,
    /// For that, a session must have made no request for so long.
    pub(crate) idle_time: Duration,
    /// Where the active sessions of this epoch's primary log in after their capture.
    pub(crate) successor: Option<(Epoch, Target)>,
    /// The number of the grace period, in which transactions, cursors and locks may end before a pause
    /// begins. 0: there is none.
    pub(crate) grace: u64,
    /// No pause waits for those that have outlasted the grace period.
    pub(crate) is_grace_over: bool,
    /// The epoch whose pause has been interrupted, and how often.
    pub(crate) interludes: Option<(Epoch, u32)>,
    /// Each session publishes its [`SessionActivity`] for each new number.
    pub(crate) look: u64,
    /// Each session ends after its transaction, once it has made no request for this time.
    pub(crate) closing: Option<Duration>,
    /// For each new number, paused listeners fetch their last notifications.
    pub(crate) settlement: u64,
    /// Sessions leave these databases, and no new ones go there.
    pub(crate) leaving: Vec<Target>,
}

/// Whether a session can move.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SessionVerdict {
    /// The client's address.
    pub client: SocketAddr,
    /// Who the client is.
    pub identity: SessionIdentity,
    /// `None`: the session can move.
    pub obstacle: Option<Unmovable>,
}

/// A session of an endpoint at one database.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PlacedSession {
    /// The client's address.
    pub client: SocketAddr,
    /// Who the client is.
    pub identity: SessionIdentity,
    /// The database's number for the session.
    pub backend: u32,
    /// The number that the session's first database gave it.
    pub first_backend: u32,
}

/// What has become of the sessions that had to leave their database.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MoveCounts {
    /// The sessions that were restored on another database.
    pub moved: u64,
    /// The sessions that are between two databases now.
    pub pending: u64,
    /// The sessions that have ended, by the reason.
    pub ended: BTreeMap<Unmovable, u64>,
}

impl MoveCounts {
    /// What has happened after `earlier`.
    #[must_use]
    pub fn since(&self, earlier: &Self) -> Self {
        let before = |why| earlier.ended.get(why).copied().unwrap_or(0);
        let ended = self.ended.iter().map(|(why, count)| (*why, count.saturating_sub(before(why))));
        Self {
            moved: self.moved.saturating_sub(earlier.moved),
            pending: self.pending,
            ended: ended.filter(|(_, count)| *count > 0).collect(),
        }
    }

    /// Adds the counts of another endpoint.
    pub fn add(&mut self, other: &Self) {
        self.moved = self.moved.saturating_add(other.moved);
        self.pending = self.pending.saturating_add(other.pending);
        for (why, count) in &other.ended {
            let sum = self.ended.entry(*why).or_default();
            *sum = sum.saturating_add(*count);
        }
    }
}

/// Whether the endpoint keeps a session's requests from its database, and what others want of them meanwhile.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Hold {
    Off,
    On,
    Cancelled,
    Killed,
}

/// What a session was doing when it last looked at its orders, and when its client's last request came.
#[derive(Clone, Copy, Debug)]
pub(crate) enum SessionActivity {
    /// The database works on the request.
    Running(Instant),
    /// The session has a transaction, a cursor or a lock, and waits for its client.
    Open(Instant),
    Other,
}

/// What a session that has logged in says about itself.
pub(crate) struct SessionRecord {
    pub(crate) verdict: SessionVerdict,
    /// `None`: the session is between two databases.
    pub(crate) target: Option<Target>,
    /// The survey that the verdict answers, and the last one that the session knows of.
    pub(crate) survey: u64,
    pub(crate) seen_survey: u64,
    /// The last look that the session knows of.
    pub(crate) seen_look: u64,
    pub(crate) activity: SessionActivity,
    /// The session waits for its capture, and not the capture for the session.
    pub(crate) is_resting: bool,
    /// The session is paused until it moves or ends.
    pub(crate) is_parked: bool,
    /// The session can't leave a database that it should leave.
    pub(crate) stays: bool,
    /// The grace period waits for the session.
    pub(crate) is_late: bool,
    /// The session has locked its database, or exported a snapshot, for further sessions of its client.
    pub(crate) leads_dump: bool,
    /// The numbers that the first and the present database have for the session.
    pub(crate) backends: (Option<u32>, Option<u32>),
    /// The last settlement of a listener. `None`: the session is no listener, or can't move.
    pub(crate) settlement: Option<u64>,
    /// PostgreSQL's key for cancel requests, as the client and as the database know it.
    pub(crate) cancel_keys: (Vec<u8>, Vec<u8>),
    /// The endpoint's own number for the session.
    pub(crate) number: Option<u32>,
    pub(crate) hold: watch::Sender<Hold>,
}

impl SessionRecord {
    /// Returns `false` if the session's requests go to its database, which must then do this.
    pub(crate) fn interrupt(&self, how: Hold) -> bool {
        self.hold.send_if_modified(|hold| {
            if *hold != Hold::Off {
                *hold = how.max(*hold);
            }
            *hold != Hold::Off
        })
    }
}

#[derive(Default)]
pub(crate) struct Records {
    next: u64,
    pub(crate) open: BTreeMap<u64, SessionRecord>,
    pub(crate) counts: MoveCounts,
    /// The sessions that a closing endpoint has ended between two transactions.
    pub(crate) closed: usize,
}

pub(crate) struct SessionRegistry {
    pub(crate) orders: watch::Sender<Orders>,
    pub(crate) answers: SharedAnswers,
    /// Counts the logins at the successor that have not ended.
    pub(crate) logins_ahead: BusySessions,
    pub(crate) turns: Arc<Semaphore>,
    pub(crate) urgent_turns: Semaphore,
    records: Mutex<Records>,
}

impl SessionRegistry {
    pub(crate) fn new() -> Self {
        Self {
            orders: watch::Sender::default(),
            answers: SharedAnswers::default(),
            logins_ahead: BusySessions::default(),
            turns: Arc::new(Semaphore::new(BACKGROUND_TURNS)),
            urgent_turns: Semaphore::new(URGENT_TURNS),
            records: Mutex::default(),
        }
    }

    pub(crate) fn records(&self) -> MutexGuard<'_, Records> {
        self.records.lock()
    }

    pub(crate) fn count(&self, is_meant: impl Fn(&SessionRecord) -> bool) -> usize {
        self.records().open.values().filter(|record| is_meant(record)).count()
    }

    pub(crate) fn register(&self, record: SessionRecord) -> RegisteredSession<'_> {
        let mut records = self.records();
        records.next += 1;
        let key = records.next;
        records.open.insert(key, record);
        RegisteredSession { registry: self, key }
    }

    /// The databases of which sessions from this address lead a dump.
    pub(crate) fn dumped_by(&self, client: IpAddr) -> Vec<Target> {
        let records = self.records();
        let leaders = records.open.values().filter(|r| r.leads_dump && r.verdict.client.ip() == client);
        leaders.filter_map(|record| record.target.clone()).collect()
    }

    /// See [`Endpoint::cancel`](crate::Endpoint::cancel).
    pub(crate) fn cancel(&self, key: &[u8]) -> Option<Vec<u8>> {
        let records = self.records();
        let record = records.open.values().find(|record| !key.is_empty() && record.cancel_keys.0 == key)?;
        Some(if record.interrupt(Hold::Cancelled) { Vec::new() } else { record.cancel_keys.1.clone() })
    }

    /// The database's key of the session whose client has got `key`.
    pub(crate) fn find_cancel_key(&self, key: &[u8]) -> Option<Vec<u8>> {
        let records = self.records();
        let mut keys = records.open.values().map(|record| &record.cancel_keys);
        keys.find(|(first, _)| first == key).map(|(_, present)| present.clone())
    }
}

/// Keeps the record of a session until it is dropped.
pub(crate) struct RegisteredSession<'a> {
    registry: &'a SessionRegistry,
    key: u64,
}

impl RegisteredSession<'_> {
    pub(crate) fn update(&self, change: impl FnOnce(&mut SessionRecord)) {
        self.registry.records().open.entry(self.key).and_modify(change);
    }
}

impl Drop for RegisteredSession<'_> {
    fn drop(&mut self) {
        self.registry.records().open.remove(&self.key);
    }
}
