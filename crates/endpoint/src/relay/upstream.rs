//! The direction from the client to the database.

use std::future::poll_fn;
use std::pin::Pin;
use std::task::{Context, Poll};

use tokio::io::AsyncWrite;
use tokio::time::Instant;

use super::{Event, MAX_READS, Relay, wake_after_others};
use crate::conn::begins_tls;
use crate::flow::{Flow, SendError};
use crate::session_end::SessionEnd;
use crate::session_refusal::SessionRefusal;
use crate::tracker::Tracker;
use crate::unreadable_session::UnreadableSession;

/// What happens to a client's bytes in a session without a tracker.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Untracked {
    /// The protocol is unknown, and the bytes are forwarded.
    Forward,
    /// The bytes are dropped: the client receives the binary log, and only standbys of the cluster may
    /// acknowledge commits.
    Discard,
    /// The bytes end the session: the tracker is lost, and nothing checks them.
    Refuse,
}

impl Relay<'_> {
    /// Forwards bytes from the client to the database.
    pub(super) fn forward_to_server(&mut self, cx: &mut Context<'_>, buf: &mut [u8]) -> Result<(), Event> {
        if self.up.shut {
            return Ok(());
        }
        if let Some(refusal) = self.refusal {
            return Err(Event::End(SessionEnd::Refused(refusal)));
        }
        let mut len = 0;
        for _ in 0..MAX_READS {
            match self.up.poll_send(cx, &mut self.backend, buf.get(..len).unwrap_or_default(), || None) {
                Poll::Pending => return Ok(()),
                Poll::Ready(Ok(())) => {}
                Poll::Ready(Err(SendError::Event(event))) => return Err(event),
                Poll::Ready(Err(SendError::Closed)) => {
                    // The database accepts no more bytes. Its last messages, which may contain the reason,
                    // must still be forwarded.
                    self.up =
                        Flow { shut: true, sent: self.up.sent, counted: self.up.counted, ..Flow::default() };
                    return Ok(());
                }
            }
            if self.up.eof && self.held.is_empty() {
                if Pin::new(&mut self.backend).poll_shutdown(cx).is_ready() {
                    self.up.shut = true;
                }
                return Ok(());
            }
            if self.is_paused() {
                return Ok(());
            }
            if !self.held.is_empty() {
                if !self.poll_fresh(cx)? {
                    return Ok(());
                }
                let held = std::mem::take(&mut self.held);
                // A replacement may have made them more than the buffer takes.
                let (now, later) = held.split_at(held.len().min(buf.len()));
                let (bytes, _) = buf.split_at_mut(now.len());
                bytes.copy_from_slice(now);
                len = self.accept(bytes)?;
                self.held.extend_from_slice(later);
                if self.held.len() < held.len() {
                    continue;
                }
                if let Some(command) = self.tracker.as_mut().and_then(|t| t.own_command(&self.held)) {
                    self.up.withhold(&command);
                } else if self.tracker.as_ref().is_some_and(|t| t.intercepts(&self.held)) {
                    return Err(Event::Intercept);
                } else if !self.read_ahead(cx, buf)? {
                    return Ok(());
                }
                continue;
            }
            len = match self.client.poll_read_into(cx, buf) {
                Poll::Pending => return Ok(()),
                Poll::Ready(Err(_)) => return Err(Event::End(SessionEnd::Client)),
                Poll::Ready(Ok(n)) => n,
            };
            if self.offers_tls
                && self.has_not_started()
                && self.down.unsent.is_empty()
                && let Some(client_hello) = buf.get(..len).filter(|bytes| begins_tls(bytes))
            {
                self.client_hello = client_hello.to_vec();
                return Err(Event::End(SessionEnd::BeginsTls));
            }
            self.up.eof = len == 0;
            self.last_request = self.login.is_none().then(Instant::now);
            self.only_opening &= self.up.eof;
            if self.reads_strongly() {
                self.hold_bytes(buf.get(..std::mem::take(&mut len)).unwrap_or_default());
                continue;
            }
            if let Some(Tracker::MySql(tracker)) = &mut self.tracker {
                tracker.note_unseen();
            }
            len = self.accept(buf.get_mut(..len).unwrap_or_default())?;
        }
        if let Some(bytes) = buf.get(..len).filter(|b| !b.is_empty()) {
            self.up.withhold(bytes);
        }
        wake_after_others(cx);
        Ok(())
    }

    /// Lets the tracker replace the first of the held packets. The limits of the login hold meanwhile.
    pub(super) async fn intercept(&mut self) -> Event {
        if let (Some(Tracker::Postgres(tracker)), Some(dialer)) = (&mut self.tracker, self.dialer) {
            let mut for_client = Vec::new();
            let replaced = tracker
                .replace(&mut self.held, &mut self.backend, dialer, &self.origin, &mut for_client)
                .await;
            if !for_client.is_empty() {
                self.pass_on(&for_client);
            }
            return replaced.map_or(Event::End(SessionEnd::Server), |()| Event::Check);
        }
        let Self { tracker: Some(Tracker::MySql(tracker)), dialer: Some(dialer), login, .. } = self else {
            return Event::End(SessionEnd::Server);
        };
        let late = poll_fn(|cx| login.as_mut().map_or(Poll::Pending, |login| login.poll(cx)));
        let replaced = tokio::select! {
            replaced = tracker.replace(&mut self.held, self.client, &mut self.backend, *dialer) => replaced,
            () = late => return Event::End(SessionEnd::LoginTimeout),
        };
        let Err(error) = replaced else { return Event::Check };
        if !tracker.awaits_password() {
            return Event::End(SessionEnd::Server);
        }
        tracing::debug!(%error, "the exchange of an RSA key has failed");
        Event::End(SessionEnd::Refused(SessionRefusal::Unreadable(UnreadableSession::Password)))
    }

    /// Adds the client's next bytes to the held ones, as far as all of them fit into `buf`. So the relay
    /// notices a disconnect while bytes wait. Returns whether there are new bytes.
    fn read_ahead(&mut self, cx: &mut Context<'_>, buf: &mut [u8]) -> Result<bool, Event> {
        let room = buf.get_mut(self.held.len()..).unwrap_or_default();
        if self.up.eof || room.is_empty() {
            return Ok(false);
        }
        let Poll::Ready(read) = self.client.poll_read_into(cx, room) else { return Ok(false) };
        let len = read.map_err(|_| Event::End(SessionEnd::Client))?;
        self.hold_bytes(room.get(..len).unwrap_or_default());
        self.up.eof = len == 0;
        self.only_opening &= self.up.eof;
        Ok(len > 0)
    }

    /// Checks bytes of the client. Returns how many of them may be forwarded now, and holds the others.
    fn accept(&mut self, bytes: &mut [u8]) -> Result<usize, Event> {
        let refused = |why| Err(Event::End(SessionEnd::Refused(why)));
        let accepted = match (&mut self.tracker, self.untracked) {
            _ if bytes.is_empty() => 0,
            (Some(t), _) => {
                let accepted = t.on_client_bytes(bytes);
                if let Some(refusal) = t.refusal() {
                    return refused(refusal);
                }
                self.held = bytes.get(accepted..).unwrap_or_default().to_vec();
                accepted
            }
            (None, Untracked::Forward) => bytes.len(),
            (None, Untracked::Discard) => 0,
            (None, Untracked::Refuse) => {
                return refused(SessionRefusal::Unreadable(UnreadableSession::UnknownAnswer));
            }
        };
        if accepted > 0 {
            self.idle_detector.client_sent();
        }
        self.drop_lost_tracker();
        Ok(accepted)
    }
}
