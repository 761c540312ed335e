//! Documents with the fields of Patroni's REST API, for the monitors that read them. A field that this node
//! does not know is left out, as Patroni does.

use serde_json::{Value, json};
use trine_api::{NodeState, NodeStatus};
use trine_engine_core::{Inspection, ProcessState, Role, StandbyStatus};
use trine_protocol::{ClusterState, Event, EventKind, NodeName};

use super::status::{event_view, status};
use crate::runtime::node::Node;

/// The version of Patroni whose fields these are. Monitors choose by it which names of states they expect.
const VERSION: &str = "4.0.0";

/// `/patroni`: this node.
pub(super) fn node(node: &Node) -> Value {
    let (state, seen) = (node.state(), node.inspection.borrow().clone());
    let leads = state.primary() == Some(node.me());
    let heard = node.cluster_view.borrow().at.map(|at| node.clock.now().since(at));
    let is_sync =
        |name: &NodeName| state.leadership().is_some_and(|led| led.target().standbys.contains(name));
    let replication = |(name, standby): (&NodeName, &StandbyStatus)| {
        json!({
            "application_name": name,
            "client_addr": node.config().member(name).map(|member| member.address.to_string()),
            "state": if standby.streaming { "streaming" } else { "catchup" },
            "sync_state": if is_sync(name) { "quorum" } else { "async" },
        })
    };
    without_unknown(json!({
        "name": node.me(),
        "state": match seen.process {
            ProcessState::Stopped => "stopped",
            ProcessState::Starting => "starting",
            ProcessState::Running | ProcessState::Hung => "running",
        },
        "role": if leads { "primary" } else { "replica" },
        "timeline": seen.timeline,
        "xlog": xlog(&seen),
        "replication": leads.then(|| seen.standbys.iter().map(replication).collect::<Vec<_>>()),
        "replication_state": seen.streaming.then_some("streaming"),
        "sync_standby": is_sync(node.me()).then_some(true),
        "cluster_unlocked": state.primary().is_none().then_some(true),
        "pause": state.paused.is_some().then_some(true),
        "dcs_last_seen": heard.map(|ago| node.clock.wall().saturating_sub(ago).as_secs()),
        "database_system_identifier": seen.identity.map(String::from),
        "patroni": { "version": VERSION, "scope": node.config().cluster, "name": node.me() },
    }))
}

fn xlog(seen: &Inspection) -> Value {
    match seen.role {
        Some(Role::Standby) => without_unknown(json!({
            "received_location": seen.received,
            "replayed_location": seen.replayed,
        })),
        _ => without_unknown(json!({ "location": seen.position.map(|position| position.offset) })),
    }
}

/// `/cluster`: all nodes.
pub(super) fn cluster(node: &Node) -> Value {
    let status = status(node);
    let member = |of: &NodeStatus| {
        let leads = status.primary.as_ref() == Some(&of.name);
        let url =
            node.config().member(&of.name).filter(|_| node.config().ports.health != 0).map(|member| {
                format!("http://{}/patroni", member.socket_address(node.config().ports.health))
            });
        without_unknown(json!({
            "name": of.name,
            "role": if leads { "leader" } else if of.sync { "sync_standby" } else { "replica" },
            "state": member_state(of.state, leads),
            "api_url": url,
            "host": of.address,
            "port": node.config().ports.instance,
            "timeline": of.data_epoch,
            "lag": (!leads).then(|| of.lag_bytes.map_or(json!("unknown"), Value::from)),
        }))
    };
    without_unknown(json!({
        "members": status.nodes.iter().map(member).collect::<Vec<_>>(),
        "scope": status.cluster,
        "pause": status.paused.is_some().then_some(true),
    }))
}

/// Patroni's word for the state of a node.
fn member_state(state: NodeState, leads: bool) -> &'static str {
    match state {
        NodeState::Running if leads => "running",
        NodeState::Running => "streaming",
        NodeState::Sealed => "running",
        NodeState::Joining | NodeState::Starting => "starting",
        NodeState::Cloning | NodeState::Rejoining | NodeState::Rebuilding => "creating replica",
        NodeState::Fenced | NodeState::Stopped => "stopped",
        NodeState::Failed => "start failed",
        NodeState::Unreachable | NodeState::Unknown => "unknown",
    }
}

