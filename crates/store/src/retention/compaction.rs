//! Replaces small pieces of the log by joined ones, in two rounds of expiry.

use std::collections::BTreeSet;

use super::janitor::{DELETE_AFTER_MS, Janitor};
use crate::inventory::Boundary;
use crate::log::{Join, PieceName, contained_pieces};
use crate::{Catalog, ObjectInfo, Store, StoreError};

/// The time between a joined piece and the deletion of its parts, in milliseconds. It is less than a day, so
/// that the next of the daily rounds deletes them.
const REPLACE_AFTER_MS: u64 = DELETE_AFTER_MS / 2;

/// What one round does to make the pieces fewer.
#[derive(Debug, Default)]
pub(super) struct Compaction {
    joins: Vec<Join>,
    /// Pieces that an earlier round has joined, each with the pieces that it replaces.
    replaced: Vec<(PieceName, Vec<PieceName>)>,
}

impl Compaction {
    /// `log` is the listing of the pieces. The log that `next` lets expire is left alone.
    pub(super) fn new(
        janitor: &Janitor,
        catalog: &Catalog,
        log: &[ObjectInfo],
        next: Option<&Boundary>,
    ) -> Self {
        if janitor.hold_on_everything().is_some() {
            return Self::default();
        }
        let is_due =
            |object: &&ObjectInfo| object.created_ms.saturating_add(REPLACE_AFTER_MS) <= janitor.now_ms;
        let due: BTreeSet<_> = log.iter().filter(is_due).filter_map(|o| PieceName::parse(&o.name)).collect();
        let mut pieces: Vec<_> = log.iter().filter_map(|object| PieceName::parse(&object.name)).collect();
        pieces.retain(|piece| !janitor.deletes_piece(piece));
        // A longer piece spans the jump to a new epoch, and has only one transaction.
        let max_length = catalog.store.max_piece_length();
        let mut replaced =
            contained_pieces(pieces, |long| due.contains(long) && long.to - long.from <= max_length);
        // A running restore reads the pieces that it has listed at its start.
        let held: Vec<_> = janitor.inventory.holds.iter().flat_map(|hold| &hold.value.pins).collect();
        replaced.retain(|(long, _)| !held.iter().any(|pin| pin.needs_piece(long)));
        // Large pieces of transactions may not fit together, and each round would read them in vain.
        let spans =
            if catalog.store.descriptor().counts_transactions() { &[] } else { catalog.cover.spans() };
        let mut joins = Join::find(spans, max_length, janitor.now_ms);
        joins.retain(|join| next.is_none_or(|next| join.pieces().any(|piece| next.keeps_piece(piece))));
        Self { joins, replaced }
    }

    pub(super) fn joined_pieces(&self) -> usize {
        self.joins.iter().flat_map(Join::pieces).count()
    }

    pub(super) fn deleted_pieces(&self) -> usize {
        self.replaced.iter().map(|(_, parts)| parts.len()).sum()
    }

    /// Goes on after a damaged piece, and returns the error of the first one at the end.
    pub(super) async fn carry_out(self, store: &Store) -> Result<(), StoreError> {
        let mut damage = None;
        let mut note = |result: Result<(), StoreError>| match result {
            // Another janitor has been faster.
            Err(error) if error.is_missing() => Ok(()),
            Err(error) if error.is_damage() => {
                damage.get_or_insert(error);
                Ok(())
            }
            other => other,
        };
        for (long, parts) in self.replaced {
            match store.read_piece(long).await {
                Ok(_) => store.delete_all(parts.iter().map(PieceName::path).collect()).await?,
                Err(error) => note(Err(error))?,
            }
        }
        for join in self.joins {
            note(join.write(store).await)?;
        }
        damage.map_or(Ok(()), Err)
    }
}
