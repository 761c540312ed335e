//! The client's messages.

use super::header::{Header, body};

/// Finds the messages of a client by their headers. The first message is the startup packet, which has no
/// kind.
#[derive(Debug, Default)]
pub(super) struct ClientScanner {
    header: Header,
    /// The number of bytes of the current message that have not arrived yet.
    left: usize,
    started: bool,
    /// The client has sent an invalid message. The server will answer with an error.
    lost: bool,
}

impl ClientScanner {
    /// Calls `seen` with the kind of each message that begins in `bytes`, and with the length of its body.
    /// `None`: the length is not valid, and no later message is found.
    pub(super) fn scan(&mut self, mut bytes: &[u8], mut seen: impl FnMut(u8, Option<usize>)) {
        loop {
            if self.lost {
                return;
            }
            let Some(rest) = bytes.get(self.left..) else {
                self.left -= bytes.len();
                return;
            };
            bytes = rest;
            self.left = 0;
            if !self.started {
                self.header.without_kind();
            }
            let Some((kind, length)) = self.header.take(&mut bytes) else { return };
            match body(length) {
                Some(left) => self.left = left,
                None => self.lost = true,
            }
            if self.started {
                seen(kind, body(length));
            }
            self.started = true;
        }
    }

    pub(super) fn between_messages(&self) -> bool {
        self.started && self.header.is_empty() && self.left == 0 && !self.lost
    }
}
