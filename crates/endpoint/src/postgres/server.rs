//! The server's messages.

use memchr::memchr;

use super::header::{Header, body};

/// The routine that PostgreSQL names in its warning when a commit's wait for the standbys was cancelled.
const SYNC_WAIT: &[u8] = b"SyncRepWaitForLSN";

/// Finds the messages of a server by their headers, and reads the body of the few messages that matter.
#[derive(Debug, Default)]
pub(super) struct ServerScanner {
    header: Header,
    /// The number of bytes of the current message that have not arrived yet.
    left: usize,
    body_part: BodyPart,
    /// The current notice is the warning of a cancelled wait for the standbys.
    sync_cancelled: bool,
    lost: bool,
    last: u8,
}

/// What to do with the body of the current message.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
enum BodyPart {
    #[default]
    Pass,
    /// `ReadyForQuery`: the body is one byte, the status.
    Status,
    /// `BackendKeyData`: the number of bytes that are left of the process ID.
    Backend(u8),
    /// `ParameterStatus`: all bytes matter.
    Parameter,
    /// A notice: the next byte names a field.
    Field,
    /// A notice: the current field does not matter.
    Skip,
    /// A notice: the current field is the routine. The number counts the bytes that match `SYNC_WAIT` so far.
    Routine(usize),
}

impl ServerScanner {
    /// Calls `seen(kind, payload)` for the messages that matter: for `ReadyForQuery` with the status, for
    /// each byte of `ParameterStatus` and of the process ID in `BackendKeyData` with that byte, and for
    /// `CopyInResponse`, `CopyBothResponse` and `ErrorResponse` with 0. `Some(n)`: the warning of a cancelled
    /// wait for the standbys has arrived, and only the first `n` bytes may be forwarded.
    ///
    /// `n` is the end of the warning. If a `CommandComplete` of the same answer begins before that in `all`,
    /// `n` is the beginning of the `CommandComplete`: in the extended protocol, this message comes before the
    /// commit.
    ///
    /// Calls `piece` with the kind, each piece of any body, and whether it is the last piece.
    pub(super) fn scan(
        &mut self,
        all: &[u8],
        mut seen: impl FnMut(u8, u8),
        mut piece: impl FnMut(u8, &[u8], bool),
    ) -> Option<usize> {
        let mut bytes = all;
        let mut completed = None;
        loop {
            if self.lost {
                return None;
            }
            if self.left > 0 {
                let (body, rest) = bytes.split_at(self.left.min(bytes.len()));
                if self.body_part != BodyPart::Pass {
                    self.scan_body(body, &mut seen);
                }
                self.left -= body.len();
                piece(self.last, body, self.left == 0);
                bytes = rest;
                if self.left > 0 {
                    return None;
                }
            }
            if self.sync_cancelled {
                return Some(completed.unwrap_or(all.len() - bytes.len()));
            }
            let at = all.len() - bytes.len();
            let is_whole = self.header.is_empty();
            let (kind, length) = self.header.take(&mut bytes)?;
            // A `CommandComplete` whose first bytes have already been forwarded can't be held back.
            if kind == b'C' && is_whole {
                completed.get_or_insert(at);
            }
            match body(length) {
                Some(0) => piece(kind, &[], true),
                Some(left) => self.left = left,
                None => self.lost = true,
            }
            self.last = kind;
            self.body_part = match kind {
                b'Z' => {
                    completed = None;
                    BodyPart::Status
                }
                b'N' => BodyPart::Field,
                b'K' => BodyPart::Backend(4),
                b'S' => BodyPart::Parameter,
                b'G' | b'W' | b'E' => {
                    seen(kind, 0);
                    BodyPart::Pass
                }
                _ => BodyPart::Pass,
            };
        }
    }

    fn scan_body(&mut self, mut body: &[u8], seen: &mut impl FnMut(u8, u8)) {
        while let Some((&first, rest)) = body.split_first() {
            match self.body_part {
                BodyPart::Pass => return,
                BodyPart::Status => {
                    seen(b'Z', first);
                    self.body_part = BodyPart::Pass;
                }
                BodyPart::Backend(left) => {
                    seen(b'K', first);
                    self.body_part = if left > 1 { BodyPart::Backend(left - 1) } else { BodyPart::Pass };
                    body = rest;
                }
                BodyPart::Parameter => {
                    seen(b'S', first);
                    body = rest;
                }
                BodyPart::Field => {
                    self.body_part = match first {
                        b'R' => BodyPart::Routine(0),
                        0 => BodyPart::Pass,
                        _ => BodyPart::Skip,
                    };
                    body = rest;
                }
                BodyPart::Skip => match memchr(0, body).and_then(|end| body.get(end + 1..)) {
                    Some(rest) => {
                        self.body_part = BodyPart::Field;
                        body = rest;
                    }
                    None => return,
                },
                BodyPart::Routine(matched) => {
                    match (first, SYNC_WAIT.get(matched)) {
                        (0, None) => {
                            self.sync_cancelled = true;
                            self.body_part = BodyPart::Pass;
                        }
                        (0, _) => self.body_part = BodyPart::Field,
                        (byte, Some(&want)) if byte == want => {
                            self.body_part = BodyPart::Routine(matched + 1)
                        }
                        _ => self.body_part = BodyPart::Skip,
                    }
                    body = rest;
                }
            }
        }
    }

