//! The port at which the nodes forward the sessions of their reader endpoints.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::{sleep, timeout};
use trine_platform::{
    BoxStream, Listener, MoveToRuntime, Network, PendingConnection, PendingConnections, RateLimitedLog,
    RelayThreads, TcpNetwork,
};
use trine_transport::ReplicaAcceptor;

use crate::ReplicaHandle;

/// The time limit of a handshake, and the number of handshakes at a time. Strangers can begin handshakes.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);
const MAX_HANDSHAKES: usize = 256;
/// A thread for sessions that hangs for this time is replaced, as on a node.
const MAX_THREAD_PAUSE: Duration = Duration::from_secs(5);
/// The maximum number of threads for sessions, as on a node.
const MAX_THREADS: usize = 16;

/// The open port for the nodes.
pub(super) struct NodePort {
    listener: Box<dyn Listener>,
    relays: RelayThreads,
    shared: Arc<Shared>,
}

struct Shared {
    acceptor: ReplicaAcceptor,
    refusal_log: RateLimitedLog,
}

impl NodePort {
    pub(super) async fn open(address: SocketAddr, acceptor: ReplicaAcceptor) -> io::Result<Self> {
        let threads = std::thread::available_parallelism().map_or(1, std::num::NonZero::get);
        let refusal_log = RateLimitedLog::new(Duration::from_secs(10));
        Ok(Self {
            listener: TcpNetwork.listen(address).await?,
            relays: RelayThreads::start(threads.min(MAX_THREADS))?,
            shared: Arc::new(Shared { acceptor, refusal_log }),
        })
    }

    /// Serves the nodes. The sessions end when the future is dropped.
    pub(super) async fn serve(self, handle: &ReplicaHandle) {
        let Self { mut listener, relays, shared } = self;
        let handshakes = PendingConnections::default();
        let accept = async {
            loop {
                let (tcp, from) = match listener.accept().await {
                    Ok(accepted) => accepted,
                    Err(error) => {
                        tracing::warn!(%error, "can't accept a connection of a node");
                        // The process is probably out of file descriptors.
                        sleep(Duration::from_millis(100)).await;
                        continue;
                    }
                };
                let (pending, slot) = (handshakes.add(from.ip(), MAX_HANDSHAKES), relays.reserve());
                let (shared, handle) = (shared.clone(), handle.clone());
                slot.handle().spawn(async move {
                    let _slot = slot;
                    if let Err(error) = shared.serve(tcp, pending, &handle).await
                        && let Some(suppressed) = shared.refusal_log.allow()
                    {
                        tracing::warn!(%from, %error, suppressed, "a connection for nodes has failed");
                    }
                });
            }
        };
        tokio::select! {
            () = accept => {}
            () = relays.replace_hung_threads("nodes", MAX_THREAD_PAUSE) => {}
        }
    }
}

impl Shared {
    async fn serve(
        &self,
        tcp: BoxStream,
        pending: PendingConnection,
        handle: &ReplicaHandle,
    ) -> io::Result<()> {
        let handshake = timeout(HANDSHAKE_TIMEOUT, self.acceptor.accept(tcp.move_to_runtime()?));
        let request = tokio::select! {
            biased;
            () = pending.evicted() => return Err(io::Error::other("there are too many handshakes")),
            accepted = handshake => accepted??,
        };
        drop(pending);
        let Some(request) = request else { return Ok(()) };
        if request.is_kill() {
            let (mut stream, mut asked) = (request.accept().await?, Vec::new());
            timeout(HANDSHAKE_TIMEOUT, (&mut stream).take(1024).read_to_end(&mut asked)).await??;
            let outcome = handle.kill_session(serde_json::from_slice(&asked)?).await?;
            stream.write_all(&serde_json::to_vec(&outcome)?).await?;
            return stream.shutdown().await;
        }
        match handle.open_client(request.origin()).await {
            Ok(session) => session.relay(request.accept().await?).await,
            Err(error) => {
                tracing::debug!(%error, "a forwarded session is refused");
                request.refuse().await;
            }
        }
        Ok(())
    }
}
