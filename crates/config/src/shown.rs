//! Hides the credentials in values.

use std::collections::BTreeMap;

use toml::Value;
use trine_api::DatabaseSettingsView;
use trine_notify::HttpUrl;

use crate::kind::Kind;
use crate::{PARAMETERS, SettingKey};

/// What stands in the place of a credential.
pub const HIDDEN: char = '…';

/// A value in the syntax of TOML, as everybody may see it who may read the status.
#[must_use]
pub fn shown_value(key: &str, value: &str) -> String {
    let shown: Value = match (SettingKey::named(key).map(|declared| declared.kind), value.parse()) {
        (Some(Kind::Url), Ok(Value::String(url))) => HttpUrl::redact(&url).into(),
        (Some(Kind::Parameter), Ok(parsed)) => {
            let one = BTreeMap::from([(key.trim_start_matches(PARAMETERS).to_owned(), value.to_owned())]);
            let is_switch = matches!(parsed.as_str(), Some("on" | "off"));
            let is_harmless = is_switch || DatabaseSettingsView::new(&one, &[]).parameters == one;
            if is_harmless { parsed } else { HIDDEN.to_string().into() }
        }
        (_, Ok(Value::Array(rules))) if key == "engine.hba" => {
            let rules: Vec<String> = rules.iter().filter_map(Value::as_str).map(str::to_owned).collect();
            DatabaseSettingsView::new(&BTreeMap::new(), &rules).hba.into()
        }
        (Some(Kind::Command | Kind::Description), _) | (_, Err(_)) => HIDDEN.to_string().into(),
        (_, Ok(parsed)) => parsed,
    };
    shown.to_string()
}
