//! A Unix socket that wakes its thread only when there is something to do.
//!
//! Linux reports a Unix socket as writable each time the peer has read from it. Tokio's own type always asks
//! for that event, which costs the relay a third wake-up for each query.

use std::io::{self, ErrorKind, Read, Write};
use std::net::Shutdown;
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use tokio::io::unix::AsyncFd;
use tokio::io::{AsyncRead, AsyncWrite, Interest, ReadBuf};

/// A connection to a database on this machine.
#[derive(Debug)]
pub struct LocalStream {
    socket: AsyncFd<UnixStream>,
    /// A second descriptor of the socket, while a write waits for room.
    blocked: Option<AsyncFd<UnixStream>>,
}

impl LocalStream {
    /// Connects to the socket at `path`.
    ///
    /// # Errors
    /// The operating system's error.
    pub async fn connect(path: impl AsRef<Path>) -> io::Result<Self> {
        let socket = tokio::net::UnixStream::connect(path).await?.into_std()?;
        Ok(Self { socket: register(socket, Interest::READABLE)?, blocked: None })
    }
}

#[allow(unsafe_code)]
fn register(socket: UnixStream, interest: Interest) -> io::Result<AsyncFd<UnixStream>> {
    // SAFETY: the socket owns its descriptor, and nothing in this file replaces the socket.
    Ok(unsafe { AsyncFd::register_with_interest(socket, interest) }?)
}

impl AsyncRead for LocalStream {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        loop {
            let (mut event, room) = (ready!(self.socket.poll_read_ready(cx))?, buf.initialize_unfilled());
            let Ok(read) = event.try_io(|socket| socket.get_ref().read(room)) else { continue };
            let length = read?;
            // A short read has emptied the socket, so the next one can wait without a try.
            if (1..room.len()).contains(&length) {
                event.clear_ready();
            }
            buf.advance(length);
            return Poll::Ready(Ok(()));
        }
    }
}

impl AsyncWrite for LocalStream {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let Self { socket, blocked } = self.get_mut();
        loop {
            match socket.get_ref().write(bytes) {
                Err(error) if error.kind() == ErrorKind::WouldBlock => {}
                written => {
                    blocked.take_if(|_| written.as_ref().is_ok_and(|length| *length == bytes.len()));
                    return Poll::Ready(written);
                }
            }
            let waiting = match blocked {
                Some(waiting) => waiting,
                None => blocked.insert(register(socket.get_ref().try_clone()?, Interest::WRITABLE)?),
            };
            ready!(waiting.poll_write_ready(cx))?.clear_ready();
        }
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(self.socket.get_ref().shutdown(Shutdown::Write))
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::UnixListener;

    use super::*;

    async fn pair() -> (LocalStream, tokio::net::UnixStream) {
        let dir = tempfile::tempdir().unwrap();
        let listener = UnixListener::bind(dir.path().join("s")).unwrap();
        let near = LocalStream::connect(dir.path().join("s")).await.unwrap();
        (near, listener.accept().await.unwrap().0)
    }

    #[tokio::test]
    async fn more_than_the_buffers_hold_goes_there_and_back() {
        let (near, far) = pair().await;
        let sent: Vec<u8> = (0..8_000_000_u32).map(|n| n.to_le_bytes()[1]).collect();
        let ((mut from_far, mut to_far), (mut from_near, mut to_near)) =
            (tokio::io::split(near), far.into_split());
        tokio::spawn(async move { tokio::io::copy(&mut from_near, &mut to_near).await });
        let reader = tokio::spawn(async move {
            let mut back = Vec::new();
            from_far.read_to_end(&mut back).await.map(|_| back)
        });
        to_far.write_all(&sent).await.unwrap();
        to_far.shutdown().await.unwrap();
        assert!(reader.await.unwrap().unwrap() == sent);
    }

    #[tokio::test]
    async fn a_blocked_write_fails_when_the_peer_ends() {
        let (mut near, far) = pair().await;
        let bytes = vec![0; 8 << 20];
        let (written, ()) = tokio::join!(biased; near.write_all(&bytes), async { drop(far) });
        assert!(written.is_err() && near.blocked.is_some());
    }
}
