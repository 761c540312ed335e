//! The backups whose packs a base backup refers to.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::BackupId;

/// A backup has at most this many sources, so that its manifest stays small.
const MAX_SOURCES: usize = 64;

/// The backups of a chain that have stored the blocks of one backup, with this backup itself. The packs of a
/// source stay after the source has expired.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Sources(BTreeMap<BackupId, SourceUse>);

/// The sizes of the blocks of one source, in bytes before compression.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct SourceUse {
    /// All blocks in the packs of the source.
    stored: u64,
    /// The blocks that the backup refers to.
    live: u64,
    /// The size that the packs had in the storage when the backup was made. 0: an older version has made it.
    #[serde(default)]
    packed: u64,
}

impl Sources {
    pub(crate) fn ids(&self) -> BTreeSet<BackupId> {
        self.0.keys().cloned().collect()
    }

    /// The sources that the next backup may refer to, with no live blocks yet. The next backup stores the
    /// live blocks of the other sources again, so that their packs can expire.
    ///
    /// A source is left out if most of its blocks are dead. So a restore reads at most about twice the size
    /// of the files, and fewer blocks are stored again than have changed.
    pub(super) fn for_next_backup(&self) -> Self {
        let is_mostly_live = |(_, used): &(&BackupId, &SourceUse)| used.live >= used.stored.div_ceil(2);
        let mut kept: Vec<_> = self.0.iter().filter(is_mostly_live).collect();
        if kept.len() >= MAX_SOURCES {
            // Many small sources become one, so this is not necessary again for long.
            kept.sort_by_key(|(_, used)| used.live);
            kept.drain(..MAX_SOURCES / 2);
        }
        Self(kept.into_iter().map(|(id, used)| (id.clone(), SourceUse { live: 0, ..*used })).collect())
    }

    pub(super) fn contains(&self, source: &BackupId) -> bool {
        self.0.contains_key(source)
    }

    /// Counts new blocks, which the backup `own` stores and refers to.
    pub(crate) fn add_stored(&mut self, own: &BackupId, bytes: u64) {
        self.0.entry(own.clone()).or_default().stored += bytes;
        self.add_live(own, bytes);
    }

    /// Counts blocks that the backup refers to. `source` must be one of the sources.
    pub(super) fn add_live(&mut self, source: &BackupId, bytes: u64) {
        if let Some(used) = self.0.get_mut(source) {
            used.live += bytes;
        }
    }

    /// Forgets the live blocks, for another attempt of the backup.
    pub(super) fn restart(&mut self) {
        self.0.values_mut().for_each(|used| used.live = 0);
    }

    /// Records the size of the packs of each source, in bytes.
    pub(super) fn set_packed(&mut self, size_of: impl Fn(&BackupId) -> u64) {
        self.0.iter_mut().for_each(|(id, used)| used.packed = size_of(id));
    }

    /// Whether the packs of each source still have the recorded size.
    pub(super) fn are_packed(&self, size_of: impl Fn(&BackupId) -> u64) -> bool {
        self.0.iter().all(|(id, used)| used.packed > 0 && used.packed == size_of(id))
    }

    /// Leaves out the sources without live blocks.
    pub(super) fn into_used(mut self) -> Self {
        self.0.retain(|_, used| used.live > 0);
        self
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_database_that_only_grows_has_few_sources_and_is_seldom_stored_again() {
        let (days, mut parent, mut stored) = (1000, Sources::default(), 0);
        for day in 1..=days {
            let mut next = parent.for_next_backup();
            let mut new = 1;
            for (id, used) in &parent.0 {
                next.add_live(id, used.live);
                new += if next.contains(id) { 0 } else { used.live };
            }
            next.add_stored(&BackupId::parse(&format!("{day:013}-000000")).unwrap(), new);
            stored += new;
            parent = next.into_used();
            assert!(parent.0.len() <= MAX_SOURCES);
            assert_eq!(parent.0.values().map(|used| used.live).sum::<u64>(), day);
        }
        assert!(stored < 4 * days, "{stored}");
    }
}
