//! Says in words what a request does.

use trine_api::{Request, Status};
use trine_protocol::{ClusterState, NodeName};

use crate::failover::DRAIN_TIMEOUT;

/// What a request does, in words.
#[derive(Debug)]
pub(super) struct Outline {
    pub(super) title: String,
    pub(super) steps: Vec<String>,
    /// What a person should know first, whatever the state of the cluster is.
    pub(super) warnings: Vec<String>,
}

impl Outline {
    fn new<const S: usize, const W: usize>(title: String, steps: [String; S], warnings: [String; W]) -> Self {
        Self { title, steps: steps.into(), warnings: warnings.into() }
    }

    /// Describes `request` in a cluster with this status.
    pub(super) fn of(request: &Request, seen: &Status, state: &ClusterState) -> Self {
        let primary = seen.primary.as_ref().map_or("the primary", NodeName::as_str);
        match request {
            Request::Switchover { to } => switchover(primary, to.as_ref(), state),
            Request::Failover { to } => failover(primary, to.as_ref()),
            Request::Pause { .. } => Self::new(
                "Pause automatic repair".to_owned(),
                ["No copy is rewound or rebuilt until somebody resumes automatic repair".to_owned()],
                ["Failovers still happen, and a lost copy stays lost even if writes wait for it".to_owned()],
            ),
            Request::Resume => Self::new(
                "Resume automatic repair".to_owned(),
                [
                    "Copies that need a repair are rewound or rebuilt at once".to_owned(),
                    "Caution ends: replacements, rollouts and switchovers from a slow primary resume"
                        .to_owned(),
                ],
                [],
            ),
            Request::Rebuild { node } => Self::new(
                format!("Rebuild the copy of {node}"),
                [
                    format!("{node} copies all data of {primary} into a directory beside its old copy"),
                    "When the new copy is complete, it replaces the old one".to_owned(),
                    format!("{node} follows {primary} again"),
                ],
                [format!("{node} needs space for both copies, and serves no readers meanwhile")],
            ),
            Request::Replace { node } => Self::new(
                format!("Remove the vote of {node}"),
                [
                    format!("{node} has no vote any more"),
                    format!(
                        "An agent with an empty directory can join under the name {node}, and copies all data"
                    ),
                ],
                [format!("Until {node} has joined again, the cluster can bear the loss of fewer nodes")],
            ),
            Request::Verify => Self::new(
                "Compare all copies".to_owned(),
                [
                    "Every node reads all of its data, while clients go on".to_owned(),
                    "Differences are shown with their node".to_owned(),
                ],
                ["The disks have more to do until the comparison is done".to_owned()],
            ),
            Request::EndDatabase { node } => end_database(node, seen),
            Request::Acknowledge { trouble } => Self::new(
                format!("Acknowledge the alarm {trouble}"),
                ["The alarm says that you take care of it".to_owned()],
                [],
            ),
            Request::StartDrill { primary, node } => start_drill(node.as_ref(), *primary),
            Request::AcceptDataLoss { node, .. } => accept_data_loss(node.as_ref()),
        }
    }
}

fn switchover(primary: &str, to: Option<&NodeName>, state: &ClusterState) -> Outline {
    let successor = to.map_or("the best standby", NodeName::as_str);
    let seconds = DRAIN_TIMEOUT.as_secs();
    Outline::new(
        format!("Switch over from {primary} to {successor}"),
        [
            match state.hands_over_without_checkpoint() {
                true => format!("{primary} is slow, so it makes no checkpoint, and recovers as a standby"),
                false => format!("{primary} writes its changed data to disk, while clients go on"),
            },
            "New transactions wait at the endpoints of all nodes".to_owned(),
            format!(
                "{primary} finishes the open transactions, stops, and hands over its whole transaction log"
            ),
            format!("{successor} becomes the primary, and the waiting clients go on there"),
            format!("{primary} follows as a standby"),
        ],
        [match state.engine.as_str() {
            "volume" => "Sessions end, unless trine knows their protocol and can move them".to_owned(),
            _ => format!("A session ends if it can't move, or is still in a transaction after {seconds} s"),
        }],
    )
}

fn failover(primary: &str, to: Option<&NodeName>) -> Outline {
    let preference = match to {
        Some(to) => format!("The node with the most data becomes the primary; among equals, {to}"),
        None => "The node with the most data becomes the primary".to_owned(),
    };
    Outline::new(
        to.map_or_else(|| "Fail over".to_owned(), |to| format!("Fail over to {to}")),
        [
            format!("{primary} stops serving, without its help"),
            preference,
            format!("New clients wait, and go on at the new primary; {primary} follows when it can"),
        ],
        [
            format!("All sessions at {primary} end, and their open transactions are undone"),
            format!("If {primary} works, a switchover is gentler"),
        ],
    )
}

fn end_database(node: &NodeName, seen: &Status) -> Outline {
    let next = if seen.primary.as_ref() == Some(node) {
        "Another node becomes the primary"
    } else {
        "Readers go on at another node"
    };
    Outline::new(
        format!("Kill the database of {node}"),
        [
            format!("The database of {node} is killed, as in a crash"),
            next.to_owned(),
            format!("The database of {node} starts again, and follows"),
        ],
        [],
    )
}

fn start_drill(standby: Option<&NodeName>, include_primary: bool) -> Outline {
    let standby = standby.map_or("a standby", NodeName::as_str);
    let mut steps = vec![
        "The drill's clients write rows into a table of their own".to_owned(),
        format!("The database of {standby} is killed, as in a crash"),
    ];
    if include_primary {
        steps.push("After a switchover, the new primary's database is killed".to_owned());
    }
    steps.push("The drill looks for lost rows, removes its table, and reports the pauses".to_owned());
    Outline { title: "Start a drill".to_owned(), steps, warnings: Vec::new() }
}

fn accept_data_loss(to: Option<&NodeName>) -> Outline {
    let winner = to.map_or("the node with the most data", NodeName::as_str);
    Outline::new(
        format!("Elect {winner}, and accept the loss of data"),
        [
            format!("Of the nodes that answer, {winner} becomes the primary"),
            "Data that only the missing nodes have is removed from their copies when they return".to_owned(),
        ],
        ["The missing nodes must be stopped, and stay stopped, if they are the majority".to_owned()],
    )
}
