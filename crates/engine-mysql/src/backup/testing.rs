//! Log files for unit tests.

use trine_protocol::Epoch;

use crate::binlog_format::{MAGIC, kind, new_event};
use crate::dialect::mysql::EPOCH_UUID;
use crate::log_end::first_of;

/// The number of a transaction.
pub(crate) fn at(epoch: u64, count: u64) -> u64 {
    first_of(Epoch(epoch)) + count
}

pub(crate) fn event(kind: u8, body: &[u8]) -> Vec<u8> {
    new_event(kind, body, true)
}

/// The beginning of a file that follows the transaction `last`.
pub(crate) fn mariadb_start(last: u64) -> Vec<u8> {
    let list = [&1_u32.to_le_bytes()[..], &[0; 8], &last.to_le_bytes()].concat();
    [MAGIC.to_vec(), event(kind::FORMAT, &[1; 80]), event(kind::MARIADB_GTID_LIST, &list)].concat()
}

pub(crate) fn mariadb_gtid(number: u64, domain: u32, flags: u8) -> Vec<u8> {
    event(kind::MARIADB_GTID, &[&number.to_le_bytes()[..], &domain.to_le_bytes(), &[flags], &[0; 6]].concat())
}

/// A transaction with `size` bytes of rows.
pub(crate) fn mariadb_rows(number: u64, size: usize) -> Vec<u8> {
    [mariadb_gtid(number, 0, 0), event(23, &vec![7; size]), event(kind::XID, &[0; 8])].concat()
}

/// The beginning of a first file.
pub(crate) fn mysql_start() -> Vec<u8> {
    [MAGIC.to_vec(), event(kind::FORMAT, &[1; 80]), event(kind::MYSQL_PREVIOUS_GTIDS, &[0; 8])].concat()
}

/// A transaction, which may be the first one of an epoch.
pub(crate) fn mysql_rows(epoch: Option<u64>) -> Vec<u8> {
    let source = epoch.map_or(7, |_| u128::from_str_radix(&EPOCH_UUID.replace('-', ""), 16).unwrap());
    let gtid = [&[0][..], &source.to_be_bytes(), &epoch.unwrap_or(1).to_le_bytes()].concat();
    [event(kind::MYSQL_GTID, &gtid), event(30, &[7; 20]), event(kind::XID, &[0; 8])].concat()
}
