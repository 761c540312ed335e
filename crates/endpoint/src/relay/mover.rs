//! Runs a client's session across databases: captures its state on one, and restores it on the next.

use std::future::poll_fn;
use std::net::SocketAddr;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::sync::SemaphorePermit;
use tokio::time::{sleep, timeout};

use super::held_requests::HeldRequests;
use super::move_plan::{Captured, MovePlan, MoveStep};
use super::{Event, Relay};
use crate::hold::{Arrival, HoldError, WaitingClient};
use crate::keyed_counter::KeyedCount;
use crate::login_ahead::LoginAhead;
use crate::session_end::SessionEnd;
use crate::session_monitor::{Decision, RouteMonitor, SessionMonitor, unless_ended};
use crate::session_refusal::SessionRefusal;
use crate::session_registry::{
    Hold, Orders, RegisteredSession, SessionActivity, SessionRecord, SessionVerdict,
};
use crate::session_state::{DumpStep, MoveError};
use crate::shared::EndpointContext;
use crate::tracker::Tracker;
use crate::unreadable_session::UnreadableSession;
use crate::{Conn, EndpointKind, Target, Unmovable};

/// How long a database may take to end a session that leaves it.
const QUIT_TIMEOUT: Duration = Duration::from_millis(100);

/// Idle sessions leave a new primary to the waiting clients for this time.
const HEAD_START: Duration = Duration::from_millis(100);

/// A session without a request for this time will hardly wait for its login at the next primary.
const ACTIVE_WITHIN: Duration = Duration::from_secs(10);

/// How long a reader waits for a standby that is behind its last one.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(4);

/// A session that has logged in.
pub(crate) struct Mover<'a, 'r> {
    relay: &'a mut Relay<'r>,
    shared: &'a EndpointContext,
    monitor: &'a mut RouteMonitor,
    client: SocketAddr,
    load: Option<KeyedCount<Target>>,
    record: RegisteredSession<'a>,
    plan: MovePlan,
    requests: HeldRequests,
    /// Why a restore has failed.
    failure: Option<Unmovable>,
    /// The number of the client's bytes at which a capture had no turn.
    put_off_at: Option<u64>,
    ahead: Option<LoginAhead>,
}

impl<'a, 'r> Mover<'a, 'r> {
    /// Like [`Relay::run`]. Also says why the session could not move, if it had to.
    pub(crate) async fn run(
        relay: &'a mut Relay<'r>,
        shared: &'a EndpointContext,
        monitor: &'a mut RouteMonitor,
        client: SocketAddr,
        load: KeyedCount<Target>,
    ) -> (SessionEnd, Option<Unmovable>) {
        let requests = HeldRequests::new();
        if shared.kind == EndpointKind::Reader {
            relay.read_at(monitor.target.clone(), requests.hold.clone());
        }
        while relay.login.is_some() {
            if let Event::End(ended) = relay.check_and_forward(monitor).await {
                return (ended, None);
            }
        }
        let identity = relay.tracker.as_ref().map(Tracker::identity).unwrap_or_default();
        let key = relay.tracker.as_ref().map(Tracker::cancel_key).unwrap_or_default();
        let backend = relay.tracker.as_ref().and_then(Tracker::backend_id);
        let plan = MovePlan::new(&monitor.orders.borrow());
        let record = shared.sessions.register(SessionRecord {
            verdict: SessionVerdict { client, identity: identity.clone(), obstacle: None },
            target: Some(monitor.target.clone()),
            survey: plan.survey,
            seen_survey: plan.survey,
            seen_look: 0,
            activity: SessionActivity::Other,
            is_resting: false,
            is_parked: false,
            stays: false,
            is_late: false,
            leads_dump: false,
            backends: (backend, backend),
            settlement: None,
            cancel_keys: (key.clone(), key),
            number: relay.number.as_ref().map(|own| own.number),
            hold: requests.hold.clone(),
        });
        let mut mover = Self {
            relay,
            shared,
            monitor,
            client,
            load: Some(load),
            record,
            plan,
            requests,
            failure: None,
            put_off_at: None,
            ahead: None,
        };
        let ended = loop {
            if let Err(ended) = mover.step().await {
                break ended;
            }
        };
        let Some(why) = mover.reason(ended) else { return (ended, None) };
        *shared.sessions.records().counts.ended.entry(why).or_default() += 1;
        if matches!(why, Unmovable::Unplanned | Unmovable::Disabled | Unmovable::Protocol) {
            return (ended, None);
        }
        tracing::info!(endpoint = %shared.kind, %client, ?identity, why = why.text(), "a session can't move");
        (ended, Some(why))
    }

