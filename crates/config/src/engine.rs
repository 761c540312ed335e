//! Checks the settings of the database: `[engine]`.

use std::collections::BTreeMap;
use std::time::Duration;

use toml::Spanned;

use super::check::Checker;
use super::file::EngineTable;
use super::{ConfigError, EngineConfig, EngineKind};

impl Checker<'_> {
    pub(super) fn engine(&self, t: EngineTable) -> Result<EngineConfig, ConfigError> {
        let kind = match t.kind.get_ref().as_str() {
            "postgres" => EngineKind::Postgres,
            "volume" => EngineKind::Volume,
            "mariadb" => EngineKind::MariaDb,
            "mysql" => EngineKind::MySql,
            other => {
                let allowed =
                    "use \"postgres\", \"mariadb\", \"mysql\", or \"volume\" for any other database";
                return Err(self.value_error(&t.kind, "engine.kind", other, allowed));
            }
        };
        match (kind, t.hba.first()) {
            (EngineKind::Volume, _) => self.refuse_engine_keys(&t)?,
            (EngineKind::MariaDb | EngineKind::MySql, Some(line)) => {
                let allowed = "is for PostgreSQL's pg_hba.conf; with this database, the accounts control who \
                    can log in";
                return Err(self.value_error(line, "engine.hba", line.get_ref(), allowed));
            }
            _ => {}
        }
        if let Some(dir) = t.bin_dir.as_ref().filter(|d| !d.get_ref().is_absolute()) {
            let allowed = "use an absolute path, beginning with /";
            return Err(self.value_error(dir, "engine.bin_dir", dir.get_ref(), allowed));
        }
        if let Some(user) = t.user.as_ref().filter(|u| matches!(u.get_ref().as_str(), "" | "root" | "0")) {
            let allowed = "use an ordinary user; a database does not run as root";
            return Err(self.value_error(user, "engine.user", user.get_ref(), allowed));
        }
        let mut parameters = BTreeMap::new();
        for (name, value) in &t.parameters {
            self.parameter(&name.replace('-', "_"), value.get_ref(), value, &mut parameters)?;
        }
        for (name, value) in parameters.iter_mut().filter(|_| kind == EngineKind::Postgres) {
            if let Some(quantity) = crate::spelling::postgres_quantity(name, value) {
                *value = quantity;
            }
        }
        for line in &t.hba {
            let text = line.get_ref();
            if text.trim().is_empty() || text.chars().any(|c| c.is_control() && c != '\t') {
                return Err(self.value_error(
                    line,
                    "engine.hba",
                    text,
                    "use one rule, such as \"local app app scram-sha-256\"",
                ));
            }
        }
        let every: u64 = self.number(
            t.verify_every_h.as_ref(),
            "engine.verify_every_h",
            24,
            0..=87_600,
            " (hours; 0: never)",
        )?;
        Ok(EngineConfig {
            kind,
            verify_every: (every > 0).then(|| Duration::from_secs(every * 3600)),
            bin_dir: t.bin_dir.map(Spanned::into_inner),
            user: t.user.map(Spanned::into_inner),
            parameters,
            hba: t.hba.into_iter().map(Spanned::into_inner).collect(),
        })
    }

    /// Adds one database setting to `into`. In TOML, `a.b = 1` without quotes is a table; here it means the
    /// setting `a.b`.
    fn parameter(
        &self,
        name: &str,
        value: &toml::Value,
        at: &Spanned<toml::Value>,
        into: &mut BTreeMap<String, String>,
    ) -> Result<(), ConfigError> {
        let key = format!("engine.parameters.{name}");
        let good_name = name.starts_with(|c: char| c.is_ascii_alphabetic() || c == '_')
            && name.chars().all(|c| c.is_ascii_alphanumeric() || "_.$".contains(c));
        if !good_name {
            return Err(self.value_error(
                at,
                &key,
                value,
                "is not a valid name of a setting; use letters, digits, '_' and '.'",
            ));
        }
        let text = match value {
            toml::Value::String(s) => s.clone(),
            toml::Value::Integer(n) => n.to_string(),
            toml::Value::Float(n) => n.to_string(),
            toml::Value::Boolean(b) => if *b { "on" } else { "off" }.to_owned(),
            toml::Value::Table(t) => {
                for (inner, value) in t {
                    self.parameter(&format!("{name}.{inner}"), value, at, into)?;
                }
                return Ok(());
            }
            other => {
                return Err(self.value_error(at, &key, other, "use a string, a number, true or false"));
            }
        };
        if text.chars().any(char::is_control) {
            return Err(self.value_error(
                at,
                &key,
                text,
                "must not contain a line break or another control character",
            ));
        }
        into.insert(name.to_ascii_lowercase(), text);
        Ok(())
    }
}
