//! The server's OK, EOF and ERR packets, which end results and answers.

use super::packets::{PIECE, Packet};

/// The first byte of an OK packet.
pub(super) const OK: u8 = 0x00;
/// The first byte of an EOF packet, and of an OK packet in place of an EOF packet.
pub(super) const EOF: u8 = 0xfe;
/// The first byte of an ERR packet.
pub(super) const ERR: u8 = 0xff;

/// The packet in which an authentication plugin says that it needs nothing more from the client. The next
/// packet comes from the server, too.
pub(super) const FAST_AUTH_DONE: &[u8] = &[1, 3];
/// The packet in which `caching_sha2_password` asks for the password itself.
pub(super) const FULL_AUTH: &[u8] = &[1, 4];

/// The error number of MariaDB's progress reports, which are ERR packets. The answer follows later.
const PROGRESS: u16 = 0xffff;

/// Status flags.
pub(super) mod status {
    /// A transaction is open. If statements begin transactions implicitly, the flag is set only after the
    /// first statement.
    pub(crate) const IN_TRANS: u16 = 0x0001;
    pub(crate) const AUTOCOMMIT: u16 = 0x0002;
    /// Another result follows.
    pub(crate) const MORE_RESULTS: u16 = 0x0008;
    /// The rows stay on the server until the client fetches them.
    pub(crate) const CURSOR: u16 = 0x0040;
    /// The cursor has no more rows, and is closed.
    pub(crate) const LAST_ROW_SENT: u16 = 0x0080;
    /// `sql_mode` makes the backslash an ordinary character.
    pub(crate) const NO_BACKSLASH_ESCAPES: u16 = 0x0200;
}

/// The status flags of an OK packet. They come after two integers of variable length.
pub(super) fn ok(packet: &Packet<'_>) -> Option<u16> {
    let (&(OK | EOF), rest) = packet.head.split_first()? else { return None };
    let (_, rest) = integer(rest)?;
    let (_, rest) = integer(rest)?;
    Some(u16::from_le_bytes(*rest.first_chunk()?))
}

/// The status flags of an EOF packet.
pub(super) fn eof(packet: &Packet<'_>) -> Option<u16> {
    match packet.head {
        &[EOF, _, _, a, b] => Some(u16::from_le_bytes([a, b])),
        _ => None,
    }
}

/// Returns whether the packet is the end of the rows, not a row. A row that begins with the same byte is
/// longer, because its first value has at least 16 MB.
pub(super) fn is_end(packet: &Packet<'_>) -> bool {
    packet.head.first() == Some(&EOF) && packet.length < PIECE as u64
}

/// The number of an error. `None`: this is not an ERR packet.
pub(super) fn error(packet: &Packet<'_>) -> Option<u16> {
    match packet.head {
        &[ERR, a, b, ..] => Some(u16::from_le_bytes([a, b])),
        _ => None,
    }
}

/// Returns whether this is the number of a progress report, not of an error.
pub(super) fn is_progress(error: u16) -> bool {
    error == PROGRESS
}

/// Reads a text that begins with its length. Returns the text and the bytes after it.
pub(super) fn text(bytes: &[u8]) -> Option<(&[u8], &[u8])> {
    let (length, rest) = integer(bytes)?;
    rest.split_at_checked(usize::try_from(length).ok()?)
}

/// Reads an integer of one to nine bytes. Returns the integer and the bytes after it.
pub(super) fn integer(bytes: &[u8]) -> Option<(u64, &[u8])> {
    let (&first, rest) = bytes.split_first()?;
    let size = match first {
        0..=0xfa => return Some((u64::from(first), rest)),
        0xfc => 2,
        0xfd => 3,
        0xfe => 8,
        // This is a NULL or an error, not an integer.
        0xfb | 0xff => return None,
    };
    let (number, rest) = rest.split_at_checked(size)?;
    Some((number.iter().rev().fold(0, |n, b| n << 8 | u64::from(*b)), rest))
}
