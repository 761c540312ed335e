//! Targets of `fuzz/`: parsers of what databases write and answer. Each target takes any bytes, and panics
//! when the result is wrong.

use crate::dialect::mysql::dump::restrict_request;
use crate::dialect::{GtidSet, KnownTransactions, mariadb};
use crate::semisync::stream::EventReader;

/// A file of MariaDB's binary log.
pub fn mariadb_binlog(bytes: &[u8]) {
    mariadb::binlog::fuzz(bytes);
}

/// Two GTID sets of MySQL, separated by `|`.
pub fn mysql_gtid_sets(bytes: &[u8]) {
    let Ok(text) = std::str::from_utf8(bytes) else { return };
    let (one, other) = text.split_once('|').unwrap_or((text, ""));
    let (Ok(one), Ok(other)) = (GtidSet::parse(one), GtidSet::parse(other)) else { return };
    assert_eq!(GtidSet::parse(&one.to_string()).as_ref(), Ok(&one));
    if let Some(encoded) = one.encode() {
        assert_eq!(GtidSet::decode(&encoded).as_ref(), Some(&one));
    }
    assert_eq!(one.intersection(&other).union(&one), one);
    assert_eq!(one.clone().union(&other).intersection(&one), one);
    let _ = one.log_end();
}

/// The request of a replica to its source, and the log that it receives, for MySQL and for MariaDB.
pub fn replication(bytes: &[u8]) {
    let known = GtidSet::parse("aaaaaaaa-aaaa-aaaa-aaaa-aaaaaaaaaaaa:1-5").unwrap_or_default();
    if let Some((asked, has)) = restrict_request(bytes, &known) {
        assert_eq!(restrict_request(&asked, &known), Some((asked, has)));
    }
    for names in [KnownTransactions::MariaDb(0), KnownTransactions::MySql(known)] {
        let (mut whole, mut single) = (names.clone(), names);
        let (mut events, mut one_by_one) = (EventReader::default(), EventReader::default());
        let repeats = events.has_known_transaction(bytes, Some(&mut whole));
        assert_eq!(
            repeats,
            bytes.chunks(1).any(|byte| one_by_one.has_known_transaction(byte, Some(&mut single)))
        );
        assert_eq!(whole, single);
    }
}