    /// Why the session has not moved. `None`: it has ended for another reason than the loss of its database.
    fn reason(&self, ended: SessionEnd) -> Option<Unmovable> {
        let why = self.failure.or(self.plan.obstacle(self.relay.up.sent)).unwrap_or(Unmovable::Busy);
        let why = if why == Unmovable::Busy { self.obstacle().unwrap_or(why) } else { why };
        let is_ordinary = !self.plan.is_paused
            && matches!(why, Unmovable::Unplanned | Unmovable::Busy)
            && self.relay.tracker.as_ref().is_some_and(|tracker| tracker.state().has_ended);
        match ended {
            SessionEnd::RouteChanged | SessionEnd::PermitLost => Some(why),
            SessionEnd::Server if !is_ordinary => Some(why),
            _ => None,
        }
    }

    /// What is known against a move without asking the database.
    fn obstacle(&self) -> Option<Unmovable> {
        match &self.relay.tracker {
            _ if self.relay.is_replication() => Some(Unmovable::Replication),
            None => Some(Unmovable::Protocol),
            _ if !self.shared.dialer.moves_sessions() => Some(Unmovable::Disabled),
            _ if self.shared.kind == EndpointKind::Instance => Some(Unmovable::Instance),
            Some(tracker) if self.relay.is_followed => tracker.obstacle(),
            Some(_) => Some(Unmovable::Disabled),
        }
    }