    pub(super) fn between_messages(&self) -> bool {
        self.header.is_empty() && self.left == 0 && !self.lost
    }

    /// The kind of the last message that began.
    pub(super) fn last(&self) -> u8 {
        self.last
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::postgres::tests::msg;

    /// Scans `all` in pieces that end at `cuts`. Returns the bytes that may be forwarded, whether the rest
    /// must be held back, and the statuses seen.
    fn run(all: &[u8], cuts: &[usize]) -> (Vec<u8>, bool, Vec<u8>) {
        let (mut scan, mut out, mut statuses, mut from) = (ServerScanner::default(), vec![], vec![], 0);
        for &to in cuts.iter().chain([&all.len()]) {
            let cut = scan.scan(
                &all[from..to],
                |k, p| {
                    if k == b'Z' {
                        statuses.push(p);
                    }
                },
                |_, _, _| {},
            );
            if let Some(n) = cut {
                out.extend(&all[from..from + n]);
                assert!(scan.sync_cancelled);
                return (out, true, statuses);
            }
            out.extend(&all[from..to]);
            from = to;
        }
        assert!(scan.between_messages());
        (out, false, statuses)
    }

    fn notice(routine: &str) -> Vec<u8> {
        let text =
            format!("SWARNING\0VWARNING\0C01000\0MRSyncRepWaitForLSN\0Fsyncrep.c\0L278\0R{routine}\0\0");
        msg(b'N', text.as_bytes())
    }

    #[test]
    fn the_warning_is_found_however_the_reads_fall() {
        let before = [msg(b'T', b"abc"), msg(b'D', b"0123456789")].concat();
        let warned = [before.clone(), notice("SyncRepWaitForLSN")].concat();
        let all = [warned.clone(), msg(b'C', b"INSERT 0 1\0"), msg(b'Z', b"I")].concat();
        for a in 0..all.len() {
            for b in a..all.len() {
                assert_eq!(run(&all, &[a, b]), (warned.clone(), true, vec![]), "{a} {b}");
            }
        }
        let single: Vec<usize> = (0..all.len()).collect();
        assert_eq!(run(&all, &single), (warned, true, vec![]));
    }

    #[test]
    fn other_notices_pass() {
        for routine in
            ["", "S", "SyncRepWaitForLS", "SyncRepWaitForLSNx", "xSyncRepWaitForLSN", "exec_stmt_raise"]
        {
            let all = [notice(routine), msg(b'C', b"DO\0"), msg(b'Z', b"T"), msg(b'Z', b"I")].concat();
            for a in 0..all.len() {
                assert_eq!(run(&all, &[a]), (all.clone(), false, b"TI".to_vec()), "{routine} {a}");
            }
        }
    }

    #[test]
    fn a_completion_before_the_commit_is_kept_back() {
        let first = [msg(b'1', b""), msg(b'2', b"")].concat();
        let all = [first.clone(), msg(b'C', b"INSERT 0 1\0"), notice("SyncRepWaitForLSN"), msg(b'Z', b"I")]
            .concat();
        assert_eq!(run(&all, &[]), (first.clone(), true, vec![]));
        // If the first bytes of the completion have already been forwarded, the answer ends after the
        // warning, between two messages.
        for cut in 0..all.len() {
            let (out, was_cut, statuses) = run(&all, &[cut]);
            assert!(was_cut && statuses.is_empty(), "{cut}");
            assert!(out == first || out == all[..all.len() - 6], "{cut}");
        }
    }

    #[test]
    fn nonsense_is_passed_on_and_never_between_messages() {
        let mut scan = ServerScanner::default();
        assert_eq!(scan.scan(b"HTTP/1.1 400 \0\0\0", |_, _| {}, |_, _, _| {}), None);
        assert!(!scan.between_messages());
        let mut scan = ServerScanner::default();
        assert_eq!(scan.scan(&[b'D', 0, 0, 0, 3, 1], |_, _| {}, |_, _, _| {}), None);
        assert!(!scan.between_messages());
    }
}
