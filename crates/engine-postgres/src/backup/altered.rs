//! The settings of `alter system`. They are not in the log, and a base backup has only those of its own node
//! and time. So the primary keeps them in the store.

use std::io::ErrorKind;
use std::path::Path;

use trine_engine_core::EngineError;
use trine_engine_core::common::safe_fs;
use trine_store::LogReader;

use crate::Postgres;
use crate::config::file::{Settings, text_of};
use crate::config::{settings_in, strip_auto_conf};
use crate::private_run::PrivateRun;

const FILE: &str = "postgresql.auto.conf";

/// Leaves out the settings that the cluster decides.
pub(crate) fn read(data: &Path) -> Result<Settings, EngineError> {
    match safe_fs::read(&data.join(FILE)) {
        Ok(text) => Ok(settings_in(&strip_auto_conf(&String::from_utf8_lossy(&text)).0)),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(Settings::new()),
        Err(error) => Err(EngineError::io("read", data.join(FILE))(error)),
    }
}

impl Postgres {
    pub(crate) fn write_altered(&self, data: &Path, settings: &Settings) -> Result<(), EngineError> {
        self.account.write(&data.join(FILE), text_of(settings).as_bytes())
    }

    /// Gives a base backup the settings that the primary had at the end of `log`, and its replay the
    /// extensions.
    pub(super) async fn restore_settings(
        &self,
        private: &PrivateRun<'_>,
        log: &mut LogReader,
    ) -> Result<(), EngineError> {
        let (store, end) = (log.store().clone(), log.to);
        let stored = match store.settings_at(end).await {
            // The data matters more than its settings.
            Err(error) if error.is_damage() => {
                tracing::warn!(%error, "the copy keeps the settings of its base backup");
                None
            }
            stored => stored?,
        };
        let stored = stored.unwrap_or_default();
        if stored.since.is_some_and(|since| since <= end) {
            self.write_altered(private.data, &stored.altered)?;
        }
        self.configure_extensions(private, stored.parameters)
    }
}
