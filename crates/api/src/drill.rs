//! Checks whether a drill may end a node's database. Both the client and the node that is asked use this
//! check.

use trine_protocol::{AlarmKind, NodeName};

use crate::{Health, NodeRole, NodeState, RequestState, Status};

/// Returns the reason why the database of `node` must not be ended now, in one sentence. `None`: the cluster
/// can continue without it.
///
/// The cluster can continue if it is healthy, no other operation is under way, and enough standbys remain for
/// commits or for the election of a new primary.
#[must_use]
pub fn refusal(status: &Status, node: &NodeName) -> Option<String> {
    let Some(target) = status.node(node) else {
        let names: Vec<&str> = status.nodes.iter().map(|n| n.name.as_str()).collect();
        return Some(format!("there is no node {node}; the nodes are {}", names.join(", ")));
    };
    if status.leader.is_none() {
        return Some("the answering node can't reach a majority of the voters".to_owned());
    }
    // Machines of different sizes have different settings on purpose.
    let is_harmless = |alarm: &str| {
        status.troubles.iter().any(|t| AlarmKind::of(&t.id) == AlarmKind::Settings && t.text == alarm)
    };
    if let Some(alarm) = status.alarms.iter().find(|alarm| !is_harmless(alarm)) {
        return Some(format!("an alarm is raised: {alarm}"));
    }
    if let Some(reason) = &status.paused {
        return Some(format!(
            "automatic repair is paused ({reason}), so a database that is killed might stay down"
        ));
    }
    if status.health != Health::Healthy {
        return Some(format!("the cluster is {}, not healthy", status.health));
    }
    if let Some(request) = status.requests.iter().find(|r| r.state == RequestState::Pending) {
        return Some(format!("another request is under way: {}", request.what));
    }
    if target.role == NodeRole::None {
        return Some(format!("the database of {node} does not run"));
    }
    let primary = target.role == NodeRole::Primary;
    let streams = |n: &&NodeName| {
        status.node(n).is_some_and(|s| s.role == NodeRole::Standby && s.state == NodeState::Running)
    };
    let left = status.sync.standbys.iter().filter(|n| *n != node).filter(streams).count();
    // Without the primary, one of the standbys becomes the primary and needs the others.
    let (left, needed) = if primary { (left, status.sync.acks + 1) } else { (left, status.sync.acks) };
    if status.sync.acks == 0 || left < needed {
        return Some(format!(
            "without {node} too few standbys would be left: {left} stream, and {needed} {} needed",
            if needed == 1 { "is" } else { "are" }
        ));
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fuzzing::fake::healthy_status as healthy;

    fn refused(node: &str, change: impl FnOnce(&mut Status)) -> String {
        let mut status = healthy();
        change(&mut status);
        refusal(&status, &node.parse().unwrap()).unwrap_or_default()
    }

    #[test]
    fn a_healthy_cluster_can_take_it() {
        for node in ["n1", "n2", "n3"] {
            assert_eq!(refused(node, |_| {}), "", "{node}");
        }
    }

    #[test]
    fn a_cluster_that_is_not_well_can_not() {
        assert!(refused("n9", |_| {}).contains("n1, n2, n3"));
        assert!(refused("n2", |s| s.health = Health::Degraded).contains("degraded"));
        assert!(refused("n2", |s| s.leader = None).contains("majority"));
        assert!(refused("n2", |s| s.alarms = vec!["n3 is full".into()]).contains("n3 is full"));
        assert!(refused("n2", |s| s.paused = Some("new disks".into())).contains("new disks"));
        let request = crate::RequestStatus {
            number: 1,
            what: "switchover to n3".into(),
            state: RequestState::Pending,
            message: String::new(),
        };
        assert!(refused("n2", |s| s.requests = vec![request]).contains("switchover to n3"));
    }

    /// A short trouble may be the end of the drill before.
    #[test]
    fn a_trouble_that_is_no_alarm_prevents_no_drill() {
        let trouble = serde_json::json!({
            "id": "lag/n2", "severity": "warning", "about": "n2", "text": "n2 lags", "since_ms": 7
        });
        assert_eq!(refused("n2", |s| s.troubles = vec![serde_json::from_value(trouble).unwrap()]), "");
    }

    #[test]
    fn enough_standbys_must_be_left() {
        // Both standbys must acknowledge, so the cluster can't continue without either.
        assert!(refused("n2", |s| s.sync.acks = 2).contains("1 stream, and 2 are needed"));
        assert!(refused("n1", |s| s.sync.acks = 2).contains("too few"));
        assert!(refused("n2", |s| s.sync.standbys = vec!["n2".parse().unwrap()]).contains("0 stream"));
        let rejoins = |s: &mut Status| s.nodes[2].state = NodeState::Rejoining;
        assert!(refused("n2", rejoins).contains("0 stream, and 1 is needed"));
        assert!(refused("n1", rejoins).contains("too few"));
        // The primary already runs without standbys.
        assert!(refused("n1", |s| s.sync.acks = 0).contains("too few"));
    }
}
