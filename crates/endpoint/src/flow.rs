//! One direction of a session: the bytes that were read but not yet written.

use std::pin::Pin;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::task::{Context, Poll, ready};

use tokio::io::AsyncWrite;

use crate::Conn;

/// The state of one direction of a session.
#[derive(Default)]
pub(crate) struct Flow {
    /// Bytes that were read. Those from `offset` on are not yet written.
    pub(crate) unsent: Vec<u8>,
    pub(crate) offset: usize,
    /// No byte of the last read has been written yet.
    pub(crate) untouched: bool,
    /// The target may still hold written bytes in its own buffer.
    pub(crate) unflushed: bool,
    /// The source has closed its side of the connection.
    pub(crate) eof: bool,
    /// The target has been told that the source is closed, or accepts no more bytes.
    pub(crate) shut: bool,
    pub(crate) sent: u64,
    pub(crate) counted: u64,
}

impl Flow {
    /// Returns whether no bytes wait to be written or flushed.
    pub(crate) fn is_empty(&self) -> bool {
        self.unsent.is_empty() && !self.unflushed
    }

    /// Keeps the bytes of a read, of which none has been written.
    pub(crate) fn withhold(&mut self, bytes: &[u8]) {
        self.unsent = bytes.to_vec();
        self.offset = 0;
        self.untouched = true;
    }

    /// Writes `fresh`, or the bytes that are left from an earlier call. `fresh` must be empty while bytes are
    /// left. `Ready(Ok)`: all bytes are written and flushed. `gate` is called before every write and every
    /// flush.
    pub(crate) fn poll_send<E>(
        &mut self,
        cx: &mut Context<'_>,
        to: &mut Conn,
        fresh: &[u8],
        gate: impl Fn() -> Option<E>,
    ) -> Poll<Result<(), SendError<E>>> {
        let mut remaining = fresh;
        if !fresh.is_empty() {
            self.untouched = true;
            let done = self.write_all(cx, to, &mut remaining, &gate);
            if !remaining.is_empty() {
                self.unsent = remaining.to_vec();
                self.offset = 0;
            }
            ready!(done)?;
        } else if !self.unsent.is_empty() {
            let unsent = std::mem::take(&mut self.unsent);
            remaining = unsent.get(self.offset..).unwrap_or_default();
            let done = self.write_all(cx, to, &mut remaining, &gate);
            if !remaining.is_empty() {
                self.offset = unsent.len() - remaining.len();
                self.unsent = unsent;
            }
            ready!(done)?;
        }
        if self.unflushed {
            if let Some(event) = gate() {
                return Poll::Ready(Err(SendError::Event(event)));
            }
            ready!(Pin::new(to).poll_flush(cx)).map_err(|_| SendError::Closed)?;
            self.unflushed = false;
        }
        Poll::Ready(Ok(()))
    }

    fn write_all<E>(
        &mut self,
        cx: &mut Context<'_>,
        to: &mut Conn,
        remaining: &mut &[u8],
        gate: &impl Fn() -> Option<E>,
    ) -> Poll<Result<(), SendError<E>>> {
        while !remaining.is_empty() {
            if let Some(event) = gate() {
                return Poll::Ready(Err(SendError::Event(event)));
            }
            let n = ready!(Pin::new(&mut *to).poll_write(cx, remaining)).map_err(|_| SendError::Closed)?;
            if n == 0 {
                return Poll::Ready(Err(SendError::Closed));
            }
            *remaining = remaining.get(n..).unwrap_or_default();
            self.untouched = false;
            self.unflushed = to.is_buffered();
            self.sent += n as u64;
        }
        Poll::Ready(Ok(()))
    }

    /// Adds the newly written bytes to `counter` if there are at least `least` of them.
    pub(crate) fn count(&mut self, counter: &AtomicU64, least: u64) {
        let new = self.sent - self.counted;
        if new >= least {
            counter.fetch_add(new, Relaxed);
            self.counted = self.sent;
        }
    }
}

/// Why nothing more was written.
pub(crate) enum SendError<E> {
    /// `gate` has stopped the write, and returned this event.
    Event(E),
    /// The target accepts no more bytes.
    Closed,
}
