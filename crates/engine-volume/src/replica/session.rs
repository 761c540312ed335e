//! The sessions of a view.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::watch;
use trine_description::Instance;
use trine_platform::BoxStream;
use trine_protocol::Position;

/// Opens sessions with the database of one view. A session stays with this database.
#[derive(Clone, Debug)]
pub(super) struct SessionSource {
    /// The end of the log that the sessions see.
    pub(super) position: Position,
    instance: Instance,
    /// The view drains until all clones of this receiver are dropped.
    in_use: watch::Receiver<()>,
}

impl SessionSource {
    pub(super) fn new(position: Position, instance: Instance, in_use: watch::Receiver<()>) -> Self {
        Self { position, instance, in_use }
    }

    pub(super) async fn connect(self) -> io::Result<BoxStream> {
        let stream = self.instance.connect().await?;
        Ok(Box::new(Session { stream, _in_use: self.in_use }))
    }

    /// The database's first process.
    pub(super) fn pid(&self) -> Option<u32> {
        self.instance.pids().map(|(_, database)| database)
    }
}

/// A connection to the database of a view.
struct Session {
    stream: BoxStream,
    _in_use: watch::Receiver<()>,
}

impl AsyncRead for Session {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        into: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(cx, into)
    }
}

impl AsyncWrite for Session {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}
