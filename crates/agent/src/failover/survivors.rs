//! Finds the nodes that are left, and the positions of their data.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use trine_api::ApiError;
use trine_protocol::{CopyState, NodeName, Position};

use super::Failover;
use crate::shared::{Core, SurvivorTask};

/// How long another node may take to report its position.
pub(crate) const RESPONSE_TIMEOUT: Duration = Duration::from_secs(1);

/// The nodes that answer, with the positions of their data, if they have any.
pub(crate) type Survivors = BTreeMap<NodeName, Option<Position>>;

/// A node's answer to the request to read its position, although there is no election.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum PositionAnswer {
    /// The data reaches this position.
    Known(Position),
    /// The node starts its database. Ask again.
    Pending,
    /// The node would have to start or to seal its database, and may not.
    Unread,
    /// The node has no usable copy: the reason, for people.
    Unusable(String),
}

/// The survivors that have no position.
#[derive(Debug, Default)]
pub(crate) struct MissingPositions {
    /// Why nodes have no usable copy, for people.
    pub(crate) reasons: Vec<String>,
    /// A node that was not allowed to read its position. It may have the most data.
    pub(crate) unread: Option<NodeName>,
}

/// Asks all nodes. Earlier reports of other nodes are ignored, because a node that does not answer can't
/// lead.
pub(crate) async fn reachable_positions(node: &Core) -> Survivors {
    let config = node.config();
    let asked = config.other_members().map(|member| async {
        let response: Result<Option<Position>, _> =
            node.peers.call(&member.name, "node/position", &(), RESPONSE_TIMEOUT).await;
        Some((member.name.clone(), response.ok()?))
    });
    let others = futures::future::join_all(asked).await.into_iter().flatten();
    others.chain([(node.me().clone(), own_position(node))]).collect()
}

/// Without a majority: asks the survivors for their positions. With `to`, only this node. With `may_seal`,
/// those whose databases show no position read it.
///
/// # Errors
/// A node has not read its position yet. It may have the most data.
pub(crate) async fn read_positions(
    node: &Failover,
    survivors: &mut Survivors,
    to: Option<&NodeName>,
    may_seal: bool,
) -> Result<MissingPositions, ApiError> {
    let (mut pending, mut missing) = (None, MissingPositions::default());
    let method = if may_seal { "node/read-position" } else { "node/show-position" };
    for (name, position) in survivors.iter_mut().filter(|(name, _)| to.is_none_or(|to| to == *name)) {
        let answer = if name == node.me() {
            Ok(read_own_position(node, may_seal))
        } else {
            node.peers.call(name, method, &(), RESPONSE_TIMEOUT).await
        };
        match answer {
            Ok(PositionAnswer::Known(read)) => *position = Some(read),
            Ok(PositionAnswer::Pending) => pending = Some(name),
            Ok(PositionAnswer::Unread) => missing.unread = Some(name.clone()),
            Ok(PositionAnswer::Unusable(why)) => {
                *position = None;
                missing.reasons.push(format!("{name}: {why}"));
            }
            // A node that does not answer may have the most data all the same.
            Err(_) if !may_seal && position.is_none() => missing.unread = Some(name.clone()),
            Err(error) => tracing::debug!(node = %name, %error, "the node does not read its position"),
        }
    }
    match pending {
        Some(name) => Err(ApiError::not_yet(format!("{name} starts its database, to read its position"))),
        None => Ok(missing),
    }
}

/// The position of this node's data.
pub(crate) fn own_position(node: &Core) -> Option<Position> {
    let sealed = node.reconciler.borrow().survivor.position.clone();
    sealed.and_then(Result::ok).or_else(|| node.inspection.borrow().position)
}

/// The position of this node's data. If it is unknown and the node `may_seal`, the reconciler begins to read
/// it. A failure is answered once, and the next call tries again.
pub(crate) fn read_own_position(node: &Failover, may_seal: bool) -> PositionAnswer {
    let (seen, may_read) = (node.inspection.borrow().clone(), node.allows(SurvivorTask::ReadPosition));
    if seen.copy != CopyState::Complete {
        return PositionAnswer::Unusable("it has no complete copy".to_owned());
    }
    let mut answer = PositionAnswer::Pending;
    node.update_reconciler(|r| {
        // Until the end of a seal, a database that has just started shows less than it has.
        let is_sealing = r.survivor.task.is_some() || r.sealed.is_some_and(|(_, read)| read.is_none());
        match (r.survivor.position.clone(), seen.position.filter(|_| !is_sealing)) {
            (Some(Err(why)), _) => {
                r.survivor.position = None;
                answer = PositionAnswer::Unusable(why);
            }
            (Some(Ok(position)), _) | (None, Some(position)) => answer = PositionAnswer::Known(position),
            (None, None) if may_read && !may_seal && r.survivor.task.is_none() => {
                answer = PositionAnswer::Unread
            }
            (None, None) if may_read => {
                r.survivor.task.get_or_insert(SurvivorTask::ReadPosition);
            }
            (None, None) => {}
        }
    });
    answer
}

#[cfg(test)]
mod tests {
    use trine_engine_core::ProcessState;

    use super::*;
    use crate::failover::reconciler::run_reconciler;
    use crate::testing::{POSITION, TestNode, wait_until};

    #[tokio::test(start_paused = true)]
    async fn a_survivor_is_sealed_only_on_request_and_only_until_consensus_is_back() {
        for primary in ["n1", "n2"] {
            let t = TestNode::new("n1").await;
            t.consensus.begin_epoch(5);
            t.consensus.elect(primary, POSITION);
            t.consensus.open();
            t.engine.change(|seen| (seen.process, seen.position) = (ProcessState::Stopped, None));
            t.node.inspect().await;
            tokio::spawn(run_reconciler(t.node.failover.clone(), t.engine.clone()));
            let task = || t.node.reconciler.borrow().survivor.task;
            t.consensus.set_leader(Some("n2"));
            assert_eq!((read_own_position(&t.node.failover, true), task()), (PositionAnswer::Pending, None));

            t.consensus.set_leader(None);
            t.engine.hold("seal");
            assert_eq!(read_own_position(&t.node.failover, true), PositionAnswer::Pending);
            t.engine.called("seal").await;
            t.engine.change(|seen| seen.position = Some(POSITION));
            t.node.inspect().await;
            assert_eq!(
                read_own_position(&t.node.failover, true),
                PositionAnswer::Pending,
                "the seal has not ended"
            );
            t.engine.resume();
            wait_until(|| read_own_position(&t.node.failover, true) == PositionAnswer::Known(POSITION)).await;
            assert_eq!(t.node.reconciler.borrow().sealed, None, "an election could use the position");

            t.consensus.set_leader(Some("n2"));
            wait_until(|| task().is_none()).await;
        }
    }
}
