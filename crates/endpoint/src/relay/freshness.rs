//! Holds a strong reader's requests until its database shows each commit that was acknowledged before them.
//!
//! # Invariants
//! Bytes that may begin a transaction reach a database only after a wait for that database which has begun
//! after their arrival, and after the connection was made.

use std::io;
use std::task::{Context, Poll};

use tokio::sync::watch;
use tokio::time::Instant;
use trine_platform::BoxFuture;

use super::upstream::Untracked;
use super::{Event, Relay};
use crate::Target;
use crate::session_end::SessionEnd;
use crate::session_registry::Hold;
use crate::tracker::Tracker;

/// The part of a session at a reader endpoint.
pub(super) struct Freshness<'a> {
    target: Target,
    connected: Instant,
    hold: watch::Sender<Hold>,
    state: State<'a>,
    /// The held requests have made the session move. They get no further try.
    has_moved: bool,
}

/// What is known of the held bytes.
enum State<'a> {
    Unchecked,
    Waiting(BoxFuture<'a, io::Result<()>>),
    Cleared,
    /// The session has to move or end.
    Behind,
}

impl Relay<'_> {
    /// Called for each database that a reader is connected to.
    pub(super) fn read_at(&mut self, target: Target, hold: watch::Sender<Hold>) {
        let (has_moved, connected) = (self.is_behind(), Instant::now());
        self.freshness =
            Some(Box::new(Freshness { target, connected, hold, state: State::Unchecked, has_moved }));
    }

    pub(super) fn reads_strongly(&self) -> bool {
        self.freshness.is_some() && self.dialer.is_some_and(|dialer| dialer.reads_strongly())
    }

    pub(super) fn is_behind(&self) -> bool {
        self.freshness.as_ref().is_some_and(|of| matches!(of.state, State::Behind))
    }

    /// Adds new bytes of the client to the held ones.
    pub(crate) fn hold_bytes(&mut self, bytes: &[u8]) {
        self.held.extend_from_slice(bytes);
        if let Some(of) = self.freshness.as_mut().filter(|of| !matches!(of.state, State::Behind)) {
            of.state = State::Unchecked;
        }
    }

    /// Returns whether the held bytes may go to the database.
    pub(super) fn poll_fresh(&mut self, cx: &mut Context<'_>) -> Result<bool, Event> {
        let (Some(of), Some(dialer)) = (&mut self.freshness, self.dialer) else { return Ok(true) };
        if matches!(of.state, State::Unchecked) {
            let is_raw = self.untracked == Untracked::Forward;
            if !dialer.reads_strongly() || !self.tracker.as_mut().map_or(is_raw, |t| t.may_begin(&self.held))
            {
                of.state = State::Cleared;
                return Ok(true);
            }
            let (target, connected, mut hold) = (of.target.clone(), of.connected, of.hold.subscribe());
            of.state = State::Waiting(Box::pin(async move {
                tokio::select! {
                    biased;
                    waited = dialer.await_commits(&target, connected) => waited,
                    _ = hold.wait_for(|hold| *hold > Hold::On) => Err(io::ErrorKind::Interrupted.into()),
                }
            }));
        }
        let rests = self.login.is_none() && self.tracker.as_ref().is_some_and(Tracker::is_at_rest);
        let waited = match &mut of.state {
            State::Waiting(wait) => wait.as_mut().poll(cx),
            State::Cleared => return Ok(true),
            _ if rests => return Ok(false),
            _ => return Err(Event::End(SessionEnd::Stale)),
        };
        // An idle database would ignore a cancel request, so the endpoint takes it.
        let is_idle = self.tracker.as_ref().is_some_and(Tracker::is_idle);
        let wanted = if waited.is_pending() && is_idle { Hold::On } else { Hold::Off };
        of.hold.send_if_modified(|hold| {
            *hold = if *hold > Hold::On { *hold } else { wanted };
            false
        });
        let Poll::Ready(waited) = waited else { return Ok(false) };
        of.state = match waited.map_err(|error| error.kind()) {
            _ if *of.hold.borrow() > Hold::On => State::Unchecked,
            Err(io::ErrorKind::Interrupted) => State::Unchecked,
            Err(io::ErrorKind::TimedOut) if rests && !of.has_moved => State::Behind,
            Err(_) => return Err(Event::End(SessionEnd::Stale)),
            Ok(()) => {
                self.tracker.iter_mut().for_each(Tracker::note_fresh);
                (of.state, of.has_moved) = (State::Cleared, false);
                return Ok(true);
            }
        };
        Err(Event::Check)
    }
}
