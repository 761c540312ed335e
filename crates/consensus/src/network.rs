//! The calls of openraft to the other voters. They use the connections between the agents.

use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use openraft::error::{
    Fatal, InstallSnapshotError, RPCError, RaftError, RemoteError, ReplicationClosed, StreamingError,
    Unreachable,
};
use openraft::network::{Backoff, RPCOption, RaftNetwork, RaftNetworkFactory};
use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, InstallSnapshotRequest, InstallSnapshotResponse,
    SnapshotResponse, VoteRequest, VoteResponse,
};
use openraft::{BasicNode, Snapshot};
use serde::Serialize;
use serde::de::DeserializeOwned;
use trine_protocol::NodeName;
use trine_transport::{CallError, Peers};

use crate::held_entries::HeldEntries;
use crate::messages::{APPEND, AppendMessage, SNAPSHOT, SnapshotMessage, VOTE, VoteMessage};
use crate::types::{Types, Vote, next_index};

/// The pause after a failed call to a voter. The voter may be back soon, and a refused connection costs
/// little.
const RETRY_PAUSE: Duration = Duration::from_millis(50);

/// Creates a [`RemoteVoter`] for each voter.
#[derive(Clone, Debug)]
pub(crate) struct PeerNetwork {
    pub(crate) peers: Arc<Peers>,
    pub(crate) own_id: u64,
    pub(crate) held: Arc<HeldEntries>,
}

/// The connection to another voter.
pub(crate) struct RemoteVoter {
    network: PeerNetwork,
    id: u64,
    name: Result<NodeName, trine_protocol::BadNodeName>,
}

impl RaftNetworkFactory<Types> for PeerNetwork {
    type Network = RemoteVoter;

    async fn new_client(&mut self, target: u64, node: &BasicNode) -> RemoteVoter {
        RemoteVoter { network: self.clone(), id: target, name: node.addr.parse() }
    }
}

type RaftRpcError<E = openraft::error::Infallible> = RPCError<u64, BasicNode, RaftError<u64, E>>;

impl RemoteVoter {
    /// Sends a call. Every failure is reported to openraft as "unreachable", so that openraft pauses before
    /// it tries again. After other errors openraft would try again at once.
    async fn call<Q, A>(&self, method: &str, request: &Q, ttl: Duration) -> Result<A, Unreachable>
    where
        Q: Serialize,
        A: DeserializeOwned,
    {
        let name = self.name.as_ref().map_err(Unreachable::new)?;
        // The call gets a little less time than openraft allows, so the call itself times out. A call that
        // openraft drops would tell nothing about the connection.
        let deadline = ttl.mul_f32(0.9);
        self.network
            .peers
            .call(name, method, request, deadline)
            .await
            .map_err(|e: CallError| Unreachable::new(&e))
    }
}

impl RaftNetwork<Types> for RemoteVoter {
    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<Types>,
        option: RPCOption,
    ) -> Result<AppendEntriesResponse<u64>, RaftRpcError> {
        let PeerNetwork { own_id, held, .. } = &self.network;
        let committed = next_index(request.leader_commit.as_ref());
        let last = request.entries.last().map(|entry| entry.log_id).or(request.prev_log_id);
        // openraft has an entry on the leader's disk before it sends the entry.
        held.record([(*own_id, committed)]);
        let message = AppendMessage { to: self.id, request, held: held.counts() };
        let response = self.call(APPEND, &message, option.hard_ttl()).await?;
        if matches!(response, AppendEntriesResponse::Success) {
            held.record([(self.id, committed.min(next_index(last.as_ref())))]);
        }
        Ok(response)
    }

    /// Never called: [`RaftNetwork::full_snapshot`] sends each snapshot as a whole.
    async fn install_snapshot(
        &mut self,
        _request: InstallSnapshotRequest<Types>,
        _option: RPCOption,
    ) -> Result<InstallSnapshotResponse<u64>, RaftRpcError<InstallSnapshotError>> {
        Err(RPCError::RemoteError(RemoteError::new(self.id, RaftError::Fatal(Fatal::Stopped))))
    }

    async fn vote(
        &mut self,
        request: VoteRequest<u64>,
        option: RPCOption,
    ) -> Result<VoteResponse<u64>, RaftRpcError> {
        let message = VoteMessage { to: self.id, request };
        Ok(self.call(VOTE, &message, option.hard_ttl()).await?)
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot<Types>,
        cancel: impl Future<Output = ReplicationClosed> + Send + 'static,
        option: RPCOption,
    ) -> Result<SnapshotResponse<u64>, StreamingError<Types, Fatal<u64>>> {
        let state = String::from_utf8(snapshot.snapshot.into_inner()).map_err(|e| Unreachable::new(&e))?;
        let held = self.network.held.counts();
        let message = SnapshotMessage { to: self.id, vote, meta: snapshot.meta, state, held };
        tokio::select! {
            answer = self.call(SNAPSHOT, &message, option.hard_ttl()) => Ok(answer?),
            closed = cancel => Err(StreamingError::Closed(closed)),
        }
    }

    fn backoff(&self) -> Backoff {
        Backoff::new(std::iter::repeat(RETRY_PAUSE))
    }
}
