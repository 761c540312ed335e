//! Decides when replicas are added and removed.

use std::collections::BTreeMap;
use std::time::Duration;

use trine_protocol::{Moment, NodeName};

use crate::early_losses::EarlyLosses;
use crate::load::LoadWindow;
use crate::managed::ManagedReplica;
use crate::{ObservedPhase, ReaderLoad, RemovalReason, ScalingPolicy, is_managed};

/// A replica is removed only if the metric stays below this share of the target without the replica.
/// Otherwise a load near the target would add and remove the same replica for ever.
const SCALE_IN_MARGIN: f64 = 0.9;

/// The first pause after a replica has not started. Each further pause is twice as long, up to the second.
const START_BACKOFF: (Duration, Duration) = (Duration::from_secs(10), Duration::from_secs(600));

/// The pause after a removal has failed.
const REMOVAL_RETRY: Duration = Duration::from_secs(30);

/// How long a replica may go on reporting after its removal. Then it is removed again.
const SHUTDOWN_TIME: Duration = Duration::from_secs(600);

/// How many replicas are remembered because of their reports alone. A report can have any name.
const MAX_MANAGED: usize = 64;

/// A replica that reports to this node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ObservedReplica {
    /// The replica's name.
    pub name: NodeName,
    /// What the replica is doing.
    pub phase: ObservedPhase,
    /// The number of its sessions.
    pub connections: u32,
}

/// What consensus knows about a replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ScalingRecord {
    /// The hook `up` is about to run.
    Requested,
    /// The replica has reported.
    Started,
    /// The hook `down` has succeeded.
    Removed,
}

/// What the leader of consensus does next.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ScalingAction {
    /// For this number of new replicas: record [`ScalingRecord::Requested`], then run the hook `up`.
    Add(usize),
    /// Record [`ScalingRecord::Started`].
    Confirm(NodeName),
    /// Call [`Autoscaler::drain`].
    Drain(NodeName),
    /// Run the hook `down`, then record [`ScalingRecord::Removed`].
    Remove(NodeName, RemovalReason),
}

/// What one node knows about the replicas and their load.
#[derive(Debug)]
pub struct Autoscaler {
    policy: ScalingPolicy,
    load: LoadWindow,
    managed: BTreeMap<NodeName, ManagedReplica>,
    /// The phases of the replicas that people have made, except those that leave.
    others: Vec<ObservedPhase>,
    /// The replicas that were removed a short time ago, and when.
    removed: BTreeMap<NodeName, Moment>,
    last_scale_out: Option<Moment>,
    last_change: Option<Moment>,
    failed_start: Option<FailedStart>,
    early_losses: EarlyLosses,
}

/// The latest replica that has not started.
#[derive(Debug)]
struct FailedStart {
    why: String,
    at: Moment,
    pause: Duration,
}

impl Autoscaler {
    /// Creates an autoscaler that knows no replica.
    #[must_use]
    pub fn new(policy: ScalingPolicy) -> Self {
        Self {
            policy,
            load: LoadWindow::default(),
            managed: BTreeMap::new(),
            others: Vec::new(),
            removed: BTreeMap::new(),
            last_scale_out: None,
            last_change: None,
            failed_start: None,
            early_losses: EarlyLosses::default(),
        }
    }

    /// Decides by another policy from now on. The replicas and the cooldowns stay.
    pub fn set_policy(&mut self, policy: ScalingPolicy) {
        if policy.metric != self.policy.metric || policy.window > self.policy.window {
            self.load = LoadWindow::default();
        }
        self.policy = policy;
    }

    /// Takes in a record of consensus. A record may come twice.
    pub fn apply(&mut self, now: Moment, name: &NodeName, record: ScalingRecord) {
        if !is_managed(name) {
            return;
        }
        self.last_change = Some(now);
        if record == ScalingRecord::Removed {
            // Each node counts, so the next leader goes on with the same pause.
            if let Some(replica) = self.managed.remove(name)
                && replica.removal(now, &self.policy) == Some(RemovalReason::Lost)
                && !replica.is_proven()
            {
                self.early_losses.add(now, replica.known_since);
            }
            self.removed.insert(name.clone(), now);
        } else if !self.removed.contains_key(name) {
            let replica = self.managed.entry(name.clone()).or_insert_with(|| ManagedReplica::new(now));
            if record == ScalingRecord::Requested {
                self.last_scale_out = Some(now);
            } else {
                replica.is_confirmed = true;
                replica.hear(now);
                self.failed_start = None;
            }
        }
    }

