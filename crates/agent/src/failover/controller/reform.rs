//! Reforms: an operator gives up the majority of the voters, and a node begins a new consensus group. The old
//! group is over, and its nodes join the new one.

use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use trine_platform::{Disk, error_chain};
use trine_protocol::{Actor, Change, ClusterState, EventKind, Evidence, FeatureLevel};

use super::incarnations::IncarnationCheck;
use super::{second_group, votes};
use crate::errors::AgentError;
use crate::failover::Failover;
use crate::features::events::archive_events;
use crate::restart::RestartReason;

/// The name of the state file of a reform that is under way.
const REFORM_FILE: &str = "reform.json";

/// How often a node whose consensus group has no leader asks the other nodes for the generation of their
/// group.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// How often a node whose consensus group has a leader asks.
const SLOW_POLL_INTERVAL: Duration = Duration::from_secs(2);

/// A reform that this node has begun and not finished.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct PendingReform {
    pub(crate) state: ClusterState,
    #[serde(default)]
    pub(crate) actor: Option<Actor>,
}

/// The only part of the file that every version of trine can read: the feature level.
#[derive(Deserialize)]
struct PendingReformLevel {
    state: StateLevel,
}

#[derive(Deserialize)]
struct StateLevel {
    #[serde(default)]
    level: FeatureLevel,
}

/// Reads the reform that is under way from disk, if there is one.
pub(crate) fn pending_reform(disk: &dyn Disk) -> Result<Option<PendingReform>, AgentError> {
    let Some(text) = disk.read(REFORM_FILE)? else { return Ok(None) };
    let corrupt = |e: serde_json::Error| AgentError::Corrupt { name: REFORM_FILE, why: e.to_string() };
    let PendingReformLevel { state: StateLevel { level } } =
        serde_json::from_slice(&text).map_err(corrupt)?;
    if !level.is_known() {
        let known = FeatureLevel::NEWEST.0;
        return Err(AgentError::NewerFormat { name: REFORM_FILE, found: level.0, known });
    }
    serde_json::from_slice(&text).map(Some).map_err(corrupt)
}

/// Prepares the disk for the restart: removes the files of the old consensus group, and saves what the next
/// start needs.
///
/// # Errors
/// The disk fails.
pub fn prepare_restart(disk: &dyn Disk, restart: &RestartReason) -> Result<(), AgentError> {
    if let RestartReason::Reform { state, actor } = restart {
        let text = serde_json::to_vec(&PendingReform { state: (**state).clone(), actor: actor.clone() })
            .map_err(|e| AgentError::Corrupt { name: REFORM_FILE, why: e.to_string() })?;
        disk.write(REFORM_FILE, &text)?;
    }
    if let RestartReason::Superseded = restart {
        archive_events(disk)?;
    }
    for file in trine_consensus::CONSENSUS_FILES {
        disk.remove(file)?;
    }
    Ok(())
}

/// Proposes the reformed state until consensus has applied it.
pub(crate) async fn complete_reform(node: Arc<Failover>, disk: Arc<dyn Disk>, pending_reform: PendingReform) {
    let mut states = node.consensus.state();
    loop {
        let state = states.borrow_and_update().clone();
        if state.generation > pending_reform.state.generation {
            // The first command of a group can't say who asked, because the group has no feature level yet.
            let text =
                format!("epoch {} began without a majority of the voters at this request", state.epoch);
            let (kind, evidence) = (EventKind::Notification, Evidence::new());
            let _ = node.propose_as(pending_reform.actor, Change::RecordEvent { kind, text, evidence }).await;
            break;
        }
        if !state.members.is_empty() {
            tracing::warn!("the other nodes are back, and this node has joined them: the reform ends");
            break;
        }
        if node.consensus.leader().borrow().as_ref() == Some(node.me()) {
            let _ = node.propose(Change::Reform { state: Box::new(pending_reform.state.clone()) }).await;
        }
        let _ = tokio::time::timeout(Duration::from_millis(200), states.changed()).await;
    }
    if let Err(error) = disk.remove(REFORM_FILE) {
        tracing::error!(%error, "the reform is done, but its state file can't be removed: remove it by hand");
    }
}

/// Asks the other nodes for the generation of their consensus group, and restarts the agent when another node
/// belongs to a newer group. Also compares the incarnations and the groups.
pub(crate) async fn run_peer_checks(node: Arc<Failover>) {
    let mut incarnations = IncarnationCheck::default();
    loop {
        for member in node.config().other_members() {
            let began = node.clock.now();
            let answer: Result<u64, _> = node
                .peers
                .call(&member.name, "cluster/generation", &(), node.clock.patient(POLL_INTERVAL))
                .await;
            if answer.is_ok() {
                let duration = node.clock.now().since(began);
                node.metrics.probe_peer_seconds.with([member.name.as_str()]).observe(duration);
            }
            // A refusal is an answer, too.
            let silent = answer.as_ref().err().filter(|error| error.refusal().is_none());
            let error = silent.map(|error| format!("its agent gets no answer: {}", error_chain(error)));
            let error = match &answer {
                Err(e) if e.is_other_protocol() => incarnations.compare(&node, &member.name).await.or(error),
                _ => error,
            };
            node.investigation.record_call(&member.name, error);
            let Ok(theirs) = answer else {
                node.investigation.record_group_problem(&member.name, None);
                continue;
            };
            second_group::compare_group(&node, &member.name).await;
            // One state for both questions. A node that joins meanwhile would otherwise take the new group
            // for an old one, and delete the vote that this group needs for its majority.
            let state = node.state();
            let own = state.generation;
            if theirs > own && !state.members.is_empty() {
                tracing::warn!(
                    node = %member.name, theirs, own,
                    "an operator has reformed the cluster without this node: this node joins the new \
                     consensus group"
                );
                node.restart.send_replace(Some(RestartReason::Superseded));
            }
        }
        readmit(&node).await;
        votes::remove_stranger(&node).await;
        let led = node.consensus.leader().borrow().is_some();
        tokio::time::sleep(if led { SLOW_POLL_INTERVAL } else { POLL_INTERVAL }).await;
    }
}

/// Gives this node its vote back after it has joined a reformed group.
async fn readmit(node: &Failover) {
    let state = node.state();
    let without_vote = state.members.get(node.me()).is_some_and(|m| !m.voter);
    if without_vote && node.config().me.voter && !state.specifies_members() {
        let _ = node.propose(Change::Readmit { node: node.me().clone() }).await;
    }
}
