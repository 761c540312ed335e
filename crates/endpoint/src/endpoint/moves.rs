//! The steps by which the agent moves an endpoint's sessions. The caller limits the time of each.

use std::mem::take;
use std::time::Duration;

use tokio::time::{Instant, sleep, timeout};
use trine_protocol::Epoch;

use super::Endpoint;
use crate::session_registry::{
    Hold, MoveCounts, Orders, PlacedSession, SessionActivity, SessionRecord, SessionVerdict,
};
use crate::{Target, Unmovable, WireProtocol};

/// How long a survey waits for transactions to end, and for the database's answers.
const TRANSACTION_WAIT: Duration = Duration::from_secs(1);
const SURVEY_TIMEOUT: Duration = Duration::from_secs(8);

/// With more sessions than these, their ends would lengthen the primary's stop.
const FEW_SESSIONS: usize = 32;
/// About what the preparation of one session takes. A session that would be back before all are prepared
/// stays: its new login would cost more than its end.
const PREPARE_TIME: Duration = Duration::from_millis(4);

/// How long sessions may take in a pause to say what they are doing. One that is being captured says nothing.
const LOOK_TIMEOUT: Duration = Duration::from_millis(100);

/// A client that has just had an answer is likely to send more, and no pool checks a connection in between.
/// So a closing endpoint waits for a lull of this length in each session, and looks so many times.
const LULL: (Duration, usize) = (Duration::from_millis(100), 20);

async fn until(is_done: impl Fn() -> bool) {
    let mut pause = Duration::from_millis(1);
    while !is_done() {
        sleep(pause).await;
        pause = (pause * 2).min(Duration::from_millis(16));
    }
}

impl Endpoint {
    /// Asks the database what each session at the meant targets holds. All sessions go on unchanged.
    pub async fn survey(&self, is_meant: impl Fn(&Target) -> bool) -> Vec<SessionVerdict> {
        let survey = self.capture_all(None, TRANSACTION_WAIT).await;
        let verdict = |record: &SessionRecord| {
            let obstacle = match record {
                _ if !is_due(record, survey) => record.verdict.obstacle,
                SessionRecord { is_resting: true, .. } => Some(Unmovable::Inspection),
                _ => Some(Unmovable::Busy),
            };
            SessionVerdict { obstacle, ..record.verdict.clone() }
        };
        let records = self.shared.sessions.records();
        records
            .open
            .values()
            .filter(|record| record.target.as_ref().is_none_or(&is_meant))
            .map(verdict)
            .collect()
    }

    /// If PostgreSQL has many sessions, logs the active ones in at the standby that will lead after `epoch`.
    pub async fn log_in_ahead(&self, epoch: Epoch, successor: Target) {
        let sessions = &self.shared.sessions;
        if self.shared.wire == WireProtocol::Postgres && sessions.count(|_| true) > FEW_SESSIONS {
            sessions.orders.send_if_modified(|orders| {
                orders.successor = Some((epoch, successor));
                false
            });
            self.capture_all(None, Duration::ZERO).await;
            let _ = sessions.logins_ahead.watch().wait_for(|pending| *pending == 0).await;
        }
    }

    /// Captures the idle sessions before the pause that ends `epoch`. If there are many, they also leave the
    /// primary. Each of these comes back with its next request, with the next epoch, or after
    /// [`Self::call_off`].
    ///
    /// Also waits for at most `grace` until each transaction, cursor and lock that is
    /// open now has ended. The pause then waits for those that begin later, but not for these. Returns the
    /// number of sessions that still have one.
    pub async fn prepare(&self, epoch: Epoch, grace: Duration) -> usize {
        let (sessions, began) = (&self.shared.sessions, Instant::now());
        let more = u32::try_from(sessions.count(|_| true).saturating_sub(FEW_SESSIONS)).unwrap_or(u32::MAX);
        sessions.orders.send_if_modified(|orders| {
            orders.idle_time = PREPARE_TIME * more;
            (orders.grace, orders.is_grace_over) =
                (if grace.is_zero() { 0 } else { orders.survey + 1 }, false);
            false
        });
        self.capture_all((more > 0).then_some(epoch), Duration::from_millis(20)).await;
        let late = || sessions.count(|record| record.is_late);
        if timeout(grace.saturating_sub(began.elapsed()), until(|| late() == 0)).await.is_ok() {
            return 0;
        }
        sessions.orders.send_modify(|orders| orders.is_grace_over = true);
        late()
    }

