//! Forwards bytes between a client and a database, in both directions in one task.

mod freshness;
mod held_requests;
mod move_plan;
mod mover;
mod pending_login;
mod upstream;

use std::cell::Cell;
use std::future::{Future, poll_fn};
use std::pin::{Pin, pin};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use tokio::time::{Instant, Sleep};
use trine_platform::PendingConnection;
use trine_protocol::ClientOrigin;

pub(crate) use self::mover::Mover;
use self::pending_login::PendingLogin;
use self::upstream::Untracked;
use crate::counters::{BusySession, Counters};
use crate::flow::{Flow, SendError};
use crate::idle_detector::IdleDetector;
use crate::login_queue::LoginTurn;
use crate::session_end::SessionEnd;
use crate::session_log::SessionLog;
use crate::session_monitor::{Decision, SessionMonitor, unless_ended};
use crate::session_numbers::SessionNumber;
use crate::session_refusal::SessionRefusal;
use crate::session_state::DumpStep;
use crate::tracker::{SessionState, Tracker};
use crate::{Conn, Dialer, EndpointKind, Unmovable};

/// The maximum size of one read, in bytes. All sessions of a thread read into one shared buffer, and the
/// bytes are written from there at once. So a session needs memory only for bytes that the other side has not
/// accepted yet. Measured: 8 to 64 KiB perform the same for small answers, and 32 KiB is best for large ones.
pub(crate) const BUFFER_SIZE: usize = 32 * 1024;

/// The number of reads in one direction before the other direction and the other sessions get their turn.
const MAX_READS: usize = 16;

/// Bytes are added to the shared counters in portions of this size, so that the sessions don't contend for
/// the counters.
const COUNT_PORTION: u64 = 1 << 20;

/// How often a session whose answer waits looks at its permit again.
const PERMIT_INTERVAL: Duration = Duration::from_millis(25);

thread_local! {
    static READ_BUFFER: Cell<Option<Box<[u8]>>> = const { Cell::new(None) };
}

/// Continues the session after the runtime has looked at its sockets and timers. A task that wakes itself
/// gets dozens of turns before that, and the thread's other sessions would wait for all of them.
fn wake_after_others(cx: &mut Context<'_>) {
    let _ = pin!(tokio::task::yield_now()).poll(cx);
}

enum Event {
    Check,
    /// The tracker replaces the first of the held packets.
    Intercept,
    End(SessionEnd),
}

/// Why the database's bytes are not written to the client.
enum Blocked {
    PermitPaused,
    Event(Event),
}

/// One session between its client and its database.
pub(crate) struct Relay<'a> {
    client: &'a mut Conn,
    backend: Conn,
    tracker: Option<Tracker>,
    counters: &'a Counters,
    busy: BusySession,
    up: Flow,
    down: Flow,
    /// The state of the session before the bytes that wait in `down`.
    state_before: Option<SessionState>,
    /// No more bytes of the server may be forwarded after those that wait in `down`.
    cut: bool,
    /// The client has sent no bytes except `opening` (see [`Relay::new`]).
    only_opening: bool,
    pub(crate) drain: bool,
    /// The session stops after its transaction, for a step of its move.
    wants_rest: bool,
    /// At this number of the client's bytes, the session does not stop yet.
    passes_at: Option<u64>,
    /// What the client's last request means for a dump.
    dump_step: Option<DumpStep>,
    pub(crate) origin: ClientOrigin,
    /// The tracker has recorded what a move needs.
    pub(crate) is_followed: bool,
    /// The session is a raw one after its login.
    pub(crate) tracks_only_login: bool,
    /// When the client has last sent bytes after its login.
    last_request: Option<Instant>,
    half_closed: Duration,
    timer: Option<(Pin<Box<Sleep>>, u64)>,
    /// Wakes the session while its permit is paused.
    permit_timer: Option<Pin<Box<Sleep>>>,
    /// The state of a pause, for sessions without a tracker.
    idle_detector: IdleDetector,
    /// Why no further bytes of the client may be forwarded.
    refusal: Option<SessionRefusal>,
    /// Bytes of the client that the tracker has not accepted yet.
    held: Vec<u8>,
    /// What happens to the client's bytes if there is no tracker.
    untracked: Untracked,
    /// The client may begin with a TLS handshake.
    offers_tls: bool,
    /// The first bytes of the TLS handshake, if the client has begun one.
    client_hello: Vec<u8>,
    /// Set until the client has logged in.
    login: Option<PendingLogin>,
    /// Set on the endpoint that has the client.
    dialer: Option<&'a dyn Dialer>,
    number: Option<SessionNumber<'a>>,
    freshness: Option<Box<freshness::Freshness<'a>>>,
}

