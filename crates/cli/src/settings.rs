//! Merges the settings from `--config` and `--set` into the generated configuration.

use std::path::Path;

use toml::{Table, Value};
use trine_config::typed::{read_text, shorten};
use trine_config::{Config, ConfigError, canonical_toml};

use crate::failure::{CliResult, Failure};

/// The keys that can't be set with `--config` or `--set`. They describe the cluster itself, and are
/// generated.
const GENERATED_KEYS: [&str; 5] = ["cluster", "cluster_id", "node", "dir", "members"];

/// Reads the settings of `--config` and of each `--set`. Later settings replace earlier ones.
pub(crate) fn overrides(file: Option<&Path>, set: &[String]) -> CliResult<Table> {
    let mut all = Table::new();
    if let Some(path) = file {
        let text = read_text(path).map_err(|e| Failure {
            exit: crate::failure::Exit::WrongUse,
            ..Failure::with_cause(format!("can't read {}", path.display()), &e)
        })?;
        let text = canonical_toml(&text);
        let table: Table = toml::from_str(&text).map_err(|e| {
            let line = e.span().map_or(1, |s| text.bytes().take(s.start).filter(|b| *b == b'\n').count() + 1);
            Failure::wrong_use(format!("{}:{line}: {}", path.display(), shorten(e.message())))
        })?;
        refuse_generated_keys(&table, &path.display().to_string())?;
        merge(&mut all, table);
    }
    for setting in set {
        let table = parse_setting(setting)?;
        refuse_generated_keys(&table, "--set")?;
        merge(&mut all, table);
    }
    Ok(all)
}

fn refuse_generated_keys(table: &Table, from: &str) -> CliResult {
    match GENERATED_KEYS.iter().find(|key| table.contains_key(**key)) {
        Some(key) => {
            Err(Failure::wrong_use(format!("{from}: {key} can't be set: trine generates it for the cluster")))
        }
        None => Ok(()),
    }
}

/// Parses `KEY=VALUE`. The key is dotted. The value is TOML, or a string if it is not valid TOML.
fn parse_setting(setting: &str) -> CliResult<Table> {
    let wrong = || {
        Failure::wrong_use(format!("--set {}: use KEY=VALUE, such as timing.lease_ms=2000", shorten(setting)))
    };
    let (key, value) = setting.split_once('=').ok_or_else(wrong)?;
    let (key, value) = (key.trim(), value.trim());
    if key.is_empty() || key.contains(['\n', '#']) {
        return Err(wrong());
    }
    let mut line = format!("{key} = {value}");
    if line.parse::<Table>().is_err() {
        line = format!("{key} = {}", Value::from(value));
    }
    canonical_toml(&line).parse().map_err(|_| wrong())
}

/// Splits the dotted key of an `--unset` into its parts.
pub(crate) fn parse_key(key: &str) -> CliResult<Vec<String>> {
    let wrong =
        || Failure::wrong_use(format!("--unset {key}: use a KEY, such as engine.parameters.work_mem"));
    if key.contains(['\n', '#', '=']) {
        return Err(wrong());
    }
    let mut table: Table = toml::from_str(&format!("{key} = 0")).map_err(|_| wrong())?;
    refuse_generated_keys(&table, "--unset")?;
    let mut path = Vec::new();
    while let Some((name, below)) = std::mem::take(&mut table).into_iter().next() {
        path.push(name);
        if let Value::Table(below) = below {
            table = below;
        }
    }
    Ok(path)
}

/// Removes a setting. `false`: the setting does not exist.
pub(crate) fn unset(table: &mut Table, path: &[String]) -> bool {
    match path {
        [] => false,
        [name] => table.remove(name).is_some(),
        // The other settings of a store mean nothing without its URL.
        [store, url] if store == "store" && url == "url" => table.remove(store).is_some(),
        [name, below @ ..] => match table.get_mut(name) {
            Some(Value::Table(inner)) => unset(inner, below),
            _ => false,
        },
    }
}

/// Merges `over` into `base`, table by table. Values in `over` replace those in `base`.
pub(crate) fn merge(base: &mut Table, over: Table) {
    for (key, value) in over {
        match (base.get_mut(&key), value) {
            (Some(Value::Table(below)), Value::Table(above)) => merge(below, above),
            (_, value) => {
                base.insert(key, value);
            }
        }
    }
}

/// Formats a `trine.toml`. The keys that describe the cluster and the node come first.
pub(crate) fn to_toml(table: &Table) -> CliResult<String> {
    // In TOML, keys outside of tables must come before the first table.
    const ORDER: [&str; 15] = [
        "cluster",
        "cluster_id",
        "node",
        "dir",
        "listen",
        "preset",
        "ports",
        "flow_control",
        "members",
        "engine",
        "database",
        "volume",
        "sync",
        "timing",
        "endpoint",
    ];
    let mut rest = table.clone();
    let mut text = "# A node of a trine cluster. `members` must be the same on every node.\n".to_owned();
    let sections =
        ORDER.iter().filter_map(|key| rest.remove(*key).map(|v| ((*key).to_owned(), v))).collect::<Vec<_>>();
    for (key, value) in sections.into_iter().chain(rest) {
        if let ("members", Value::Array(members)) = (key.as_str(), &value) {
            for member in members.iter().filter_map(Value::as_table) {
                text.push_str("\n[[members]]\n");
                append_table(member, &["name", "address", "zone", "priority", "voter"], &mut text)?;
            }
            continue;
        }
        if matches!(value, Value::Table(_) | Value::Array(_)) {
            text.push('\n');
        }
        let section = Table::from_iter([(key, value)]);
        append_table(&section, &[], &mut text)?;
    }
    Ok(text)
}

