//! Decides what expires and what is deleted. This does no I/O.

use super::policy::DAY_MS;
use super::{RetentionPeriod, RetentionPolicy};
use crate::inventory::{Boundary, Inventory, Pin, Record};
use crate::log::PieceName;
use crate::{BackupId, Hold, Manifest};

/// The time between a boundary and the deletion of what lies before it, in milliseconds.
pub(super) const DELETE_AFTER_MS: u64 = DAY_MS;

/// The decisions of one round of expiry.
#[derive(Debug)]
pub(super) struct Janitor {
    /// The records, without the holds that have ended.
    pub(super) inventory: Inventory,
    /// The names of the holds that have ended.
    pub(super) ended_holds: Vec<String>,
    pub(super) now_ms: u64,
    /// The boundaries that are old enough for a deletion.
    due: Vec<Record<Boundary>>,
    pins: Vec<Pin>,
}

/// A new boundary, and the backups that it keeps for their periods.
#[derive(Debug)]
pub(super) struct NextBoundary {
    pub(super) boundary: Boundary,
    pub(super) periodic: Vec<(BackupId, RetentionPeriod)>,
}

impl Janitor {
    /// The present time is `clock_ms`, or the time that the storage has given to the newest manifest,
    /// whichever is earlier. So one clock that is ahead deletes nothing.
    pub(super) fn new(mut inventory: Inventory, clock_ms: u64) -> Self {
        let written = inventory.manifests.iter().map(|manifest| manifest.created_ms).max();
        let now_ms = clock_ms.min(written.unwrap_or(0));
        let ended = inventory.holds.extract_if(.., |hold| hold.value.has_ended(now_ms));
        let ended_holds = ended.map(|hold| hold.name).collect();
        let mut this = Self { pins: inventory.pins(), inventory, ended_holds, now_ms, due: Vec::new() };
        if this.hold_on_everything().is_none() {
            let is_due = |b: &&Record<Boundary>| b.created_ms.saturating_add(DELETE_AFTER_MS) <= now_ms;
            this.due = this.inventory.boundaries.iter().filter(is_due).cloned().collect();
        }
        this
    }

    /// Makes each boundary due, however young it is.
    pub(super) fn hurry(&mut self) {
        if self.hold_on_everything().is_none() {
            self.due.clone_from(&self.inventory.boundaries);
        }
    }

    pub(super) fn hold_on_everything(&self) -> Option<&Hold> {
        self.inventory.holds.iter().map(|hold| &hold.value).find(|hold| hold.backup.is_none())
    }

    pub(super) fn deletes_manifest(&self, backup: &Manifest) -> bool {
        self.due.iter().any(|due| !due.value.keeps_manifest(&Pin::of(backup)))
            && !self.pins.iter().any(|pin| pin.backup == backup.id)
    }

    pub(super) fn deletes_index(&self, chain: &BackupId, backup: &BackupId) -> bool {
        self.due.iter().any(|due| !due.value.keeps_index(chain, backup))
            && !self.pins.iter().any(|pin| pin.backup == *backup)
    }

    pub(super) fn deletes_blocks(&self, chain: &BackupId, backup: &BackupId) -> bool {
        self.due.iter().any(|due| !due.value.keeps_blocks(chain, backup))
            && !self.pins.iter().any(|pin| pin.needs_blocks(chain, backup))
    }

    pub(super) fn deletes_piece(&self, piece: &PieceName) -> bool {
        self.due.iter().any(|due| !due.value.keeps_piece(piece))
            && !self.pins.iter().any(|pin| pin.needs_piece(piece))
    }

    /// Of two boundaries that say the same, the one with the greater name stays.
    pub(super) fn deletes_boundary(&self, old: &Record<Boundary>) -> bool {
        self.due.iter().any(|due| {
            due.value.supersedes(&old.value) && (due.name > old.name || !old.value.supersedes(&due.value))
        })
    }

    /// The boundary that keeps what `policy` asks for. `None`: no sound backup is older than the window, or a
    /// hold keeps everything.
    pub(super) fn next_boundary(
        &self,
        policy: &RetentionPolicy,
        is_restorable: &dyn Fn(&Manifest) -> bool,
    ) -> Option<NextBoundary> {
        if self.hold_on_everything().is_some() {
            return None;
        }
        let cutoff_ms = self.now_ms.checked_sub(u64::try_from(policy.window.as_millis()).ok()?)?;
        let counts = |record: &&Record<Manifest>| {
            record.value.name.is_none() && !self.inventory.has_expired(&Pin::of(&record.value))
        };
        let backups: Vec<&Record<Manifest>> = self.inventory.manifests.iter().filter(counts).collect();
        // Three clocks have dated a backup. One that is behind must not make a new backup old.
        let begins_window = |Record { created_ms, value, .. }: &Record<Manifest>| {
            let is_old = value.started_ms.max(value.finished_ms).max(*created_ms) <= cutoff_ms;
            is_old && value.is_sound() && is_restorable(value)
        };
        let (older, recent) = backups.split_at(backups.iter().rposition(|backup| begins_window(backup))?);
        let kept: Vec<Pin> = recent.iter().map(|backup| Pin::of(&backup.value)).collect();
        let mut boundary = Boundary::before(&kept)?;
        let chosen = policy.choose(&self.usable(older, is_restorable), &self.usable(recent, is_restorable));
        for pin in chosen.iter().map(|(backup, _)| Pin::of(backup)).chain(self.pins.iter().cloned()) {
            if !boundary.keeps(&pin) {
                boundary.pins.push(pin);
            }
        }
        let periodic = chosen.into_iter().map(|(backup, period)| (backup.id.clone(), period)).collect();
        Some(NextBoundary { boundary, periodic })
    }

    /// Whether a boundary lets anything expire that has not expired yet.
    pub(super) fn is_new(&self, next: &Boundary) -> bool {
        !self.inventory.boundaries.iter().any(|present| present.value.supersedes(next))
    }

    /// The backups that can stand for a period. A backup that is pinned already can, even if a listing has
    /// missed its log.
    fn usable<'a>(
        &self,
        backups: &[&'a Record<Manifest>],
        is_restorable: &dyn Fn(&Manifest) -> bool,
    ) -> Vec<&'a Manifest> {
        let pins = self.inventory.boundaries.iter().flat_map(|boundary| &boundary.value.pins);
        let is_pinned = |backup: &Manifest| pins.clone().any(|pin| pin.backup == backup.id);
        let backups = backups.iter().map(|record| &record.value);
        backups.filter(|backup| is_pinned(backup) || is_restorable(backup)).collect()
    }
}
