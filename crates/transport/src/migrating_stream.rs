//! A peer's connection that moves from the runtime of its handshake to the runtime that uses it.

use std::io;
use std::mem;
use std::pin::Pin;
use std::task::{Context, Poll};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf, empty};
use tokio::runtime::{Handle, Id};
use tokio_rustls::server::TlsStream;
use trine_platform::{BoxStream, MoveToRuntime};

/// A peer's connection whose handshake ran on one runtime and which is used on another. At the first read or
/// write, the socket moves to the runtime that uses it. Otherwise each message would wake the first runtime,
/// which would then only wake the other one.
pub(crate) struct MigratingStream {
    tls: TlsStream<BoxStream>,
    /// The runtime of the handshake. `None` after the first read or write.
    handshake_runtime: Option<Id>,
    is_revoked: Option<Box<dyn Fn() -> bool + Send + Sync>>,
}

impl MigratingStream {
    /// Wraps a connection whose handshake has ended on the current runtime.
    pub(crate) fn new(tls: TlsStream<BoxStream>) -> Self {
        Self { tls, handshake_runtime: Handle::try_current().ok().map(|here| here.id()), is_revoked: None }
    }

    /// Fails from the moment when the peer's certificate is revoked, whichever task has the stream by then.
    pub(crate) fn until(self, is_revoked: impl Fn() -> bool + Send + Sync + 'static) -> Self {
        Self { is_revoked: Some(Box::new(is_revoked)), ..self }
    }

    fn prepare(&mut self) -> io::Result<()> {
        if self.is_revoked.as_ref().is_some_and(|is_revoked| is_revoked()) {
            return Err(io::ErrorKind::ConnectionAborted.into());
        }
        let Some(handshake_runtime) = self.handshake_runtime.take() else { return Ok(()) };
        if Handle::try_current().is_ok_and(|here| here.id() != handshake_runtime) {
            let socket = self.tls.get_mut().0;
            let taken = mem::replace(socket, Box::new(empty()));
            *socket = taken.move_to_runtime()?;
        }
        Ok(())
    }
}

impl AsyncRead for MigratingStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.prepare()?;
        Pin::new(&mut self.tls).poll_read(cx, buf)
    }
}

impl AsyncWrite for MigratingStream {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.prepare()?;
        Pin::new(&mut self.tls).poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        pieces: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.prepare()?;
        Pin::new(&mut self.tls).poll_write_vectored(cx, pieces)
    }

    fn is_write_vectored(&self) -> bool {
        self.tls.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.prepare()?;
        Pin::new(&mut self.tls).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.prepare()?;
        Pin::new(&mut self.tls).poll_shutdown(cx)
    }
}
