//! Hides the credentials in values.

use std::collections::BTreeMap;

use toml::Value;
use trine_notify::HttpUrl;

use crate::kind::Kind;
use crate::{PARAMETERS, SettingKey};

/// What stands in the place of a credential.
pub const HIDDEN: char = '…';

/// Whether only admins may see the value of a parameter. Applications define those with a dot themselves,
/// and may keep anything in them.
#[must_use]
pub fn is_custom_parameter(name: &str) -> bool {
    name.contains('.')
}

/// Whether a parameter of the database seems to hold a credential.
#[must_use]
pub fn looks_secret(name: &str, value: &str) -> bool {
    const SIGNS: [&str; 9] =
        ["pass", "pwd", "secret", "token", "key=", "auth=", "command", "conninfo", "://"];
    let text = format!("{name}={value}").to_lowercase();
    SIGNS.iter().any(|sign| text.contains(sign))
}

/// A line of `engine.hba` up to the value of its first option, since options carry credentials.
#[must_use]
pub fn shown_rule(line: &str) -> String {
    line.split_once('=').map_or_else(|| line.to_owned(), |(rule, _)| format!("{rule}={HIDDEN}"))
}

/// A value in the syntax of TOML, as everybody may see it who may read the status.
#[must_use]
pub fn public_value(key: &str, value: &str) -> String {
    let is_custom = key.strip_prefix(PARAMETERS).is_some_and(is_custom_parameter);
    if is_custom { Value::from(HIDDEN.to_string()).to_string() } else { shown_value(key, value) }
}

/// A value in the syntax of TOML, without the credentials of other systems.
#[must_use]
pub fn shown_value(key: &str, value: &str) -> String {
    let shown: Value = match (SettingKey::named(key).map(|declared| declared.kind), value.parse()) {
        (Some(Kind::Url), Ok(Value::String(url))) => HttpUrl::redact(&url).into(),
        (Some(Kind::Parameter), Ok(parsed)) => {
            let is_switch = matches!(parsed.as_str(), Some("on" | "off"));
            let is_harmless = is_switch || !looks_secret(key.trim_start_matches(PARAMETERS), value);
            if is_harmless { parsed } else { HIDDEN.to_string().into() }
        }
        (_, Ok(Value::Array(rules))) if key == "engine.hba" => {
            rules.iter().filter_map(Value::as_str).map(shown_rule).collect::<Vec<_>>().into()
        }
        (Some(Kind::Command | Kind::Description), _) | (_, Err(_)) => HIDDEN.to_string().into(),
        (_, Ok(parsed)) => parsed,
    };
    shown.to_string()
}

/// Hides the credentials of these values in a message, such as a database's reason for refusing one.
#[must_use]
pub fn without_credentials(message: &str, values: &BTreeMap<String, String>) -> String {
    let hidden = values.iter().filter(|(key, value)| public_value(key, value).contains(HIDDEN));
    hidden.fold(message.to_owned(), |message, (_, value)| match value.parse() {
        Ok(Value::String(secret)) if !secret.is_empty() => {
            let mark = HIDDEN.to_string();
            message.replace(&format!("{secret:?}"), &mark).replace(&secret, &mark)
        }
        _ => message,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refusal_keeps_only_harmless_values() {
        let values = [("app.secret", r"'a\b'"), ("work_mem", "'1XB'")];
        let values = values.map(|(name, value)| (format!("{PARAMETERS}{name}"), value.to_owned())).into();
        assert_eq!(without_credentials(r#""a\\b": not a\b, not 1XB"#, &values), "…: not …, not 1XB");
    }
}
