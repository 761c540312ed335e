//! Makes this node's connections and its database follow the members.
//!
//! This does not wait for the loader: a node that rejects a setting must still reach the others.

use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};
use trine_consensus::Consensus;
use trine_engine_core::EngineError;
use trine_protocol::{MemberStep, NodeSpecification, RolloutStep, lease_for_voter, longest_lease};
use trine_transport::Peers;

use super::Context;
use super::peers::set_peers;

/// The pause before the database is asked again.
const RETRY_PAUSE: Duration = Duration::from_millis(500);

/// How often a node without a leader asks the others for the members, and how long it waits for them.
const SEARCH_INTERVAL: Duration = Duration::from_secs(1);

/// Never returns. `stored` is what the node knew at its start.
pub(crate) async fn run_members(node: Arc<Context>, stored: NodeSpecification) {
    let known = watch::Sender::new(stored);
    // After a start, the state may be older than what this node knows.
    let learn = |new: NodeSpecification| {
        known.send_if_modified(|old| {
            if new.members.is_none() || new.version < old.version {
                return false;
            }
            let differs = (&new.members, &new.machines) != (&old.members, &old.machines);
            if differs {
                set_peers(&node.peers, &new, node.config().ports.peer);
                let names = new.members.iter().flatten().map(|(name, _)| name);
                node.task_metrics.set_voters(&node.metrics, names);
            }
            *old = new;
            differs
        });
    };
    let from_state = async {
        let mut states = node.consensus.state();
        loop {
            let state = states.borrow_and_update().clone();
            learn(state.specification_for(node.me()));
            let _ = states.changed().await;
        }
    };
    let from_others = search(&*node.consensus, &node.peers, &learn);
    let moved = super::moved::find_moved_members(&node, known.subscribe());
    tokio::join!(from_state, from_others, moved, follow_in_database(&node, known.subscribe()));
}

/// Only the leader lets a node join. It may be a member that this node's files do not name.
async fn search(consensus: &dyn Consensus, peers: &Peers, learn: &(dyn Fn(NodeSpecification) + Sync)) {
    loop {
        let _ = consensus.leader().wait_for(Option::is_none).await;
        sleep(SEARCH_INTERVAL).await;
        let names = if consensus.leader().borrow().is_none() { peers.names() } else { Vec::new() };
        let ask =
            |name| peers.call::<_, NodeSpecification>(name, "cluster/specification", &(), SEARCH_INTERVAL);
        let calls: Vec<_> = names.iter().map(ask).collect();
        join_all(calls).await.into_iter().flatten().for_each(learn);
    }
}

async fn follow_in_database(node: &Context, mut known: watch::Receiver<NodeSpecification>) {
    loop {
        let now = known.borrow_and_update().clone();
        let updated = tokio::select! {
            biased;
            updated = update_database(node, &now) => updated,
            _ = known.changed() => continue,
        };
        match updated {
            Ok(()) if now.machines.vacant.is_empty() => {
                let _ = known.changed().await;
                continue;
            }
            Ok(()) => admit_new_machine(node, &now).await,
            Err(error) => {
                tracing::debug!(error = error.chain(), "the database does not know the members yet")
            }
        }
        let _ = timeout(RETRY_PAUSE, known.changed()).await;
    }
}

async fn update_database(node: &Context, known: &NodeSpecification) -> Result<(), EngineError> {
    let Some(members) = &known.members else { return Ok(()) };
    let revoked = |name| known.machines.revoked.get(name).copied().unwrap_or(0);
    let admitted = members.keys().map(|name| (name.clone(), revoked(name))).collect();
    node.connections.admit_only(&admitted).await?;
    if node.serving.epoch().is_some() {
        node.connections.set_members(&admitted.into_keys().collect()).await?;
    }
    Ok(())
}

/// Called when the old machines of `known` are shut out. A lease that one of them has granted must run out
/// first, because the new machine knows nothing of it.
async fn admit_new_machine(node: &Context, known: &NodeSpecification) {
    let state = node.state();
    let Some(name) = known.machines.vacant.first().filter(|_| state.primary() == Some(node.me())) else {
        return;
    };
    sleep(lease_for_voter(longest_lease(&state.settings))).await;
    let state = node.state();
    if state.specification.machines == known.machines {
        let _ = node.propose(state.new_step(RolloutStep::Members(MemberStep::Admit(name.clone())))).await;
    }
}
