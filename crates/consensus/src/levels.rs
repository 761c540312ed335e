//! Handles feature levels that this version does not know. They occur if a newer version has written the log
//! or leads the group.

use serde::Deserialize;
use serde_json::Value;
use trine_protocol::FeatureLevel;

/// The only field of the state that every version can read.
#[derive(Deserialize)]
struct LevelOfState {
    #[serde(default)]
    level: FeatureLevel,
}

/// Returns the feature level of a state (JSON) if this version does not know the level. Then this version
/// must not read the rest of the state.
pub(crate) fn unknown_in_state(json: &[u8]) -> Option<FeatureLevel> {
    let LevelOfState { level } = serde_json::from_slice(json).ok()?;
    (!level.is_known()).then_some(level)
}

/// Returns the level that an entry (JSON) brings to the cluster, if this version does not know the level.
/// Every entry that only a newer version can read comes after such an entry, or is one itself.
pub(crate) fn unknown_in_entry(json: &[u8]) -> Option<FeatureLevel> {
    let entry: Value = serde_json::from_slice(json).ok()?;
    let change = entry.pointer("/payload/Normal/change")?;
    let level = change.pointer("/RaiseLevel/level").or_else(|| change.pointer("/Reform/state/level"))?;
    let level = FeatureLevel::deserialize(level).ok()?;
    (!level.is_known()).then_some(level)
}

/// Returns whether a state (JSON) is from a version before the feature levels.
pub(crate) fn is_unversioned(json: &[u8]) -> bool {
    serde_json::from_slice::<Value>(json).is_ok_and(|state| state.get("level").is_none())
}

/// Returns a text that tells people what to do.
pub(crate) fn explain(level: FeatureLevel) -> String {
    format!(
        "the cluster uses feature level {level}, but this version of trine knows only levels up to {}: \
         install the version that the other nodes run, and start the agent again",
        FeatureLevel::NEWEST
    )
}
