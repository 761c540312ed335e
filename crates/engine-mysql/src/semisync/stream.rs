//! The log on its way to a standby, and what the agent checks in it.
//!
//! A standby skips transactions that it has already, but still acknowledges them. A primary normally sends no
//! such transactions. But if somebody has reset its binary log, the log begins again with GTIDs that were
//! used before. Then commits would be answered with OK that only the primary has. So the agent checks the
//! GTIDs in the stream. The first one that the standby has already ends the primary's database.

use std::io;

use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

use crate::binlog_format::HEADER;
use crate::dialect::KnownTransactions;
use crate::dialect::mariadb::begun_transaction;
use crate::state::Mysql;

/// The number of bytes before an event in a packet: one zero byte.
const EVENT_OFFSET: usize = 1;
/// The same if the standby acknowledges: one zero byte, and the two bytes of semi-synchronous replication.
const SEMI_SYNC_EVENT_OFFSET: usize = 3;
/// How many bytes of an event's body are looked at, at most: enough for a GTID.
const MAX_BODY: usize = 32;
/// The length of the longest packet, in bytes. Its content goes on in the next packet.
const MAX_PACKET: usize = 0xff_ffff;

/// How many bytes of the log are passed on at once, at most.
pub(super) const READ_SIZE: usize = 64 << 10;

impl Mysql {
    /// Forwards to a standby what the database sends. `names`: the transactions that the standby has; `None`
    /// before it has requested the log.
    pub(crate) async fn forward_log(
        &self,
        mut from: impl AsyncRead + Unpin,
        mut to: impl AsyncWrite + Unpin,
        names: &Mutex<Option<KnownTransactions>>,
    ) -> io::Result<()> {
        let (mut events, mut piece) = (EventReader::default(), vec![0; READ_SIZE]);
        loop {
            let length = from.read(&mut piece).await?;
            let read = piece.get(..length).unwrap_or_default();
            if read.is_empty() {
                return Ok(());
            }
            if events.has_known_transaction(read, names.lock().as_mut()) {
                self.kill_after_log_reset();
                return Err(io::Error::other("the binlog was reset"));
            }
            to.write_all(read).await?;
            to.flush().await?;
        }
    }
}

/// Reads the packets of a connection that sends a log. They may come in pieces of any length.
#[derive(Debug, Default)]
pub(crate) struct EventReader {
    /// The beginning of the current packet, with its length and its number.
    head: Vec<u8>,
    /// How many bytes of the packet are still to come after `head`.
    rest: usize,
    /// Whether the packet goes on with the content of the packet before.
    is_continued: bool,
}

impl EventReader {
    /// Reads the next bytes. Returns whether a transaction begins in them that the standby has already.
    pub(crate) fn has_known_transaction(
        &mut self,
        bytes: &[u8],
        mut names: Option<&mut KnownTransactions>,
    ) -> bool {
        self.find(bytes, |(kind, _, body)| names.as_mut()?.insert(kind, body).then_some(())).is_some()
    }

    /// Reads the next bytes of MariaDB's log. Returns their first transaction that `server` has written.
    pub(super) fn transaction_of(&mut self, bytes: &[u8], server: u32) -> Option<u64> {
        self.find(bytes, |(kind, writer, body)| begun_transaction(kind, body).filter(|_| writer == server))
    }

    /// Reads up to the first event for which `judge` has a result.
    fn find<T>(&mut self, mut bytes: &[u8], mut judge: impl FnMut(Event<'_>) -> Option<T>) -> Option<T> {
        while !bytes.is_empty() {
            if self.rest > 0 {
                let skipped = self.rest.min(bytes.len());
                self.rest -= skipped;
                bytes = bytes.get(skipped..).unwrap_or_default();
                continue;
            }
            let wanted = self.needed_head() - self.head.len();
            let (taken, left) = bytes.split_at(wanted.min(bytes.len()));
            self.head.extend_from_slice(taken);
            bytes = left;
            let length = match self.head.get(..4) {
                Some(&[a, b, c, _]) => usize::from(a) | usize::from(b) << 8 | usize::from(c) << 16,
                _ => continue,
            };
            if self.head.len() < self.needed_head() {
                continue;
            }
            self.rest = 4 + length - self.head.len();
            let event = event(self.head.get(4..).unwrap_or_default(), length).filter(|_| !self.is_continued);
            let found = event.and_then(&mut judge);
            self.is_continued = length == MAX_PACKET;
            self.head.clear();
            if found.is_some() {
                return found;
            }
        }
        None
    }

    /// Returns how many bytes of the packet have to be in `head`.
    fn needed_head(&self) -> usize {
        match self.head.get(..4) {
            Some(&[a, b, c, _]) => {
                4 + (usize::from(a) | usize::from(b) << 8 | usize::from(c) << 16)
                    .min(SEMI_SYNC_EVENT_OFFSET + HEADER + MAX_BODY)
            }
            _ => 4,
        }
    }
}

/// The kind of an event, the `server_id` of its writer, and the beginning of its body.
type Event<'a> = (u8, u32, &'a [u8]);