    /// Takes in what the node sees now. Call this about once a second. `load` is `None` if it is not known.
    pub fn observe(&mut self, now: Moment, replicas: &[ObservedReplica], load: Option<ReaderLoad>) {
        self.load.add(now, load, self.policy.window);
        self.removed.retain(|_, at| now.since(*at) < SHUTDOWN_TIME);
        self.managed.values_mut().for_each(|replica| replica.report = None);
        self.others.clear();
        for ObservedReplica { name, phase, connections } in replicas {
            let leaves = matches!(phase, ObservedPhase::Draining | ObservedPhase::Obsolete);
            let has_room = self.managed.len() < MAX_MANAGED || self.managed.contains_key(name);
            if !is_managed(name) {
                self.others.extend((!leaves).then_some(*phase));
            } else if !self.removed.contains_key(name) && has_room {
                let replica = self.managed.entry(name.clone()).or_insert_with(|| ManagedReplica::new(now));
                replica.report = Some((*phase, *connections));
                replica.hear(now);
                // A replica that has restarted during its drain must drain again.
                replica.draining_since = leaves.then(|| replica.draining_since.unwrap_or(now));
                replica.leaving_since = replica.leaving_since.or(replica.draining_since);
            }
        }
        if !self.lacks_replicas() {
            self.failed_start = None;
            if self.managed.values().all(ManagedReplica::is_proven) {
                self.early_losses = EarlyLosses::default();
            }
        }
    }

    /// Whether fewer replicas report than the load needs, or than are expected.
    fn lacks_replicas(&self) -> bool {
        !self.awaited().is_empty() || self.desired() > self.staying()
    }

    /// Returns what is to be done next. `is_steady`: the cluster is in no failover, and lacks no node.
    #[must_use]
    pub fn decide(&self, now: Moment, is_steady: bool) -> Option<ScalingAction> {
        let removal = self.managed.iter().find_map(|(name, replica)| {
            Some(ScalingAction::Remove(name.clone(), replica.removal(now, &self.policy)?))
        });
        let is_new = |replica: &ManagedReplica| replica.is_staying() && replica.report.is_some();
        let unconfirmed = self.managed.iter().find(|(_, replica)| is_new(replica) && !replica.is_confirmed);
        removal
            .or_else(|| unconfirmed.map(|(name, _)| ScalingAction::Confirm(name.clone())))
            .or_else(|| self.scale_out(now))
            .or_else(|| self.scale_in(now).filter(|_| is_steady))
    }

    fn scale_out(&self, now: Moment) -> Option<ScalingAction> {
        let has_failed = self.failed_start.as_ref().is_some_and(|failed| now.since(failed.at) < failed.pause);
        if has_failed || self.early_losses.is_pausing(now) {
            return None;
        }
        let is_cool = self.last_scale_out.is_none_or(|at| now.since(at) >= self.policy.scale_out_cooldown);
        let wanted = if is_cool && self.load.is_full() { self.desired() } else { self.policy.min };
        // A replica that leaves has a machine until its removal has succeeded.
        let room = self.policy.max.saturating_sub(self.managed.len() + self.others.len());
        let count = wanted.saturating_sub(self.staying()).min(room);
        (count > 0).then_some(ScalingAction::Add(count))
    }

