//! The errors of the store.

use std::io;
use std::path::PathBuf;

use trine_protocol::Epoch;

use crate::BucketError;
use crate::log::PARTS;

/// Why an operation on the store did not succeed.
#[derive(Debug, thiserror::Error)]
pub enum StoreError {
    /// The storage has refused a request, or has not answered.
    #[error("can't {action} {name} in the store")]
    Bucket {
        /// The attempted action.
        action: &'static str,
        /// The name of the object, or the prefix of a listing.
        name: String,
        /// The answer of the storage.
        #[source]
        source: BucketError,
    },
    /// The storage can't be used at all.
    #[error("can't use the store {url}: {why}")]
    Unusable {
        /// The URL of the store.
        url: String,
        /// The reason, and what to do.
        why: String,
    },
    /// The storage overwrites objects.
    #[error(
        "the store overwrites an object although the request forbids it (If-None-Match): use another store, \
         or set store.allow_unconditional = true"
    )]
    Unconditional,
    /// The storage does not return what it was given.
    #[error("the store has accepted the object {0}, but does not list or return it: use another store")]
    Forgetful(String),
    /// The clocks of this machine and of the storage differ too much.
    #[error(
        "this machine's clock is {minutes} min {} the store's clock: set the clock that is wrong",
        if *is_ahead { "ahead of" } else { "behind" }
    )]
    ClockSkew {
        /// The difference in minutes.
        minutes: u64,
        /// Whether this machine's clock shows the later time.
        is_ahead: bool,
    },
    /// The storage has only the objects of another program.
    #[error("the store has files of another program, such as {0:?}: give trine an empty directory or prefix")]
    OtherProgram(String),
    /// There is no descriptor.
    #[error(
        "the store lacks this cluster's directory {0}: mount the store or put it back. To start over, use \
         another store.url"
    )]
    NoSeries(String),
    /// A folder has objects of a series, but no descriptor.
    #[error(
        "the directory {0} in the store has objects, but no store.json: complete `trine store copy`, or put \
         this file back"
    )]
    NoDescriptor(String),
    /// A newer version has written the store.
    #[error("a newer version of trine has written this store (format {0}): use that version")]
    NewerFormat(u32),
    /// The key file lacks a key.
    #[error(
        "{name} is encrypted with the key {id}, which is not in the key file: use the cluster's store.key"
    )]
    WrongKey {
        /// The name of the object.
        name: String,
        /// The id of the missing key.
        id: String,
    },
    /// An object is not what was written under its name.
    #[error("the object {name} in the store is damaged: {why}")]
    Damaged {
        /// The name of the object.
        name: String,
        /// What shows this.
        why: &'static str,
    },
    /// An object exists with other content than this node would write.
    #[error(
        "the store already has {0} with other content, so two clusters have the same cluster_id: give one of \
         them another store.url"
    )]
    Conflict(String),
    /// The store lacks the history of an epoch.
    #[error("the store has no history of epoch {0}")]
    NoHistory(Epoch),
    /// The store has no base backup together with its log.
    #[error("nothing can be restored yet: the store has no base backup with its transaction log")]
    NothingRestorable,
    /// No backup has this name or id.
    #[error("there is no backup {0}")]
    NoSuchBackup(String),
    /// The backup has no name.
    #[error("only a backup with a name can be deleted: {0} expires by itself")]
    NotNamed(String),
    /// A backup with this name exists.
    #[error("there already is a backup with the name {0}: use another name")]
    NameInUse(String),
    /// A hold keeps the backup.
    #[error("the hold {hold} keeps the backup {backup}: remove the hold first")]
    Held {
        /// The name of the backup.
        backup: String,
        /// The name of the hold.
        hold: String,
    },
    /// No hold has this name.
    #[error("there is no hold {0}: `trine store hold list` shows the holds")]
    NoSuchHold(String),
    /// A hold with this name exists.
    #[error("there already is a hold with the name {0}: use another name")]
    HoldExists(String),
    /// The text can't be the name of a hold.
    #[error("{0:?} can't name a hold: use at most 63 of a-z, A-Z, 0-9, '-', '_' and '.'")]
    InvalidHoldName(String),
    /// The target of a copy has other content under a name.
    #[error("the target already has {0} with other content: delete this object, or use another target")]
    OtherCopy(String),
    /// The target of a copy has claims, so it may have epochs of its own.
    #[error(
        "an instance has started on {0} in the target, so a copy would mix two transaction logs: use another \
         target. If each start there was refused, delete the target's claims/ instead"
    )]
    CopyInUse(String),
    /// The target of a copy has refused a request, or has not answered.
    #[error("can't write {name} into the copy")]
    Copy {
        /// The name of the object.
        name: String,
        /// The answer of the storage.
        #[source]
        source: BucketError,
    },
    /// The target is outside of all recovery windows.
    #[error("the target is outside of what the store can restore")]
    OutsideWindows,
    /// The log has passed a time twice. The offsets are those of the first and of the last pass.
    #[error("a primary's clock was set back, so the transaction log has this time twice")]
    AmbiguousTime(u64, u64),
    /// No mark says whether the last commits of an epoch were before or after the time.
    #[error("the times of a primary's last commits were lost with it, so this time has two possible states")]
    UnmarkedTime {
        /// The offset of the last mark before the time.
        marked: u64,
        /// The time of this mark, in milliseconds since the Unix epoch.
        marked_ms: u64,
        /// The offset at which the epoch ends.
        end: u64,
    },
    /// A base backup took so long that its chain has expired.
    #[error("the backup has expired before it was complete: raise store.retention_days")]
    Expired,
    /// A local file can't be written.
    #[error("can't write {}", path.display())]
    Write {
        /// The path of the file.
        path: PathBuf,
        /// The error of the operating system.
        #[source]
        source: io::Error,
    },
    /// An object can't be encoded, compressed or encrypted.
    #[error("can't encode {0} for the store")]
    Encode(String),
    /// The storage lacks this folder of a group of one.
    #[error(
        "the store has no directory {0}/: mount the store, and check --store and --cluster. For a new, empty \
         database, run `trine store init` with a key file that does not exist yet"
    )]
    NoPlace(String),
    /// The keys are bound to another place.
    #[error("the key file is bound to the directory {series}/, {why}")]
    OtherPlace {
        /// The series that the keys are bound to.
        series: String,
        /// What differs, and what to do.
        why: String,
    },
    /// The URL ends above a store. The text is the path from there to the store.
    #[error("trine's backups are further down: add /{0} to the path of the store's URL")]
    UrlTooShort(String),
    /// The URL ends within a store. The text is the name of the series.
    #[error("this is the directory of one cluster, not the store: remove /{0} from the store's URL")]
    UrlTooLong(String),
}

