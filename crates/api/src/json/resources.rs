//! The JSON of what a node uses.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// What a node's database and machine use. A missing figure is unknown.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct NodeResources {
    /// The version of the running database.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub database_version: Option<String>,
    /// Another version of the database that is installed, and that `trine upgrade` would start.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub installed_version: Option<String>,
    /// The size of the data, without the transaction log.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub database_bytes: Option<u64>,
    /// The bytes of the fullest disk.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub disk: Option<Usage>,
    /// The bytes of memory that the kernel can't reclaim, on the machine or in the control group.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub memory: Option<Usage>,
    /// The database's connections, including the agent's. On a volume: the sessions of the busiest endpoint.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub connections: Option<Usage>,
    /// How many warnings `trine doctor` had for this node when it last ran.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub warnings: Option<usize>,
}

/// An amount in use, and its limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Usage {
    /// The amount in use.
    pub used: u64,
    /// The limit.
    pub limit: u64,
}
