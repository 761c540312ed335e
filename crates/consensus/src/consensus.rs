//! The interface of consensus for the rest of the agent.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use tokio::sync::watch;
use trine_protocol::{ApplyOutcome, ClusterState, Command, NodeName};
use trine_transport::CallRefused;

use crate::errors::ConsensusError;
use crate::types::{ConsensusStatus, Membership};

/// A small state that is replicated to every voter.
#[async_trait]
pub trait Consensus: Send + Sync + fmt::Debug + 'static {
    /// Commits a command and returns its outcome. If another node is the leader, the command is forwarded to
    /// that node, and sent again if the leader changes meanwhile.
    ///
    /// So a command may be applied twice. Each command must contain its own condition, and a refusal after a
    /// change of the leader may mean that the command was applied before.
    ///
    /// When this method returns, [`Consensus::state`] of this node contains the change, unless this node lags
    /// by more than a quarter of a second.
    ///
    /// # Errors
    /// [`ConsensusError::NoLeader`] (not done), [`ConsensusError::Unknown`] (possibly done),
    /// [`ConsensusError::Stopped`].
    async fn propose(&self, command: Command, within: Duration) -> Result<ApplyOutcome, ConsensusError>;

    /// Returns the state, including everything that was committed on any node before the call.
    ///
    /// # Errors
    /// The same as for [`Consensus::propose`].
    async fn read(&self, within: Duration) -> Result<Arc<ClusterState>, ConsensusError>;

    /// Removes a node's vote and its membership. It is not an error if the node has neither.
    ///
    /// # Errors
    /// The same as for [`Consensus::propose`], and [`ConsensusError::Members`] for the last voter.
    async fn remove_voter(&self, name: &NodeName, within: Duration) -> Result<(), ConsensusError>;

    /// Returns the state as far as it is applied on this node. Receivers see each change at once. After a
    /// restart the state may be older than before the restart, until this node hears from the leader.
    ///
    /// The channel stays open if consensus stops. [`Consensus::membership`] says that it has stopped.
    fn state(&self) -> watch::Receiver<Arc<ClusterState>>;

    /// Returns the leader's node as far as this node knows. A leader that has lost its majority sees `None`.
    fn leader(&self) -> watch::Receiver<Option<NodeName>>;

    /// Returns this node's role in the group.
    fn membership(&self) -> watch::Receiver<Membership>;

    /// Returns `true` if this node is the leader.
    fn is_leader(&self) -> bool;

    /// Returns the present status of consensus. The call is cheap.
    fn status(&self) -> ConsensusStatus;

    /// Answers a call of another node whose method begins with `consensus/`.
    ///
    /// # Errors
    /// The reason that the caller receives.
    async fn handle_call(&self, from: &NodeName, method: &str, body: Bytes) -> Result<Bytes, CallRefused>;

    /// Stops consensus on this node and closes the log.
    async fn shutdown(&self);
}
