//! The compressed protocol, between a client and the endpoint. The database gets plain packets.
//!
//! After the login, all bytes travel in frames with sequence numbers of their own. Clients then number the
//! packets within the frames in different ways, so the endpoint numbers them anew.

use std::io::{self, Read, Write};
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::{Buf, BytesMut};
use flate2::Compression;
use flate2::read::ZlibDecoder;
use flate2::write::ZlibEncoder;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::packets::{PIECE, PacketScanner, length};
use super::reply;
use crate::Conn;

/// The length of a frame's content, its number, and the length of the plain bytes, or 0 if it has these.
const HEADER: usize = 7;
/// Fewer bytes are not compressed.
const MIN_COMPRESSED: usize = 50;

pub(super) struct CompressedStream {
    client: Conn,
    has_logged_in: bool,
    /// The numbers of the next frame and of the next packet, in either direction.
    frame: u8,
    packet: u8,
    server: PacketScanner,
    unsent: BytesMut,
    /// What the client has sent: incomplete frames, and the content of the complete ones.
    frames: BytesMut,
    plain: BytesMut,
    /// How many of the next plain bytes belong to a packet that has its number.
    numbered: usize,
    /// The client's last packet is followed by more of the same command or file.
    goes_on: bool,
}

impl CompressedStream {
    pub(super) fn new(client: Conn) -> Self {
        let (server, unsent, frames, plain) = Default::default();
        Self {
            client,
            has_logged_in: false,
            frame: 0,
            packet: 0,
            server,
            unsent,
            frames,
            plain,
            numbered: 0,
            goes_on: false,
        }
    }

    fn poll_unsent(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        while !self.unsent.is_empty() {
            match ready!(Pin::new(&mut self.client).poll_write(cx, &self.unsent))? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                written => self.unsent.advance(written),
            }
        }
        Poll::Ready(Ok(()))
    }

    fn add_frame(&mut self, plain: &[u8]) -> io::Result<()> {
        let mut packed = Vec::new();
        if plain.len() >= MIN_COMPRESSED {
            let mut encoder = ZlibEncoder::new(packed, Compression::fast());
            encoder.write_all(plain)?;
            packed = encoder.finish()?;
        }
        let is_packed = (1..plain.len()).contains(&packed.len());
        let (content, before) = if is_packed { (&packed[..], plain.len()) } else { (plain, 0) };
        let ([a, b, c, ..], [d, e, f, ..]) = (content.len().to_le_bytes(), before.to_le_bytes());
        self.unsent.extend_from_slice(&[a, b, c, self.frame, d, e, f]);
        self.unsent.extend_from_slice(content);
        self.frame = self.frame.wrapping_add(1);
        Ok(())
    }

    /// Returns whether there was a complete frame.
    fn take_frame(&mut self) -> io::Result<bool> {
        let Some(&[a, b, c, number, d, e, f]) = self.frames.first_chunk() else { return Ok(false) };
        if self.frames.len() < HEADER + length([a, b, c]) {
            return Ok(false);
        }
        let content = self.frames.split_to(HEADER + length([a, b, c])).split_off(HEADER);
        self.frame = number.wrapping_add(1);
        match length([d, e, f]) {
            0 => self.plain.unsplit(content),
            plain => {
                let mut unpacked = vec![0; plain];
                ZlibDecoder::new(&content[..]).read_exact(&mut unpacked)?;
                self.plain.extend_from_slice(&unpacked);
            }
        }
        Ok(true)
    }

    fn number_packet(&mut self) {
        let Some([a, b, c, number]) = self.plain.first_chunk_mut() else { return };
        let (content, is_command) = (length([*a, *b, *c]), *number == 0 && !self.goes_on);
        *number = if is_command { 0 } else { self.packet };
        (self.packet, self.numbered) = (number.wrapping_add(1), 4 + content);
        self.goes_on = content == PIECE || (!is_command && content > 0);
    }
}

impl AsyncRead for CompressedStream {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        if !this.has_logged_in {
            return Pin::new(&mut this.client).poll_read(cx, buf);
        }
        loop {
            if this.numbered == 0 {
                this.number_packet();
            }
            let ready = this.numbered.min(this.plain.len()).min(buf.remaining());
            if ready > 0 || buf.remaining() == 0 {
                buf.put_slice(&this.plain.split_to(ready));
                this.numbered -= ready;
                return Poll::Ready(Ok(()));
            }
            if !this.take_frame()? {
                let room = buf.initialize_unfilled();
                match ready!(this.client.poll_read_into(cx, room))? {
                    0 => return Poll::Ready(Ok(())),
                    read => this.frames.extend_from_slice(room.get(..read).unwrap_or_default()),
                }
            }
        }
    }
}

impl AsyncWrite for CompressedStream {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let this = self.get_mut();
        ready!(this.poll_unsent(cx))?;
        let is_framed = this.has_logged_in;
        let taken = if is_framed { bytes.len().min(PIECE) } else { this.server.next_part(bytes).0 };
        let bytes = bytes.get(..taken).unwrap_or_default();
        let Self { server, has_logged_in, packet, goes_on, .. } = this;
        server.scan(bytes, |seen| {
            *has_logged_in |= seen.head.first() == Some(&reply::OK);
            (*packet, *goes_on) = (seen.last.wrapping_add(1), false);
            true
        });
        if is_framed {
            this.add_frame(bytes)?;
        } else {
            this.unsent.extend_from_slice(bytes);
        }
        Poll::Ready(Ok(taken))
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.poll_unsent(cx))?;
        Pin::new(&mut self.client).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.poll_unsent(cx))?;
        Pin::new(&mut self.client).poll_shutdown(cx)
    }
}
