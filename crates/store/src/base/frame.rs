//! A frame that is being filled or compressed.

use std::io;

use zstd::bulk::Compressor;

/// A frame has at most this many bytes.
pub(super) const FRAME_BYTES: usize = 1 << 20;

/// The memory for one frame after the other. New buffers for each frame would cost a page fault for each of
/// their pages.
#[derive(derive_more::Debug)]
#[debug("Frame({} bytes)", content.len())] // Shows no content.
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
        Self { content: Vec::new(), compressed: Vec::new(), level, compressor: None }
    }

    /// Adds a block, and returns its offset in the frame.
    pub(super) fn push(&mut self, block: &[u8]) -> usize {
        let at = self.content.len();
        self.content.reserve_exact(FRAME_BYTES.saturating_sub(at));
        self.content.extend_from_slice(block);
        at
    }

    /// Compresses the content, and empties it. This blocks.
    pub(super) fn compress(&mut self) -> io::Result<()> {
        let compressor = match &mut self.compressor {
            Some(compressor) => compressor,
            None => self.compressor.insert(Compressor::new(self.level)?),
        };
        self.compressed.clear();
        self.compressed.reserve_exact(zstd::compress_bound(self.content.len().max(FRAME_BYTES)));
        compressor.compress_to_buffer(&self.content, &mut self.compressed)?;
        self.content.clear();
        Ok(())
    }
}
