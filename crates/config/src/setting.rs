//! Settings without a field in [`Config`], which can't grow: programs may list its fields.

use std::time::Duration;

use toml::Value;

use crate::fields::Fields;
use crate::keys::KEYS;
use crate::kind::Kind;
use crate::{Config, ConfigError, READER_CONSISTENCY, SettingKey};

/// A key of `trine.toml` with the type of its value. The key's row has the default and the allowed values.
///
/// Make it a `const` beside the code that reads it. Then the compiler refuses a name without a row, and a
/// row of another type or without the default that the type needs. Outside a `const`, these are panics.
///
/// ```no_run
/// # use {std::time::Duration, trine_config::{Config, Setting}};
/// const MIN_FLUSH: Setting<Duration> = Setting::duration("slow.min_flush_ms");
///
/// fn is_slow(config: &Config, flush: Duration) -> bool {
///     flush >= config.get(MIN_FLUSH)
/// }
/// ```
#[derive(Clone, Copy, Debug)]
pub struct Setting<T> {
    row: &'static SettingKey,
    convert: fn(Value, Kind) -> Option<T>,
}

impl Setting<bool> {
    /// True or false.
    #[must_use]
    pub const fn switch(name: &str) -> Self {
        let row = row(name);
        assert!(matches!(row.kind, Kind::Switch) && row.default.is_some());
        Self { row, convert: |value, _| value.as_bool() }
    }
}

impl Setting<u64> {
    /// A number in the unit of its row.
    #[must_use]
    pub const fn number(name: &str) -> Self {
        let row = row(name);
        assert!(matches!(row.kind, Kind::Number(0.., ..)) && row.default.is_some());
        Self { row, convert: |value, _| value.try_into().ok() }
    }
}

impl Setting<Duration> {
    /// A number with a unit of time.
    #[must_use]
    pub const fn duration(name: &str) -> Self {
        let row = Setting::number(name).row;
        assert!(row.kind.unit_of_time().is_some());
        Self { row, convert: |value, kind| kind.unit_of_time()?.checked_mul(value.try_into().ok()?) }
    }
}

impl Setting<Option<String>> {
    /// A word, a text, a path or a URL.
    #[must_use]
    pub const fn text(name: &str) -> Self {
        let row = row(name);
        assert!(matches!(row.kind, Kind::Word(_) | Kind::Label | Kind::Text | Kind::Path | Kind::Url));
        Self { row, convert: |value, _| value.try_into().ok().map(Some) }
    }
}

impl Setting<Vec<String>> {
    /// A list or a command. It is empty if the key has no value.
    #[must_use]
    pub const fn texts(name: &str) -> Self {
        let row = row(name);
        assert!(matches!(row.kind, Kind::Words | Kind::Texts | Kind::Command));
        Self { row, convert: |value, _| value.try_into().ok() }
    }
}

/// A `const` can use neither iterators nor `==` on strings.
const fn row(name: &str) -> &'static SettingKey {
    let mut rows = KEYS;
    while let [row, rest @ ..] = rows {
        let mut pair = (row.name.as_bytes(), name.as_bytes());
        while let ([a, left @ ..], [b, right @ ..]) = pair
            && *a == *b
        {
            pair = (left, right);
        }
        if let ([], []) = pair {
            return row;
        }
        rows = rest;
    }
    panic!("keys.rs has no row with this name")
}

impl Config {
    /// The value from the specification, or else from the file, or else the default.
    #[must_use]
    pub fn get<T: Default>(&self, setting: Setting<T>) -> T {
        let Setting { row, convert } = setting;
        let text = self.source.effective.get(row.name).and_then(Option::as_deref).or(row.default);
        text.and_then(|text| convert(text.parse().ok()?, row.kind)).unwrap_or_default()
    }
}

impl Fields<'_> {
    /// Checks and keeps the values that no field of `config` has asked for, if they have a meaning there.
    pub(crate) fn read_other_rows(&self, config: &Config) -> Result<(), ConfigError> {
        for name in KEYS.iter().map(|row| row.name) {
            let has_meaning = match (name.rsplit_once('.').unwrap_or_default().0, name) {
                ("members" | "notify" | "database" | "engine.parameters", _) => false,
                // Their readers know for which engines they are.
                (_, "preset" | "engine.hba" | "engine.allowed_extensions" | "engine.verify_every_h") => false,
                (_, "engine.disposable_tables") => false,
                ("volume", _) => config.volume.is_some(),
                ("store", _) => config.store.is_some(),
                ("autoscaling", _) => config.autoscaling.is_some(),
                ("dns", _) => config.dns.is_some(),
                ("dns.update", _) => config.dns.as_ref().is_some_and(|dns| dns.update.is_some()),
                _ => true,
            };
            if has_meaning && !self.effective.borrow().contains_key(name) {
                self.optional::<Value>(name)?;
            }
        }
        match (self.optional::<String>(READER_CONSISTENCY)?.as_deref(), config.obstacle_to_strong_reads()) {
            (Some("strong"), Some(why)) => {
                Err(self.refuse(READER_CONSISTENCY, format!("use \"eventual\": {why}")))
            }
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use trine_protocol::NodeSpecification;

    use super::*;
    use crate::file::ConfigDocument;

    const FILE: &str = r#"
        cluster = "a"
        cluster_id = "a"
        node = "n1"
        dir = "/n1"
        engine.kind = "mariadb"
        api.names = ["db"]
        [[members]]
        name = "n1"
        zone = "a"
        address = "127.0.0.1"
        [slow]
    "#;

    fn parse(more: &str) -> Config {
        Config::parse(Path::new("trine.toml"), &format!("{FILE}{more}")).unwrap()
    }

    #[test]
    fn a_value_comes_from_the_specification_the_file_or_the_row() {
        const FLUSH: Setting<Duration> = Setting::duration("slow.min_flush_ms");
        let config = parse("min_flush_ms = \"2s\"");
        let values = [("slow.min_flush_ms".to_owned(), "7".to_owned())].into();
        let specified = config.with_specification(&NodeSpecification { values, ..Default::default() });
        assert_eq!(
            [&specified.unwrap(), &config, &parse("")].map(|c| c.get(FLUSH).as_millis()),
            [7, 2000, 5]
        );
        assert!(config.get(Setting::switch("slow.switchover")));
        assert_eq!(config.get(Setting::number("store.retention_days")), 7);
        assert_eq!(config.get(Setting::text("timing.profile")).as_deref(), Some("default"));
        assert_eq!(config.get(Setting::text("observer.url")), None);
        assert_eq!(config.get(Setting::texts("api.names")), ["db"]);
    }

    #[test]
    fn a_row_is_checked_and_kept_without_a_field() {
        let read = |value: u32| {
            let text = format!("{FILE}min_flush_ms = {value}");
            let fields = ConfigDocument::parse(Path::new("trine.toml"), &text)?.fields;
            fields.read_other_rows(&parse("")).map(|()| fields.effective.take())
        };
        assert!(read(4).unwrap_err().to_string().contains("use 5 to 5000"));
        let kept = read(6).unwrap();
        assert_eq!(kept["slow.min_flush_ms"], Some(6.into()));
        assert!(!kept.contains_key("store.retention_days") && !kept.contains_key("engine.hba"));
    }
}