    fn scale_in(&self, now: Moment) -> Option<ScalingAction> {
        let ScalingPolicy { min, max, target, scale_in, scale_in_cooldown, .. } = self.policy;
        let needed = self.load.needed_replicas(f64::from(target) * SCALE_IN_MARGIN)?.clamp(min, max);
        let is_cool = self.last_change.is_none_or(|at| now.since(at) >= scale_in_cooldown);
        if !scale_in || !is_cool || !self.load.is_full() || !self.managed.values().all(|r| r.is_staying()) {
            return None;
        }
        let phases = self.managed.values().filter_map(|replica| replica.report.map(|(phase, _)| phase));
        let serving =
            phases.chain(self.others.iter().copied()).filter(|p| *p == ObservedPhase::Serving).count();
        // A replica that does not serve goes first. One that serves goes only if enough others serve.
        let candidates = self.managed.iter().filter_map(|(name, replica)| {
            let (phase, connections) = replica.report?;
            Some((phase == ObservedPhase::Serving, connections, name))
        });
        let (serves, _, name) = candidates.min()?;
        let count = if serves { serving } else { self.staying() };
        (count > needed).then(|| ScalingAction::Drain(name.clone()))
    }

    /// Begins the removal of a replica.
    pub fn drain(&mut self, now: Moment, name: &NodeName) {
        if let Some(replica) = self.managed.get_mut(name) {
            replica.leaving_since.get_or_insert(now);
        }
    }

    /// Whether this replica must drain.
    #[must_use]
    pub fn must_drain(&self, name: &NodeName) -> bool {
        self.removed.contains_key(name) || self.managed.get(name).is_some_and(|replica| !replica.is_staying())
    }

    /// Takes in that a replica has not started. The replica is removed, and the next one has to wait.
    pub fn start_failed(&mut self, now: Moment, name: &NodeName, why: String) {
        if let Some(replica) = self.managed.get_mut(name) {
            replica.has_start_failed = true;
            replica.leaving_since.get_or_insert(now);
        }
        let pause = match &self.failed_start {
            // The replicas of one scale-out fail together.
            Some(failed) if now.since(failed.at) < failed.pause => failed.pause,
            Some(failed) => (failed.pause * 2).min(START_BACKOFF.1),
            None => START_BACKOFF.0,
        };
        self.failed_start = Some(FailedStart { why, at: now, pause });
    }

    /// Takes in that the removal of a replica has failed. The removal is tried again later.
    pub fn removal_failed(&mut self, now: Moment, name: &NodeName, why: String) {
        if let Some(replica) = self.managed.get_mut(name) {
            replica.leaving_since.get_or_insert(now);
            replica.failed_removal = Some((why, now + REMOVAL_RETRY));
        }
    }

    /// The number of replicas that serve, or are expected to.
    fn staying(&self) -> usize {
        self.managed.values().filter(|replica| replica.is_staying()).count() + self.others.len()
    }

    /// The number of replicas that the present load needs, within the limits.
    #[must_use]
    pub fn desired(&self) -> usize {
        let needed = self.load.needed_replicas(f64::from(self.policy.target));
        needed.unwrap_or_else(|| self.staying()).clamp(self.policy.min, self.policy.max)
    }

    /// The mean of the metric over the databases that serve reads. `None`: the metric is not known.
    #[must_use]
    pub fn value(&self) -> Option<f64> {
        self.load.value()
    }

    /// The replicas that are expected, but do not report.
    #[must_use]
    pub fn awaited(&self) -> Vec<NodeName> {
        let silent = self.managed.iter().filter(|(_, r)| r.is_staying() && r.report.is_none());
        silent.map(|(name, _)| name.clone()).collect()
    }

    /// Why the number of replicas is not what it should be.
    #[must_use]
    pub fn problem(&self) -> Option<String> {
        let failed_removal =
            || self.managed.values().find_map(|r| Some(r.failed_removal.as_ref()?.0.clone()));
        let is_lost = |r: &ManagedReplica| r.is_staying() && r.report.is_none() && r.heard_at.is_some();
        let lost = || {
            let (name, _) = self.managed.iter().find(|(_, replica)| is_lost(replica))?;
            Some(format!("the read replica {name} no longer reports, and is replaced soon"))
        };
        let early_losses = || self.early_losses.problem().filter(|_| self.lacks_replicas());
        let failed_start = self.failed_start.as_ref().map(|failed| failed.why.clone());
        failed_start.or_else(failed_removal).or_else(early_losses).or_else(lost)
    }
}
