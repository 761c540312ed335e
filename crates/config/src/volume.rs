//! The parts of `trine.toml` for a database on a volume: `preset`, `[database]` and `[volume]`.

use std::time::Duration;

use toml::Spanned;
use trine_description::{
    DatabaseDescription, DatabaseTable, InvalidValue, PRESETS, PartialDescription, preset,
};

use super::check::Checker;
use super::file::{EngineTable, VolumeTable};
use super::{ConfigError, VolumeSection};

impl VolumeSection {
    /// Whether the table `[database]` changes or replaces the preset.
    #[must_use]
    pub fn is_customized(&self) -> bool {
        let unchanged = self.preset.as_deref().and_then(preset).and_then(PartialDescription::complete);
        unchanged.as_ref() != Some(&self.database)
    }
}

impl Checker<'_> {
    /// Refuses all keys of `[engine]` except `kind`, for a volume.
    pub(super) fn refuse_engine_keys(&self, t: &EngineTable) -> Result<(), ConfigError> {
        const INSTEAD: &str = "is for engine.kind = \"postgres\"; with \"volume\"";
        if let Some(dir) = &t.bin_dir {
            let allowed = format!("{INSTEAD} use an absolute path in database.command, or database.path");
            return Err(self.value_error(dir, "engine.bin_dir", dir.get_ref(), allowed));
        }
        if let Some(user) = &t.user {
            return Err(self.value_error(
                user,
                "engine.user",
                user.get_ref(),
                format!("{INSTEAD} use database.user"),
            ));
        }
        if let Some(every) = &t.verify_every_h {
            let allowed =
                "is for databases with their own replication; with \"volume\" use volume.verify_every_h";
            return Err(self.value_error(every, "engine.verify_every_h", every.get_ref(), allowed));
        }
        if let Some((name, value)) = t.parameters.first_key_value() {
            let allowed = format!("{INSTEAD} use database.args or a file of [database.files]");
            let key = format!("engine.parameters.{name}");
            return Err(self.value_error(value, &key, value.get_ref(), allowed));
        }
        match t.hba.first() {
            Some(line) => {
                let allowed = format!("{INSTEAD} use a file of [database.files]");
                Err(self.value_error(line, "engine.hba", line.get_ref(), allowed))
            }
            None => Ok(()),
        }
    }

    /// Checks the description of the database and the settings of its volume. `None` with any other engine.
    pub(super) fn volume(
        &self,
        kind: &Spanned<String>,
        named: Option<&Spanned<String>>,
        database: Option<&Spanned<DatabaseTable>>,
        volume: Option<&Spanned<VolumeTable>>,
    ) -> Result<Option<VolumeSection>, ConfigError> {
        if kind.get_ref() != "volume" {
            const ALLOWED: &str = "is only for engine.kind = \"volume\"";
            if let Some(named) = named {
                return Err(self.value_error(named, "preset", named.get_ref(), ALLOWED));
            }
            let tables = [("database", database.map(Spanned::span)), ("volume", volume.map(Spanned::span))];
            return match tables.into_iter().find_map(|(key, span)| Some((key, span?))) {
                Some((key, span)) => {
                    let value = "{…}".to_owned();
                    Err(self.value_error_at(span.start, key.to_owned(), value, ALLOWED.to_owned()))
                }
                None => Ok(None),
            };
        }
        let default = VolumeTable::default();
        let table = volume.map_or(&default, Spanned::get_ref);
        let journal_mb: u64 =
            self.number(table.journal_mb.as_ref(), "volume.journal_mb", 1024, 16..=1_048_576, " (MiB)")?;
        let every: u64 = self.number(
            table.verify_every_h.as_ref(),
            "volume.verify_every_h",
            168,
            0..=87_600,
            " (hours; 0: never)",
        )?;
        let rate: u64 =
            self.number(table.verify_mb_s.as_ref(), "volume.verify_mb_s", 16, 1..=100_000, " (MiB/s)")?;
        Ok(Some(VolumeSection {
            preset: named.map(|n| n.get_ref().clone()),
            database: self.database(kind, named, database)?,
            grade: table.grade.unwrap_or_default(),
            journal_bytes: journal_mb << 20,
            verify_every: (every > 0).then(|| Duration::from_secs(every * 3600)),
            verify_rate: rate << 20,
        }))
    }

    fn database(
        &self,
        kind: &Spanned<String>,
        named: Option<&Spanned<String>>,
        table: Option<&Spanned<DatabaseTable>>,
    ) -> Result<DatabaseDescription, ConfigError> {
        let below = match named {
            None => PartialDescription::default(),
            Some(named) => preset(named.get_ref()).ok_or_else(|| {
                let allowed = format!("use one of {}, or set database.command instead", PRESETS.join(", "));
                self.value_error(named, "preset", named.get_ref(), allowed)
            })?,
        };
        let own = table.map_or_else(|| Ok(PartialDescription::default()), |t| t.get_ref().check());
        let own = own.map_err(|InvalidValue { at, key, value, allowed }| {
            self.value_error_at(at, key, value, allowed)
        })?;
        own.with_defaults(below).complete().ok_or_else(|| {
            let allowed = format!(
                "needs a database: set preset = \"NAME\" ({}), or database.command",
                PRESETS.join(", ")
            );
            self.value_error(kind, "engine.kind", kind.get_ref(), allowed)
        })
    }
}
