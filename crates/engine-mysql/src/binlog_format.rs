//! The binary log's format. Source: `log_event.h` of MariaDB, and `binlog_event.h` of MySQL.

/// The first bytes of a log file, unless MySQL has encrypted the file.
pub(super) const MAGIC: [u8; 4] = [0xfe, b'b', b'i', b'n'];
/// The length of an event's header, in bytes: time, kind, server, length, position of the next event, flags.
pub(super) const HEADER: usize = 19;
/// The place of the flags in a header. The lowest flag of a format event says that the file is in use.
pub(super) const FLAGS: usize = 17;
/// The CRC32 of any data that ends with its own CRC32.
pub(super) const CRC_RESIDUE: u32 = 0x2144_df1c;

/// The kinds of events that matter.
pub(super) mod kind {
    pub(crate) const QUERY: u8 = 2;
    pub(crate) const ROTATE: u8 = 4;
    /// Says how the events after it are written.
    pub(crate) const FORMAT: u8 = 15;
    pub(crate) const XID: u8 = 16;
    pub(crate) const MYSQL_GTID: u8 = 33;
    pub(crate) const MYSQL_ANONYMOUS_GTID: u8 = 34;
    pub(crate) const MYSQL_PREVIOUS_GTIDS: u8 = 35;
    /// Ends what `XA PREPARE` has logged. A standby acknowledges this like a commit.
    pub(crate) const XA_PREPARE: u8 = 38;
    pub(crate) const MYSQL_TAGGED_GTID: u8 = 42;
    /// Names the first file that may have uncommitted transactions.
    pub(crate) const MARIADB_CHECKPOINT: u8 = 161;
    pub(crate) const MARIADB_GTID: u8 = 162;
    pub(crate) const MARIADB_GTID_LIST: u8 = 163;
    /// Everything after this event is encrypted.
    pub(crate) const MARIADB_ENCRYPTION: u8 = 164;
    pub(crate) const MARIADB_COMPRESSED_QUERY: u8 = 165;
    /// The events of a binary log that change no data: stop, rotate, format, checkpoint, lists of GTIDs.
    pub(crate) const OF_THE_FILE: [u8; 6] =
        [3, 4, FORMAT, MARIADB_CHECKPOINT, MYSQL_PREVIOUS_GTIDS, MARIADB_GTID_LIST];
    /// The same for a relay log of MariaDB, which also has heartbeats.
    pub(crate) const OF_NO_TRANSACTION: [u8; 6] = [3, 4, FORMAT, 27, MARIADB_CHECKPOINT, MARIADB_GTID_LIST];
}

/// Whether the events after this format event end with a checksum. The format event says so in the byte
/// before its own checksum.
pub(super) fn has_checksums(format_event: &[u8]) -> bool {
    format_event.iter().nth_back(4) == Some(&1)
}

/// Makes an event without a time and without a server.
pub(super) fn new_event(kind: u8, body: &[u8], has_checksum: bool) -> Vec<u8> {
    let length = u32::try_from(HEADER + body.len() + if has_checksum { 4 } else { 0 }).unwrap_or(u32::MAX);
    let mut event = [&[0; 4][..], &[kind], &[0; 4], &length.to_le_bytes(), &[0; 6], body].concat();
    if has_checksum {
        event.extend(crc32fast::hash(&event).to_le_bytes());
    }
    event
}

/// Makes the beginning of a file of MySQL's relay log.
pub(super) fn mysql_relay_start(format_event: &[u8]) -> Vec<u8> {
    // MySQL refuses a file that does not name the GTIDs before it. An empty set is enough.
    let before = new_event(kind::MYSQL_PREVIOUS_GTIDS, &[0; 8], has_checksums(format_event));
    [&MAGIC[..], format_event, &before].concat()
}

/// Makes the only event of the file that closes a relay log of MySQL.
///
/// MySQL 9 takes the last file with a transaction or a rotation for one that a crash has cut short. It cuts
/// this file off where an XID repeats, although clients may use the XID of an XA transaction again. It does
/// not look at the files before.
pub(super) fn mysql_closing_event(format_event: &[u8]) -> Vec<u8> {
    let source = [&(MAGIC.len() as u64).to_le_bytes()[..], b"end.000001"].concat();
    new_event(kind::ROTATE, &source, has_checksums(format_event))
}
