//! The client's messages.

use super::header::{Header, body};

/// Finds the messages of a client by their headers. The first message is the startup packet, which has no
/// kind.
#[derive(Debug, Default)]
pub(super) struct ClientScanner {
    header: Header,
    /// The number of bytes of the current message that have not arrived yet.
    left: usize,
    kind: u8,
    pub(super) started: bool,
    /// The client has sent an invalid message. The server will answer with an error.
    lost: bool,
}

impl ClientScanner {
    /// Calls `seen` with the kind of each message that begins in `bytes`, and with the length of its body.
    /// `None`: the length is not valid, and no later message is found.
    ///
    /// Calls `piece` with the kind, each piece of a body, and whether it is the last piece. The startup
    /// packet has the kind 0.
    pub(super) fn scan(
        &mut self,
        mut bytes: &[u8],
        mut seen: impl FnMut(u8, Option<usize>),
        mut piece: impl FnMut(u8, &[u8], bool),
    ) {
        loop {
            if self.lost {
                return;
            }
            if self.left > 0 {
                let (body, rest) = bytes.split_at(self.left.min(bytes.len()));
                self.left -= body.len();
                bytes = rest;
                piece(self.kind, body, self.left == 0);
                if self.left > 0 {
                    return;
                }
            }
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
            (self.kind, self.started) = (kind, true);
        }
    }

    pub(super) fn between_messages(&self) -> bool {
        self.started && self.header.is_empty() && self.left == 0 && !self.lost
    }
}
