//! Rewrites values as people type them into the one form that the checks, and earlier releases, know.

use std::ops::Range;

use toml::Spanned;
use toml::de::{DeTable, DeValue};

use crate::kind::{Kind, Unit};
use crate::{SettingKey, typed};

/// The table declares `[database]` as a whole, so there the name of a key tells its kind.
fn kind_of(key: &str) -> Option<Kind> {
    let declared = SettingKey::named(key)?.kind;
    let number = |unit| Kind::Number(0, i64::MAX, unit);
    Some(match key.rsplit('.').next()? {
        _ if declared != Kind::Description => declared,
        _ if key.starts_with("database.env.") || key.starts_with("database.files.") => Kind::Text,
        name if name.ends_with("_ms") => number(Unit::Milliseconds),
        "memory_mb" => number(Unit::Mebibytes),
        "port" | "failures" => number(Unit::Count),
        "read_only" | "tcp" => Kind::Switch,
        "pull" | "stop_signal" => Kind::Word(&[]),
        _ => Kind::Text,
    })
}

/// What a setting that holds a number accepts, for messages.
pub(crate) fn expected_number(key: &str) -> String {
    match kind_of(key) {
        Some(Kind::Number(_, _, unit)) => unit.expected(),
        _ => Unit::Count.expected(),
    }
}

/// Databases take the name of a parameter in either case, and with dashes.
pub(crate) fn key_spelling(key: &str) -> String {
    key.to_ascii_lowercase().replace('-', "_")
}

/// The value of `engine.kind` that a name such as `PostgreSQL` means.
#[must_use]
pub fn engine_name(typed: &str) -> String {
    match typed.trim().to_ascii_lowercase().as_str() {
        "postgresql" | "pgsql" | "pg" => "postgres".to_owned(),
        other => other.to_owned(),
    }
}

/// Turns `hold_ms = "30s"` into `hold_ms = 30000`, `True` into `true`, and so on. Each setting stays in its
/// line. What can't be understood is left for the parser to refuse.
#[must_use]
pub fn canonical_toml(text: &str) -> String {
    let mut edits = Vec::new();
    // A word without quotes is an error in TOML, but the parser still tells where it stands.
    for (key, value) in DeTable::parse_recoverable(text).0.get_ref() {
        collect_edits(text, key.get_ref(), value, &mut edits);
    }
    edits.sort_by_key(|(span, _)| span.start);
    let (mut result, mut done) = (String::new(), 0);
    for (span, value) in edits {
        if let Some(before) = text.get(done..span.start) {
            result.extend([before, &value]);
            done = span.end;
        }
    }
    result + text.get(done..).unwrap_or_default()
}

fn collect_edits(
    text: &str,
    key: &str,
    value: &Spanned<DeValue<'_>>,
    edits: &mut Vec<(Range<usize>, String)>,
) {
    const MAX_KEY_LENGTH: usize = 200;
    match value.get_ref() {
        _ if key.len() > MAX_KEY_LENGTH => {}
        DeValue::Table(table) => {
            for (name, value) in table {
                collect_edits(text, &format!("{key}.{}", name.get_ref()), value, edits);
            }
        }
        DeValue::Array(values) => values.iter().for_each(|value| collect_edits(text, key, value, edits)),
        _ => {
            let written = text.get(value.span()).filter(|written| !written.contains('\n'));
            let new = written.and_then(|written| canonical_value(key, written));
            edits.extend(new.map(|new| (value.span(), new.to_string())));
        }
    }
}

/// `None`: the value stays as it is written.
pub(crate) fn canonical_value(key: &str, written: &str) -> Option<toml::Value> {
    let kind = kind_of(key)?;
    let is_plain = |c: char| c.is_ascii_alphanumeric() || " ._-/".contains(c);
    let word = match (written.parse::<toml::Value>(), &kind) {
        (Ok(_), Kind::Parameter) => return None,
        (Ok(toml::Value::String(text)), _) => text.trim().to_ascii_lowercase(),
        // `lease_ms = 2.000` means two thousand in some countries.
        (Ok(toml::Value::Float(_)), _) => return None,
        _ => written.to_ascii_lowercase(),
    };
    if word.is_empty() || !word.chars().all(is_plain) {
        return None;
    }
    // Rounding could turn "30m" into 0 hours, which means never.
    let whole = |n: u128, unit: u128| i64::try_from(n / unit).ok().filter(|_| n.is_multiple_of(unit));
    Some(match kind {
        Kind::Number(_, _, Unit::Count) => word.parse::<i64>().ok()?.into(),
        Kind::Number(_, _, unit) => match unit.duration() {
            Some(unit) => whole(typed::duration(&word, unit).ok()?.as_nanos(), unit.as_nanos())?.into(),
            None => whole(typed::size(word.trim_end_matches("/s"), 1 << 20).ok()?.into(), 1 << 20)?.into(),
        },
        Kind::Switch => match word.as_str() {
            "true" | "yes" | "on" | "1" => true.into(),
            "false" | "no" | "off" | "0" => false.into(),
            _ => return None,
        },
        Kind::Word(_) if key == "engine.kind" => engine_name(&word).into(),
        Kind::Word(_) if key == "database.stop_signal" => word.to_ascii_uppercase().into(),
        Kind::Word(_) | Kind::Words => word.into(),
        Kind::Parameter => written.into(),
        _ => return None,
    })
}

/// PostgreSQL knows each unit in only one spelling: `1GB`, but not `1gb`.
pub(crate) fn postgres_quantity(name: &str, value: &str) -> Option<String> {
    let (number, unit) = value.split_at(value.find(char::is_alphabetic)?);
    // Names, and the settings of applications, are free text.
    if number.trim().parse::<f64>().is_err() || name.contains('.') || name.ends_with("name") {
        return None;
    }
    let unit = unit.to_ascii_lowercase();
    let unit = match unit.as_str() {
        "k" | "kb" | "kib" => "kB",
        "mb" | "mib" => "MB",
        "g" | "gb" | "gib" => "GB",
        "t" | "tb" | "tib" => "TB",
        time @ ("us" | "ms" | "s" | "min" | "h" | "d") => time,
        _ => return None,
    };
    Some(format!("{number}{unit}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_get_one_form_and_keep_their_line() {
        for (key, typed, meant) in [
            ("endpoint.hold_ms", "'30S'", "30000"),
            ("endpoint.hold_ms", "1.5s", "1500"),
            ("endpoint.hold_ms", "2 min", "120000"),
            ("store.retention_days", "2w", "14"),
            ("store.backup_mb_s", "'1 GB/s'", "1024"),
            ("ports.api", "'7000'", "7000"),
            ("metrics.public", "True", "true"),
            ("sync.durability", "STRICT", "\"strict\""),
            ("engine.kind", "'PostgreSQL'", "\"postgres\""),
            ("engine.parameters.work_mem", "8MB", "\"8MB\""),
        ] {
            let file = |value| format!("# é\r\n{key} = {value} # why\r\nnode = 'A'\r\n");
            assert_eq!(canonical_toml(&file(typed)), file(meant));
        }
    }

    #[test]
    fn free_text_and_doubtful_values_stay() {
        for line in [
            "database.env.wait_ms = '1s'",
            "engine.parameters.wait_ms = '1s'",
            "engine.verify_every_h = '30m'",
            "endpoint.hold_ms = 2.000",
            "sync.durability = \"strict",
            "sync.durability =",
        ] {
            assert_eq!(canonical_toml(line), line);
        }
        assert_eq!(postgres_quantity("cluster_name", "1gb"), None);
    }
}