    // The rare steps are boxed, so that other sessions don't need their memory.
    async fn step(&mut self) -> Result<(), SessionEnd> {
        let sent = self.relay.up.sent;
        let drain = match self.monitor.check() {
            Decision::Continue { drain } => drain,
            Decision::End(SessionEnd::RouteChanged)
                if self.relay.is_resting() && self.plan.obstacle(sent).is_none() =>
            {
                return Box::pin(self.restore()).await;
            }
            Decision::End(ended) => return Err(ended),
        };
        let orders = self.monitor.orders.borrow().clone();
        self.join_dump()?;
        if orders.closing.is_some_and(|lull| self.relay.last_request.is_none_or(|at| at.elapsed() >= lull)) {
            return self.close().await;
        }
        let is_idle = self.relay.is_replication() || self.relay.tracker.as_ref().is_none_or(Tracker::is_idle);
        let is_open = (!is_idle || self.plan.is_holding()) && self.relay.awaits_client();
        let interludes = orders.interludes.filter(|(epoch, _)| *epoch == self.monitor.began.epoch);
        let drain = self.plan.sits_out(interludes.map_or(0, |(_, count)| count), is_open) || drain;
        self.ahead.take_if(|ahead| orders.successor.as_ref().is_none_or(|(epoch, _)| *epoch != ahead.epoch));
        let is_behind = self.relay.is_behind();
        self.plan.observe(drain, is_behind || orders.leaving.contains(&self.monitor.target), &orders);
        if let Some(why) = self.obstacle() {
            self.plan.record(Captured::Stuck(why), sent, &orders);
        }
        if is_behind && matches!(self.plan.captured(sent), Some(Captured::Stuck(_))) {
            return Err(SessionEnd::Stale);
        }
        if is_idle {
            self.plan.rest(sent, &orders);
        }
        let is_late = self.plan.is_late(&orders);
        let is_overdue = is_late && orders.is_grace_over;
        // A cursor or a lock keeps the session going, as a transaction does.
        let goes_on = self.plan.is_holding()
            && self.plan.captured(sent).is_some()
            && if drain { orders.grace > 0 && !is_overdue } else { is_late };
        // A session that can't move waits, too. Otherwise the database's last words would hide the reason.
        let waits = drain && self.relay.is_followed && !self.relay.is_replication();
        let next = self.plan.next(sent, &orders).or(waits.then_some(MoveStep::Park));
        // An obstacle may end with the present transaction.
        let looks_again = !is_idle && (is_late || (self.plan.is_leaving && self.relay.is_followed));
        (self.relay.drain, self.relay.wants_rest) = (drain, next.is_some() || looks_again || goes_on);
        self.relay.passes_at = goes_on.then_some(sent).or(self.put_off_at.filter(|_| !drain && !is_behind));
        let step = match next.filter(|_| self.relay.is_resting()) {
            None if drain && is_overdue && !is_idle && self.relay.awaits_client() => Some(MoveStep::Park),
            step => step,
        };
        if step.is_some() {
            self.hold();
        }
        let activity = match self.relay.last_request.filter(|_| step.is_none()) {
            Some(at) if is_open => SessionActivity::Open(at),
            Some(at) if !is_idle && !self.relay.awaits_client() => SessionActivity::Running(at),
            _ => SessionActivity::Other,
        };
        self.publish(step, activity, &orders);
        if !drain || next.is_some() || step.is_some() {
            self.relay.busy.set(step != Some(MoveStep::Park));
        }
        match step {
            None => self.forward().await,
            Some(MoveStep::Park) => Box::pin(self.park()).await,
            Some(MoveStep::Capture) => Box::pin(self.capture(&orders)).await,
            Some(MoveStep::Leave) => Box::pin(self.leave(None)).await,
        }
    }

    fn hold(&self) {
        if self.requests.change(Hold::Off, Hold::On)
            && let Some(tracker) = &self.relay.tracker
        {
            // The present user decides who may kill the session.
            self.record.update(|record| record.verdict.identity.user = tracker.identity().user);
        }
    }

    async fn park(&mut self) -> Result<(), SessionEnd> {
        self.requests.is_paused = true;
        loop {
            self.requests.attend(self.relay).await?;
            tokio::select! {
                biased;
                () = self.monitor.changed() => return Ok(()),
                news = self.requests.news(self.relay) => news?,
            }
        }
    }

    async fn forward(&mut self) -> Result<(), SessionEnd> {
        if *self.requests.hold.borrow() != Hold::Off {
            Box::pin(self.requests.release(self.relay)).await?;
        }
        match self.relay.forward(self.monitor).await {
            Event::End(ended) => Err(ended),
            Event::Check | Event::Intercept => Ok(()),
        }
    }

    /// Ends the session if it is between two transactions, or else lets it go on until then.
    async fn close(&mut self) -> Result<(), SessionEnd> {
        (self.relay.drain, self.relay.wants_rest, self.relay.passes_at) = (true, true, None);
        if self.relay.is_resting() || self.relay.is_replication() {
            self.shared.sessions.records().closed += 1;
            return Err(SessionEnd::Stopped);
        }
        self.forward().await
    }

    /// Keeps the sessions of a parallel dump on one database. No answer to the step has been forwarded yet.
    fn join_dump(&mut self) -> Result<(), SessionEnd> {
        match self.relay.dump_step.take().filter(|_| self.shared.kind == EndpointKind::Reader) {
            Some(DumpStep::Lead) => self.record.update(|record| record.leads_dump = true),
            Some(DumpStep::Join) => {
                let dumped = self.shared.sessions.dumped_by(self.client.ip());
                if !dumped.is_empty() && !dumped.contains(&self.monitor.target) {
                    return Err(SessionEnd::Refused(SessionRefusal::Unreadable(
                        UnreadableSession::SplitDump,
                    )));
                }
            }
            Some(DumpStep::End) => self.record.update(|record| record.leads_dump = false),
            None => {}
        }
        Ok(())
    }