/// Returns the event in a packet of this length. The length that the event names shows where in the packet
/// the event begins.
fn event(packet: &[u8], length: usize) -> Option<Event<'_>> {
    let at = [EVENT_OFFSET, SEMI_SYNC_EVENT_OFFSET].into_iter().find(|at| {
        let said = packet.get(at + 9..at + 13).and_then(|b| b.first_chunk()).map(|b| u32::from_le_bytes(*b));
        packet.first() == Some(&0) && said.is_some_and(|said| at + said as usize == length)
    })?;
    let writer = u32::from_le_bytes(*packet.get(at + 5..)?.first_chunk()?);
    Some((*packet.get(at + 4)?, writer, packet.get(at + HEADER..)?))
}

#[cfg(test)]
mod tests {
    use trine_protocol::Epoch;

    use super::*;
    use crate::dialect::GtidSet;
    use crate::log_end::first_of;

    /// Returns a packet with an event, in the form for a standby that acknowledges, or for one that does not.
    fn packet(acknowledges: bool, kind: u8, body: &[u8]) -> Vec<u8> {
        let mut event = vec![0xef, 1, 0, 0, kind, 7, 0, 0, 0];
        event.extend(u32::try_from(HEADER + body.len()).unwrap().to_le_bytes());
        event.extend([0; 6]);
        event.extend(body);
        let payload = [if acknowledges { &[0, 0xef, 1][..] } else { &[0] }, &event].concat();
        [&u32::try_from(payload.len()).unwrap().to_le_bytes()[..3], &[9], &payload].concat()
    }

    fn mysql(acknowledges: bool, number: u64) -> Vec<u8> {
        packet(acknowledges, 33, &[&[1][..], &[0xaa; 16], &number.to_le_bytes(), &[0; 30]].concat())
    }

    /// Reads the log in pieces of several lengths. The result must not depend on the length.
    fn repeats(log: &[u8], names: impl Fn() -> KnownTransactions) -> bool {
        let whole = EventReader::default().has_known_transaction(log, Some(&mut names()));
        for length in [1, 3, 50, 1000] {
            let (mut events, mut names) = (EventReader::default(), names());
            assert_eq!(
                log.chunks(length).any(|piece| events.has_known_transaction(piece, Some(&mut names))),
                whole,
                "{length}"
            );
        }
        whole
    }

    #[test]
    fn a_name_that_a_standby_has() {
        let known =
            || KnownTransactions::MySql(GtidSet::parse("aaaaaaaa-aaaa-aaaa-aaaa-aaaaaaaaaaaa:1-5").unwrap());
        for acknowledges in [false, true] {
            let of = |number| mysql(acknowledges, number);
            let rows = packet(acknowledges, 30, &[7; 900]);
            let ok = [7, 0, 0, 1, 0, 0, 0, 2, 0, 0, 0];
            assert!(!repeats(&[&ok[..], &of(6), &rows, &of(7), &rows].concat(), known));
            assert!(repeats(&[&ok[..], &of(6), &rows, &of(1)].concat(), known));
            assert!(repeats(&[of(6), rows.clone(), of(6)].concat(), known), "sent twice");
        }
    }

    #[test]
    fn what_a_long_packet_goes_on_with_is_no_event() {
        let known =
            || KnownTransactions::MySql(GtidSet::parse("aaaaaaaa-aaaa-aaaa-aaaa-aaaaaaaaaaaa:1-5").unwrap());
        let long = [&[0xff, 0xff, 0xff, 0][..], &vec![0; MAX_PACKET]].concat();
        assert!(
            !EventReader::default()
                .has_known_transaction(&[&long[..], &mysql(true, 1)].concat(), Some(&mut known()),)
        );
        assert!(EventReader::default().has_known_transaction(
            &[&long[..], &mysql(true, 9), &mysql(true, 1)].concat(),
            Some(&mut known()),
        ));
    }

    #[test]
    fn numbers_that_do_not_grow() {
        let of = |number: u64| packet(true, 162, &[&number.to_le_bytes()[..], &[0; 11]].concat());
        let at = |epoch, n| of(first_of(Epoch(epoch)) + n);
        let new = || KnownTransactions::MariaDb(0);
        assert!(!repeats(&[at(2, 5), at(2, 6), at(4, 0)].concat(), new));
        assert!(repeats(&[at(2, 5), at(2, 5)].concat(), new));
        assert!(repeats(&of(1), new), "before every epoch");
    }
}
