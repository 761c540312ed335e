//! What the engines have in common when they change the parameters of a database.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::{EngineError, PendingRestart};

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
    EngineError::Config(format!("engine.parameters: {name} = {value:?} can't be used: {why}"))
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