/// `/history`: for each change of the primary that is among the latest events, the timeline that ended, the
/// position at which it ended, the reason, the time, and the new primary.
pub(super) fn history(node: &Node) -> Value {
    let state = node.state();
    state.events.iter().filter_map(|event| election(&state, event)).collect()
}

/// The row of an event that reports an election. `None`: the event reports something else.
fn election(state: &ClusterState, event: &Event) -> Option<Value> {
    let primary = event.about.as_ref().filter(|_| event.kind == EventKind::Failover)?;
    // Only elections have this fact.
    let (timeline, offset) = parse_position(event.evidence.get(&format!("position of {primary}"))?)?;
    // The first event of an epoch says why the epoch began.
    let mut same_epoch = state.events.iter().filter(|e| e.epoch == event.epoch && e.kind == event.kind);
    let reason = same_epoch.next().unwrap_or(event);
    Some(json!([timeline, offset, reason.text, event_view(event).time, primary]))
}

/// Parses the text of a [`trine_protocol::Position`]: its epoch and its offset.
fn parse_position(text: &str) -> Option<(u64, u64)> {
    let (epoch, offset) = text.strip_prefix("epoch ")?.split_once(" at ")?;
    let (high, low) = offset.split_once('/')?;
    let half = |digits| u64::from_str_radix(digits, 16).ok();
    Some((epoch.parse().ok()?, (half(high)? << 32) | half(low)?))
}

/// Removes the fields without a value.
fn without_unknown(mut document: Value) -> Value {
    if let Value::Object(fields) = &mut document {
        fields.retain(|_, value| !value.is_null());
    }
    document
}

#[cfg(test)]
mod tests {
    use trine_protocol::{Change, Epoch, Evidence, Position, SyncRule};

    use super::*;
    use crate::testing::{POSITION, TestNode, name};

    /// The fields that check_patroni reads.
    #[tokio::test(start_paused = true)]
    async fn monitors_find_the_fields_that_they_read() {
        let t = TestNode::new("n1").await;
        t.lead(5).await;
        let found = node(&t.node);
        assert_eq!(
            (&found["role"], &found["state"], &found["timeline"]),
            (&json!("primary"), &json!("running"), &json!(1))
        );
        assert_eq!(found["patroni"]["version"], "4.0.0");
        assert_eq!(found["xlog"]["location"], POSITION.offset);
        assert_eq!((found.get("pause"), found.get("cluster_unlocked")), (None, None));
        let found = cluster(&t.node);
        let members = found["members"].as_array().unwrap();
        assert_eq!(members.len(), 3);
        let leader = json!({
            "name": "n1", "role": "leader", "state": "running", "api_url": "http://10.0.0.1:8008/patroni",
            "host": "10.0.0.1", "port": 6434, "timeline": 1,
        });
        assert_eq!(members[0], leader);
        assert_eq!((&members[1]["role"], &members[1]["lag"]), (&json!("sync_standby"), &json!("unknown")));
        t.consensus.apply(Change::Pause { reason: "a test".to_owned() });
        t.consensus.begin_epoch(6);
        assert_eq!(
            (&cluster(&t.node)["pause"], &node(&t.node)["cluster_unlocked"]),
            (&json!(true), &json!(true))
        );
    }

    #[tokio::test(start_paused = true)]
    async fn the_history_has_a_row_for_each_election() {
        let t = TestNode::new("n1").await;
        assert_eq!(history(&t.node), json!([]));
        for (epoch, primary) in [(5, "n2"), (6, "n1")] {
            t.consensus.begin_epoch(epoch);
            let position = Position { epoch: Epoch(epoch - 1), offset: (7 << 32) + epoch };
            let evidence = Evidence::from([(format!("position of {primary}"), position.to_string())]);
            let primary = name(primary);
            let rule = SyncRule::alone(primary.clone());
            let epoch = Epoch(epoch);
            t.consensus.apply(Change::Elect { epoch, primary, rule, caretaker: false, position, evidence });
            t.consensus.open();
        }
        let found = history(&t.node);
        let rows: Vec<_> = found.as_array().unwrap().iter().map(|row| (&row[0], &row[1], &row[4])).collect();
        let offset = |epoch: u64| json!((7_u64 << 32) + epoch);
        assert_eq!(rows, [(&json!(4), &offset(5), &json!("n2")), (&json!(5), &offset(6), &json!("n1"))]);
        assert!(found[0][2].as_str().unwrap().contains("a test"), "{found}");
    }
}
