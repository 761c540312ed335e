//! What it takes to change a key.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// What it takes to change a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum SettingEffect {
    /// Nothing: the agents follow it at once.
    Live,
    /// A reload of each database.
    Reload,
    /// A reload or a restart of each database. A dry run says which.
    Database,
    /// A restart of each database.
    DatabaseRestart,
    /// A restart of each agent, with its database.
    AgentRestart,
    /// A switchover.
    NextEpoch,
    /// An edit of each node's file.
    FileOnly,
    /// It can't change.
    Fixed,
}

impl SettingEffect {
    /// The effect in a few words.
    #[must_use]
    pub const fn words(self) -> &'static str {
        match self {
            Self::Live => "live",
            Self::Reload => "reload",
            Self::Database => "reload or restart",
            Self::DatabaseRestart => "database restart",
            Self::AgentRestart => "agent restart",
            Self::NextEpoch => "switchover",
            Self::FileOnly => "file only",
            Self::Fixed => "fixed",
        }
    }
}
