//! Keeps a client alive whose send is blocked, because its database waits for a lock or its session pauses.
//!
//! Clients notice a silent node with `TCP_USER_TIMEOUT`. Linux also ends their connection if our window stays
//! closed for that time. So the endpoint goes on taking bytes, as few as it can. A trickle is not enough: the
//! client's kernel counts the time anew only if its next packet fits into the window, and with segmentation
//! offload this packet has 64 KiB, or 128 KiB on the loopback.

use std::collections::VecDeque;
use std::future::{Future, poll_fn};
use std::io;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::{Buf, Bytes};
use parking_lot::{Mutex, MutexGuard};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::{Sleep, sleep};
use trine_platform::MonitoredStream;

use crate::Conn;

/// The time between two looks at a socket that nobody reads. Two looks find a closed window, well within the
/// timeout of the printed URIs.
const INTERVAL: Duration = Duration::from_millis(500);

/// The time between two steps, each of which empties the receive buffer.
const STEP_INTERVAL: Duration = Duration::from_secs(1);

/// The receive buffer during a blockage. The kernel doubles this size, and keeps a part for its own use.
const NARROW_BUFFER: usize = 96 << 10;

/// More than this buffer holds.
const MAX_STEP: usize = 4 * NARROW_BUFFER;

/// The limits for the bytes of such steps: in one session, and in the whole process.
const MAX_OF_SESSION: usize = 64 << 20;
const MAX_OF_ALL: usize = 128 << 20;

/// The receive buffer after a blockage. The kernel no longer tunes it, and cuts it to `net.core.rmem_max`.
const WIDE_BUFFER: usize = 4 << 20;

static TAKEN_BY_ALL: AtomicUsize = AtomicUsize::new(0);

/// Runs the session of a client, and keeps the client's window opening while the session does not read.
pub(crate) async fn serve<F: Future<Output = ()>>(client: Conn, session: impl FnOnce(Conn) -> F) {
    let (client, shared) = match client {
        Conn::Client(socket) => {
            let shared = Arc::new(Mutex::new(Backlog::new(socket)));
            (Conn::Backlogged(BackloggedStream(shared.clone())), Some(BackloggedStream(shared)))
        }
        other => (other, None),
    };
    let mut session = pin!(session(client));
    poll_fn(|cx| {
        let ended = session.as_mut().poll(cx);
        shared.iter().for_each(|stream| stream.lock().watch(cx));
        ended
    })
    .await;
}

/// A client's TCP connection, with the bytes that were taken from it while its session did not read.
#[derive(Debug)]
pub struct BackloggedStream(Arc<Mutex<Backlog>>);

impl BackloggedStream {
    /// Only the session's task takes this lock.
    fn lock(&self) -> MutexGuard<'_, Backlog> {
        self.0.lock()
    }
}

#[derive(Debug)]
struct Backlog {
    socket: MonitoredStream,
    /// Exactly while there are some, the receive buffer is narrow.
    pieces: VecDeque<Bytes>,
    /// The share of this session in [`TAKEN_BY_ALL`].
    taken: usize,
    /// The number of bytes that the session has read from the socket.
    read: u64,
    /// The number of bytes that had arrived at the last look, if the receive buffer was full.
    arrived: Option<u64>,
    /// The session has just found the socket empty, so the next bytes wake the task.
    is_awaited: bool,
    next_look: Option<Pin<Box<Sleep>>>,
}

impl Backlog {
    fn new(socket: MonitoredStream) -> Self {
        let pieces = VecDeque::new();
        Self { socket, pieces, taken: 0, read: 0, arrived: None, is_awaited: false, next_look: None }
    }

    /// Follows each poll of the session. A session that waits for its client needs no timer.
    fn watch(&mut self, cx: &mut Context<'_>) {
        if std::mem::take(&mut self.is_awaited) {
            self.next_look = None;
            return;
        }
        loop {
            let interval = if self.pieces.is_empty() { INTERVAL } else { STEP_INTERVAL };
            if self.next_look.get_or_insert_with(|| Box::pin(sleep(interval))).as_mut().poll(cx).is_pending()
            {
                return;
            }
            self.next_look = None;
            self.look(cx);
        }
    }

    fn look(&mut self, cx: &mut Context<'_>) {
        if !self.pieces.is_empty() {
            if self.taken < MAX_OF_SESSION && TAKEN_BY_ALL.load(Relaxed) < MAX_OF_ALL {
                let len = self.take(cx, MAX_STEP);
                self.taken += len;
                TAKEN_BY_ALL.fetch_add(len, Relaxed);
            }
            return;
        }
        // The buffer may shrink only under a closed window. The kernel would drop what an open one admits.
        let unread = self.socket.unread_if_full();
        let arrived = unread.map(|unread| self.read + unread as u64);
        if let Some(unread) = unread.filter(|_| std::mem::replace(&mut self.arrived, arrived) == arrived) {
            self.socket.set_receive_buffer(NARROW_BUFFER);
            // These bytes count for no limit: they only move from the kernel's memory to ours.
            if self.take(cx, unread) == 0 {
                self.widen();
            }
        }
    }

    fn take(&mut self, cx: &mut Context<'_>, most: usize) -> usize {
        let mut piece = vec![0; most];
        let mut buf = ReadBuf::new(&mut piece);
        // After an error, the session finds the socket closed.
        let _ = Pin::new(&mut self.socket).poll_read(cx, &mut buf);
        let len = buf.filled().len();
        piece.truncate(len);
        self.pieces.extend((len > 0).then(|| piece.into_boxed_slice().into()));
        len
    }

    fn widen(&mut self) {
        self.socket.set_receive_buffer(WIDE_BUFFER);
        TAKEN_BY_ALL.fetch_sub(std::mem::take(&mut self.taken), Relaxed);
        (self.pieces, self.arrived) = (VecDeque::new(), None);
    }
}

impl Drop for Backlog {
    fn drop(&mut self) {
        TAKEN_BY_ALL.fetch_sub(self.taken, Relaxed);
    }
}

impl AsyncRead for BackloggedStream {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let this = &mut *self.lock();
        let Some(piece) = this.pieces.front_mut() else {
            let before = buf.filled().len();
            let read = Pin::new(&mut this.socket).poll_read(cx, buf);
            this.is_awaited = read.is_pending();
            ready!(read)?;
            this.read += (buf.filled().len() - before) as u64;
            return Poll::Ready(Ok(()));
        };
        let len = piece.len().min(buf.remaining());
        buf.put_slice(&piece.split_to(len));
        // Otherwise a database that reads more slowly than the steps would use up the limits for good.
        let freed = len.min(this.taken);
        this.taken -= freed;
        TAKEN_BY_ALL.fetch_sub(freed, Relaxed);
        if !piece.has_remaining() {
            this.pieces.pop_front();
            if this.pieces.is_empty() {
                this.widen();
            }
        }
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for BackloggedStream {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.lock().socket).poll_write(cx, buf)
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.lock().socket).poll_flush(cx)
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.lock().socket).poll_shutdown(cx)
    }
}
