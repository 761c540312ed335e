//! A piece of the log: its name and its content.

use bytes::Bytes;
use trine_protocol::Epoch;

use super::{LOG, Mark};

/// The maximum number of bytes of log in a piece. Listings rely on this limit, so it is part of the format.
pub const MAX_PIECE_BYTES: usize = 4 << 20;

/// The name of a piece. Names sort by `from`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct PieceName {
    /// The offset of the first byte.
    pub(crate) from: u64,
    /// The offset after the last byte. Greater than `from`.
    pub(crate) to: u64,
    /// The epoch whose log has these bytes. An earlier epoch of its history may have written them.
    pub(crate) epoch: Epoch,
    /// The time of the piece's last mark. 0: the piece has no mark, or was sent ahead of an earlier one.
    pub(crate) time_ms: u64,
}

impl PieceName {
    /// The name of the piece with these marks.
    pub(super) fn new(epoch: Epoch, from: u64, to: u64, marks: &[Mark]) -> Self {
        Self { from, to, epoch, time_ms: marks.last().map_or(0, |mark| mark.time_ms) }
    }

    /// Parses a name in the folder of the log. `None`: the object is not a piece.
    pub(crate) fn parse(name: &str) -> Option<Self> {
        let mut parts = name.split('-');
        let mut number = |radix| u64::from_str_radix(parts.next()?, radix).ok();
        let piece =
            Self { from: number(16)?, to: number(16)?, epoch: Epoch(number(10)?), time_ms: number(10)? };
        (piece.from < piece.to && piece.name() == name).then_some(piece)
    }

    pub(super) fn name(&self) -> String {
        format!("{:016x}-{:016x}-{}-{}", self.from, self.to, self.epoch.0, self.time_ms)
    }

    /// The name below the folder of the series.
    pub(crate) fn path(&self) -> String {
        format!("{LOG}/{}", self.name())
    }

    /// A text that sorts before the names of all pieces that end at or after `offset`, and are at most
    /// `max_length` long.
    pub(super) fn before_all_that_reach(offset: u64, max_length: u64) -> String {
        format!("{:016x}", offset.saturating_sub(max_length))
    }
}

/// The content of a piece.
pub(crate) struct Piece {
    pub(crate) marks: Vec<Mark>,
    pub(crate) log: Bytes,
}

impl Piece {
    pub(super) fn encode(marks: &[Mark], log: &[u8]) -> Option<Bytes> {
        Some([&postcard::to_vec(marks).ok()?, log].concat().into())
    }

    pub(crate) fn decode(content: &Bytes) -> Option<Self> {
        let (marks, log) = postcard::take_from_bytes(content).ok()?;
        Some(Self { marks, log: content.slice_ref(log) })
    }

    /// Compares two encoded pieces. Two nodes may have different marks for the same log.
    pub(super) fn have_same_log(a: &[u8], b: &[u8]) -> bool {
        let log = |content| postcard::take_from_bytes::<Vec<Mark>>(content).ok().map(|(_, log)| log);
        log(a) == log(b)
    }
}
