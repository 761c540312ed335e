//! Why a disruption is not admitted.

use crate::{NodeName, PlannedOperation};

/// The reason for which [`admit`](crate::admit) refuses. Its text is for people.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Obstacle {
    /// A person has paused automatic repair.
    #[error("the cluster is paused: run `trine resume`")]
    Paused,
    /// The cluster is cautious, for this reason.
    #[error("the cluster is cautious ({0}): wait until it is well, or run `trine resume`")]
    Cautious(String),
    /// Another operation goes first.
    #[error("{0}")]
    UnderWay(PlannedOperation),
    /// No epoch is open, or the open one is ending.
    #[error("the primary changes")]
    PrimaryChanges,
    /// The sync rule is not the one that the controller wants.
    #[error("the sync rule changes")]
    RuleChanges,
    /// Commits or the lease need the first node until the second one is back.
    #[error("{0} can't be spared: {1} has to stream first")]
    LastCopy(NodeName, NodeName),
    /// Commits wait for so many standbys that they always need this node.
    #[error("{0} can't be spared: commits need it while sync.acks is {1}")]
    AlwaysNeeded(NodeName, usize),
    /// A copy is given up for good only while all others are sound, and this one is not.
    #[error("{0} has to be well and have a complete copy first")]
    Unsound(NodeName),
    /// This other node is slow as well, so a new part would not help.
    #[error("{0} is slow too")]
    SlowToo(NodeName),
    /// The copy of this node is the primary's.
    #[error("{0} is the primary; switch over first")]
    IsPrimary(NodeName),
    /// A person sees to this node.
    #[error("a person removes or replaces {0}")]
    Leaving(NodeName),
    /// The zone of this node is avoided.
    #[error("the zone of {0} is avoided")]
    Avoided(NodeName),
}
