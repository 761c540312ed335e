//! How long the cluster waits before it takes a slow node for a failed one. An overloaded server is still a
//! server, and its load would follow a failover to the next node.
//!
//! # Invariants
//! Patience only delays decisions. No lease is longer than [`longest_lease`], for which a voter waits if it
//! has lost its memory.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use crate::report::{CopyState, DatabaseState, NodeReport, ServiceReport};
use crate::{ClusterSettings, ClusterState, Moment, NodeName};

/// No limit grows by more than this factor.
const MAX_FACTOR: u32 = 16;

/// A long lease says that the nodes pause, or are far apart. It makes the limits grow by at most this factor.
const MAX_TIMING_FACTOR: u64 = 4;

/// A primary that no better node could replace gets this many times its limit. A restart may then help.
const LAST_RESORT_FACTOR: u32 = 8;

/// No lease grows beyond this length by itself.
const MAX_GROWN_LEASE: Duration = Duration::from_secs(8);

/// A lease lasts this many times as long as its renewals are late. A primary is suspected after 0.6 leases,
/// so the next renewal may be three times as late as the worst one before.
const LEASE_MARGIN: u32 = 6;

/// Under a CPU limit below one core, a lease lasts until the node has had this much CPU time.
const LEASE_CPU_TIME: Duration = Duration::from_secs(1);

/// How long a late renewal keeps the lease long.
const LATENESS_MEMORY: Duration = Duration::from_secs(10);

/// The factor by which the time limits on the database and on other nodes are longer than usual.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Patience(u32);

impl Default for Patience {
    fn default() -> Self {
        Self(1)
    }
}

impl Patience {
    /// Returns the patience of the node `me`. It follows the timing, the strain of `me`, that of the primary,
    /// and that which all other nodes share. Each failover under strain has doubled it.
    #[must_use]
    pub fn of(state: &ClusterState, me: &NodeName, services: &BTreeMap<NodeName, ServiceReport>) -> Self {
        let timing = (state.settings.lease_ms / 1000).min(MAX_TIMING_FACTOR);
        let strain = Self::under_load(me, services).0;
        let of_primary = state.primary().and_then(|primary| services.get(primary)).map_or(1, |s| s.strain);
        Self::times(strain.max(of_primary).max(u32::try_from(timing).unwrap_or(1)))
    }

    /// Like [`Self::of`], for a limit that follows the timing by itself.
    pub(crate) fn under_load(node: &NodeName, services: &BTreeMap<NodeName, ServiceReport>) -> Self {
        let shared = services.iter().filter(|(name, _)| *name != node).map(|(_, s)| s.strain).min();
        let strain = services.get(node).map(|own| own.strain).max(shared).unwrap_or(1);
        Self::times(Self::times(strain).0 * Self::after_failovers(services).0)
    }

    /// Returns the part of the patience that the failovers under strain have caused.
    #[must_use]
    pub fn after_failovers(services: &BTreeMap<NodeName, ServiceReport>) -> Self {
        let failovers = services.values().map(|s| s.strained_failovers).fold(0, u32::saturating_add);
        Self::times(2_u32.saturating_pow(failovers))
    }

    fn times(factor: u32) -> Self {
        Self(factor.clamp(1, MAX_FACTOR))
    }

    /// Returns the patience with a step that has run out of time `failures` times in a row.
    #[must_use]
    pub fn after_retries(self, failures: u32) -> Self {
        Self::times(self.0.saturating_mul(2_u32.saturating_pow(failures)))
    }

    /// Returns the factor.
    #[must_use]
    pub fn factor(self) -> u32 {
        self.0
    }

    /// Returns the time limit that is `usual` on a healthy cluster with the default timing.
    #[must_use]
    pub fn limit(self, usual: Duration) -> Duration {
        usual.saturating_mul(self.0)
    }

    /// Returns `true` if the primary `me` should give up its epoch, because it has `waited` for its database
    /// or disk. `others` are the reports of the nodes. `None`: they are not known.
    #[must_use]
    pub fn gives_up<'a>(
        self,
        state: &ClusterState,
        me: &NodeName,
        (waited, usual): (Duration, Duration),
        others: Option<impl Iterator<Item = (&'a NodeName, &'a NodeReport, Option<&'a ServiceReport>)>>,
    ) -> bool {
        let may_lead = |n: &NodeName| n != me && state.members.get(n).is_some_and(|m| m.priority > 0);
        let is_better = |(name, report, service): (&NodeName, &NodeReport, Option<&ServiceReport>)| {
            may_lead(name)
                && report.data == CopyState::Complete
                && matches!(report.database, DatabaseState::Following { .. } | DatabaseState::Sealed)
                && service.is_none_or(|s| s.fault.is_none() && !s.has_slow_disk)
        };
        let has_better = others.map_or(state.members.keys().any(may_lead), |mut all| all.any(is_better));
        waited >= self.limit(usual) * if has_better { 1 } else { LAST_RESORT_FACTOR }
    }
}

/// Returns the longest lease that a primary may ask for under these settings.
#[must_use]
pub fn longest_lease(settings: &ClusterSettings) -> Duration {
    Duration::from_millis(settings.lease_ms).max(MAX_GROWN_LEASE)
}

/// Chooses a lease that the primary can keep, from how late its renewals have been.
#[derive(Debug, Default)]
pub struct LeaseChoice {
    /// The recent delays that no later one has reached, so the worst is first.
    delays: VecDeque<(Moment, Duration)>,
    strain: Patience,
    /// The length that the CPU limit calls for.
    floor: Duration,
}

impl LeaseChoice {
    /// Sets the primary's strain, by which the margin grows. If load delays the renewals at all, the next
    /// delay may be many times as long. Renewals with real-time priority stay in time, and their lease short.
    pub fn set_strain(&mut self, strain: u32) {
        self.strain = Patience::times(strain);
    }

    /// Sets the primary's CPU limit, and returns whether that changes anything. The kernel stops the
    /// heartbeat together with a database that has used up their quota, so sudden load gives no warning by
    /// late renewals.
    pub fn set_cpu_limit(&mut self, millicores: Option<u32>) -> bool {
        let small = millicores.filter(|millicores| *millicores < 1000);
        let floor = small.map_or(Duration::ZERO, |millicores| LEASE_CPU_TIME * 1000 / millicores.max(1));
        std::mem::replace(&mut self.floor, floor) != floor
    }

    /// Records by how much the lease was renewed later than a heartbeat after the renewal before.
    pub fn record(&mut self, now: Moment, late: Duration) {
        self.delays.retain(|(at, before)| *before > late && now.since(*at) < LATENESS_MEMORY);
        self.delays.push_back((now, late));
    }

    /// Returns the length to ask for. It doubles, because the voters write each new length to their disks.
    #[must_use]
    pub fn length(&self, settings: &ClusterSettings, least: Patience) -> Duration {
        let needed =
            self.delays.front().map_or(Duration::ZERO, |(_, late)| self.strain.limit(*late) * LEASE_MARGIN);
        let usual = Duration::from_millis(settings.lease_ms);
        let mut lengths = (0..u32::BITS).map(|n| least.limit(usual).saturating_mul(1 << n));
        lengths
            .find(|length| *length >= needed.max(self.floor))
            .unwrap_or(Duration::MAX)
            .min(longest_lease(settings))
    }
}
