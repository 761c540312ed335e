//! What the engines have in common when they change the parameters of a database.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::{BadSetting, EngineError, PendingRestart, SettingName};

/// Values by their names.
pub type Parameters = BTreeMap<String, String>;

/// How long a database may take to judge or to load settings.
const TIMEOUT: Duration = Duration::from_secs(20);

/// The names that were added, changed or removed.
#[must_use]
pub fn changed(old: &Parameters, new: &Parameters) -> BTreeSet<String> {
    old.keys().chain(new.keys()).filter(|name| old.get(*name) != new.get(*name)).cloned().collect()
}

/// The error for a value that can't be used.
#[must_use]
pub fn refusal(name: &str, value: &str, why: &str) -> EngineError {
    bad_parameter(name, value, why, SettingName::Accepted)
}

/// The error for a name that is not among the `known` ones. It suggests the name that was probably meant.
#[must_use]
pub fn unknown_name(name: &str, value: &str, why: &str, known: &[String]) -> EngineError {
    // Among short names, two slips often lead to a real setting of another version.
    let slips = if name.len() < 12 { 1..=1 } else { 1..=2 };
    let plain = name.to_ascii_lowercase().replace('-', "_");
    match known.iter().map(|other| (strsim::osa_distance(&plain, other), other)).min() {
        Some((distance, meant)) if slips.contains(&distance) => {
            bad_parameter(name, value, &format!("{why}; did you mean {meant}?"), SettingName::Misspelt)
        }
        _ => bad_parameter(name, value, why, SettingName::Unknown),
    }
}

fn bad_parameter(key: &str, value: &str, why: &str, name: SettingName) -> EngineError {
    let why = format!("engine.parameters: {key} = {value:?} can't be used: {why}");
    EngineError::Config(BadSetting { why, setting: Some(key.to_owned()), name })
}

/// The restart for these parameters, if there are any.
#[must_use]
pub fn restart_for(names: BTreeSet<String>) -> Option<PendingRestart> {
    (!names.is_empty()).then(|| PendingRestart::Database(Vec::from_iter(names).join(", ")))
}

/// Gives up work with the settings if the database hangs.
pub async fn in_time<T>(work: impl Future<Output = Result<T, EngineError>>) -> Result<T, EngineError> {
    tokio::time::timeout(TIMEOUT, work).await.unwrap_or(Err(EngineError::Timeout("read its settings")))
}
