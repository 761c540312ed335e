//! The object that says whose backups a folder of the store contains.

use std::time::Duration;

use futures::future::try_join_all;
use serde::{Deserialize, Serialize};

use crate::damage_notes::DAMAGED;
use crate::keyring::random_hex;
use crate::place::PLACE;
use crate::store::PROBES;
use crate::{Bucket, BucketError, BucketFeatures, Keyring, StoreError};

/// The name of the descriptor, below the folder of its series.
pub(crate) const DESCRIPTOR: &str = "store.json";

/// The newest format that this version can read, and the format that it writes.
const FORMAT: u32 = 1;

/// What the folder of a series contains. The crate's documentation describes these entries.
const SERIES_ENTRIES: [&str; 16] = [
    DESCRIPTOR,
    "access",
    "bases",
    "boundaries",
    "claims",
    DAMAGED,
    "data",
    "epochs",
    "holds",
    "log",
    "parts",
    PLACE,
    PROBES,
    "secrets",
    crate::sites::SITES,
    "verified",
];
/// How many objects of a folder are looked at to see whose folder it is.
const SAMPLE_OBJECTS: usize = 100;

/// Describes a series: the log of one cluster, with its base backups.
///
/// The descriptor is not encrypted, so that a person without the key can see what a store contains.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Descriptor {
    /// The format of all objects of the series.
    pub format: u32,
    /// The name of the series, which is also the name of its folder.
    pub series: String,
    /// The cluster's name.
    pub cluster: String,
    /// The kind of database.
    pub engine: String,
    /// For a volume: the preset of its database when the series began.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub preset: Option<String>,
    /// For a volume: whether a table `[database]` changed or replaced the preset when the series began.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_customized: bool,
    /// When the series began, in milliseconds since the Unix epoch.
    pub created_ms: u64,
    /// The id of the first key.
    pub key_id: String,
    /// A random text. Two nodes that read different texts do not use the same storage.
    pub instance: String,
    /// The HMAC of the fields above, with the first key. `None`: an older version has begun the series.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub signature: Option<String>,
}

/// What a cluster says about a series that it begins. The fields are those of the [`Descriptor`].
#[derive(Clone, Debug)]
pub struct NewSeries {
    /// The name of the series. Epoch numbers must never be used twice within a series.
    pub series: String,
    /// The cluster's name.
    pub cluster: String,
    /// The kind of database.
    pub engine: String,
    /// For a volume: the preset of its database.
    pub preset: Option<String>,
    /// For a volume: whether a table `[database]` changes or replaces the preset.
    pub is_customized: bool,
    /// The present time, in milliseconds since the Unix epoch.
    pub created_ms: u64,
}

impl NewSeries {
    /// Checks that the series exists, or that this machine may begin it in this storage.
    ///
    /// # Errors
    /// [`StoreError::OtherProgram`], [`StoreError::ClockSkew`], or the storage fails.
    pub async fn check_may_begin(&self, bucket: &dyn Bucket) -> Result<(), StoreError> {
        if Descriptor::read(bucket, &self.series).await?.is_some() {
            return Ok(());
        }
        Descriptor::check_not_foreign(bucket, &self.series).await?;
        let features = BucketFeatures::probe(bucket, &format!("{}/{PROBES}", self.series)).await?;
        features.check_clock(self.created_ms, Duration::ZERO)
    }
}

impl Descriptor {
    /// Whether the offsets of the log are numbers of transactions. Otherwise they count bytes.
    #[must_use]
    pub fn counts_transactions(&self) -> bool {
        ["mariadb", "mysql"].contains(&self.engine.as_str())
    }

    /// Reads the descriptors of all series in a storage, oldest first. Other folders are ignored.
    ///
    /// # Errors
    /// The storage fails.
    pub async fn list(bucket: &dyn Bucket) -> Result<Vec<Self>, StoreError> {
        let folders = top_folders(bucket).await?;
        let reads: Vec<_> = folders.iter().map(|series| Self::read_if_intact(bucket, series)).collect();
        let mut all: Vec<Self> = try_join_all(reads).await?.into_iter().flatten().collect();
        all.sort_by_key(|descriptor| descriptor.created_ms);
        Ok(all)
    }