    fn publish(&self, step: Option<MoveStep>, activity: SessionActivity, orders: &Orders) {
        let (plan, captured) = (&self.plan, self.plan.captured(self.relay.up.sent));
        self.record.update(|record| {
            match captured {
                Some(Captured::Stuck(why)) => record.verdict.obstacle = Some(why),
                Some(_) => record.verdict.obstacle = None,
                None => {}
            }
            (record.survey, record.seen_survey) = (plan.survey, orders.survey);
            (record.is_resting, record.is_parked) = (step.is_some(), step == Some(MoveStep::Park));
            (record.seen_look, record.activity) = (orders.look, activity);
            record.is_late = plan.is_late(orders);
            record.stays = plan.is_leaving && matches!(captured, Some(Captured::Stuck(_)));
            record.settlement =
                (plan.is_paused && captured == Some(Captured::Listener)).then_some(plan.settlement);
        });
    }

    async fn capture(&mut self, orders: &Orders) -> Result<(), SessionEnd> {
        let (shared, relay, target) = (self.shared, &mut *self.relay, self.monitor.target.clone());
        // Made before the wait for a turn, so that the answers to the sessions ahead serve this one, too.
        let context = shared.move_context(&target);
        let turn = tokio::select! {
            biased;
            () = std::future::ready(()), if self.plan.is_paused => None,
            () = self.monitor.changed() => return Ok(()),
            asked = relay.next_request() => asked.map(|()| None)?,
            turn = shared.sessions.turns.acquire() => turn.ok(),
        };
        let _urgent = match &turn {
            Some(_) => None,
            None if self.plan.is_paused || self.plan.is_leaving => {
                unless_ended(self.monitor, shared.sessions.urgent_turns.acquire()).await?.ok()
            }
            None => {
                let Ok(urgent) = shared.sessions.urgent_turns.try_acquire() else {
                    self.put_off_at = Some(relay.up.sent);
                    return Ok(());
                };
                Some(urgent)
            }
        };
        let mut for_client = Vec::new();
        let tracker = relay.tracker.as_mut().ok_or(SessionEnd::Server)?;
        let capture = tracker.capture(&mut relay.backend, &context, &mut for_client);
        let captured = match unless_ended(self.monitor, capture).await? {
            Ok(()) if !tracker.listens() => Captured::Movable,
            Ok(()) if shared.kind == EndpointKind::Writer => Captured::Listener,
            Ok(()) => Captured::Stuck(Unmovable::Notification),
            // An error had hidden the beginning of a transaction.
            Err(MoveError::Unmovable(Unmovable::Busy)) if !tracker.is_idle() => return Ok(()),
            Err(MoveError::Unmovable(why)) => Captured::Stuck(why),
            Err(MoveError::Connection(error)) => {
                tracing::debug!(client = %self.client, %error, "the capture of a session has failed");
                return Err(SessionEnd::Server);
            }
        };
        if self.ahead.is_none()
            && captured == Captured::Movable
            && relay.last_request.is_some_and(|at| at.elapsed() < ACTIVE_WITHIN)
            && let (Some((epoch, successor)), Tracker::Postgres(tracker)) =
                (orders.successor.clone(), tracker)
            && epoch == self.monitor.began.epoch
            && let Some(plan) = tracker.login_plan()
        {
            self.ahead = Some(LoginAhead::start(shared, plan, relay.origin.clone(), epoch, successor));
        }
        relay.pass_on(&for_client);
        self.plan.record(captured, relay.up.sent, orders);
        let is_released = turn.is_some() && orders.release == Some(self.monitor.began.epoch);
        let is_idle = relay.last_request.is_none_or(|at| at.elapsed() >= orders.idle_time);
        if is_released && is_idle && captured == Captured::Movable && relay.is_resting() {
            return self.leave(turn).await;
        }
        Ok(())
    }

