//! Limits the length of the database's messages. The client library buffers each message as a whole, and a
//! user can make a row or a warning 1 GB long.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, ReadBuf};

/// The length of the longest message that is accepted, in MiB.
pub(super) const MAX_MESSAGE_MIB: usize = 16;

/// A reader that fails at the header of a message that is too long.
pub(super) struct MessageLimit<R> {
    reader: R,
    /// The bytes of the next header that have arrived.
    header: Vec<u8>,
    /// The number of bytes that are missing from the current message.
    left: usize,
}

impl<R> MessageLimit<R> {
    pub(super) const fn new(reader: R) -> Self {
        Self { reader, header: Vec::new(), left: 0 }
    }

    fn check(&mut self, mut bytes: &[u8]) -> io::Result<()> {
        while let Some([byte, rest @ ..]) = bytes.get(self.left..) {
            (bytes, self.left) = (rest, 0);
            self.header.push(*byte);
            if let [_, a, b, c, d] = *self.header.as_slice() {
                let length = usize::try_from(u32::from_be_bytes([a, b, c, d])).unwrap_or(usize::MAX);
                if length > MAX_MESSAGE_MIB << 20 {
                    return Err(io::ErrorKind::InvalidData.into());
                }
                self.left = length.saturating_sub(4);
                self.header.clear();
            }
        }
        self.left = self.left.saturating_sub(bytes.len());
        Ok(())
    }
}

impl<R: AsyncRead + Unpin> AsyncRead for MessageLimit<R> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buf.filled().len();
        ready!(Pin::new(&mut self.reader).poll_read(cx, buf))?;
        Poll::Ready(self.check(buf.filled().get(before..).unwrap_or_default()))
    }
}
