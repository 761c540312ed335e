//! Which commands, calls and files every member of the cluster understands.

use derive_more::Display;
use serde::{Deserialize, Serialize};

/// A level of the commands, calls and files that a version of trine understands. A version knows its own
/// level and all lower levels.
///
/// The cluster has one level, [`ClusterState::level`](crate::ClusterState::level). The controller raises this
/// level once every member runs a version that knows the new level. So a cluster can be upgraded node by
/// node, and every node can go back to the old version until the last node is upgraded. The levels up to
/// [`OLDEST_SUPPORTED`](Self::OLDEST_SUPPORTED) wait only for a majority.
///
/// # Invariants
/// - The cluster's level never falls.
/// - No command is proposed that needs a higher level than the cluster has
///   ([`Command::level`](crate::Command::level)).
/// - A node that does not know the cluster's level takes no part: its agent exits and changes nothing.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, Display,
)]
#[serde(transparent)]
pub struct FeatureLevel(pub u32);

impl FeatureLevel {
    /// Commands name the person who asked for them, and events name the node that they are about. The state
    /// keeps fewer events, and the agents keep older events in a file.
    pub const ACTORS: Self = Self(1);

    /// The state has the cluster's troubles, and what was delivered about them. Alarms of the controller
    /// leave no events of their own.
    pub const TROUBLES: Self = Self(2);

    /// The state has the cluster specification: settings, members and tokens can change.
    pub const SPECIFICATION: Self = Self(3);

    /// Consensus refuses a planned disruption while another one is under way. A cluster can follow a
    /// source.
    pub const OPERATIONS: Self = Self(4);

    /// No agent of this version works beside one that lacks this level. Only the state machine knows the
    /// lower ones, to replay what earlier releases have stored.
    pub const OLDEST_SUPPORTED: Self = Self::OPERATIONS;

    /// The newest level that this version knows.
    pub const NEWEST: Self = Self::OPERATIONS;

    /// Returns `true` if this version knows the level.
    #[must_use]
    pub fn is_known(self) -> bool {
        self <= Self::NEWEST
    }
}
