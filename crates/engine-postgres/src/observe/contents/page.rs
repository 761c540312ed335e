//! The bytes of a page that are the same on all copies.
//!
//! PostgreSQL changes hints without the log. A hash leaves out what its own `wal_consistency_checking` masks
//! (`heap_mask`, `btree_mask` and so on). That includes the LSN: if two sessions set hints at once, both may
//! log the page, and only a standby gets the later LSN.

use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use crate::backup::pages::{PAGE_BYTES, checksum};

const HEADER_BYTES: usize = 24;
const PD_ALL_VISIBLE: u16 = 4;
/// The flags of a line pointer. Those of a dead entry of an index differ from `LP_NORMAL` in one bit.
const LP_NORMAL: u32 = 1;
const LP_DEAD_BIT: u32 = 1 << 16;
/// The bits of a tuple's `t_infomask` that are no hints, and the two that together mean frozen.
const LOGGED_BITS: u16 = 0x10DF;
const XMIN_FROZEN: u16 = 0x0300;
/// In the place of an offset: the tuple is an `on conflict` insert that is not yet confirmed.
const SPECULATIVE: u16 = 0xFFFE;
const BRIN_REVMAP: u16 = 0xF092;

/// What the pages of a relation look like.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum PageFormat {
    Heap,
    Btree,
    Hash,
    Gist,
    Gin,
    Spgist,
    Brin,
    /// A table or a B-tree of a database whose catalog can't be asked.
    Catalog,
    /// A sequence, whose standbys are ahead of the primary, or an extension's index. Only the LSN is
    /// compared.
    Logged,
    /// An extension's table, which may have any hints. It only counts that the page has content.
    Opaque,
}

impl PageFormat {
    /// The format of the access method with this handler.
    pub(super) fn of(handler: &str, is_table: bool) -> Self {
        match handler {
            "heap_tableam_handler" => Self::Heap,
            "bthandler" => Self::Btree,
            "hashhandler" => Self::Hash,
            "gisthandler" => Self::Gist,
            "ginhandler" => Self::Gin,
            "spghandler" => Self::Spgist,
            "brinhandler" => Self::Brin,
            _ if is_table => Self::Opaque,
            _ => Self::Logged,
        }
    }
}

/// A page (`storage/bufpage.h`). It may contain anything.
#[derive(Clone, Copy)]
pub(super) struct Page<'a>(pub(super) &'a [u8; PAGE_BYTES]);

fn u16_at(bytes: &[u8], at: usize) -> u16 {
    bytes.get(at..).and_then(<[u8]>::first_chunk).map_or(0, |bytes| u16::from_ne_bytes(*bytes))
}

pub(super) fn u32_at(bytes: &[u8], at: usize) -> u32 {
    bytes.get(at..).and_then(<[u8]>::first_chunk).map_or(0, |bytes| u32::from_ne_bytes(*bytes))
}

impl<'a> Page<'a> {
    pub(super) fn lsn(self) -> u64 {
        u64::from(u32_at(self.0, 0)) << 32 | u64::from(u32_at(self.0, 4))
    }

    /// Where the line pointers end, where the tuples begin, and where the special space begins.
    fn bounds(self) -> [usize; 3] {
        [12, 14, 16].map(|at| u16_at(self.0, at).into())
    }

    pub(super) fn is_new(self) -> bool {
        u16_at(self.0, 14) == 0
    }

