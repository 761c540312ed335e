//! The object that says what has expired.

use std::collections::BTreeSet;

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
    /// The oldest backup that stays. Empty: chains stay as a whole.
    #[serde(default)]
    pub(crate) backup: BackupId,
    /// The backups before `backup` whose packs stay, because later backups refer to them.
    #[serde(default)]
    pub(crate) sources: BTreeSet<BackupId>,
    /// The offset from which on the log stays.
    pub(crate) offset: u64,
    pub(crate) pins: Vec<Pin>,
}

impl Boundary {
    /// The boundary that keeps these backups, with all the log from the first of them on. `None`: there are
    /// no backups.
    pub(crate) fn before(backups: &[Pin]) -> Option<Self> {
        let oldest = backups.iter().map(|pin| &pin.backup).min()?;
        let backup =
            if backups.iter().any(Pin::needs_whole_chain) { BackupId::default() } else { oldest.clone() };
        let sources = backups.iter().filter_map(|pin| pin.sources.as_ref()).flatten();
        Some(Self {
            chain: backups.iter().map(|pin| &pin.chain).min()?.clone(),
            sources: sources.filter(|source| **source < backup).cloned().collect(),
            backup,
            offset: backups.iter().map(|pin| pin.log.start).min()?,
            pins: Vec::new(),
        })
    }

    /// Whether the index or any block of a backup has expired, unless a pin keeps it. Such a backup comes too
    /// late if it is new.
    pub(crate) fn has_passed(&self, backup: &Pin) -> bool {
        self.has_passed_index(&backup.chain, &backup.backup)
            || backup.sources.iter().flatten().any(|source| self.has_passed_packs(source))
            || backup.needs_whole_chain() && self.backup != BackupId::default()
    }

    fn has_passed_index(&self, chain: &BackupId, backup: &BackupId) -> bool {
        *chain < self.chain || *backup < self.backup
    }

    /// For a backup of a chain that stays.
    fn has_passed_packs(&self, backup: &BackupId) -> bool {
        *backup < self.backup && !self.sources.contains(backup)
    }

    pub(crate) fn keeps_manifest(&self, backup: &Pin) -> bool {
        !self.has_passed(backup) || self.pins.iter().any(|pin| pin.backup == backup.backup)
    }

    pub(crate) fn keeps_index(&self, chain: &BackupId, backup: &BackupId) -> bool {
        !self.has_passed_index(chain, backup) || self.pins.iter().any(|pin| pin.backup == *backup)
    }

    pub(crate) fn keeps_blocks(&self, chain: &BackupId, backup: &BackupId) -> bool {
        *chain >= self.chain && !self.has_passed_packs(backup)
            || self.pins.iter().any(|pin| pin.needs_blocks(chain, backup))
    }

    pub(crate) fn keeps_piece(&self, piece: &PieceName) -> bool {
        piece.to > self.offset || self.pins.iter().any(|pin| pin.needs_piece(piece))
    }

    /// Whether everything stays that `wanted` needs.
    pub(crate) fn keeps(&self, wanted: &Pin) -> bool {
        let has_log =
            |pin: &Pin| pin.log.start <= wanted.log.start && wanted.log.end.min(self.offset) <= pin.log.end;
        self.keeps_manifest(wanted) && (self.offset <= wanted.log.start || self.pins.iter().any(has_log))
    }

    /// Whether this boundary lets everything expire that `other` does.
    pub(crate) fn supersedes(&self, other: &Self) -> bool {
        self.chain >= other.chain
            && self.backup >= other.backup
            && self.sources.iter().all(|source| !other.has_passed_packs(source))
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

    /// Each chain has three backups. An older version has made the last increment of the first chain.
    fn pin() -> impl Strategy<Value = Pin> {
        (0..6_u64, 0..12_u64, 1..8_u64).prop_map(|(backup, start, length)| Pin {
            backup: id(backup),
            chain: id(backup / 3 * 3),
            log: start..start + length,
            sources: (backup != 2).then(|| [id(backup / 3 * 3), id(backup)].into()),
        })
    }

    fn boundary() -> impl Strategy<Value = Boundary> {
        let sources = prop::collection::btree_set((0..6_u64).prop_map(id), 0..3);
        let backup = prop::option::of((0..7_u64).prop_map(id)).prop_map(Option::unwrap_or_default);
        (0..7_u64, backup, sources, 0..14_u64, prop::collection::vec(pin(), 0..3)).prop_map(
            |(chain, backup, sources, offset, pins)| Boundary {
                chain: id(chain),
                backup,
                sources,
                offset,
                pins,
            },
        )
    }

    proptest! {
        #[test]
        fn a_boundary_keeps_each_object_of_what_it_keeps(a in boundary(), b in boundary(), wanted in pin()) {
            for (from, length) in (0..20).flat_map(|from| [(from, 1), (from, 3)]) {
                let piece = PieceName { from, to: from + length, epoch: Epoch(1), time_ms: 0 };
                prop_assert!(!(a.keeps(&wanted) && wanted.needs_piece(&piece)) || a.keeps_piece(&piece));
                prop_assert!(!(a.supersedes(&b) && a.keeps_piece(&piece)) || b.keeps_piece(&piece));
            }
            for (chain, backup) in (0..6).map(|backup| (id(backup / 3 * 3), id(backup))) {
                let is_kept = a.keeps_blocks(&chain, &backup);
                prop_assert!(!(a.keeps(&wanted) && wanted.needs_blocks(&chain, &backup)) || is_kept);
                prop_assert!(!(a.supersedes(&b) && is_kept) || b.keeps_blocks(&chain, &backup));
                let has_index = a.keeps_index(&chain, &backup);
                prop_assert!(!(a.keeps(&wanted) && wanted.backup == backup) || has_index);
                prop_assert!(!(a.supersedes(&b) && has_index) || b.keeps_index(&chain, &backup));
            }
            prop_assert!(!(a.supersedes(&b) && a.keeps_manifest(&wanted)) || b.keeps_manifest(&wanted));
        }

        #[test]
        fn a_boundary_keeps_the_backups_that_it_is_before(backups in prop::collection::vec(pin(), 1..4)) {
            let boundary = Boundary::before(&backups).unwrap();
            prop_assert!(backups.iter().all(|backup| boundary.keeps(backup)));
        }
    }
}
