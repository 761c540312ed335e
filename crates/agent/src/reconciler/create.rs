//! Creates the cluster. Only the first node does this, once.

use std::sync::Arc;
use std::time::Duration;

use trine_platform::Disk;
use trine_protocol::{ApplyOutcome, Change, Member};

use crate::controller::wait_for_majority;
use crate::node::Node;

/// Proposes the new cluster until it exists, then removes the marker file.
pub(crate) async fn create(node: Arc<Node>, disk: Arc<dyn Disk>) {
    if node.config().incarnation != 0 {
        wait_for_majority(&node).await;
    }
    let mut states = node.consensus.state();
    let mut leader = node.consensus.leader();
    while states.borrow_and_update().members.is_empty() {
        if leader.borrow_and_update().as_ref() == Some(node.me())
            && let Some(ApplyOutcome::Refused(why)) = node.propose(create_cluster_change(&node)).await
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

fn create_cluster_change(node: &Node) -> Change {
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
