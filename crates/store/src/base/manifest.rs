//! The description of a complete base backup.

use std::ops::Range;

use derive_more::Display;
use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use trine_protocol::Position;

use super::sources::Sources;
use super::{BASES, DATA, INDEX};
use crate::StoreError;
use crate::keyring::random_hex;

/// The id of a base backup: the time of its start in milliseconds since the Unix epoch, and random digits.
/// Ids sort by this time.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, Display)]
pub struct BackupId(String);

impl BackupId {
    pub(crate) fn new(time_ms: u64) -> Result<Self, StoreError> {
        Ok(Self(format!("{time_ms:013}-{}", random_hex(3)?)))
    }

    /// Parses a part of an object's name. `None`: the object is not one of trine's.
    pub(crate) fn parse(text: &str) -> Option<Self> {
        let (time, random) = text.split_once('-')?;
        let are_digits =
            |part: &str, count| part.len() == count && part.bytes().all(|b| b.is_ascii_hexdigit());
        (are_digits(time, 13) && are_digits(random, 6)).then(|| Self(text.to_owned()))
    }

    pub(crate) fn manifest_name(&self) -> String {
        format!("{BASES}/{self}")
    }

    /// The name of an object of the backup `id`, in the chain that begins with this backup.
    pub(super) fn data_name(&self, id: &Self, kind: &str, number: u32) -> String {
        format!("{DATA}/{self}/{id}/{kind}-{number}")
    }
}

/// Describes a complete base backup.
///
/// The files were read while the database changed them. They are consistent only after the replay of the log
/// from `start` up to at least `end`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Manifest {
    /// The id of the backup.
    pub id: BackupId,
    /// The id of the full backup that the chain begins with.
    pub chain: BackupId,
    /// The name that a person has given to the backup. Such a backup is a full one, and does not expire.
    pub name: Option<String>,
    /// The node whose files were read.
    pub node: String,
    /// When the last attempt of the backup began, in milliseconds since the Unix epoch.
    pub started_ms: u64,
    /// When the log had reached `end`, in milliseconds since the Unix epoch.
    pub finished_ms: u64,
    /// The offset from which on the backup needs the log.
    pub start: u64,
    /// The earliest position to which the backup can be restored.
    pub end: Position,
    /// The size of all files in bytes.
    pub size: u64,
    /// The bytes that this backup has added to the store.
    pub stored_bytes: u64,
    /// What the database's own checksums say is damaged in the files, as a text for people.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub damage: Option<String>,
    /// The copy of `node` has turned out to be damaged, and was last known to be sound at this time, before
    /// the end of the backup. This comes from a [note](crate::Store::note_suspect_copy).
    #[serde(skip)]
    pub suspect_since_ms: Option<u64>,
    /// `None`: an older version has made the backup.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) reading: Option<FileReading>,
    /// The bytes that this backup and all its ancestors have added to the store. Older versions need this.
    pub(crate) chain_bytes: u64,
    /// `None`: an older version has made the backup, which may refer to any backup of its chain.
    #[serde(default)]
    pub(crate) sources: Option<Sources>,
    pub(crate) index_parts: IndexParts,
    /// The seed of the blocks' hashes. It is the same in the whole chain, and unknown to the database's
    /// clients, who could otherwise write two pages with the same hash.
    pub(crate) seed: u64,
}

/// Whose files a backup has, and until when they were read.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct FileReading {
    /// Sites share a series, and their nodes may have the same names.
    pub(crate) cluster_id: String,
    /// By the node's clock. [`Manifest::finished_ms`] is by the primary's.
    pub(crate) ended_ms: u64,
}

/// The numbers of the objects that an index consists of.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(untagged)]
pub(crate) enum IndexParts {
    /// This many objects, from number 0 on.
    Count(u32),
    /// The objects with lower numbers are from earlier attempts. A version that knows only a count can't
    /// decode this, and so does not restore an earlier attempt.
    Resumed(Range<u32>),
}

impl Default for IndexParts {
    fn default() -> Self {
        Self::Count(0)
    }
}

impl IndexParts {
    pub(super) fn new(numbers: Range<u32>) -> Self {
        if numbers.start == 0 { Self::Count(numbers.end) } else { Self::Resumed(numbers) }
    }

    pub(super) fn numbers(&self) -> Range<u32> {
        match self {
            Self::Count(count) => 0..*count,
            Self::Resumed(numbers) => numbers.clone(),
        }
    }
}

impl Manifest {
    /// Whether the backup has all of its blocks itself.
    #[must_use]
    pub fn is_full(&self) -> bool {
        self.id == self.chain
    }

    /// Whether nothing is known against the files that the backup was made of.
    #[must_use]
    pub fn is_sound(&self) -> bool {
        self.damage.is_none() && self.suspect_since_ms.is_none()
    }

    /// Why the backup is not [sound](Self::is_sound), as a text for people.
    #[must_use]
    pub fn flaw(&self) -> Option<String> {
        let suspicion = self.suspect_since_ms.map(|since_ms| {
            let time = Timestamp::from_second((since_ms / 1000).cast_signed()).ok().filter(|_| since_ms > 0);
            let since = time.map_or("its creation".to_owned(), |time| time.to_string());
            format!(
                "the copy on {} has turned out to be damaged, so its base backups since {since} may \
                 lack rows, or have wrong ones",
                self.node
            )
        });
        [self.damage.clone(), suspicion].into_iter().flatten().reduce(|a, b| format!("{a}; {b}"))
    }

    /// Whether `text` is the name or the id of the backup.
    #[must_use]
    pub fn is_called(&self, text: &str) -> bool {
        self.name.as_deref() == Some(text) || self.id.0 == text
    }

    pub(super) fn index_name(&self, part: u32) -> String {
        self.chain.data_name(&self.id, INDEX, part)
    }
}