    async fn leave(&mut self, turn: Option<SemaphorePermit<'_>>) -> Result<(), SessionEnd> {
        let (quit, backend) = (self.relay.tracker.as_ref().map(Tracker::quit), &mut self.relay.backend);
        let closed = async {
            backend.write_all(quit.unwrap_or_default()).await?;
            backend.flush().await?;
            backend.read(&mut [0]).await
        };
        let _ = timeout(QUIT_TIMEOUT, closed).await;
        drop(turn);
        self.restore().await
    }

    /// Gives up the connection to the database, and restores the captured session on a new one.
    async fn restore(&mut self) -> Result<(), SessionEnd> {
        self.hold();
        self.requests.is_paused = true;
        let (shared, relay) = (self.shared, &mut *self.relay);
        let listens = self.plan.captured(relay.up.sent) == Some(Captured::Listener);
        if listens && relay.has_late_message() {
            return Err(self.fail(Unmovable::Notification));
        }
        relay.backend = Conn::Boxed(Box::new(tokio::io::duplex(1).0));
        relay.busy.set(false);
        relay.number.iter().for_each(|number| number.set_place(&self.monitor.target, None));
        self.record
            .update(|record| (record.target, record.verdict.obstacle, record.is_late) = (None, None, false));
        self.load = None;
        let next = loop {
            self.requests.attend(self.relay).await?;
            let is_urgent = listens || !self.relay.held.is_empty();
            let _turn = tokio::select! {
                biased;
                () = std::future::ready(()), if is_urgent => None,
                () = shared.stop.wait() => return Err(SessionEnd::Stopped),
                news = self.requests.news(self.relay) => {
                    news?;
                    continue;
                }
                turn = background_turn(shared) => turn,
            };
            tokio::select! {
                biased;
                () = self.requests.interrupted() => {}
                next = self.connect(if listens { Arrival::Listener } else { Arrival::Moved }) => break next?,
            }
        };
        let (from, to) = (self.monitor.began.epoch, next.began.epoch);
        if listens && !(to == from.next() && shared.dialer.confirm_listener(&next.target, to).await) {
            return Err(self.fail(Unmovable::Notification));
        }
        if from != to || next.target != self.monitor.target || self.plan.is_leaving {
            shared.sessions.records().counts.moved += 1;
        }
        let tracker = self.relay.tracker.as_ref().ok_or(SessionEnd::Server)?;
        let (database, backend) = (&next.target, tracker.backend_id());
        tracing::debug!(target: "sessions", client = %self.client, %database, backend, "session goes on");
        self.relay.number.iter().for_each(|number| number.set_place(database, backend));
        self.record.update(|record| {
            (record.target, record.cancel_keys.1) = (Some(database.clone()), tracker.cancel_key());
            record.backends.1 = backend;
        });
        if shared.kind == EndpointKind::Reader {
            self.relay.read_at(next.target.clone(), self.requests.hold.clone());
        }
        self.plan = MovePlan::new(&next.orders.borrow());
        *self.monitor = next;
        Ok(())
    }

