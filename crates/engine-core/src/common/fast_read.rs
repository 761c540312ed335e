//! Reads files into large buffers without a slow case of AMD's processors.
//!
//! Each large buffer of glibc begins 16 bytes into a page. On Zen 3, the kernel copies from the page cache
//! into such a buffer at 1.8 GB/s, and at 10 GB/s if the buffer begins at least 32 bytes into its page
//! (measured). The slow copy takes a fifth of a base backup's processor time.

use std::io::{self, Read};

const PAGE_BYTES: usize = 4096;
/// The size of one read. This much stays in the processor's cache until it is copied again.
const READ_BYTES: usize = 64 << 10;

/// Like [`Read::read_to_end`], but reads through a small buffer that begins in the middle of a page.
#[allow(clippy::indexing_slicing, reason = "`start` is less than a page, and no read exceeds its buffer")]
pub fn read_to_end(mut source: impl Read, bytes: &mut Vec<u8>) -> io::Result<()> {
    let mut memory = vec![0; READ_BYTES + PAGE_BYTES];
    let start = (PAGE_BYTES / 2).wrapping_sub(memory.as_ptr().addr()) % PAGE_BYTES;
    let buffer = &mut memory[start..start + READ_BYTES];
    loop {
        match source.read(buffer) {
            Ok(0) => return Ok(()),
            Ok(count) => bytes.extend_from_slice(&buffer[..count]),
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn short_reads_and_whole_reads_are_appended() {
        let content: Vec<u8> = (0..=250).cycle().take(3 * READ_BYTES + 7).collect();
        let mut bytes = content[..3].to_vec();
        read_to_end(content[3..10].chain(&content[10..]), &mut bytes).unwrap();
        assert!(bytes == content);
    }
}