    /// Whether a session has a transaction, a cursor or a lock, and has had no request for `time`. In a
    /// pause, its client may be waiting for another session.
    pub async fn has_stalled(&self, time: Duration) -> bool {
        self.look(LOOK_TIMEOUT).await;
        self.shared
            .sessions
            .count(|r| matches!(r.activity, SessionActivity::Open(at) if at.elapsed() >= time))
            > 0
    }

    /// Call this before the route interrupts the pause of `epoch`. Sessions with open transactions then still
    /// stop at their ends.
    pub fn announce_interlude(&self, epoch: Epoch) {
        self.shared.sessions.orders.send_modify(|orders| {
            let before = orders.interludes.filter(|(of, _)| *of == epoch).map_or(0, |(_, count)| count);
            orders.interludes = Some((epoch, before + 1));
        });
    }

    /// The request that has been running for the longest time, with its beginning.
    pub async fn oldest_request(&self) -> Option<(Instant, SessionVerdict)> {
        self.look(SURVEY_TIMEOUT).await;
        let records = self.shared.sessions.records();
        let running = records.open.values().filter_map(|record| match record.activity {
            SessionActivity::Running(at) => Some((at, &record.verdict)),
            _ => None,
        });
        running.min_by_key(|(at, _)| *at).map(|(at, verdict)| (at, verdict.clone()))
    }

    /// Brings the records up to date. Sessions don't write them for each request, which would cost a lock.
    async fn look(&self, limit: Duration) {
        let sessions = &self.shared.sessions;
        sessions.orders.send_modify(|orders| orders.look += 1);
        let look = sessions.orders.borrow().look;
        let is_due = |record: &SessionRecord| record.seen_look < look && record.target.is_some();
        let _ = timeout(limit, until(|| sessions.count(is_due) == 0)).await;
    }

    /// Undoes [`Self::prepare`], [`Self::log_in_ahead`] and [`Self::announce_interlude`].
    pub fn call_off(&self) {
        let undo = |orders: &mut Orders| {
            orders.release.take().is_some()
                | orders.successor.take().is_some()
                | orders.interludes.take().is_some()
                | (take(&mut orders.grace) > 0)
        };
        self.shared.sessions.orders.send_if_modified(undo);
    }

    async fn capture_all(&self, release: Option<Epoch>, patience: Duration) -> u64 {
        let (sessions, began) = (&self.shared.sessions, Instant::now());
        sessions.answers.clear();
        sessions.orders.send_modify(|orders| {
            orders.survey += 1;
            orders.release = release.or(orders.release);
        });
        let survey = sessions.orders.borrow().survey;
        until(|| {
            let waited = began.elapsed();
            let is_awaited = |r: &SessionRecord| {
                is_due(r, survey) && (r.is_resting || r.seen_survey < survey || waited < patience)
            };
            waited > SURVEY_TIMEOUT || sessions.count(is_awaited) == 0
        })
        .await;
        survey
    }

    /// The number of paused sessions that wait for PostgreSQL's notifications, and can move.
    #[must_use]
    pub fn listeners(&self) -> usize {
        self.shared.sessions.count(|record| record.settlement.is_some())
    }

    /// Passes the last notifications to the listeners. Call this when the sessions of all endpoints are
    /// paused. Without it, listeners end.
    pub async fn settle_listeners(&self) {
        let sessions = &self.shared.sessions;
        sessions.orders.send_modify(|orders| orders.settlement += 1);
        let now = sessions.orders.borrow().settlement;
        until(|| sessions.count(|r| r.settlement.is_some_and(|last| last < now || !r.is_parked)) == 0).await;
    }

