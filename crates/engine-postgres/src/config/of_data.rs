//! The settings that belong to the data. They are in the data directory, so each copy and each backup has
//! them. `[engine.parameters]` overrides them. Data without the file has PostgreSQL's built-in values.

use std::path::Path;

use trine_engine_core::EngineError;
use trine_engine_core::common::safe_fs;

use super::check_one;
use super::file::{Settings, settings_in, text_of};
use crate::Postgres;
use crate::binaries::data_major;

/// The file with these settings, in the data directory.
pub const DEFAULTS_FILE: &str = "trine.defaults.conf";

/// The choices of initdb, and the other settings that decide what a stored value means.
pub const LOCALE: [&str; 9] = [
    "datestyle",
    "default_text_search_config",
    "intervalstyle",
    "lc_monetary",
    "lc_numeric",
    "lc_time",
    "log_timezone",
    "timezone",
    "timezone_abbreviations",
];

/// The limit of the replication origins from version 18 on. Before, it is `max_replication_slots`.
pub(crate) const ORIGINS: &str = "max_active_replication_origins";

/// PostgreSQL does not start with replication slots or origins for which these settings are too low.
const FOR_REPLICATION: [&str; 3] = [ORIGINS, "max_replication_slots", "wal_level"];

pub(crate) fn defaults(data: &Path) -> Settings {
    let mut all = settings_in(&safe_fs::read_to_string(&data.join(DEFAULTS_FILE)).unwrap_or_default());
    // The data must not lower trine's own default, which is `logical` from version 19 on.
    all.retain(|key, value| {
        key != "wal_level" || value.eq_ignore_ascii_case("logical") || data_major(data) < Some(19)
    });
    all
}

impl Postgres {
    /// Keeps those of `settings` that belong to the data, unless the data has its defaults already.
    pub(crate) fn keep_defaults(&self, data: &Path, mut settings: Settings) -> Result<(), EngineError> {
        let path = data.join(DEFAULTS_FILE);
        if path.exists() {
            return Ok(());
        }
        settings.retain(|key, value| {
            LOCALE.iter().chain(&FOR_REPLICATION).any(|kept| kept == key) && check_one(key, value).is_ok()
        });
        let title = "# Written by trine. To change a value, set it in [engine.parameters] in trine.toml.";
        self.account.write(&path, format!("{title}\n{}", text_of(&settings)).as_bytes())
    }
}
