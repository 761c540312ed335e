//! The parts of `trine.toml` for a database on a volume: `preset`, `[database]` and `[volume]`.

use trine_description::{
    DatabaseDescription, DatabaseTable, InvalidValue, PRESETS, PartialDescription, preset,
};

use super::fields::Fields;
use super::{ConfigError, EngineKind, PARAMETERS, VolumeSection};

impl VolumeSection {
    /// Whether the database is known to keep the password of `app` in its data.
    #[must_use]
    pub fn stores_password(&self) -> bool {
        self.preset
            .as_deref()
            .is_some_and(|name| trine_description::PRESETS_WITH_STORED_PASSWORD.contains(&name))
    }

    /// Whether the table `[database]` changes or replaces the preset.
    #[must_use]
    pub fn is_customized(&self) -> bool {
        let unchanged = self.preset.as_deref().and_then(preset).and_then(PartialDescription::complete);
        unchanged.as_ref() != Some(&self.database)
    }
}

impl Fields<'_> {
    /// Refuses the keys of `[engine]` for which a volume has others.
    pub(super) fn refuse_engine_keys(&self) -> Result<(), ConfigError> {
        for (start, instead) in [
            ("engine.bin_dir", "an absolute path in database.command, or database.path"),
            ("engine.user", "database.user"),
            ("engine.verify_every_h", "volume.verify_every_h"),
            (PARAMETERS, "database.args or a file of [database.files]"),
            ("engine.hba", "a file of [database.files]"),
        ] {
            if let Some(key) = self.written.keys().find(|key| key.starts_with(start) && self.has(key)) {
                let allowed = format!("is for engines such as \"postgres\"; with \"volume\" use {instead}");
                return Err(self.refuse(key, allowed));
            }
        }
        Ok(())
    }

    /// Checks the description of the database and the settings of its volume. `None` with any other engine.
    pub(super) fn volume(
        &self,
        kind: EngineKind,
        database: Option<&DatabaseTable>,
    ) -> Result<Option<VolumeSection>, ConfigError> {
        if kind != EngineKind::Volume {
            const ALLOWED: &str = "is only for engine.kind = \"volume\"";
            if let Some((key, at)) = ["database", "volume"].iter().find_map(|t| self.tables.get_key_value(*t))
            {
                return Err(self.value_error(Some(*at), key, "{…}", ALLOWED));
            }
            let key = self.written.keys().find(|key| *key == "preset" || key.starts_with("volume."));
            return key.map_or(Ok(None), |key| Err(self.refuse(key, ALLOWED)));
        }
        let preset: Option<String> = self.optional("preset")?;
        Ok(Some(VolumeSection {
            grade: self.get("volume.grade")?,
            journal_bytes: self.bytes("volume.journal_mb")?,
            verify_every: self.nonzero_duration("volume.verify_every_h")?,
            verify_rate: self.bytes("volume.verify_mb_s")?,
            database: self.database(preset.as_deref(), database)?,
            preset,
        }))
    }

    fn database(
        &self,
        named: Option<&str>,
        table: Option<&DatabaseTable>,
    ) -> Result<DatabaseDescription, ConfigError> {
        let presets = PRESETS.join(", ");
        let below = named.map_or_else(|| Some(PartialDescription::default()), preset).ok_or_else(|| {
            self.refuse("preset", format!("use one of {presets}, or set database.command instead"))
        })?;
        let own = table.map_or_else(|| Ok(PartialDescription::default()), DatabaseTable::check);
        let own = own.map_err(|InvalidValue { at, key, value, allowed }| {
            self.value_error(Some(at), &key, &value, &allowed)
        })?;
        own.with_defaults(below).complete().ok_or_else(|| {
            let allowed = format!("needs a database: set preset = \"NAME\" ({presets}), or database.command");
            self.refuse("engine.kind", allowed)
        })
    }
}
