//! Shows the engine some of a client's messages before the database gets them: logins, and requests for the
//! log. It runs on the node of the database, so it also covers the sessions that other nodes forward.

use std::io::{self, Cursor};
use std::mem::replace;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use trine_platform::{BoxFuture, BoxStream, RateLimitedLog};

/// What happens to a message. The numbers are its length in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// More of its bytes must come first.
    Incomplete,
    /// It goes to the database.
    Pass(usize),
    /// It goes to [`ClientFilter::check`].
    Check(usize),
}

/// The part of the filter that knows the database's protocol.
pub trait ClientFilter: Send + Unpin + 'static {
    /// Judges the message with which `bytes` begin. After [`Verdict::Pass`], the next call is about the next
    /// message. After the others, it may be about the same one.
    fn classify(&mut self, bytes: &[u8]) -> Verdict;

    /// Sends `message` on, or not. Returns the stream with which the session goes on.
    fn check(&mut self, message: Vec<u8>, database: BoxStream) -> BoxFuture<'static, io::Result<BoxStream>>;
}

/// Leads a client's connection to the database through `filter`.
pub fn filtered(database: BoxStream, filter: impl ClientFilter) -> BoxStream {
    Box::new(FilteredStream { database, filter, check: None, queue: Vec::new(), free: 0 })
}

/// Logs the refusal of a login, which the database never sees. Returns a stream that answers with `error`.
pub fn refusal(why: &str, error: Vec<u8>) -> BoxStream {
    static LOG: RateLimitedLog = RateLimitedLog::new(Duration::from_secs(1));
    if let Some(suppressed) = LOG.allow() {
        tracing::warn!(?why, suppressed, "a login is refused");
    }
    answering(error)
}

fn answering(error: Vec<u8>) -> BoxStream {
    Box::new(tokio::io::join(Cursor::new(error), tokio::io::sink()))
}

struct FilteredStream<F> {
    database: BoxStream,
    filter: F,
    /// While this lasts, it has the connection to the database.
    check: Option<BoxFuture<'static, io::Result<BoxStream>>>,
    /// The client's bytes that could not pass at once.
    queue: Vec<u8>,
    /// How many of the next bytes pass.
    free: usize,
}

impl<F: ClientFilter> FilteredStream<F> {
    /// Goes on until the queue has no more than the beginning of a message.
    fn poll_queue(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        loop {
            if let Some(check) = &mut self.check {
                let checked = ready!(check.as_mut().poll(cx));
                self.check = None;
                // A read may be waiting for the former stream.
                cx.waker().wake_by_ref();
                self.database = checked?;
            }
            if self.queue.is_empty() {
                return Poll::Ready(Ok(()));
            }
            if self.free > 0 {
                let bytes = self.queue.get(..self.free).unwrap_or(&self.queue);
                let written = ready!(Pin::new(&mut self.database).poll_write(cx, bytes))?;
                if written == 0 {
                    return Poll::Ready(Err(io::ErrorKind::WriteZero.into()));
                }
                self.queue.drain(..written);
                self.free -= written;
                continue;
            }
            match self.filter.classify(&self.queue) {
                Verdict::Pass(length) => self.free = length,
                Verdict::Check(length) if length <= self.queue.len() => {
                    let rest = self.queue.split_off(length);
                    let database = replace(&mut self.database, answering(Vec::new()));
                    self.check = Some(self.filter.check(replace(&mut self.queue, rest), database));
                }
                Verdict::Check(_) | Verdict::Incomplete => return Poll::Ready(Ok(())),
            }
        }
    }
}

impl<F: ClientFilter> AsyncRead for FilteredStream<F> {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        // A database that takes no bytes may be waiting until its own are read.
        if this.poll_queue(cx)?.is_pending() && this.check.is_some() {
            return Poll::Pending;
        }
        Pin::new(&mut this.database).poll_read(cx, buf)
    }
}

impl<F: ClientFilter> AsyncWrite for FilteredStream<F> {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let this = self.get_mut();
        ready!(this.poll_queue(cx))?;
        while this.queue.is_empty()
            && let Some(next @ [_, ..]) = bytes.get(this.free..)
            && let Verdict::Pass(length) = this.filter.classify(next)
        {
            this.free = this.free.saturating_add(length);
        }
        if this.free == 0 {
            this.queue.extend_from_slice(bytes);
            let _ = this.poll_queue(cx)?;
            return Poll::Ready(Ok(bytes.len()));
        }
        let passing = bytes.get(..this.free).unwrap_or(bytes);
        let written = ready!(Pin::new(&mut this.database).poll_write(cx, passing))?;
        this.free -= written;
        Poll::Ready(Ok(written))
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.poll_queue(cx))?;
        Pin::new(&mut self.database).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.poll_queue(cx))?;
        Pin::new(&mut self.database).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::*;

    /// A message has three bytes. One whose second byte is `?` arrives in upper case, and `!` is refused.
    struct Letters;

    impl ClientFilter for Letters {
        fn classify(&mut self, bytes: &[u8]) -> Verdict {
            match bytes.get(1) {
                None => Verdict::Incomplete,
                Some(b'?' | b'!') => Verdict::Check(3),
                Some(_) => Verdict::Pass(3),
            }
        }

        fn check(
            &mut self,
            message: Vec<u8>,
            mut to: BoxStream,
        ) -> BoxFuture<'static, io::Result<BoxStream>> {
            Box::pin(async move {
                tokio::task::yield_now().await;
                if message[1] == b'!' {
                    return Ok(refusal("a test", b"no".to_vec()));
                }
                to.write_all(&message.to_ascii_uppercase()).await.map(|()| to)
            })
        }
    }

    #[tokio::test]
    async fn no_way_of_cutting_the_bytes_gets_a_message_past_its_check() {
        for piece in 1..20 {
            let (near, mut far) = tokio::io::duplex(2);
            let client = async {
                let (mut stream, mut answer) = (filtered(Box::new(near), Letters), String::new());
                for bytes in b"ab?c?d??efg!h!ijkl".chunks(piece) {
                    stream.write_all(bytes).await.unwrap();
                }
                stream.read_to_string(&mut answer).await.unwrap();
                answer
            };
            let mut arrived = String::new();
            let (answer, _) = tokio::join!(client, far.read_to_string(&mut arrived));
            assert_eq!((&*arrived, &*answer), ("ab?C?D??Efg!", "no"), "{piece}");
        }
    }
}
