//! Removes the capabilities from a server's greeting with which the endpoint could not read the session.

use super::capabilities::{Capabilities, PROTOCOL_VERSION};

/// Changes a greeting in place. Reads may split the greeting at any byte.
#[derive(Debug, Default)]
pub(super) struct GreetingFilter {
    /// The number of bytes that have been read, with the packet's header.
    seen: usize,
    /// The position of the zero byte after the server's version.
    version_end: Option<usize>,
    /// The flags have passed, or the packet is not a greeting.
    is_done: bool,
    /// If set, the filter replaces the session's number, and nothing else.
    number: Option<[u8; 4]>,
}

impl GreetingFilter {
    pub(super) fn numbering(number: u32) -> Self {
        Self { number: Some(number.to_le_bytes()), ..Self::default() }
    }

    /// Reads the next bytes of the server, and changes those that contain flags.
    pub(super) fn apply(&mut self, bytes: &mut [u8]) {
        let [first, second, third, fourth] = Capabilities::UNREADABLE.to_le_bytes();
        for byte in bytes {
            if self.is_done {
                return;
            }
            // See `Capabilities::offered` for the fields after the version.
            match self.version_end.map(|end| self.seen - end) {
                None if self.seen < 4 => {}
                None if self.seen == 4 => self.is_done = *byte != PROTOCOL_VERSION,
                None => self.version_end = (*byte == 0).then_some(self.seen),
                Some(at @ 1..=4) => *byte = self.number.and_then(|n| n.get(at - 1).copied()).unwrap_or(*byte),
                Some(5) => self.is_done = self.number.is_some(),
                Some(14) => *byte &= !first,
                Some(15) => *byte &= !second,
                Some(19) => *byte &= !third,
                Some(20) => {
                    *byte &= !fourth;
                    self.is_done = true;
                }
                Some(_) => {}
            }
            self.seen += 1;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_flags_change_however_the_reads_fall() {
        let with = |[a, b, c, d]: [u8; 4]| {
            let flags = [a, b, 0xff, 0xff, 0xff, c, d];
            [&b"\x30\0\0\0\x0a8.4.0\0"[..], &[0xff; 13], &flags, &[0xff; 21]].concat()
        };
        let error = [&b"\x30\0\0\0\xff\x10\0"[..], &[0xff; 45]].concat();
        for (before, after) in [(with([0xff; 4]), with([0xdf, 0xf7, 0xff, 0xf9])), (error.clone(), error)] {
            for cut in 0..=before.len() {
                let (mut filter, mut bytes) = (GreetingFilter::default(), before.clone());
                filter.apply(&mut bytes[..cut]);
                filter.apply(&mut bytes[cut..]);
                assert_eq!(bytes, after, "{cut}");
            }
        }
    }
}
