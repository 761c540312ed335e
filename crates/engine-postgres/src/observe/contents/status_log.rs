//! Reads `pg_xact` and `pg_multixact`, which say whether rows are visible. Their pages have no checksums.

use std::io::Read;
use std::path::Path;

use serde::{Deserialize, Serialize};
use trine_engine_core::EngineError;
use trine_engine_core::compare::Content;
use xxhash_rust::xxh3::xxh3_64;

use super::page::u32_at;
use super::{ACTION, FIRST_ENTRY};
use crate::backup::pages::PAGE_BYTES;
use crate::observe::damage::open_in;
use crate::session::PgSession;

const SEGMENT_PAGES: usize = 32;
pub(super) const SEGMENT_BYTES: u64 = (SEGMENT_PAGES * PAGE_BYTES) as u64;
const XACT: &str = "pg_xact";
const OFFSETS: &str = "pg_multixact/offsets";
const MEMBERS: &str = "pg_multixact/members";
/// A page of members has so many groups of four flags and four transactions.
const GROUPS_PER_PAGE: usize = 409;
/// The number of records that share an entry.
const RECORDS_PER_ENTRY: usize = 256;

/// The numbers of the last checkpoint. A checkpoint at a shutdown has no active transaction. From version 19
/// on, multixacts are stored in another way.
const CHECKPOINT: &str = "select oldest_xid::text::oid, \
    coalesce(nullif(oldest_active_xid::text, '0'), split_part(next_xid, ':', 2))::oid, \
    split_part(next_xid, ':', 2)::oid, oldest_multi_xid::text::oid, \
    (case when known then next_multixact_id else oldest_multi_xid end)::text::oid, \
    (case when known then next_multi_offset::text else '0' end)::oid \
    from pg_control_checkpoint(), (select current_setting('server_version_num')::int < 190000 as known) v";

/// The records of a log that are compared. The numbers wrap around.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(super) struct Numbers {
    oldest: u32,
    /// The records from here on may have changed since the checkpoint.
    active: u32,
    next: u32,
}

/// The records that a copy needs.
#[derive(Clone, Copy, Debug)]
pub(super) struct NeededRecords {
    transactions: Numbers,
    multixacts: Numbers,
    next_member: u32,
}

pub(super) async fn needed(session: &PgSession) -> Result<NeededRecords, EngineError> {
    let row = session.client.query_one(CHECKPOINT, &[]).await.map_err(EngineError::sql(ACTION))?;
    let transactions = Numbers { oldest: row.get(0), active: row.get(1), next: row.get(2) };
    let multixacts = Numbers { oldest: row.get(3), active: row.get(4), next: row.get(4) };
    Ok(NeededRecords { transactions, multixacts, next_member: row.get(5) })
}

