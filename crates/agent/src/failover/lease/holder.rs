//! Holds the lease of a primary: asks the voters to renew it, and moves the deadline of the guard and of the
//! endpoints.

use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep_until};
use trine_protocol::{
    Epoch, EventKind, Evidence, Goal, Grant, Lease, LeaseChoice, Moment, NodeName, Patience, Position,
    lease_for_holder,
};

use crate::failover::Failover;
use crate::shared::FenceReason;

/// A request to a voter: renew the lease of `epoch`.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct RenewRequest {
    pub(crate) epoch: Epoch,
    pub(crate) lease: Duration,
    /// The primary's strain. Under load, it may know no controller to report to, but a majority gets its
    /// renewals for as long as it leads.
    #[serde(default)]
    pub(crate) strain: u32,
    /// The primary's floor.
    #[serde(default)]
    pub(crate) acknowledged: Position,
}

/// The maximum number of renewals under way to one voter. It keeps requests to a slow voter from piling up.
const MAX_PENDING_REQUESTS: usize = 4;

/// The requests to one voter.
#[derive(Default)]
struct Requests {
    pending: usize,
    /// The grown length that the voter has granted, and so has on its disk.
    granted: Duration,
    is_growing: bool,
}

impl Requests {
    /// The lengths to ask for now. A new length waits for the voter's disk, so the old one is renewed
    /// meanwhile.
    fn next(&mut self, usual: Duration, wanted: Duration) -> Vec<(Duration, bool)> {
        self.granted = self.granted.min(wanted).max(usual);
        let renews = self.pending < MAX_PENDING_REQUESTS;
        let grows = !self.is_growing && wanted > self.granted;
        self.pending += usize::from(renews);
        self.is_growing |= grows;
        renews.then_some((self.granted, false)).into_iter().chain(grows.then_some((wanted, true))).collect()
    }
}

/// Renews the lease whenever this node leads.
pub(crate) async fn run_lease_renewal(node: Arc<Failover>) {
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
fn has_given_up(node: &Failover, epoch: Epoch) -> bool {
    let reconciler = node.reconciler.borrow();
    let has_failed = reconciler.failed.as_ref().is_some_and(|(e, _)| *e == epoch);
    has_failed || (reconciler.stepped_down == Some(epoch) && node.serving.epoch() != Some(epoch))
}

async fn renew_epoch(node: &Arc<Failover>, epoch: Epoch) {
    let state = node.state();
    let usual = Duration::from_millis(state.settings.lease_ms);
    let mut voters: BTreeMap<NodeName, Requests> =
        state.voters().map(|voter| (voter.clone(), Requests::default())).collect();
    let mut lease = Lease::new(epoch, state.majority());
    let period = Duration::from_millis(state.settings.heartbeat_ms);
    let (mut choice, mut longest) = (LeaseChoice::default(), usual);
    let mut usual_lease = lease.clone();
    let mut beat = pin!(sleep_until(Instant::now()));
    let mut answers = FuturesUnordered::new();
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
                if late > usual / 4 {
                    node.task_metrics.late_heartbeats.increment();
                    tracing::warn!(?late, "the heartbeat is late: the agent did not run for a while (busy \
                        machine or paused process)");
                }
                let services = node.services();
                choice.set_strain(services.get(node.me()).map_or(1, |own| own.strain));
                let millicores = node.strain.cpu_limit();
                let has_new_limit = choice.set_cpu_limit(millicores);
                let wanted = choice.length(&state.settings, Patience::after_failovers(&services));
                if has_new_limit {
                    tracing::info!(millicores, lease = ?wanted, "the lease follows the CPU limit");
                    longest = wanted;
                }
                if wanted > longest {
                    announce_growth(node, wanted, std::mem::replace(&mut longest, wanted) == usual);
                }
                for (voter, requests) in &mut voters {
                    for (length, grows) in requests.next(usual, wanted) {
                        // All requests of one heartbeat have the same send time, so that only one of the
                        // answers moves the deadline.
                        let answer = request_renewal(node.clone(), voter.clone(), epoch, length, now);
                        answers.push(async move { (answer.await, length, grows) });
                    }
                }
            }
            Some(((voter, sent, answer), length, grows)) = answers.next() => {
                let requests = voters.entry(voter.clone()).or_default();
                requests.pending = requests.pending.saturating_sub(usize::from(!grows));
                requests.is_growing &= !grows;
                if answer.is_some() {
                    node.task_metrics.record_renewal(&voter, node.clock.now().since(sent));
                }
                match answer {
                    Some(Grant::Granted) => {
                        requests.granted = requests.granted.max(length);
                        lease.granted(&voter, sent, length);
                        // The grants of a majority, whatever their lengths, show how late the renewals are.
                        let before = usual_lease.until();
                        usual_lease.granted(&voter, sent, usual);
                        if let Some(before) = before.filter(|before| Some(*before) != usual_lease.until()) {
                            let (now, due) = (node.clock.now(), before + period);
                            choice.record(now, (now + lease_for_holder(usual)).since(due));
                        }
                    }
                    Some(Grant::Refused { promised }) => {
                        tracing::info!(%voter, %promised, %epoch, "the lease is refused: a newer epoch is \
                            promised");
                        // Consensus may not reach this node, and its clock may have stood still with its
                        // machine.
                        if node.reconciler.borrow().leading == Some(epoch) {
                            let why = format!("{voter} has promised epoch {promised}");
                            super::fence::fence(node, epoch, FenceReason::Epoch, &why);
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

/// Tells people that a failover takes longer for now. One event for an epoch is enough.
fn announce_growth(node: &Arc<Failover>, lease: Duration, is_first: bool) {
    tracing::warn!(?lease, "renewals are late: the lease grows until they are in time again");
    if is_first {
        let text = format!(
            "{} can't renew its lease in time, because of load or the network. While this lasts, the lease \
             is longer, and so is a failover",
            node.me()
        );
        node.spawn_record_event(EventKind::Notification, text, Evidence::new());
    }
}

async fn request_renewal(
    node: Arc<Failover>,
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
    let (strain, acknowledged) = (node.strain.report(sent).strain, node.floor.get(&node.state()));
    let request = RenewRequest { epoch, lease, strain, acknowledged };
    let answer = node.peers.call(&voter, "lease/renew", &request, lease / 2).await;
    if let Err(error) = &answer {
        tracing::debug!(%voter, %error, "no answer to a lease renewal");
    }
    (voter, sent, answer.ok())
}