impl StoreError {
    /// For `map_err`: a request to the storage has failed.
    pub(crate) fn bucket(action: &'static str, name: &str) -> impl FnOnce(BucketError) -> Self {
        let name = name.to_owned();
        move |source| Self::Bucket { action, name, source }
    }

    pub(crate) fn damaged(name: &str, why: &'static str) -> Self {
        Self::Damaged { name: name.to_owned(), why }
    }

    pub(crate) fn is_missing(&self) -> bool {
        matches!(self, Self::Bucket { source: BucketError::NotFound, .. })
    }

    /// Whether the storage is away, as a server that fails or a directory that is not mounted.
    #[must_use]
    pub fn is_outage(&self) -> bool {
        matches!(self, Self::Bucket { source: BucketError::Failed(_), .. } | Self::NoSeries(_))
    }

    /// Whether a rule of the bucket has moved the object into a class from which it must be thawed.
    fn is_archived(&self) -> bool {
        let Self::Bucket { source, .. } = self else { return false };
        ["InvalidObjectState", "BlobArchived"].iter().any(|code| source.to_string().contains(code))
    }

    /// Whether this is damage for each reader, whatever its keys are, and no listing shows it.
    pub(crate) fn needs_note(&self) -> bool {
        match self {
            Self::Bucket { name, source: BucketError::NotFound, .. } => name.split('/').nth(1) == Some(PARTS),
            _ => matches!(self, Self::Damaged { .. }) || self.is_archived(),
        }
    }

    /// Whether an object is missing or unreadable, so that another attempt does not help.
    #[must_use]
    pub fn is_damage(&self) -> bool {
        matches!(self, Self::Damaged { .. } | Self::WrongKey { .. })
            || self.is_missing()
            || self.is_archived()
    }
}