    async fn read_if_intact(bucket: &dyn Bucket, series: &str) -> Result<Option<Self>, StoreError> {
        match Self::read(bucket, series).await {
            Err(StoreError::Damaged { .. }) => Ok(None),
            other => other,
        }
    }

    /// Checks that the folder of a series has a descriptor, or is unused. An interrupted first copy is
    /// neither, and a new descriptor would hide this.
    ///
    /// # Errors
    /// [`StoreError::NoDescriptor`], or the storage fails.
    pub async fn check_not_missing(bucket: &dyn Bucket, series: &str) -> Result<(), StoreError> {
        if Self::read(bucket, series).await?.is_some() {
            return Ok(());
        }
        let listed = bucket.list(series, "").await.map_err(StoreError::bucket("list", series))?;
        let is_unused = listed.iter().all(|o| matches!(o.name.split('/').nth(1), Some(PROBES | PLACE)));
        // Another node may have begun the series meanwhile.
        if is_unused || Self::read(bucket, series).await?.is_some() {
            return Ok(());
        }
        Err(StoreError::NoDescriptor(series.to_owned()))
    }

    /// The folders that have the log of a series, but no descriptor.
    ///
    /// # Errors
    /// The storage fails.
    pub async fn list_missing(bucket: &dyn Bucket) -> Result<Vec<String>, StoreError> {
        let mut missing = Vec::new();
        for folder in top_folders(bucket).await? {
            if matches!(Self::read(bucket, &folder).await, Ok(None))
                && bucket.list_some(&format!("{folder}/log"), 1).await.is_ok_and(|log| !log.is_empty())
            {
                missing.push(folder);
            }
        }
        Ok(missing)
    }

    /// Checks that the storage is not that of another program: it has a series, or no folder with objects.
    /// The folder of `series` may have any objects.
    ///
    /// # Errors
    /// [`StoreError::OtherProgram`], [`StoreError::UrlTooShort`], [`StoreError::UrlTooLong`], or the
    /// storage fails.
    pub async fn check_not_foreign(bucket: &dyn Bucket, series: &str) -> Result<(), StoreError> {
        let mut folders = top_folders(bucket).await?;
        folders.retain(|folder| folder != series && folder != PROBES);
        let mut refusal = None;
        for folder in &folders {
            match Self::read_if_intact(bucket, folder).await {
                Ok(Some(_)) => return Ok(()),
                Ok(None) => match check_sample(bucket, folder).await {
                    Err(error @ StoreError::UrlTooShort(_)) => refusal = Some(error),
                    checked => refusal = refusal.or(checked.err()),
                },
                // The folder may be that of a cluster with other credentials.
                Err(StoreError::Bucket { source: BucketError::Denied(_), .. }) => {}
                Err(error) => refusal = refusal.or(Some(error)),
            }
        }
        refusal.map_or(Ok(()), Err)
    }

    pub(crate) async fn read(bucket: &dyn Bucket, series: &str) -> Result<Option<Self>, StoreError> {
        let name = object_name(series);
        let text = match bucket.read(&name, None).await {
            Err(BucketError::NotFound) => return Ok(None),
            read => read.map_err(StoreError::bucket("read", &name))?,
        };
        let descriptor = serde_json::from_slice::<Self>(&text).ok().filter(|found| found.series == series);
        descriptor.map(Some).ok_or_else(|| StoreError::damaged(&name, "it does not describe this directory"))
    }

