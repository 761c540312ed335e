//! Reads the settings of the database: `[engine]`.

use std::collections::BTreeMap;

use toml::Value;

use crate::fields::Fields;
use crate::kind::is_name;
use crate::spelling::postgres_quantity;
use crate::{ConfigError, EngineConfig, EngineKind, PARAMETERS};

impl Fields<'_> {
    pub(crate) fn engine(&self, kind: EngineKind) -> Result<EngineConfig, ConfigError> {
        let (mut hba, mut allowed_extensions, mut disposable_tables) = Default::default();
        let of_postgres = ["engine.allowed_extensions", "engine.disposable_tables"];
        if let Some(key) = of_postgres.iter().find(|key| kind != EngineKind::Postgres && self.has(key)) {
            return Err(self.refuse(key, "is only for engine.kind = \"postgres\""));
        }
        match kind {
            EngineKind::Postgres => {
                (hba, allowed_extensions) = (self.hba()?, self.allowed_extensions()?);
                disposable_tables = self.disposable_tables()?;
            }
            EngineKind::Volume => self.refuse_engine_keys()?,
            _ if self.has("engine.hba") => {
                let allowed = "is for PostgreSQL's pg_hba.conf; with this database, the accounts control who \
                    can log in";
                return Err(self.refuse("engine.hba", allowed));
            }
            EngineKind::MariaDb | EngineKind::MySql => {}
        }
        let (bin_dir, user) = (self.optional("engine.bin_dir")?, self.optional::<String>("engine.user")?);
        if matches!(user.as_deref(), Some("" | "root" | "0")) {
            return Err(self.refuse("engine.user", "use an ordinary user; a database does not run as root"));
        }
        let mut parameters = BTreeMap::new();
        for name in self.written.keys().filter_map(|key| key.strip_prefix(PARAMETERS)) {
            parameters.insert(name.to_owned(), self.parameter(kind, name)?);
        }
        let verify_every = self.nonzero_duration(match kind {
            EngineKind::Volume => "volume.verify_every_h",
            _ => "engine.verify_every_h",
        })?;
        Ok(EngineConfig {
            kind,
            bin_dir,
            allow_unknown_version: self.get("engine.allow_unknown_version")?,
            user,
            parameters,
            hba,
            allowed_extensions,
            disposable_tables,
            verify_every,
        })
    }

    fn hba(&self) -> Result<Vec<String>, ConfigError> {
        self.items("engine.hba", |rule| {
            if rule.trim().is_empty() || rule.chars().any(|c| c.is_control() && c != '\t') {
                return Err("use one rule, such as \"local app app scram-sha-256\"".to_owned());
            }
            Ok(rule.to_owned())
        })
    }

    fn allowed_extensions(&self) -> Result<Vec<String>, ConfigError> {
        let allowed = "use the name of an extension, such as pg_stat_statements";
        let check = |name: &str| if is_name(name) { Ok(name.to_owned()) } else { Err(allowed.to_owned()) };
        self.items("engine.allowed_extensions", check)
    }

    fn disposable_tables(&self) -> Result<Vec<String>, ConfigError> {
        self.items("engine.disposable_tables", |name| {
            let is_whole = name.contains('*') || name.matches('.').count() >= 2;
            let allowed = "use DATABASE.SCHEMA.TABLE, such as app.public.cache, or a pattern with *";
            if is_whole { Ok(name.to_owned()) } else { Err(allowed.to_owned()) }
        })
    }

    /// The text that the database gets for a parameter.
    fn parameter(&self, kind: EngineKind, name: &str) -> Result<String, ConfigError> {
        let key = format!("{PARAMETERS}{name}");
        let good_name = name.starts_with(|c: char| c.is_ascii_alphabetic() || c == '_')
            && name.chars().all(|c| c.is_ascii_alphanumeric() || "_.$".contains(c));
        if !good_name {
            return Err(
                self.refuse(&key, "is not a valid name of a setting; use letters, digits, '_' and '.'")
            );
        }
        let text = match self.get::<Value>(&key)? {
            Value::String(text) if kind == EngineKind::Postgres => {
                postgres_quantity(name, &text).unwrap_or(text)
            }
            Value::String(text) => text,
            Value::Float(n) => n.to_string(),
            Value::Boolean(b) => if b { "on" } else { "off" }.to_owned(),
            whole => whole.to_string(),
        };
        if text.chars().any(char::is_control) {
            return Err(self.refuse(&key, "must not contain a line break or another control character"));
        }
        // `50` and `"50"` are the same value.
        let whole = text.parse::<i64>().ok().filter(|n| n.to_string() == text);
        self.effective.borrow_mut().insert(key, Some(whole.map_or_else(|| text.clone().into(), Value::from)));
        Ok(text)
    }
}
