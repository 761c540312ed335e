//! The JSON of a node's log files.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use trine_protocol::NodeName;

/// Whose log is read.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum LogKind {
    /// The database server.
    #[default]
    Database,
    /// The agent.
    Agent,
}

/// Which lines of a log are wanted.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct LogQuery {
    /// The node.
    pub node: NodeName,
    /// The log. By default the database's.
    #[serde(default)]
    pub log: LogKind,
    /// The maximum number of lines, up to 1,000. By default 100.
    pub lines: Option<usize>,
    /// The `cursor` of an earlier answer, to get the lines that follow it. By default the last lines.
    pub after: Option<u64>,
    /// Only lines with this text, in upper or lower case.
    #[serde(default)]
    pub contains: String,
}

impl LogQuery {
    /// The most lines in one answer.
    pub const MAX_LINES: usize = 1000;
}

/// Lines of a log, oldest first.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct LogLines {
    /// The lines, each cut to 8 KiB. Clients of the database can put any text into them.
    pub lines: Vec<String>,
    /// The place after them.
    pub cursor: u64,
}
