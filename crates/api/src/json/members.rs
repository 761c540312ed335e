//! The JSON of changes of the members.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use trine_protocol::{NodeName, NodeSpecification};

use crate::Preview;

/// A request about the members.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct MembersRequest {
    /// What is asked for.
    pub change: MemberChange,
    /// Only say what would happen.
    #[serde(default)]
    pub dry_run: bool,
}

/// A change of the members.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(tag = "action", rename_all = "kebab-case", deny_unknown_fields)]
pub enum MemberChange {
    /// Adds a node. It can be repeated until the node runs.
    Add {
        /// The node's name.
        node: NodeName,
        /// Its zone.
        zone: String,
        /// Its IP address or host name.
        address: String,
        /// From 0 (never the primary) to 1000. The default is 100.
        priority: Option<u32>,
        /// `false`: the node never gets a vote.
        voter: Option<bool>,
    },
    /// Removes nodes.
    Remove {
        /// Their names.
        nodes: Vec<NodeName>,
    },
    /// Shuts out a node's machine, and lets an empty one take its place.
    Replace {
        /// The node's name.
        node: NodeName,
        /// The new machine's IP address or host name.
        address: String,
        /// Its zone. The default is that of the old machine.
        zone: Option<String>,
    },
    /// Gives a stopped node another address. It keeps its data and its certificates.
    Move {
        /// The node's name.
        node: NodeName,
        /// Its new IP address or host name.
        address: String,
    },
    /// Changes nothing, and returns what the node's new machine starts with. The answer is `not_yet` until
    /// the old machine is shut out.
    Invite {
        /// The node's name.
        node: NodeName,
    },
}

/// The answer to a [`MembersRequest`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct MembersAnswer {
    /// What happens.
    pub preview: Preview,
    /// The revision that has the change. `None`: a dry run.
    pub revision: Option<u64>,
    /// The number of voters when all members stream.
    pub voters: usize,
    /// The command that makes the file for a new machine. It needs the CA's key, which no agent has.
    pub command: Option<String>,
    /// For `invite`: the content of the new machine's `state/specification.json`.
    #[schemars(with = "Option<serde_json::Value>")]
    pub specification: Option<NodeSpecification>,
}
