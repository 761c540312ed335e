//! What is known to be damaged in a copy that stays open.

use std::collections::BTreeSet;
use std::io;
use std::ops::Range;

use rustix::io::Errno;

use crate::shared::Shared;
use crate::storage::CopyFile;
use crate::{Ino, Volume, VolumeError};

/// The largest number of damaged sectors that are remembered. Others are found again when they are read.
const MAX_SECTORS: usize = 4096;

/// The damage that reads have met in a copy. The rest of the copy can still be read.
#[derive(Clone, Debug, Default)]
pub struct VolumeDamage {
    /// Each damaged sector with its file, until it is replaced.
    sectors: BTreeSet<(Ino, u64)>,
    /// Damage in the log or the checkpoint.
    other: Option<&'static str>,
}

impl VolumeDamage {
    /// Describes the damage for people. `None`: no damage is known.
    #[must_use]
    pub fn describe(&self) -> Option<String> {
        self.sectors.first().map(|(ino, at)| describe(*ino, *at)).or(self.other.map(str::to_owned))
    }

    /// Forgets the damage in sectors that are replaced or removed.
    pub(crate) fn clear(&mut self, ino: Ino, sectors: &Range<u64>) {
        while let Some(&sector) = self.sectors.range((ino, sectors.start)..(ino, sectors.end)).next() {
            self.sectors.remove(&sector);
        }
    }
}

pub(super) fn describe(ino: Ino, at: u64) -> String {
    format!("{} can't be read at byte {at}, or its checksum is wrong", CopyFile::Object(ino).relative_path())
}

/// Whether the disk or its file system has lost data. Other errors, such as a lack of memory, pass.
pub(super) fn is_damage(error: &io::Error) -> bool {
    matches!(Errno::from_io_error(error), Some(Errno::IO | Errno::BADMSG | Errno::UCLEAN))
}

impl Shared {
    pub(crate) fn note_damaged_sectors(&self, ino: Ino, sectors: &[u64]) {
        // The folder of a closed copy may be removed or replaced.
        if sectors.is_empty() || self.state.lock().progress.closed {
            return;
        }
        let mut damage = self.damage.lock();
        let room = MAX_SECTORS.saturating_sub(damage.sectors.len());
        damage.sectors.extend(sectors.iter().take(room).map(|at| (ino, *at)));
    }

    /// Remembers an error of a reader of the log or the checkpoint, if it shows damage.
    pub(crate) fn note_damage(&self, error: &VolumeError) {
        let what = match error {
            VolumeError::Damaged { what, .. } => what,
            VolumeError::Missing(_) => "its checkpoint is missing",
            _ => return,
        };
        if !self.state.lock().progress.closed {
            self.damage.lock().other = Some(what);
        }
    }
}

impl Volume {
    /// The damage that is known in this copy. Never waits for the disk.
    #[must_use]
    pub fn damage(&self) -> VolumeDamage {
        self.shared.damage.lock().clone()
    }

    /// Takes over the damage that was known when this copy was last open.
    pub fn set_damage(&self, damage: VolumeDamage) {
        *self.shared.damage.lock() = damage;
    }
}
