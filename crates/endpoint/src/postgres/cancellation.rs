//! Answers the cancelled requests of an idle session as the server does.

use super::header;

const ERROR: &[u8] = b"E\0\0\0\x43SERROR\0VERROR\0C57014\0Mcanceling statement due to user request\0\0";
const READY: &[u8] = b"Z\0\0\0\x05I";

pub(crate) struct Cancellation {
    /// How many of the bytes that had arrived before the cancel are left.
    left: usize,
    /// After an error in the extended protocol, all messages up to the next `Sync` are skipped.
    skips: bool,
}

impl Cancellation {
    pub(crate) fn of(held: &[u8]) -> Self {
        Self { left: held.len(), skips: false }
    }

    /// Takes the cancelled messages from `held`. Returns `false` if more of them must arrive.
    pub(crate) fn take(&mut self, held: &mut Vec<u8>, answer: &mut Vec<u8>) -> bool {
        let mut rest = held.as_slice();
        while (self.left > 0 || self.skips)
            && let Some((&[kind, a, b, c, d], body)) = rest.split_first_chunk()
            && let Some(next) = header::body(u32::from_be_bytes([a, b, c, d])).and_then(|len| body.get(len..))
        {
            match kind {
                b'S' => {
                    answer.extend(READY);
                    self.skips = false;
                }
                b'Q' | b'F' if !self.skips => answer.extend([ERROR, READY].concat()),
                b'P' | b'B' | b'E' | b'D' | b'C' if !self.skips => {
                    answer.extend(ERROR);
                    self.skips = true;
                }
                _ => {}
            }
            self.left = self.left.saturating_sub(rest.len() - next.len());
            rest = next;
        }
        let taken = held.len() - rest.len();
        held.drain(..taken);
        self.left == 0 && !self.skips
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_error_comes_before_the_sync_and_a_later_request_stays() {
        let (mut held, mut answer) = (b"P\0\0\0\x04H\0\0\0\x04E\0".to_vec(), Vec::new());
        let mut cancellation = Cancellation::of(&held);
        assert!(!cancellation.take(&mut held, &mut answer));
        assert_eq!(answer, ERROR);
        held.extend(b"\0\0\x04S\0\0\0\x04Q\0\0\0\x05\0");
        assert!(cancellation.take(&mut held, &mut answer));
        assert_eq!((answer, held), ([ERROR, READY].concat(), b"Q\0\0\0\x05\0".to_vec()));
    }
}