    /// Moves the sessions of these databases to other targets of the route, each after its transaction. New
    /// sessions avoid these databases.
    pub fn leave(&self, targets: Vec<Target>) {
        let sessions = &self.shared.sessions;
        if sessions.orders.borrow().leaving != targets {
            sessions.answers.clear();
            sessions.orders.send_modify(|orders| orders.leaving = targets);
        }
    }

    /// Waits until each session that can leave `target` has done so.
    pub async fn left(&self, target: &Target) {
        let stays = |record: &SessionRecord| record.stays && record.target.as_ref() == Some(target);
        let is_closed = || self.shared.sessions.orders.borrow().leaving.contains(target);
        until(|| is_closed() && self.sessions_of(target) <= self.shared.sessions.count(stays)).await;
    }

    /// Closes the port, and ends each session after its transaction. Returns when all have ended.
    pub async fn close(&self) {
        let is_empty = || self.shared.loads.counts().is_empty();
        for lull in std::iter::repeat_n(LULL.0, LULL.1) {
            self.shared.sessions.orders.send_modify(|orders| orders.closing = Some(lull));
            if timeout(lull / 2, until(is_empty)).await.is_ok() {
                break;
            }
        }
        self.shared.sessions.orders.send_modify(|orders| orders.closing = Some(Duration::ZERO));
        until(is_empty).await;
    }

    /// The number of sessions that [`Self::close`] has ended, and the number that it still waits for.
    #[must_use]
    pub fn closed_and_left(&self) -> (usize, usize) {
        let records = self.shared.sessions.records();
        (records.closed, records.open.len())
    }

    /// The sessions that have logged in at `target`.
    #[must_use]
    pub fn placed_at(&self, target: &Target) -> Vec<PlacedSession> {
        let placed = |record: &SessionRecord| {
            let SessionVerdict { client, identity, .. } = record.verdict.clone();
            Some(PlacedSession {
                client,
                identity,
                first_backend: record.backends.0?,
                backend: record.backends.1?,
            })
        };
        let records = self.shared.sessions.records();
        records
            .open
            .values()
            .filter(|record| record.target.as_ref() == Some(target))
            .filter_map(placed)
            .collect()
    }

    /// The number of sessions that are connected to `target`.
    #[must_use]
    pub fn sessions_of(&self, target: &Target) -> usize {
        self.shared.loads.counts().get(target).copied().unwrap_or(0)
    }

    /// What has become of the sessions that had to leave their database, since the endpoint's start.
    #[must_use]
    pub fn moves(&self) -> MoveCounts {
        let records = self.shared.sessions.records();
        let pending = records.open.values().filter(|record| record.is_parked || record.target.is_none());
        MoveCounts { pending: pending.count() as u64, ..records.counts.clone() }
    }

    /// Like [`Self::find_cancel_key`], for a cancel request. If the session's requests wait in this endpoint,
    /// they are cancelled here, and the key is empty.
    #[must_use]
    pub fn cancel(&self, key: &[u8]) -> Option<Vec<u8>> {
        self.shared.sessions.cancel(key)
    }

    /// The user of the session that this endpoint has given `number`, if its requests have to wait here.
    #[must_use]
    pub fn held_user(&self, number: u32) -> Option<String> {
        let records = self.shared.sessions.records();
        let held = records.open.values().find(|r| r.number == Some(number) && *r.hold.borrow() != Hold::Off);
        held.map(|record| record.verdict.identity.user.clone())
    }

    /// Ends such a session, or only its requests. Returns `false` if they no longer wait here.
    #[must_use]
    pub fn kill_held(&self, number: u32, only_query: bool) -> bool {
        let how = if only_query { Hold::Cancelled } else { Hold::Killed };
        self.shared.sessions.records().open.values().any(|r| r.number == Some(number) && r.interrupt(how))
    }

    /// The key by which PostgreSQL now knows the session whose client has got `key`.
    #[must_use]
    pub fn find_cancel_key(&self, key: &[u8]) -> Option<Vec<u8>> {
        self.shared.sessions.find_cancel_key(key)
    }
}

fn is_due(record: &SessionRecord, survey: u64) -> bool {
    record.survey < survey && record.target.is_some()
}
