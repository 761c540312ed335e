//! The JSON of a switchover, and of what becomes of the clients' sessions.

use std::collections::BTreeMap;
use std::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use trine_protocol::NodeName;

use super::preview::Preview;

/// A switchover with all of its options.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct SwitchoverRequest {
    /// The new primary. `None`: the best standby.
    pub to: Option<NodeName>,
    /// Whether DDL and long writes are cut off, instead of being waited for.
    pub force: bool,
}

/// A rebuild with all of its options.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct RebuildRequest {
    /// The node that gets a new copy.
    pub node: NodeName,
    /// Whether it may be the last standby. Writes then wait for the whole copy.
    #[serde(default)]
    pub force: bool,
}

impl RebuildRequest {
    /// Returns the request for this node.
    #[must_use]
    pub const fn new(node: NodeName, force: bool) -> Self {
        Self { node, force }
    }
}

/// The result of a switchover's dry run.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct SwitchoverPlan {
    /// The steps and the conditions.
    pub preview: Preview,
    /// What would become of the sessions.
    pub sessions: SessionForecast,
}

/// What a switchover would do to the sessions that are open now.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct SessionForecast {
    /// How many would move.
    pub moving: u64,
    /// How many would end.
    pub ending: u64,
    /// How many could not be asked, because they stayed in a transaction or a request.
    pub busy: u64,
    /// At most 20 of the sessions that would end or are busy, with at least one for each reason.
    pub listed: Vec<SessionAtRisk>,
    /// The nodes that have not answered. The sessions of their endpoints are not counted.
    pub uncounted: Vec<NodeName>,
}

/// A session that a switchover would or might end.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct SessionAtRisk {
    /// The node that the client is connected to.
    pub node: NodeName,
    /// `writer`, `reader` or `instance`.
    pub endpoint: String,
    /// The client's address and port.
    pub client: String,
    /// The account. Empty if unknown.
    pub user: String,
    /// The database. Empty if unknown.
    pub database: String,
    /// The name of the client's program. Empty if unknown.
    pub application: String,
    /// The reason for programs, such as `temporary` or `busy`.
    pub reason: String,
    /// The reason for people.
    pub text: String,
}

/// How many sessions have moved to another database, and how many have ended instead.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct SessionMoves {
    /// How many have moved.
    pub moved: u64,
    /// How many still wait for their next database.
    pub pending: u64,
    /// Those that have ended, by the name of the reason.
    pub ended: BTreeMap<String, EndedSessions>,
}

/// The sessions that have ended for one reason.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct EndedSessions {
    /// How many.
    pub count: u64,
    /// The reason for people, as a clause about one session.
    pub text: String,
}

impl fmt::Display for EndedSessions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let each = if self.count == 1 { "" } else { ", each" };
        write!(f, "{} ended{each} because {}", self.count, self.text)
    }
}

impl fmt::Display for SessionMoves {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ended = self.ended.values().map(|ended| ended.count).fold(0, u64::saturating_add);
        write!(f, "{} moved, {ended} ended", self.moved)?;
        if self.pending > 0 {
            write!(f, ", {} still moving", self.pending)?;
        }
        Ok(())
    }
}

/// The moves of sessions since the start of each agent.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct MoveTotals {
    /// The counts by the names of the nodes that have answered.
    pub nodes: BTreeMap<String, SessionMoves>,
}
