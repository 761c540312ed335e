//! Creates the cluster. Only the first node does this, once.

use std::sync::Arc;
use std::time::Duration;

use trine_platform::Disk;
use trine_protocol::{
    ApplyOutcome, Change, ClusterState, FeatureLevel, Member, NodeSpecification, SpecificationEdit, Values,
};

use crate::failover::Failover;
use crate::failover::controller::wait_for_majority;

/// Proposes the new cluster until it exists with the specification that it inherits,
/// then removes the marker file.
pub(crate) async fn create(node: Arc<Failover>, disk: Arc<dyn Disk>, inherited: NodeSpecification) {
    if let incarnation @ 1.. = node.config().incarnation {
        tracing::info!(
            incarnation,
            "the restored cluster begins when a majority of the voters has joined it"
        );
        wait_for_majority(&node).await;
    } else if node.config().is_fitted() && node.config().machine().is_some() {
        // The other nodes may share this machine, which the database should know at its first start.
        let _ = tokio::time::timeout(Duration::from_secs(10), wait_for_majority(&node)).await;
    }
    let mut states = node.consensus.state();
    let mut leader = node.consensus.leader();
    loop {
        let state = states.borrow_and_update().clone();
        let Some(change) = next_change(&node, &state, &inherited) else { break };
        let leads = leader.borrow_and_update().as_ref() == Some(node.me());
        if (leads || !state.members.is_empty())
            && let Some(ApplyOutcome::Refused(why)) = node.propose(change).await
        {
            tracing::debug!(why, "the cluster exists");
        }
        tokio::select! {
            _ = states.changed() => {}
            _ = leader.changed() => {}
            () = tokio::time::sleep(Duration::from_millis(500)) => {}
        }
    }
    let marker = node.config().seed_marker();
    let path = marker.clone();
    match disk.blocking().run(move || std::fs::remove_file(path)).await {
        Ok(()) => tracing::info!("the cluster is created"),
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => {}
        Err(error) => tracing::error!(
            marker = %marker.display(), %error,
            "can't remove the one-time marker: remove it by hand, or this node could create a second cluster"
        ),
    }
}

fn next_change(node: &Failover, state: &ClusterState, inherited: &NodeSpecification) -> Option<Change> {
    if state.members.is_empty() {
        return Some(create_cluster_change(node));
    }
    if state.level < FeatureLevel::OLDEST_SUPPORTED {
        return Some(Change::RaiseLevel { level: FeatureLevel::OLDEST_SUPPORTED });
    }
    if *inherited == NodeSpecification::default() || !state.specification.is_unused() {
        return None;
    }
    let set = |all: &Values| all.iter().map(|(key, value)| (key.clone(), Some(value.clone()))).collect();
    Some(Change::Revise(SpecificationEdit {
        summary: node.site().map_or("the settings from before the restore", |site| site.text()).to_owned(),
        values: set(&inherited.values),
        records: set(&inherited.records),
        members: inherited.members.clone(),
        inherited: Some(inherited.machines.clone()),
        ..SpecificationEdit::default()
    }))
}

fn create_cluster_change(node: &Failover) -> Change {
    let config = &node.config();
    let member = |m: &trine_config::MemberConfig| Member {
        zone: m.zone.clone(),
        address: m.address.to_string(),
        voter: m.voter,
        priority: m.priority,
    };
    Change::Create {
        cluster: config.cluster.clone(),
        cluster_id: config.incarnation_id(),
        engine: config.engine.kind.as_str().to_owned(),
        settings: config.cluster_settings(),
        members: config.members.iter().map(|m| (m.name.clone(), member(m))).collect(),
        seed: node.me().clone(),
    }
}