impl<'a> Relay<'a> {
    /// Creates the relay of a session. `opening` contains the bytes that the client has sent so far.
    pub(crate) fn new(
        client: &'a mut Conn,
        backend: Conn,
        mut opening: Vec<u8>,
        mut tracker: Option<Tracker>,
        half_closed: Duration,
        busy: BusySession,
        counters: &'a Counters,
    ) -> Self {
        let (mut refusal, mut held) = (None, Vec::new());
        if let Some(t) = &mut tracker {
            let accepted = t.on_client_bytes(&mut opening);
            held = opening.split_off(accepted);
            refusal = t.refusal();
        }
        Self {
            client,
            backend,
            tracker,
            counters,
            busy,
            up: Flow { unsent: opening, ..Flow::default() },
            down: Flow::default(),
            state_before: None,
            cut: false,
            only_opening: true,
            drain: false,
            wants_rest: false,
            passes_at: None,
            dump_step: None,
            origin: ClientOrigin::default(),
            is_followed: false,
            tracks_only_login: false,
            last_request: None,
            half_closed,
            timer: None,
            permit_timer: None,
            idle_detector: IdleDetector::default(),
            refusal,
            held,
            untracked: Untracked::Forward,
            offers_tls: false,
            client_hello: Vec::new(),
            login: None,
            dialer: None,
            number: None,
            freshness: None,
        }
    }

    /// Lets the endpoint, not the database, answer a TLS handshake in the client's first bytes. For sessions
    /// of an unknown protocol.
    pub(crate) fn offer_tls(&mut self) {
        self.offers_tls = true;
    }

    /// Takes the first bytes of the client's TLS handshake, after [`SessionEnd::BeginsTls`].
    pub(crate) fn take_client_hello(&mut self) -> Vec<u8> {
        std::mem::take(&mut self.client_hello)
    }

    /// Requires the client to log in within `limit`. The session ends earlier if another client needs its
    /// place.
    pub(crate) fn require_login(
        &mut self,
        pending: PendingConnection,
        turn: Option<LoginTurn>,
        limit: Option<Duration>,
        log: SessionLog,
    ) {
        self.login = Some(PendingLogin::new(pending, turn, limit, log));
    }

    /// Lets the tracker replace packets of the client. Forwarded sessions have been through this already.
    pub(crate) fn face_client(
        &mut self,
        dialer: &'a dyn Dialer,
        number: Option<SessionNumber<'a>>,
        kind: EndpointKind,
    ) {
        if let Some(Tracker::MySql(tracker)) = &mut self.tracker {
            tracker.face_client(number.as_ref().map(|own| own.number), kind);
        }
        (self.dialer, self.number) = (Some(dialer), number);
    }

    fn has_logged_in(&self) -> bool {
        self.tracker.as_ref().map_or(!self.only_opening, |t| t.state().is_authenticated)
    }

    /// Forwards bytes until the session ends. The caller must then send the last message to the client: see
    /// [`Self::client_state`].
    pub(crate) async fn run<W: SessionMonitor>(&mut self, session_monitor: &mut W) -> SessionEnd {
        loop {
            if let Event::End(ended) = self.check_and_forward(session_monitor).await {
                return ended;
            }
        }
    }

    async fn check_and_forward<W: SessionMonitor>(&mut self, session_monitor: &mut W) -> Event {
        match session_monitor.check() {
            Decision::End(ended) => return Event::End(ended),
            Decision::Continue { drain } => self.drain = drain,
        }
        if !self.drain {
            self.busy.set(true);
        }
        self.forward(session_monitor).await
    }

    /// Forwards bytes until the session ends, or the caller has to check something.
    async fn forward<W: SessionMonitor>(&mut self, session_monitor: &mut W) -> Event {
        // `change` is polled whenever this task is woken, for any reason. Its own waker may have fired for a
        // change that was already seen, and `change` must then register its waker again. `unconstrained`
        // prevents tokio's cooperative budget from delaying `change`.
        let mut change = pin!(tokio::task::unconstrained(session_monitor.changed()));
        let event = poll_fn(|cx| {
            if change.as_mut().poll(cx).is_ready() {
                return Poll::Ready(Event::Check);
            }
            self.poll(cx, &*session_monitor)
        });
        match event.await {
            // Boxed, because few sessions need the memory.
            Event::Intercept => {
                unless_ended(session_monitor, Box::pin(self.intercept())).await.unwrap_or_else(Event::End)
            }
            event => event,
        }
    }

