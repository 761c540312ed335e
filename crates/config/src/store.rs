//! `[store]`: where the backups go.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

use trine_store::{Keyring, RetentionPolicy, StoreUrl};

use super::fields::Fields;
use super::{BackupWindow, ConfigError, read_secret_file};

/// The name of the file with the store's keys, in a node's folder.
pub const STORE_KEY_FILE: &str = "store.key";

/// The settings of the store. They must be the same on every node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoreConfig {
    /// The address of the store.
    pub url: StoreUrl,
    /// The file with the keys. [`STORE_KEY_FILE`] in the node's folder by default.
    pub key_file: PathBuf,
    /// The time between two pieces of the log. 1 s by default.
    pub interval: Duration,
    /// The time between two automatic base backups. One day by default.
    pub backup_every: Duration,
    /// The time of day in which automatic base backups begin. `None`, the default: at any time.
    pub backup_window: Option<BackupWindow>,
    /// How long backups stay. By default, each time of the last seven days can be restored, and no other.
    pub retention: RetentionPolicy,
    /// How fast a base backup may read files, in bytes per second. 200 MiB/s by default.
    pub backup_rate: u64,
    /// The time between two test restores. A week by default. `None`: the agents make none.
    pub verify_every: Option<Duration>,
    /// The folder in which a test restore makes its own folder. `None`: the node's folder.
    pub verify_dir: Option<PathBuf>,
    /// For a volume: whether a test restore starts the database. `None`, the default: unless a table
    /// `[database]` describes the database.
    pub verify_start: Option<bool>,
    /// Whether a storage is accepted that can't refuse to overwrite an object. `false` by default.
    pub allow_unconditional: bool,
}

impl StoreConfig {
    /// The settings that decide what the store contains, by their keys. The nodes compare them. Paths and
    /// the rate of a backup may suit each machine, and the store itself shows whether two URLs mean the same.
    pub fn shared_settings(&self) -> BTreeMap<String, String> {
        let hours = |time: Duration| (time.as_secs() / 3600).to_string();
        let RetentionPolicy { window, daily, weekly, monthly } = self.retention;
        let settings = [
            ("interval_ms", self.interval.as_millis().to_string()),
            ("backup_every_h", hours(self.backup_every)),
            ("backup_window", self.backup_window.map_or_else(|| "none".to_owned(), |w| w.to_string())),
            ("retention_days", (window.as_secs() / 86_400).to_string()),
            ("keep_daily", daily.to_string()),
            ("keep_weekly", weekly.to_string()),
            ("keep_monthly", monthly.to_string()),
            ("verify_every_h", hours(self.verify_every.unwrap_or_default())),
        ];
        settings.into_iter().map(|(key, value)| (key.to_owned(), value)).collect()
    }
}

/// Reads a file with the keys of a store.
///
/// # Errors
/// [`ConfigError`]: the file can't be read, other users can read it too, or it is not a key file.
pub fn load_store_keys(path: &Path) -> Result<Keyring, ConfigError> {
    read_secret_file(path)?.parse().map_err(|source| ConfigError::StoreKeys { path: path.to_owned(), source })
}

impl Fields<'_> {
    pub(super) fn store(&self, dir: &Path) -> Result<Option<StoreConfig>, ConfigError> {
        if !self.tables.contains_key("store") {
            return Ok(None);
        }
        let url = self.get::<String>("store.url")?.parse::<StoreUrl>();
        let url = url.map_err(|why| self.refuse("store.url", why.to_string()))?;
        if url.directory().is_some_and(|path| path.starts_with(dir)) {
            return Err(self
                .refuse("store.url", "is in the node's own directory: use storage that outlives the nodes"));
        }
        Ok(Some(StoreConfig {
            url,
            key_file: self.optional("store.key_file")?.unwrap_or_else(|| dir.join(STORE_KEY_FILE)),
            interval: self.duration("store.interval_ms")?,
            backup_every: self.duration("store.backup_every_h")?,
            backup_window: self.backup_window()?,
            retention: RetentionPolicy {
                window: self.duration("store.retention_days")?,
                daily: self.get("store.keep_daily")?,
                weekly: self.get("store.keep_weekly")?,
                monthly: self.get("store.keep_monthly")?,
            },
            backup_rate: self.bytes("store.backup_mb_s")?,
            verify_every: self.nonzero_duration("store.verify_every_h")?,
            verify_dir: self.optional("store.verify_dir")?,
            verify_start: self.optional("store.verify_start")?,
            allow_unconditional: self.get("store.allow_unconditional")?,
        }))
    }

    fn backup_window(&self) -> Result<Option<BackupWindow>, ConfigError> {
        let Some(text) = self.optional::<String>("store.backup_window")? else { return Ok(None) };
        let refuse = |allowed: &str| self.refuse("store.backup_window", allowed);
        if !self.get::<u64>("store.backup_every_h")?.is_multiple_of(24) {
            return Err(refuse("a daily window needs a store.backup_every_h that is a multiple of 24"));
        }
        let allowed = "use two times in UTC, at least 30 minutes apart, such as 02:00-04:00";
        BackupWindow::parse(&text).map(Some).ok_or_else(|| refuse(allowed))
    }
}
