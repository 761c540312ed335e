//! Holds the lease of a primary: asks the voters to renew it, and moves the deadline of the guard and of the
//! endpoints.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep_until};
use trine_protocol::{Epoch, Goal, Grant, Lease, Moment, NodeName};

use crate::node::{FenceReason, Node};

/// A request to a voter: renew the lease of `epoch`.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct RenewRequest {
    pub(crate) epoch: Epoch,
    pub(crate) lease: Duration,
}

/// The maximum number of renewals under way to one voter. It keeps requests to a slow voter from piling up.
const MAX_PENDING_REQUESTS: usize = 4;

/// Renews the lease whenever this node leads.
pub(crate) async fn run_lease_renewal(node: Arc<Node>) {
    let mut state = node.consensus.state();
    loop {
        let Goal::Lead { epoch, .. } = node.goal() else {
            let _ = state.changed().await;
            continue;
        };
        if has_given_up(&node, epoch) {
            let _ = state.changed().await;
            continue;
        }
        renew_epoch(&node, epoch).await;
    }
}

/// Whether this node has given up `epoch` and must not renew its lease.
///
/// A node that steps down renews the lease until its database has stopped. Without the lease, the guard would
/// kill the database during its clean stop.
fn has_given_up(node: &Node, epoch: Epoch) -> bool {
    let reconciler = node.reconciler.borrow();
    let has_failed = reconciler.failed.as_ref().is_some_and(|(e, _)| *e == epoch);
    has_failed || (reconciler.stepped_down == Some(epoch) && node.serving.epoch() != Some(epoch))
}

async fn renew_epoch(node: &Arc<Node>, epoch: Epoch) {
    let state = node.state();
    let length = Duration::from_millis(state.settings.lease_ms);
    let voters: Vec<NodeName> = state.voters().cloned().collect();
    let mut lease = Lease::new(epoch, state.majority(), length);
    let period = Duration::from_millis(state.settings.heartbeat_ms);
    let mut beat = pin!(sleep_until(Instant::now()));
    let mut answers = FuturesUnordered::new();
    let mut pending: std::collections::BTreeMap<NodeName, usize> = std::collections::BTreeMap::new();
    let mut states = node.consensus.state();
    node.lease.send_replace(None);
    // The deadline that the guard and the endpoints have. Most answers do not change it.
    let mut announced: Option<Moment> = None;
    let mut last = node.clock.now();
    loop {
        tokio::select! {
            () = &mut beat => {
                beat.as_mut().reset(node.ticks.next(period));
                let now = node.clock.now();
                let late = now.since(last).saturating_sub(period);
                last = now;
                if late > length / 4 {
                    node.task_metrics.late_heartbeats.increment();
                    tracing::warn!(?late, "the heartbeat is late: the agent did not run for a while (busy \
                        machine or paused process)");
                }
                for voter in &voters {
                    let count = pending.entry(voter.clone()).or_default();
                    if *count < MAX_PENDING_REQUESTS {
                        *count += 1;
                        // All requests of one heartbeat have the same send time, so that only one of the
                        // answers moves the deadline.
                        answers.push(request_renewal(node.clone(), voter.clone(), epoch, length, now));
                    }
                }
            }
            Some((voter, sent, answer)) = answers.next() => {
                if let Some(count) = pending.get_mut(&voter) {
                    *count = count.saturating_sub(1);
                }
                if answer.is_some() {
                    node.task_metrics.record_renewal(&voter, node.clock.now().since(sent));
                }
                match answer {
                    Some(Grant::Granted) => lease.granted(&voter, sent),
                    Some(Grant::Refused { promised }) => {
                        tracing::info!(%voter, %promised, %epoch, "the lease is refused: a newer epoch is \
                            promised");
                        // Consensus may not reach this node, and its clock may have stood still with its
                        // machine.
                        if node.reconciler.borrow().leading == Some(epoch) {
                            let why = format!("{voter} has promised epoch {promised}");
                            super::fence(node, epoch, FenceReason::Epoch, &why);
                        }
                    }
                    Some(Grant::Released) => {
                        tracing::debug!(%voter, %epoch, "the lease is not renewed: it is released");
                    }
                    Some(Grant::Forgotten) => {
                        tracing::info!(%voter, %epoch, "the lease is not renewed: the voter does not know \
                            its promise yet and asks consensus");
                    }
                    None => {}
                }
                let limit = |until: Moment| node.claim.as_ref().map_or(until, |c| until.min(c.deadline()));
                if let Some(until) = lease.until().map(limit).filter(|u| announced != Some(*u)) {
                    let left = announced.replace(until).map(|last| node.clock.now().until(last));
                    if let Some(left) = left {
                        node.task_metrics.lease_left.observe(left);
                    }
                    tracing::trace!(left = left.map(|left| left.as_secs_f64()), "the lease is renewed");
                    // Tell the guard first: its deadline must never be earlier than that of the endpoints.
                    if node.serving.epoch() == Some(epoch) {
                        node.fencing.extend_deadline(until);
                        node.serving.extend(epoch, until);
                    }
                    node.lease.send_replace(Some((epoch, until)));
                }
            }
            changed = states.changed() => {
                if changed.is_err() {
                    return;
                }
            }
        }
        if !matches!(node.goal(), Goal::Lead { epoch: e, .. } if e == epoch) || has_given_up(node, epoch) {
            node.lease.send_replace(None);
            return;
        }
    }
}

async fn request_renewal(
    node: Arc<Node>,
    voter: NodeName,
    epoch: Epoch,
    lease: Duration,
    sent: Moment,
) -> (NodeName, Moment, Option<Grant>) {
    if voter == *node.me() {
        let grant = node.voter.renew(&voter, epoch, lease).await;
        if let Err(error) = &grant {
            tracing::warn!(%epoch, %error, "this node's own voter can't renew the lease");
        }
        return (voter, sent, grant.ok());
    }
    let answer = node.peers.call(&voter, "lease/renew", &RenewRequest { epoch, lease }, lease / 2).await;
    if let Err(error) = &answer {
        tracing::debug!(%voter, %error, "no answer to a lease renewal");
    }
    (voter, sent, answer.ok())
}