    /// The state of the session as the client sees it, after the server's bytes that the client has been
    /// sent. `None`: no message of the endpoint can follow these bytes, because they end within a message or
    /// the protocol is unknown.
    pub(crate) fn client_state(&self) -> Option<SessionState> {
        let now = self.tracker.as_ref().filter(|_| self.is_flushed())?.state();
        let state = if self.down.unsent.is_empty() {
            now
        } else {
            // Requests that were unanswered before are still unanswered: their answers are among the bytes
            // that the client does not get.
            let state_before = self.state_before.filter(|_| self.down.untouched)?;
            SessionState { in_request: state_before.in_request || now.in_request, ..state_before }
        };
        state.between_messages.then_some(state)
    }

    /// Returns whether all bytes for the client have left this process. If not (TLS buffers bytes that the
    /// client does not read), the connection must be dropped without a proper close. A proper close would
    /// send the buffered bytes after the decision to end the session.
    pub(crate) fn is_flushed(&self) -> bool {
        !self.down.unflushed
    }

    /// Returns whether nothing has been exchanged yet except the client's first bytes. These bytes can then
    /// be sent again to another database.
    pub(crate) fn has_not_started(&self) -> bool {
        self.only_opening && self.down.sent == 0
    }

    fn poll<W: SessionMonitor>(&mut self, cx: &mut Context<'_>, session_monitor: &W) -> Poll<Event> {
        if session_monitor.has_changed() {
            return Poll::Ready(Event::Check);
        }
        let mut buf = READ_BUFFER.take().unwrap_or_else(|| vec![0; BUFFER_SIZE].into_boxed_slice());
        let step = self
            .forward_to_server(cx, &mut buf)
            .and_then(|()| self.note_dump_step())
            .and_then(|()| self.forward_to_client(cx, &mut buf, session_monitor));
        READ_BUFFER.set(Some(buf));
        self.up.count(&self.counters.bytes_in, COUNT_PORTION);
        self.down.count(&self.counters.bytes_out, COUNT_PORTION);
        if let Err(event) = step {
            return Poll::Ready(event);
        }
        if self.login.is_some()
            && self.has_logged_in()
            && let Some(login) = self.login.take()
        {
            let backend = self.tracker.as_ref().and_then(Tracker::backend_id);
            login.log.started(backend);
            if let Some(number) = &self.number {
                number.set_place(&login.log.database, backend);
            }
            return Poll::Ready(Event::Check);
        }
        if let Some(login) = &mut self.login
            && login.poll(cx).is_ready()
        {
            return Poll::Ready(Event::End(SessionEnd::LoginTimeout));
        }
        if self.is_resting() {
            return Poll::Ready(Event::Check);
        }
        if !self.drain {
            self.idle_detector.reset();
        } else if self.is_replication() {
            // Its request never ends, and it changes no data.
            self.busy.set(false);
        } else if self.tracker.is_some() {
            self.busy.set(!self.is_paused());
        } else {
            let (clear, sent) = (self.up.is_empty() && self.down.is_empty(), self.up.sent + self.down.sent);
            self.idle_detector.update(cx, clear, sent);
            self.busy.set(!self.idle_detector.is_idle());
        }
        if self.up.eof { self.poll_half_closed(cx) } else { Poll::Pending }
    }

    fn note_dump_step(&mut self) -> Result<(), Event> {
        self.dump_step = self.tracker.as_mut().and_then(Tracker::take_dump_step);
        self.dump_step.map_or(Ok(()), |_| Err(Event::Check))
    }

    fn drop_lost_tracker(&mut self) {
        if let Some(lost) = self.tracker.take_if(|t| t.is_lost()) {
            self.untracked = if lost.receives_log() { Untracked::Discard } else { Untracked::Refuse };
        }
    }

    fn is_replication(&self) -> bool {
        self.untracked == Untracked::Discard
            || self.tracker.as_ref().and_then(Tracker::obstacle) == Some(Unmovable::Replication)
    }

    /// Returns whether the next step of a move can begin.
    fn is_resting(&self) -> bool {
        self.wants_rest && self.is_paused()
    }

