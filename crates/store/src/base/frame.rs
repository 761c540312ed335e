//! A frame that is being filled or compressed.

use std::{fmt, io};

use zstd::bulk::Compressor;

/// A frame is compressed when it has this many bytes.
pub(super) const FRAME_BYTES: usize = 1 << 20;

/// The memory for one frame after the other. New buffers for each frame would cost a page fault for each of
/// their pages.
pub(super) struct Frame {
    /// The blocks.
    pub(super) content: Vec<u8>,
    /// The result of [`compress`](Self::compress).
    pub(super) compressed: Vec<u8>,
    /// The level of zstd.
    level: i32,
    compressor: Option<Compressor<'static>>,
}

impl Frame {
    pub(super) fn new(level: i32) -> Self {
        Self { content: Vec::with_capacity(FRAME_BYTES), compressed: Vec::new(), level, compressor: None }
    }

    /// Compresses the content, and empties it. This blocks.
    pub(super) fn compress(&mut self) -> io::Result<()> {
        let compressor = match &mut self.compressor {
            Some(compressor) => compressor,
            None => self.compressor.insert(Compressor::new(self.level)?),
        };
        self.compressed.clear();
        self.compressed.reserve(zstd::compress_bound(self.content.len()));
        compressor.compress_to_buffer(&self.content, &mut self.compressed)?;
        self.content.clear();
        Ok(())
    }
}

/// Shows no content.
impl fmt::Debug for Frame {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Frame({} bytes)", self.content.len())
    }
}
