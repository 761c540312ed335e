//! The object that says what has expired.

use serde::{Deserialize, Serialize};

use super::Pin;
use crate::BackupId;
use crate::log::PieceName;

pub(crate) const BOUNDARIES: &str = "boundaries";

/// Everything before a boundary has expired, except its pins.
///
/// # Invariants
/// What one boundary lets expire has expired for ever, whatever other boundaries say. A boundary is deleted
/// only if another one [supersedes](Self::supersedes) it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) struct Boundary {
    /// The oldest chain that stays.
    pub(crate) chain: BackupId,
    /// The offset from which on the log stays.
    pub(crate) offset: u64,
    pub(crate) pins: Vec<Pin>,
}

impl Boundary {
    /// Whether a new backup in this chain comes too late.
    pub(crate) fn has_passed(&self, chain: &BackupId) -> bool {
        *chain < self.chain
    }

    pub(crate) fn keeps_manifest(&self, chain: &BackupId, backup: &BackupId) -> bool {
        !self.has_passed(chain) || self.pins.iter().any(|pin| pin.backup == *backup)
    }

    pub(crate) fn keeps_blocks(&self, chain: &BackupId, backup: &BackupId) -> bool {
        !self.has_passed(chain) || self.pins.iter().any(|pin| pin.needs_blocks(chain, backup))
    }

    pub(crate) fn keeps_piece(&self, piece: &PieceName) -> bool {
        piece.to > self.offset || self.pins.iter().any(|pin| pin.needs_piece(piece))
    }

    /// Whether everything stays that `wanted` needs.
    pub(crate) fn keeps(&self, wanted: &Pin) -> bool {
        let has_log =
            |pin: &Pin| pin.log.start <= wanted.log.start && wanted.log.end.min(self.offset) <= pin.log.end;
        self.keeps_manifest(&wanted.chain, &wanted.backup)
            && (self.offset <= wanted.log.start || self.pins.iter().any(has_log))
    }

    /// Whether this boundary lets everything expire that `other` does.
    pub(crate) fn supersedes(&self, other: &Self) -> bool {
        self.chain >= other.chain
            && self.offset >= other.offset
            && self.pins.iter().all(|pin| other.keeps(pin))
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use trine_protocol::Epoch;

    use super::*;

    fn id(number: u64) -> BackupId {
        BackupId::parse(&format!("{number:013}-000000")).unwrap()
    }

    /// Each chain has two backups.
    fn pin() -> impl Strategy<Value = Pin> {
        (0..6_u64, 0..12_u64, 1..8_u64).prop_map(|(backup, start, length)| Pin {
            backup: id(backup),
            chain: id(backup / 2 * 2),
            log: start..start + length,
        })
    }

    fn boundary() -> impl Strategy<Value = Boundary> {
        (0..7_u64, 0..14_u64, prop::collection::vec(pin(), 0..3)).prop_map(|(chain, offset, pins)| Boundary {
            chain: id(chain),
            offset,
            pins,
        })
    }

    proptest! {
        #[test]
        fn a_boundary_keeps_each_object_of_what_it_keeps(a in boundary(), b in boundary(), wanted in pin()) {
            for (from, length) in (0..20).flat_map(|from| [(from, 1), (from, 3)]) {
                let piece = PieceName { from, to: from + length, epoch: Epoch(1), time_ms: 0 };
                prop_assert!(!(a.keeps(&wanted) && wanted.needs_piece(&piece)) || a.keeps_piece(&piece));
                prop_assert!(!(a.supersedes(&b) && a.keeps_piece(&piece)) || b.keeps_piece(&piece));
            }
            for (chain, backup) in (0..6).map(|backup| (id(backup / 2 * 2), id(backup))) {
                let is_kept = a.keeps_blocks(&chain, &backup);
                prop_assert!(!(a.keeps(&wanted) && wanted.needs_blocks(&chain, &backup)) || is_kept);
                prop_assert!(!(a.supersedes(&b) && is_kept) || b.keeps_blocks(&chain, &backup));
            }
        }
    }
}