    fn is_paused(&self) -> bool {
        let is_idle = || match &self.tracker {
            None => self.idle_detector.stops_reading(),
            Some(tracker) if self.wants_rest => {
                tracker.is_at_rest()
                    && !(self.up.eof || self.up.shut || self.cut || tracker.state().has_ended)
            }
            Some(tracker) => tracker.is_idle(),
        };
        (self.drain || self.wants_rest)
            && self.passes_at != Some(self.up.sent)
            && self.up.is_empty()
            && self.down.is_empty()
            && is_idle()
    }

    /// Forwards bytes from the database to the client.
    fn forward_to_client<W: SessionMonitor>(
        &mut self,
        cx: &mut Context<'_>,
        buf: &mut [u8],
        session_monitor: &W,
    ) -> Result<(), Event> {
        let gate = || {
            if session_monitor.has_changed() {
                Some(Blocked::Event(Event::Check))
            } else if !session_monitor.permitted() {
                Some(Blocked::Event(Event::End(SessionEnd::PermitLost)))
            } else {
                session_monitor.is_paused().then_some(Blocked::PermitPaused)
            }
        };
        let mut len = 0;
        for _ in 0..MAX_READS {
            match self.down.poll_send(cx, self.client, buf.get(..len).unwrap_or_default(), gate) {
                Poll::Pending => return Ok(()),
                Poll::Ready(Ok(())) => {}
                Poll::Ready(Err(SendError::Event(Blocked::Event(event)))) => return Err(event),
                Poll::Ready(Err(SendError::Event(Blocked::PermitPaused))) => {
                    let timer = self.permit_timer.insert(Box::pin(tokio::time::sleep(PERMIT_INTERVAL)));
                    if timer.as_mut().poll(cx).is_ready() {
                        cx.waker().wake_by_ref();
                    }
                    return Ok(());
                }
                Poll::Ready(Err(SendError::Closed)) => return Err(Event::End(SessionEnd::Client)),
            }
            if self.cut {
                return Err(Event::End(SessionEnd::SyncCancelled));
            }
            len = match self.backend.poll_read_into(cx, buf) {
                Poll::Pending => return Ok(()),
                Poll::Ready(Err(_) | Ok(0)) if self.up.eof => return Err(Event::End(SessionEnd::HalfClosed)),
                Poll::Ready(Err(_) | Ok(0)) => return Err(Event::End(SessionEnd::Server)),
                Poll::Ready(Ok(n)) => n,
            };
            self.idle_detector.server_sent();
            if !self.held.is_empty() {
                wake_after_others(cx);
            }
            if let (Some(t), Some(bytes)) = (&mut self.tracker, buf.get_mut(..len)) {
                if self.down.sent == 0 && t.is_not_ready(bytes) {
                    return Err(Event::End(SessionEnd::NotReady));
                }
                self.state_before = Some(t.state());
                if t.awaits_own_answer() {
                    len = 0;
                }
                if let Some(most) = t.on_server_bytes(bytes) {
                    self.cut = true;
                    len = most;
                }
                if let Some(refusal) = t.refusal() {
                    // These bytes stay unsent, so the client gets the refusal as the answer to its request.
                    self.down.withhold(bytes);
                    return Err(Event::End(SessionEnd::Refused(refusal)));
                }
            }
            self.tracker.take_if(|t| self.tracks_only_login && t.state().is_authenticated);
            self.drop_lost_tracker();
        }
        if let Some(bytes) = buf.get(..len).filter(|b| !b.is_empty()) {
            self.down.withhold(bytes);
        }
        wake_after_others(cx);
        Ok(())
    }

    /// Ends the session of a client that has closed its side, once the client has received no bytes for
    /// `half_closed`.
    fn poll_half_closed(&mut self, cx: &mut Context<'_>) -> Poll<Event> {
        loop {
            let (timer, moved) = self
                .timer
                .get_or_insert_with(|| (Box::pin(tokio::time::sleep(self.half_closed)), self.down.sent));
            ready!(timer.as_mut().poll(cx));
            if *moved == self.down.sent {
                return Poll::Ready(Event::End(SessionEnd::HalfClosed));
            }
            self.timer = None;
        }
    }
}

impl Drop for Relay<'_> {
    fn drop(&mut self) {
        self.up.count(&self.counters.bytes_in, 1);
        self.down.count(&self.counters.bytes_out, 1);
    }
}

#[cfg(test)]
mod tests;