/// Formats a table: first the keys in `first`, then the others.
fn append_table(table: &Table, first: &[&str], text: &mut String) -> CliResult {
    let mut rest = table.clone();
    let first: Vec<_> =
        first.iter().filter_map(|key| rest.remove(*key).map(|v| ((*key).to_owned(), v))).collect();
    for (key, value) in first.into_iter().chain(rest) {
        let line = toml::to_string(&Table::from_iter([(key, value)]));
        text.push_str(&line.map_err(|e| Failure::with_cause("can't write the configuration", &e))?);
    }
    Ok(())
}

/// Checks a generated configuration. An error must come from `--config` or `--set`, so its message names
/// them.
pub(crate) fn check_config(text: &str, file: Option<&Path>) -> CliResult<Config> {
    Config::parse(Path::new("trine.toml"), text).map_err(|e| {
        let (key, what) = match &e {
            ConfigError::Syntax { message, .. } => (None, message.clone()),
            ConfigError::Value { key, value, allowed, .. } => {
                (Some(key), format!("{key} = {value}: {allowed}"))
            }
            _ => return Failure::from(e),
        };
        let place = file.zip(key.and_then(|k| k.rsplit('.').next())).and_then(|(path, name)| {
            let text = read_text(path).ok()?;
            let line = text.lines().position(|l| l.trim_start().starts_with(name))?;
            Some(format!("{}:{}: ", path.display(), line + 1))
        });
        Failure::wrong_use(format!("{}{what}", place.unwrap_or_default()))
    })
}

/// Refuses a new value in a node's file that the specification would override.
pub(crate) fn refuse_overridden(old: &Config, new: &Config) -> CliResult {
    let (before, after) = (old.file_values(), new.file_values());
    for (key, value) in old.specified().iter().filter(|(key, _)| new.is_in_file(key)) {
        if ![before.get(key), Some(value)].contains(&after.get(key)) {
            return Err(Failure::wrong_use(format!(
                "{key} was set with `trine set`, which overrides the files"
            ))
            .hint("start the cluster without it, and use `trine set`"));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_are_toml_or_else_text() {
        let set = |s: &str| overrides(None, &[s.to_owned()]).unwrap().to_string();
        assert_eq!(set("timing.lease_ms=2000"), "[timing]\nlease_ms = 2000\n");
        assert_eq!(
            set("engine.parameters.shared_buffers=256MB"),
            "[engine.parameters]\nshared_buffers = \"256MB\"\n"
        );
        assert_eq!(set("sync.durability=available"), "[sync]\ndurability = \"available\"\n");
        assert_eq!(set("endpoint.reader_uses_primary=false"), "[endpoint]\nreader_uses_primary = false\n");
        for wrong in ["timing.lease_ms", "=1", "a b=1", "node=n9", "members=[]"] {
            assert!(overrides(None, &[wrong.to_owned()]).is_err(), "{wrong}");
        }
    }

    #[test]
    fn a_setting_is_taken_back() {
        let text = "[engine.parameters]\nshared_bufers = \"1GB\"\nwork_mem = \"8MB\"\n";
        let mut table: Table = toml::from_str(text).unwrap();
        let key = parse_key("engine.parameters.shared_bufers").unwrap();
        assert!(unset(&mut table, &key) && !unset(&mut table, &key));
        assert_eq!(table.to_string(), "[engine.parameters]\nwork_mem = \"8MB\"\n");
        let mut table: Table = toml::from_str("[store]\nurl = \"/s\"\nretention_days = 3\n").unwrap();
        assert!(unset(&mut table, &parse_key("store.url").unwrap()) && table.is_empty());
        for wrong in ["", "a=1", "a b", "node", "engine.parameters.x = 1 #"] {
            assert!(parse_key(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn settings_without_a_table_stand_before_the_tables() {
        let set = ["preset=redis", "listen=::", "volume.grade=memory"].map(str::to_owned);
        let all = overrides(None, &set).unwrap();
        let mut table: Table =
            toml::from_str("cluster = \"c\"\n[ports]\nwriter = 1\n[engine]\nkind = \"volume\"\n").unwrap();
        merge(&mut table, all);
        let again: Table = toml::from_str(&to_toml(&table).unwrap()).unwrap();
        assert_eq!(again, table);
    }

    #[test]
    fn later_settings_win_and_tables_are_merged() {
        let set = [
            "timing.lease_ms=2000".to_owned(),
            "timing.suspect_ms=900".to_owned(),
            "timing.lease_ms=3000".to_owned(),
        ];
        assert_eq!(
            overrides(None, &set).unwrap().to_string(),
            "[timing]\nlease_ms = 3000\nsuspect_ms = 900\n"
        );
    }
}
