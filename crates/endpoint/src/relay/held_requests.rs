//! The requests that wait in the endpoint while their session moves. No database knows of them, so the
//! endpoint itself drops those that are cancelled, or whose client has gone.
//!
//! # Invariants
//! A cancel either finds the hold on, and is carried out before the hold ends, or it goes to the database.

use std::future::poll_fn;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use tokio::io::AsyncWriteExt;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

use super::Relay;
use crate::hold::MAX_HELD;
use crate::postgres;
use crate::session_end::SessionEnd;
use crate::session_registry::Hold;
use crate::tracker::Tracker;

/// A session ends if a message of its cancelled request is longer than this, or the client takes longer.
const MAX_CANCELLED: usize = 8 << 20;
const CLIENT_TIMEOUT: Duration = Duration::from_secs(5);

/// Drivers of MariaDB and MySQL send their `KILL` on a new connection, which gets no database during a pause.
/// So a statement that has waited for this time lets new connections go first, for at most this time.
const LONG_WAIT: Duration = Duration::from_millis(500);

pub(super) struct HeldRequests {
    pub(super) hold: watch::Sender<Hold>,
    /// The session waits for more than its capture. Otherwise a client may send and leave, as at any time.
    pub(super) is_paused: bool,
    /// When the first of the requests was seen.
    since: Option<Instant>,
}

impl HeldRequests {
    pub(super) fn new() -> Self {
        Self { hold: watch::Sender::new(Hold::Off), is_paused: false, since: None }
    }

    /// Returns whether the hold was `from`.
    pub(super) fn change(&self, from: Hold, to: Hold) -> bool {
        self.hold.send_if_modified(|hold| (*hold == from).then(|| *hold = to).is_some())
    }

    pub(super) fn interrupted(&self) -> impl Future<Output = ()> + use<> {
        let mut hold = self.hold.subscribe();
        async move { drop(hold.wait_for(|hold| *hold > Hold::On).await) }
    }

    /// Waits until there is something to [attend](Self::attend) to.
    pub(super) async fn news(&self, relay: &mut Relay<'_>) -> Result<(), SessionEnd> {
        tokio::select! {
            biased;
            () = self.interrupted() => Ok(()),
            read = poll_fn(|cx| relay.poll_hold(cx)), if relay.held.len() < MAX_HELD => read,
        }
    }

    /// Reads what the client has sent, and answers what needs no database.
    pub(super) async fn attend(&mut self, relay: &mut Relay<'_>) -> Result<(), SessionEnd> {
        let is_cancelled = self.change(Hold::Cancelled, Hold::On);
        if *self.hold.borrow() == Hold::Killed {
            return Err(SessionEnd::Client);
        }
        if !is_cancelled && !self.is_paused {
            return Ok(());
        }
        let read_all = poll_fn(|cx| {
            while relay.held.len() < MAX_HELD && relay.poll_hold(cx)?.is_ready() {}
            Poll::Ready(Ok::<(), SessionEnd>(()))
        });
        tokio::task::unconstrained(read_all).await?;
        if is_cancelled && !relay.held.is_empty() {
            timeout(CLIENT_TIMEOUT, relay.cancel_held()).await.unwrap_or(Err(SessionEnd::Client))?;
        }
        if let (Some(Tracker::MySql(tracker)), Some(dialer)) = (&relay.tracker, relay.dialer)
            && let Some(answer) = tracker.run_held_kill(&mut relay.held, dialer).await
        {
            timeout(CLIENT_TIMEOUT, relay.answer(&answer)).await.unwrap_or(Err(SessionEnd::Client))?;
        }
        self.since = (!relay.held.is_empty()).then(|| self.since.unwrap_or_else(Instant::now));
        Ok(())
    }

    /// Ends the hold. The requests that are left may go to the database.
    pub(super) async fn release(&mut self, relay: &mut Relay<'_>) -> Result<(), SessionEnd> {
        let waited = self.since.map_or(Duration::ZERO, |since| since.elapsed());
        if waited >= LONG_WAIT
            && matches!(relay.tracker, Some(Tracker::MySql(_)))
            && crate::mysql::has_statement(&relay.held)
        {
            tokio::select! {
                biased;
                () = self.interrupted() => {}
                () = sleep((waited / 3).min(LONG_WAIT)) => {}
            }
        }
        loop {
            self.attend(relay).await?;
            if self.change(Hold::On, Hold::Off) {
                (self.is_paused, self.since) = (false, None);
                return Ok(());
            }
        }
    }
}

impl Relay<'_> {
    /// Adds the client's next bytes to the held ones.
    pub(super) fn poll_hold(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), SessionEnd>> {
        let mut buf = [0; 4096];
        let read = ready!(self.client.poll_read_into(cx, &mut buf));
        let bytes = read.ok().and_then(|len| buf.get(..len)).filter(|bytes| !bytes.is_empty());
        self.hold_bytes(bytes.ok_or(SessionEnd::Client)?);
        self.last_request = Some(Instant::now());
        Poll::Ready(Ok(()))
    }

    /// Fails all held requests. If only the first failed, a statement behind its `BEGIN` would commit.
    async fn cancel_held(&mut self) -> Result<(), SessionEnd> {
        let mut of_postgres = postgres::Cancellation::of(&self.held);
        loop {
            let mut answer = Vec::new();
            // Only a database can fail a transaction, and this one is about to end with its session anyway.
            let is_done = match self.tracker.as_mut().filter(|tracker| tracker.is_idle()) {
                Some(Tracker::Postgres(_)) => of_postgres.take(&mut self.held, &mut answer),
                Some(Tracker::MySql(tracker)) => tracker.interrupt(&mut self.held, &mut answer),
                None => return Err(SessionEnd::RouteChanged),
            };
            self.answer(&answer).await?;
            if is_done {
                return Ok(());
            }
            if self.held.len() > MAX_CANCELLED {
                return Err(SessionEnd::RouteChanged);
            }
            poll_fn(|cx| self.poll_hold(cx)).await?;
        }
    }

    /// Needs no permit, because it tells nothing of the data. No message is partly sent during a hold.
    async fn answer(&mut self, messages: &[u8]) -> Result<(), SessionEnd> {
        self.client.write_all(messages).await.map_err(|_| SessionEnd::Client)?;
        self.client.flush().await.map_err(|_| SessionEnd::Client)
    }
}
