//! Holds what a primary sends to a consumer of its log, until a wait has ended that began after these bytes
//! were read.

use std::io::{self, Cursor};
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use trine_platform::{BoxFuture, BoxStream};

/// How much is read ahead during a wait, so that the database goes on with its log.
const MAX_BATCH: usize = 1 << 20;

type Wait = BoxFuture<'static, io::Result<()>>;

/// Leads a consumer's connection to the database through the waits that `begin_wait` returns.
pub fn hold(database: BoxStream, begin_wait: impl Fn() -> Wait + Send + Unpin + 'static) -> BoxStream {
    Box::new(HeldStream::new(database, begin_wait))
}

struct HeldStream<F> {
    database: BoxStream,
    begin_wait: F,
    /// The database's bytes go from `unchecked` through `held` to `passed`.
    unchecked: Vec<u8>,
    held: Option<(Vec<u8>, Wait)>,
    passed: Cursor<Vec<u8>>,
    has_ended: bool,
}

impl<F: Fn() -> Wait> HeldStream<F> {
    fn new(database: BoxStream, begin_wait: F) -> Self {
        Self {
            database,
            begin_wait,
            unchecked: Vec::new(),
            held: None,
            passed: Cursor::default(),
            has_ended: false,
        }
    }

    fn read_ahead(&mut self, cx: &mut Context<'_>) {
        let mut space = [0; 16 << 10];
        while !self.has_ended && self.unchecked.len() < MAX_BATCH {
            let mut read = ReadBuf::new(&mut space);
            let Poll::Ready(outcome) = Pin::new(&mut self.database).poll_read(cx, &mut read) else { return };
            // A reset counts as the end, so that the database's last words arrive.
            self.has_ended = outcome.is_err() || read.filled().is_empty();
            self.unchecked.extend_from_slice(read.filled());
        }
    }
}

impl<F: Fn() -> Wait + Unpin> AsyncRead for HeldStream<F> {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        if this.passed.position() == this.passed.get_ref().len() as u64 {
            this.read_ahead(cx);
            if this.held.is_none() && !this.unchecked.is_empty() {
                this.held = Some((std::mem::take(&mut this.unchecked), (this.begin_wait)()));
            }
            let Some((bytes, wait)) = &mut this.held else {
                return if this.has_ended { Poll::Ready(Ok(())) } else { Poll::Pending };
            };
            if let Err(error) = ready!(wait.as_mut().poll(cx)) {
                // A reader that tries again must not get the bytes for free.
                *wait = (this.begin_wait)();
                return Poll::Ready(Err(error));
            }
            this.passed = Cursor::new(std::mem::take(bytes));
            this.held = None;
        }
        Pin::new(&mut this.passed).poll_read(cx, buf)
    }
}

impl<F: Unpin> AsyncWrite for HeldStream<F> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.database).poll_write(cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.database).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.database).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use futures::FutureExt;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::sync::Semaphore;

    use super::*;

    #[tokio::test]
    async fn bytes_need_a_wait_that_began_after_them() {
        let ((near, mut far), waits) = (tokio::io::duplex(99), Arc::new(Semaphore::new(0)));
        let mut stream = HeldStream::new(Box::new(near), || {
            let permit = Arc::clone(&waits).acquire_owned();
            Box::pin(async { permit.await.map(|permit| permit.forget()).map_err(io::Error::other) })
        });
        let mut read = || stream.read_u8().now_or_never().map(Result::ok);
        for byte in [1, 2] {
            far.write_u8(byte).await.unwrap();
            assert_eq!(read(), None);
        }
        waits.add_permits(1);
        assert_eq!([read(), read()], [Some(Some(1)), None]);
        waits.close();
        assert_eq!([read(), read()], [Some(None), Some(None)]);
    }
}
