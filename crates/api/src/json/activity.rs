//! The JSON of the sessions of all nodes.

use std::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use trine_protocol::{DatabaseActivity, NodeName};

/// What the databases of all nodes do.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Activity {
    /// The primary is the first.
    pub nodes: Vec<NodeActivity>,
}

/// What the database of one node does.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct NodeActivity {
    /// The node.
    pub node: NodeName,
    /// Whether it is the primary.
    pub is_primary: bool,
    /// Why nothing is known of it.
    pub problem: Option<String>,
    /// Its sessions, the oldest work first, and its statements.
    #[serde(flatten)]
    pub activity: DatabaseActivity,
}

impl NodeActivity {
    /// Takes a node's answer, or the reason why it has none.
    #[must_use]
    pub fn new(node: NodeName, is_primary: bool, answer: Result<DatabaseActivity, String>) -> Self {
        Self {
            node,
            is_primary,
            problem: answer.as_ref().err().cloned(),
            activity: answer.unwrap_or_default(),
        }
    }
}

impl Activity {
    /// Puts the nodes in their order.
    #[must_use]
    pub fn new(mut nodes: Vec<NodeActivity>) -> Self {
        nodes.sort_by_key(|node| !node.is_primary);
        Self { nodes }
    }

    /// Removes all statements. They can have data and passwords in them.
    pub(crate) fn hide_statements(&mut self) {
        for NodeActivity { activity, .. } in &mut self.nodes {
            activity.sessions.iter_mut().for_each(|session| session.statement = None);
            activity.statements.clear();
            activity.note = Some("only an admin's token shows statements".to_owned());
        }
    }
}

/// A request to end a session, or to cancel its statement.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct EndSessionRequest {
    /// The node whose database has the session.
    pub node: NodeName,
    /// The session's `id`.
    pub id: u64,
    /// Only cancels the present statement.
    #[serde(default)]
    pub only_statement: bool,
}

impl EndSessionRequest {
    /// Creates the request.
    #[must_use]
    pub fn new(node: NodeName, id: u64, only_statement: bool) -> Self {
        Self { node, id, only_statement }
    }
}

/// Says what was done.
impl fmt::Display for EndSessionRequest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { node, id, only_statement } = self;
        match only_statement {
            true => write!(f, "the statement of the session {node}/{id} is cancelled"),
            false => write!(f, "the session {node}/{id} is ended"),
        }
    }
}