impl NeededRecords {
    /// The folder of each log, with its records. This blocks.
    pub(super) fn by_folder(&self, data: &Path) -> [(&'static str, Numbers); 3] {
        let (first, next) = (self.multixacts.oldest as usize, self.next_member);
        let (segment, at) = (first / records_per_segment(OFFSETS), first % records_per_segment(OFFSETS));
        // If this fails, the comparison of the offsets says so.
        let mut offsets = Vec::new();
        let file = open_in(data, &format!("{OFFSETS}/{segment:04X}"));
        let _ = file.and_then(|file| file.take(SEGMENT_BYTES).read_to_end(&mut offsets));
        let oldest = record(OFFSETS, &offsets, at).filter(|_| self.multixacts.oldest != self.multixacts.next);
        let oldest = oldest.and_then(|offset| u32::try_from(offset).ok()).unwrap_or(next);
        [
            (XACT, self.transactions),
            (OFFSETS, self.multixacts),
            (MEMBERS, Numbers { oldest, active: next, next }),
        ]
    }
}

fn records_per_segment(folder: &str) -> usize {
    SEGMENT_PAGES
        * match folder {
            XACT => PAGE_BYTES * 4,
            OFFSETS => PAGE_BYTES / 4,
            _ => GROUPS_PER_PAGE * 4,
        }
}

/// The value of a record of a segment. `None`: its page is missing.
fn record(folder: &str, segment: &[u8], at: usize) -> Option<u64> {
    let per_page = records_per_segment(folder) / SEGMENT_PAGES;
    let (page, at) = (segment.as_chunks::<PAGE_BYTES>().0.get(at / per_page)?, at % per_page);
    Some(match folder {
        // Only whether the transaction has committed: a crash ends transactions without the log.
        XACT => u64::from(page.get(at / 4)? >> (at % 4 * 2) & 3 == 1),
        OFFSETS => u32_at(page, at * 4).into(),
        _ => {
            let (group, member) = (at / 4 * 20, at % 4);
            let flags = u32_at(page, group) >> (member * 8) & 0xFF;
            u64::from(flags) << 32 | u64::from(u32_at(page, group + 4 + member * 4))
        }
    })
}

/// The folder of a segment, and the number of its first record.
fn segment(path: &str) -> Option<(&str, u32)> {
    let (folder, name) = path.rsplit_once('/')?;
    let number = u32::from_str_radix(name, 16).ok()?;
    Some((folder, number.checked_mul(u32::try_from(records_per_segment(folder)).ok()?)?))
}

impl Numbers {
    /// The places of these records in the segment that begins with the record `first`.
    fn places(self, folder: &str, first: u32) -> std::ops::Range<usize> {
        let size = records_per_segment(folder).min((u32::MAX - first) as usize + 1);
        let from = Some(self.oldest.wrapping_sub(first)).filter(|at| (*at as usize) < size).unwrap_or(0);
        let behind = first.wrapping_add(from).wrapping_sub(self.oldest);
        let count = self.next.wrapping_sub(self.oldest).saturating_sub(behind);
        from as usize..size.min(from as usize + count as usize)
    }

    /// Whether the file is a segment with some of these records.
    pub(super) fn are_in(self, path: &str) -> bool {
        segment(path).is_some_and(|(folder, first)| !self.places(folder, first).is_empty())
    }

    pub(super) fn add_to(self, content: &mut Content, path: &str, bytes: &[u8]) {
        let Some((folder, first)) = segment(path) else { return };
        // A commit must not make the older transactions of its entry look busy, so the active ones have
        // entries of their own.
        let (settled, active) = (Self { next: self.active, ..self }, Self { oldest: self.active, ..self });
        for (numbers, is_active) in [(settled, false), (active, true)] {
            let places = numbers.places(folder, first);
            for from in places.clone().step_by(RECORDS_PER_ENTRY) {
                let records =
                    (from..places.end.min(from + RECORDS_PER_ENTRY)).map(|at| record(folder, bytes, at));
                let values: Vec<u8> =
                    records.flat_map(|value| value.unwrap_or(u64::MAX).to_ne_bytes()).collect();
                let entry = FIRST_ENTRY + from as u64;
                content.add(entry, xxh3_64(&values));
                content.unflushed.extend(is_active.then_some(entry));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_numbers_wrap_around() {
        let numbers = Numbers { oldest: u32::MAX - (1 << 20) - 9, active: 5, next: 5 };
        let places = |name: &str| numbers.places(XACT, segment(&format!("{XACT}/{name}")).unwrap().1);
        assert_eq!(["0FFE", "0FFF", "0000"].map(places), [(1 << 20) - 10..1 << 20, 0..1 << 20, 0..5]);
        for other in ["0FFD", "0001", "1000", "0000.tmp"] {
            assert!(!numbers.are_in(&format!("{XACT}/{other}")), "{other}");
        }
        // The last segment of the members is not full.
        assert_eq!(numbers.places(MEMBERS, segment(&format!("{MEMBERS}/14078")).unwrap().1), 0..9216);
    }
}