    /// Tries databases until one has taken the session's state, but no longer than a new client would wait.
    async fn connect(&mut self, arrival: Arrival) -> Result<RouteMonitor, SessionEnd> {
        let (shared, relay) = (self.shared, &mut *self.relay);
        // The wait for a turn grows with the sessions, and each turn has its own limit.
        let (mut routes, mut turn_wait) = (shared.routes.clone(), shared.limits().login_timeout * 10);
        let mut waiting = WaitingClient {
            shared,
            arrival,
            client: relay.client,
            from: self.client.ip(),
            origin: &relay.origin,
            received: &mut relay.held,
            routes: &mut routes,
            deadline: shared.clock.now() + shared.hold_timeout(),
            turn_wait_left: &mut turn_wait,
            failed: 0,
            failure: None,
            ahead: &mut self.ahead,
        };
        let tracker = relay.tracker.as_mut().ok_or(SessionEnd::Server)?;
        let why = loop {
            let to = match waiting.connect().await {
                Ok(connection) => connection,
                Err(HoldError::ClientGone) => return Err(SessionEnd::Client),
                Err(HoldError::Stopped) => return Err(SessionEnd::Stopped),
                Err(HoldError::Expired(_) | HoldError::TooManyLogins) => break Unmovable::NoDatabase,
            };
            let mut monitor = shared.monitor(waiting.routes, to.route, to.target.clone(), to.backend.permit);
            let (mut backend, context, mut for_client) =
                (to.backend.conn, shared.move_context(&to.target), Vec::new());
            if let Tracker::Postgres(tracker) = tracker {
                tracker.set_early_login(to.early);
            }
            let restore = tracker.restore(&mut backend, &context, &mut for_client);
            match unless_ended(
                &mut monitor,
                timeout(shared.clock.patient(shared.limits().login_timeout), restore),
            )
            .await
            {
                Ok(Ok(Ok(()))) => {
                    (relay.backend, relay.busy, self.load) = (backend, to.busy, Some(to.load));
                    relay.pass_on(&for_client);
                    return Ok(monitor);
                }
                Ok(Ok(Err(MoveError::Unmovable(why)))) => break why,
                failed => tracing::debug!(client = %self.client, ?failed, "can't restore a session yet"),
            }
            waiting.failed += 1;
            if shared.kind == EndpointKind::Reader {
                waiting.deadline = waiting.deadline.min(shared.clock.now() + CATCH_UP_TIMEOUT);
            }
        };
        Err(self.fail(why))
    }

    fn fail(&mut self, why: Unmovable) -> SessionEnd {
        self.failure = Some(why);
        if self.relay.is_behind() { SessionEnd::Stale } else { SessionEnd::RouteChanged }
    }
}

/// Waits until a session whose client is idle may be restored.
async fn background_turn(shared: &EndpointContext) -> Option<SemaphorePermit<'_>> {
    let (mut routes, mut orders) = (shared.routes.clone(), shared.sessions.orders.subscribe());
    let is_open = || {
        let route = shared.routes.borrow().clone();
        !shared.open_targets(&route).is_empty()
            && shared.sessions.orders.borrow().release != Some(route.epoch)
    };
    loop {
        if is_open() {
            sleep(HEAD_START).await;
            let turn = shared.sessions.turns.acquire().await.ok();
            if is_open() {
                return turn;
            }
        }
        tokio::select! {
            changed = routes.changed() => changed.ok()?,
            _ = orders.changed() => {}
        }
    }
}

impl Relay<'_> {
    /// Waits until the client has sent bytes that the database does not have yet.
    async fn next_request(&mut self) -> Result<(), SessionEnd> {
        if self.held.is_empty() {
            poll_fn(|cx| self.poll_hold(cx)).await?;
        }
        Ok(())
    }

    /// Returns whether PostgreSQL has sent more than its last words. No pause stops its background jobs.
    fn has_late_message(&mut self) -> bool {
        let mut kind = [0];
        let read = self.backend.poll_read_into(&mut Context::from_waker(Waker::noop()), &mut kind);
        matches!(read, Poll::Ready(Ok(1))) && !matches!(kind, [b'E' | b'N'])
    }

    /// Returns whether all requests are answered, and the client has the answers.
    fn awaits_client(&self) -> bool {
        let state = self.tracker.as_ref().map(Tracker::state);
        self.up.is_empty()
            && self.down.is_empty()
            && state.is_some_and(|s| !s.in_request && s.between_messages)
    }

    /// Queues whole messages for the client. They need the permit like all others.
    pub(super) fn pass_on(&mut self, messages: &[u8]) {
        if !self.down.unsent.is_empty() {
            return self.down.unsent.extend_from_slice(messages);
        }
        self.state_before = self.tracker.as_ref().map(Tracker::state);
        self.down.withhold(messages);
    }
}