    /// Why PostgreSQL would refuse to read the page.
    pub(super) fn fault(self, block: u32, has_checksums: bool) -> Option<&'static str> {
        let [lower, upper, special] = self.bounds();
        if self.is_new() && *self.0 == [0; PAGE_BYTES] {
            None
        } else if has_checksums && checksum(self.0, block) != u16_at(self.0, 8) {
            Some("a wrong checksum")
        } else {
            let is_sound = !self.is_new() && lower <= upper && upper <= special && special <= PAGE_BYTES;
            (!is_sound || u16_at(self.0, 10) > 7).then_some("a wrong header")
        }
    }

    fn bytes(self, from: usize, to: usize) -> &'a [u8] {
        self.0.get(from..to).unwrap_or_default()
    }

    fn line_pointers(self) -> impl Iterator<Item = u32> {
        self.bytes(HEADER_BYTES, self.bounds()[0])
            .as_chunks()
            .0
            .iter()
            .map(|bytes| u32::from_ne_bytes(*bytes))
    }

    /// The tuple at which a line pointer points.
    fn tuple(self, pointer: u32) -> Option<&'a [u8]> {
        let (offset, length) = (pointer as usize & 0x7FFF, pointer as usize >> 17);
        (pointer >> 15 & 3 == LP_NORMAL).then(|| self.bytes(offset, offset + length))
    }

    /// `None`: the page is free, and the primary may have initialized it without the log.
    pub(super) fn hash(self, format: PageFormat, block: u32) -> Option<u64> {
        let [lower, _, special] = self.bounds();
        // The special space ends with two words, among them the flags.
        let [a, b] = [PAGE_BYTES - 4, PAGE_BYTES - 2].map(|at| u16_at(self.0, at));
        match format {
            _ if lower <= HEADER_BYTES && self.lsn() == 0 => None,
            PageFormat::Catalog if special == PAGE_BYTES => self.heap_hash(),
            PageFormat::Heap => self.heap_hash(),
            // `BTP_DELETED`. The hints are `BTP_SPLIT_END`, `BTP_HAS_GARBAGE` and the cycle of a vacuum.
            PageFormat::Btree | PageFormat::Catalog => (a & 4 == 0).then(|| self.index_hash(0, a & !0x60)),
            // `LH_UNUSED_PAGE`. The hint is `LH_PAGE_HAS_DEAD_TUPLES`.
            PageFormat::Hash => (a & 0xF != 0).then(|| self.index_hash(0, a & !0x80)),
            // `F_DELETED`. The NSN and all flags but `F_LEAF` may differ.
            PageFormat::Gist => (a & 2 == 0).then(|| self.index_hash(8, a & 1)),
            // `GIN_DELETED`.
            PageFormat::Gin => (b & 4 == 0).then(|| self.index_hash(0, b) ^ u64::from(a)),
            // The first page remembers the last used pages. The next two are the roots.
            PageFormat::Spgist if block == 0 => Some(u32_at(self.0, HEADER_BYTES).into()),
            PageFormat::Spgist => (block <= 2 || lower > HEADER_BYTES).then(|| self.index_hash(0, a)),
            // This page has its content in the free space, which `create database` does not log.
            PageFormat::Brin if b == BRIN_REVMAP => Some(self.lsn()),
            // The only flag is `BRIN_EVACUATE_PAGE`.
            PageFormat::Brin => Some(self.index_hash(0, b)),
            PageFormat::Logged => Some(self.lsn()),
            PageFormat::Opaque => Some(1),
        }
    }

    /// Leaves out the first `skipped` bytes of the special space, and has `flags` for its last four.
    fn index_hash(self, skipped: usize, flags: u16) -> u64 {
        let [_, upper, special] = self.bounds();
        let mut bytes = Vec::with_capacity(PAGE_BYTES);
        for pointer in self.line_pointers() {
            bytes.extend_from_slice(&(pointer & !LP_DEAD_BIT).to_ne_bytes());
        }
        bytes.extend_from_slice(self.bytes(upper, special));
        bytes.extend_from_slice(self.bytes(special + skipped, PAGE_BYTES - 4));
        xxh3_64_with_seed(&bytes, flags.into())
    }

    /// The header of a tuple is in `access/htup_details.h`.
    fn heap_hash(self) -> Option<u64> {
        let mut bytes = Vec::with_capacity(PAGE_BYTES);
        for (pointer, number) in
            self.line_pointers().zip(1_u16..).filter(|(pointer, _)| pointer >> 15 & 3 != 0)
        {
            bytes.extend_from_slice(&number.to_ne_bytes());
            bytes.extend_from_slice(&pointer.to_ne_bytes());
            let Some((header, data)) = self.tuple(pointer).and_then(<[u8]>::split_first_chunk::<22>) else {
                continue;
            };
            let (mut header, mask) = (*header, u16_at(header, 20));
            let frozen = if mask & XMIN_FROZEN == XMIN_FROZEN { XMIN_FROZEN } else { 0 };
            header[20..].copy_from_slice(&(mask & LOGGED_BITS | frozen).to_ne_bytes());
            // The command number is not logged. Neither is the token of a speculative insert, in whose place
            // a standby has the tuple's own position.
            let is_own = [SPECULATIVE, number].contains(&u16_at(&header, 16));
            header[8..12].fill(0);
            if is_own {
                header[12..18].fill(0);
            }
            bytes.extend_from_slice(&header);
            bytes.extend_from_slice(data);
        }
        (!bytes.is_empty()).then(|| xxh3_64(&bytes))
    }

    /// Of a visibility map: the bits "all visible" (1) and "all frozen" (2) of the page with this number.
    pub(super) fn map_bits(self, number: u32) -> u8 {
        self.0.get(HEADER_BYTES + number as usize / 4).map_or(0, |bits| bits >> (number % 4 * 2) & 3)
    }

    /// Of a table: whether these bits of the visibility map are wrong for the page.
    pub(super) fn contradicts(self, bits: u8) -> bool {
        let has_xmax = |pointer| self.tuple(pointer).is_some_and(|tuple| u32_at(tuple, 4) != 0);
        bits & 1 != 0
            && u16_at(self.0, 10) & PD_ALL_VISIBLE == 0
            && self.line_pointers().any(|pointer| pointer != 0)
            || bits & 2 != 0 && self.line_pointers().any(has_xmax)
    }
}
