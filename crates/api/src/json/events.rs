//! The JSON of the cluster's events.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use trine_protocol::{Actor, NodeName};

/// An event: a decision of the cluster, or a change. Consensus numbers all events.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct EventView {
    /// The number of the event: 1, 2, 3, … without gaps.
    pub number: u64,
    /// The time of the event in RFC 3339, by the clock of the node that proposed it.
    pub time: String,
    /// The kind of event, for example `failover` or `node_lost`.
    pub kind: String,
    /// The epoch in which the event happened.
    pub epoch: u64,
    /// The node that the event is about. `None`: the whole cluster.
    pub node: Option<NodeName>,
    /// The node that proposed the event.
    #[serde(default)]
    pub proposer: Option<NodeName>,
    /// The person who requested the change. `None`: the cluster acted by itself.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub actor: Option<Actor>,
    /// A description in one sentence.
    pub text: String,
    /// The facts that the decision was based on.
    #[serde(default)]
    pub evidence: serde_json::Value,
}

/// A page of events, oldest first.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Events {
    /// The events.
    pub events: Vec<EventView>,
}
