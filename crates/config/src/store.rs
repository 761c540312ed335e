//! `[store]`: where the backups go.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

use toml::Spanned;
use trine_store::{Keyring, RetentionPolicy, StoreUrl};

use super::check::Checker;
use super::file::StoreTable;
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

impl Checker<'_> {
    pub(super) fn store(&self, t: &StoreTable, dir: &Path) -> Result<StoreConfig, ConfigError> {
        // The text may contain a password, so the error does not repeat it.
        let refuse = |allowed: String| {
            self.value_error_at(t.url.span().start, "store.url".into(), "…".into(), allowed)
        };
        let url: StoreUrl = t.url.get_ref().parse().map_err(|why| refuse(format!("{why}")))?;
        if url.directory().is_some_and(|path| path.starts_with(dir)) {
            return Err(refuse(
                "is in the node's own folder: use storage that outlives the nodes".to_owned(),
            ));
        }
        for (path, key) in [(&t.key_file, "store.key_file"), (&t.verify_dir, "store.verify_dir")] {
            if let Some(path) = path.as_ref().filter(|path| !path.get_ref().is_absolute()) {
                let allowed = "use an absolute path, beginning with /";
                return Err(self.value_error(path, key, path.get_ref(), allowed));
            }
        }
        let verify_hours: u64 =
            self.number(t.verify_every_h.as_ref(), "store.verify_every_h", 168, 0..=8760, " (hours)")?;
        let hours: u64 =
            self.number(t.backup_every_h.as_ref(), "store.backup_every_h", 24, 1..=168, " (hours)")?;
        let days: u64 =
            self.number(t.retention_days.as_ref(), "store.retention_days", 7, 1..=35, " (days)")?;
        let rate: u64 =
            self.number(t.backup_mb_s.as_ref(), "store.backup_mb_s", 200, 1..=100_000, " (MiB/s)")?;
        Ok(StoreConfig {
            url,
            key_file: t
                .key_file
                .as_ref()
                .map_or_else(|| dir.join(STORE_KEY_FILE), |file| file.get_ref().clone()),
            interval: self.millis(t.interval_ms.as_ref(), "store.interval_ms", 1000, 200..=60_000)?,
            backup_every: Duration::from_secs(hours * 3600),
            backup_window: t
                .backup_window
                .as_ref()
                .map(|text| self.backup_window(text, hours))
                .transpose()?,
            retention: RetentionPolicy {
                window: Duration::from_secs(days * 86_400),
                daily: self.number(t.keep_daily.as_ref(), "store.keep_daily", 0, 0..=366, " (days)")?,
                weekly: self.number(t.keep_weekly.as_ref(), "store.keep_weekly", 0, 0..=260, " (weeks)")?,
                monthly: self.number(
                    t.keep_monthly.as_ref(),
                    "store.keep_monthly",
                    0,
                    0..=240,
                    " (months)",
                )?,
            },
            backup_rate: rate << 20,
            verify_every: (verify_hours > 0).then(|| Duration::from_secs(verify_hours * 3600)),
            verify_dir: t.verify_dir.as_ref().map(|dir| dir.get_ref().clone()),
            verify_start: t.verify_start,
            allow_unconditional: t.allow_unconditional,
        })
    }

    fn backup_window(&self, text: &Spanned<String>, every_h: u64) -> Result<BackupWindow, ConfigError> {
        let refuse = |allowed: &str| self.value_error(text, "store.backup_window", text.get_ref(), allowed);
        if !every_h.is_multiple_of(24) {
            return Err(refuse("a daily window needs a store.backup_every_h that is a multiple of 24"));
        }
        BackupWindow::parse(text.get_ref())
            .ok_or_else(|| refuse("use two times in UTC, at least 30 minutes apart, such as 02:00-04:00"))
    }
}
