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
use crate::observe::damage::DataFiles;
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

/// The numbers of the last checkpoint. A checkpoint at a shutdown has no active transaction.
const CHECKPOINT: &str = "select oldest_xid::text::int8, \
    coalesce(nullif(oldest_active_xid::text, '0'), split_part(next_xid, ':', 2))::int8, \
    split_part(next_xid, ':', 2)::int8, oldest_multi_xid::text::int8, next_multixact_id::text::int8, \
    next_multi_offset::text::int8, current_setting('server_version_num')::int >= 190000 \
    from pg_control_checkpoint()";

/// The records of a log that are compared. The numbers wrap around.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(super) struct Numbers {
    oldest: u64,
    /// The records from here on may have changed since the checkpoint.
    active: u64,
    next: u64,
    /// From version 19 on, the number of a member has 64 bits, and so has each record of the offsets.
    is_wide: bool,
}

/// The records that a copy needs.
#[derive(Clone, Copy, Debug)]
pub(super) struct NeededRecords {
    transactions: Numbers,
    multixacts: Numbers,
    next_member: u64,
}

pub(super) async fn needed(session: &PgSession) -> Result<NeededRecords, EngineError> {
    let row = session.client.query_one(CHECKPOINT, &[]).await.map_err(EngineError::sql(ACTION))?;
    let number = |column: usize| row.get::<_, i64>(column).cast_unsigned();
    let is_wide: bool = row.get(6);
    let transactions = Numbers { oldest: number(0), active: number(1), next: number(2), is_wide };
    let multixacts = Numbers { oldest: number(3), active: number(4), next: number(4), is_wide };
    Ok(NeededRecords { transactions, multixacts, next_member: number(5) })
}

impl NeededRecords {
    /// The folder of each log, with its records. This blocks.
    pub(super) fn by_folder(&self, data: &Path) -> [(&'static str, Numbers); 3] {
        let (multixacts, next) = (self.multixacts, self.next_member);
        let (first, size) = (multixacts.oldest as usize, multixacts.records_per_segment(OFFSETS));
        // If this fails, the comparison of the offsets says so.
        let mut offsets = Vec::new();
        let file = DataFiles::new(data).open(&format!("{OFFSETS}/{:04X}", first / size));
        let _ = file.and_then(|file| file.take(SEGMENT_BYTES).read_to_end(&mut offsets));
        let oldest = multixacts.record(OFFSETS, &offsets, first % size);
        let oldest = oldest.filter(|_| multixacts.oldest != multixacts.next).unwrap_or(next);
        [
            (XACT, self.transactions),
            (OFFSETS, multixacts),
            (MEMBERS, Numbers { oldest, active: next, next, ..multixacts }),
        ]
    }
}

impl Numbers {
    fn records_per_segment(self, folder: &str) -> usize {
        SEGMENT_PAGES
            * match folder {
                XACT => PAGE_BYTES * 4,
                OFFSETS if self.is_wide => PAGE_BYTES / 8,
                OFFSETS => PAGE_BYTES / 4,
                _ => GROUPS_PER_PAGE * 4,
            }
    }

    /// The number after which a log wraps around.
    fn last(self, folder: &str) -> u64 {
        if self.is_wide && folder == MEMBERS { u64::MAX } else { u32::MAX.into() }
    }

    /// The value of a record of a segment. `None`: its page is missing.
    fn record(self, folder: &str, segment: &[u8], at: usize) -> Option<u64> {
        let per_page = self.records_per_segment(folder) / SEGMENT_PAGES;
        let (page, at) = (segment.as_chunks::<PAGE_BYTES>().0.get(at / per_page)?, at % per_page);
        Some(match folder {
            // Only whether the transaction has committed: a crash ends transactions without the log.
            XACT => u64::from(page.get(at / 4)? >> (at % 4 * 2) & 3 == 1),
            OFFSETS if self.is_wide => u64::from_ne_bytes(*page.get(at * 8..)?.first_chunk()?),
            OFFSETS => u32_at(page, at * 4).into(),
            _ => {
                let (group, member) = (at / 4 * 20, at % 4);
                let flags = u32_at(page, group) >> (member * 8) & 0xFF;
                u64::from(flags) << 32 | u64::from(u32_at(page, group + 4 + member * 4))
            }
        })
    }

    /// The folder of a segment, and the number of its first record.
    fn segment(self, path: &str) -> Option<(&str, u64)> {
        let (folder, name) = path.rsplit_once('/')?;
        let first =
            u64::from_str_radix(name, 16).ok()?.checked_mul(self.records_per_segment(folder) as u64)?;
        (first <= self.last(folder)).then_some((folder, first))
    }

    /// The places of these records in the segment that begins with the record `first`.
    fn places(self, folder: &str, first: u64) -> std::ops::Range<usize> {
        let last = self.last(folder);
        let distance = |from: u64, to: u64| to.wrapping_sub(from) & last;
        let size = (self.records_per_segment(folder) as u64).min((last - first).saturating_add(1));
        let from = Some(distance(first, self.oldest)).filter(|at| *at < size).unwrap_or(0);
        let count = distance(self.oldest, self.next).saturating_sub(distance(self.oldest, first + from));
        from as usize..size.min(from.saturating_add(count)) as usize
    }

    /// Whether the file is a segment with some of these records.
    pub(super) fn are_in(self, path: &str) -> bool {
        self.segment(path).is_some_and(|(folder, first)| !self.places(folder, first).is_empty())
    }

    pub(super) fn add_to(self, content: &mut Content, path: &str, bytes: &[u8]) {
        let Some((folder, first)) = self.segment(path) else { return };
        // A commit must not make the older transactions of its entry look busy, so the active ones have
        // entries of their own.
        let (settled, active) = (Self { next: self.active, ..self }, Self { oldest: self.active, ..self });
        for (numbers, is_active) in [(settled, false), (active, true)] {
            let places = numbers.places(folder, first);
            for from in places.clone().step_by(RECORDS_PER_ENTRY) {
                let records =
                    (from..places.end.min(from + RECORDS_PER_ENTRY)).map(|at| self.record(folder, bytes, at));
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
        let numbers = Numbers { oldest: (1 << 32) - (1 << 20) - 10, active: 5, next: 5, is_wide: false };
        let places = |name: &str| numbers.places(XACT, numbers.segment(&format!("{XACT}/{name}")).unwrap().1);
        assert_eq!(["0FFE", "0FFF", "0000"].map(places), [(1 << 20) - 10..1 << 20, 0..1 << 20, 0..5]);
        for other in ["0FFD", "0001", "1000", "0000.tmp"] {
            assert!(!numbers.are_in(&format!("{XACT}/{other}")), "{other}");
        }
        // The last segment of the members is not full.
        assert_eq!(numbers.places(MEMBERS, numbers.segment(&format!("{MEMBERS}/14078")).unwrap().1), 0..9216);
    }

    #[test]
    fn the_members_of_version_19_do_not_wrap_around() {
        let numbers = Numbers { oldest: (1 << 32) - 16, active: 1 << 33, next: 1 << 33, is_wide: true };
        let first = numbers.segment(&format!("{MEMBERS}/000000000014078")).unwrap().1;
        assert_eq!(numbers.places(MEMBERS, first), 9200..52352);
        assert!(numbers.are_in(&format!("{MEMBERS}/000000000014079")));
        assert!(!numbers.are_in(&format!("{MEMBERS}/000000000000000")));
    }
}
