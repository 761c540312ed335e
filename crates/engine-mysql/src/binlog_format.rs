//! The numbers of the binary log's format. Source: `log_event.h` of MariaDB, and `binlog_event.h` of MySQL.

/// The first bytes of a log file, unless MySQL has encrypted the file.
pub(super) const MAGIC: [u8; 4] = [0xfe, b'b', b'i', b'n'];
/// The length of an event's header, in bytes: time, kind, server, length, position of the next event, flags.
pub(super) const HEADER: usize = 19;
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
