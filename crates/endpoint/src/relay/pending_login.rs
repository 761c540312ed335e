//! The time between the start of a session and the end of its login.

use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use tokio::time::Sleep;
use tokio_util::sync::WaitForCancellationFutureOwned;
use trine_platform::PendingConnection;

use crate::login_queue::LoginTurn;
use crate::session_log::SessionLog;

/// A client that has not logged in yet. In an unknown protocol, a client counts as logged in once it has sent
/// bytes.
pub(super) struct PendingLogin {
    _pending: PendingConnection,
    turn: Option<LoginTurn>,
    evicted: Pin<Box<WaitForCancellationFutureOwned>>,
    deadline: Option<Pin<Box<Sleep>>>,
    pub(super) log: SessionLog,
}

impl PendingLogin {
    pub(super) fn new(
        pending: PendingConnection,
        turn: Option<LoginTurn>,
        limit: Option<Duration>,
        log: SessionLog,
    ) -> Self {
        let deadline = limit.map(|limit| Box::pin(tokio::time::sleep(limit)));
        let evicted = Box::pin(pending.evicted());
        Self { evicted, _pending: pending, turn, deadline, log }
    }

    /// Completes when the session must end: the client has not logged in in time, or another client needs its
    /// place.
    pub(super) fn poll(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        if let Some(deadline) = &mut self.deadline
            && deadline.as_mut().poll(cx).is_ready()
        {
            return Poll::Ready(());
        }
        if self.turn.as_mut().is_some_and(|turn| turn.poll_evicted(cx).is_ready()) {
            return Poll::Ready(());
        }
        self.evicted.as_mut().poll(cx)
    }
}