    /// Creates the descriptor, unless another node is faster.
    pub(crate) async fn create(
        bucket: &dyn Bucket,
        new: NewSeries,
        keys: &Keyring,
    ) -> Result<(), StoreError> {
        let NewSeries { series, cluster, engine, preset, is_customized, created_ms } = new;
        let (key_id, instance) = (keys.current_id(), random_hex(8)?);
        let mut descriptor = Self {
            format: FORMAT,
            series,
            cluster,
            engine,
            preset,
            is_customized,
            created_ms,
            key_id,
            instance,
            signature: None,
        };
        descriptor.signature = descriptor.sign(keys);
        descriptor.write(bucket).await
    }

    /// Writes the descriptor, unless the storage has one.
    pub(crate) async fn write(&self, bucket: &dyn Bucket) -> Result<(), StoreError> {
        let name = object_name(&self.series);
        let text = serde_json::to_vec_pretty(self).map_err(|_| StoreError::Encode(name.clone()))?;
        match bucket.create(&name, text.into()).await {
            Ok(()) | Err(BucketError::Exists) => Ok(()),
            Err(error) => Err(StoreError::bucket("write", &name)(error)),
        }
    }

    /// Checks that this version can use the series with these keys.
    pub(crate) fn check(&self, keys: &Keyring) -> Result<(), StoreError> {
        if self.format > FORMAT {
            return Err(StoreError::NewerFormat(self.format));
        }
        let Some(expected) = self.sign(keys) else {
            let name = format!("the store of {}", self.cluster);
            return Err(StoreError::WrongKey { name, id: self.key_id.clone() });
        };
        if self.signature.as_ref().is_some_and(|signature| *signature != expected) {
            let why = "its signature does not match: put the file back from a copy, or correct its values \
                       and remove the field \"signature\"";
            return Err(StoreError::damaged(&object_name(&self.series), why));
        }
        Ok(())
    }

    /// `None`: the first key is missing. The signed text is a part of the format: a new field must not change
    /// it, because older versions check it, too.
    pub(crate) fn sign(&self, keys: &Keyring) -> Option<String> {
        let Self {
            format, series, cluster, engine, preset, is_customized, created_ms, key_id, instance, ..
        } = self;
        let fields = (format, series, cluster, engine, preset, is_customized, created_ms, key_id, instance);
        keys.sign(key_id, &serde_json::to_vec(&fields).ok()?)
    }
}

/// Checks that the first objects in a folder without a descriptor may be those of a series. A series that
/// begins has only probes, and a first copy gets its descriptor last.
async fn check_sample(bucket: &dyn Bucket, folder: &str) -> Result<(), StoreError> {
    let sample =
        bucket.list_some(folder, SAMPLE_OBJECTS).await.map_err(StoreError::bucket("list", folder))?;
    let is_own = |name: &str| name.split('/').nth(1).is_some_and(|entry| SERIES_ENTRIES.contains(&entry));
    let Some(foreign) = sample.into_iter().find(|object| !is_own(&object.name)) else { return Ok(()) };
    // The object may belong to a series on another level. The advice for another program's files would then
    // lead to an empty database.
    let mut path = String::new();
    for part in foreign.name.split('/') {
        if SERIES_ENTRIES.contains(&part)
            && let Ok(text) = bucket.read(&format!("{path}{DESCRIPTOR}"), None).await
            && let Ok(Descriptor { series, .. }) = serde_json::from_slice(&text)
        {
            return Err(match path.trim_end_matches('/').rsplit_once('/') {
                Some((store, _)) => StoreError::UrlTooShort(store.to_owned()),
                None => StoreError::UrlTooLong(series),
            });
        }
        path = format!("{path}{part}/");
    }
    Err(StoreError::OtherProgram(foreign.name))
}

/// The folders of a storage, without those of its file system, such as `lost+found` and `.snapshot`.
async fn top_folders(bucket: &dyn Bucket) -> Result<Vec<String>, StoreError> {
    let mut folders = bucket.top_folders().await.map_err(StoreError::bucket("list", "the directories"))?;
    folders.retain(|folder| folder != "lost+found" && !folder.starts_with('.'));
    Ok(folders)
}

fn object_name(series: &str) -> String {
    format!("{series}/{DESCRIPTOR}")
}
