//! The life of one replica that the autoscaling has made.

use std::fmt;
use std::time::Duration;

use trine_protocol::{Moment, NodeName};

use crate::ScalingPolicy;

/// The beginning of the name of each replica that the autoscaling makes.
pub const MANAGED_PREFIX: &str = "auto-";

/// After this time without a report, a replica counts as lost. Its process restarts faster.
const LOST_AFTER: Duration = Duration::from_secs(60);

/// A replica that has reported for this long works. Its loss says nothing about the next one.
const PROVEN_AFTER: Duration = Duration::from_secs(600);

/// The shortest drain. Within this time, each node has heard that the replica drains, or has stopped using
/// the replica because of its silence.
const MIN_DRAIN: Duration = Duration::from_secs(4);

/// Whether the autoscaling has made the replica with this name. The name alone decides, so that no loss of a
/// node's memory can make the autoscaling remove another replica, or forget one that reports.
#[must_use]
pub fn is_managed(name: &NodeName) -> bool {
    name.as_str().starts_with(MANAGED_PREFIX)
}

/// What a replica that reports is doing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ObservedPhase {
    /// The replica has not served yet.
    Starting,
    /// The replica gets new sessions.
    Serving,
    /// The replica gets no new sessions now. A replacement would read the same store, so the replica stays.
    Stale,
    /// The replica stops soon.
    Draining,
    /// The replica follows a series that the cluster has left, and can never serve again.
    Obsolete,
}

/// Why a replica is removed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RemovalReason {
    /// The replica has drained.
    Drained,
    /// The replica still has sessions at the end of its drain.
    DrainTimeout,
    /// The hook that should start the replica has failed. It may have done a part of its work.
    StartFailed,
    /// The replica has not reported in time.
    NeverReported,
    /// The replica no longer reports.
    Lost,
    /// See [`ObservedPhase::Obsolete`].
    Obsolete,
}

impl fmt::Display for RemovalReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Drained => "it has drained",
            Self::DrainTimeout => "its time to drain is over",
            Self::StartFailed => "the hook `up` has failed",
            Self::NeverReported => "it has never reported",
            Self::Lost => "it no longer reports",
            Self::Obsolete => "it follows an earlier series of the store",
        })
    }
}

/// A replica that the autoscaling has made, and that may still exist.
#[derive(Debug, Default)]
pub(crate) struct ManagedReplica {
    /// When this node first heard of the replica.
    pub(crate) known_since: Moment,
    /// The first sign of life that this node knows of.
    first_heard_at: Option<Moment>,
    /// The latest sign of life. `None`: the replica has never reported.
    pub(crate) heard_at: Option<Moment>,
    /// Whether consensus knows that the replica has reported.
    pub(crate) is_confirmed: bool,
    /// The phase and the number of sessions. `None`: the replica does not report now.
    pub(crate) report: Option<(ObservedPhase, u32)>,
    /// Since when the replica is on its way out.
    pub(crate) leaving_since: Option<Moment>,
    /// Since when the replica says that it drains.
    pub(crate) draining_since: Option<Moment>,
    pub(crate) has_start_failed: bool,
    /// Why the last removal failed, and when the next one may be tried.
    pub(crate) failed_removal: Option<(String, Moment)>,
}

impl ManagedReplica {
    pub(crate) fn new(now: Moment) -> Self {
        Self { known_since: now, ..Self::default() }
    }

    /// Takes in a sign of life.
    pub(crate) fn hear(&mut self, now: Moment) {
        self.first_heard_at.get_or_insert(now);
        self.heard_at = Some(now);
    }

    /// Whether the replica has reported for a long time.
    pub(crate) fn is_proven(&self) -> bool {
        self.first_heard_at.zip(self.heard_at).is_some_and(|(first, last)| last.since(first) >= PROVEN_AFTER)
    }

    /// Whether the replica serves, or is expected to.
    pub(crate) fn is_staying(&self) -> bool {
        self.leaving_since.is_none()
    }

    /// Why the replica must be removed now, if it must.
    pub(crate) fn removal(&self, now: Moment, policy: &ScalingPolicy) -> Option<RemovalReason> {
        let lasts = |since: Option<Moment>, time: Duration| since.is_some_and(|at| now.since(at) >= time);
        if self.failed_removal.as_ref().is_some_and(|(_, retry_at)| now < *retry_at) {
            return None;
        }
        match self.report {
            Some((ObservedPhase::Obsolete, _)) => Some(RemovalReason::Obsolete),
            Some((_, 0)) if lasts(self.draining_since, MIN_DRAIN) => Some(RemovalReason::Drained),
            Some(_) => lasts(self.leaving_since, policy.drain_timeout.max(2 * MIN_DRAIN))
                .then_some(RemovalReason::DrainTimeout),
            None if self.draining_since.is_some() => Some(RemovalReason::Drained),
            None if self.has_start_failed => Some(RemovalReason::StartFailed),
            None if self.heard_at.is_some() => {
                lasts(self.heard_at, LOST_AFTER.min(policy.start_timeout)).then_some(RemovalReason::Lost)
            }
            None => {
                lasts(Some(self.known_since), policy.start_timeout).then_some(RemovalReason::NeverReported)
            }
        }
    }
}
