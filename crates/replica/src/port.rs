//! The replica's own endpoint.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use tokio::sync::watch;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;
use trine_config::{ClientTls, Config};
use trine_endpoint::{Backend, Dialer, Endpoint, EndpointKind, Route, Target};
use trine_platform::{Clock, Listener, Network, RelayThreads, TcpNetwork};
use trine_protocol::{ClientOrigin, Epoch};
use trine_transport::Identity;

use crate::{ReplicaError, ReplicaHandle};

/// The time between two renewals of the replica's condition.
const PUBLISH_INTERVAL: Duration = Duration::from_millis(100);
/// A thread for sessions that hangs for this time is replaced, as on a node.
const MAX_THREAD_PAUSE: Duration = Duration::from_secs(5);
/// The maximum number of threads for sessions, as on a node.
const MAX_THREADS: usize = 16;

/// The open port of a replica, and the endpoint that serves it.
pub(crate) struct ClientPort {
    handle: ReplicaHandle,
    listener: Box<dyn Listener>,
    relays: RelayThreads,
    endpoint: Endpoint,
    routes: watch::Sender<Route>,
}

impl ClientPort {
    pub(crate) async fn open(
        config: &Config,
        identity: &Identity,
        handle: ReplicaHandle,
        clock: Arc<dyn Clock>,
    ) -> Result<Self, ReplicaError> {
        let address = config.listen_address(config.ports.reader);
        let listener = TcpNetwork.listen(address).await;
        let listener = listener.map_err(|source| ReplicaError::Listen { address, source })?;
        let tls = identity.for_clients(config.client_tls_files());
        let tls =
            tls.map_err(|source| ReplicaError::File { action: "use", path: config.file.clone(), source })?;
        let threads = std::thread::available_parallelism().map_or(1, std::num::NonZero::get);
        let relays = RelayThreads::start(threads.min(MAX_THREADS)).map_err(ReplicaError::Threads)?;
        let routes = watch::Sender::new(route(&handle, 0));
        let endpoint = Endpoint::new(
            // Like an instance endpoint, this one leads to one database and lets nobody wait.
            EndpointKind::Instance,
            config.engine.kind.wire(),
            config.endpoint.limits(),
            Arc::new(LocalDialer {
                handle: handle.clone(),
                rsa_key_file: config.rsa_key_file(),
                // The cluster decides, so that a client gets the same account on a standby and here.
                keeps_hosts: config.engine.hba.iter().any(|line| line == trine_config::ACCOUNT_HOSTS),
            }),
            routes.subscribe(),
            clock,
            (config.endpoint.tls != ClientTls::Off).then_some(tls),
        );
        Ok(Self { handle, listener, relays, endpoint, routes })
    }

    /// Serves clients, and renews the replica's condition, until `closing` is cancelled.
    pub(crate) async fn serve(self, closing: CancellationToken) {
        let Self { handle, listener, relays, endpoint, routes } = self;
        let publish = async {
            loop {
                let sessions = usize::try_from(endpoint.counters().snapshot().open).unwrap_or(usize::MAX);
                let mut new = route(&handle, sessions);
                routes.send_if_modified(|route| {
                    new.epoch = new.epoch.max(route.epoch);
                    std::mem::replace(route, new.clone()) != new
                });
                sleep(PUBLISH_INTERVAL).await;
            }
        };
        tokio::select! {
            () = endpoint.run(listener, &relays, closing) => {}
            () = relays.replace_hung_threads("clients", MAX_THREAD_PAUSE) => {}
            () = publish => {}
        }
    }
}

/// Renews the replica's condition, and returns the route that fits it.
fn route(handle: &ReplicaHandle, sessions: usize) -> Route {
    let refusal = handle.publish(sessions);
    let epoch = handle.condition().borrow().position.map_or(Epoch::ZERO, |position| position.epoch);
    refusal.map_or_else(|| Route::local(epoch), |why| Route::hold(epoch, why))
}

struct LocalDialer {
    handle: ReplicaHandle,
    rsa_key_file: Option<PathBuf>,
    keeps_hosts: bool,
}

#[async_trait]
impl Dialer for LocalDialer {
    async fn dial(&self, target: &Target, epoch: Epoch) -> io::Result<Backend> {
        self.dial_for(target, epoch, &ClientOrigin::default(), false).await
    }

    async fn dial_for(&self, _: &Target, _: Epoch, origin: &ClientOrigin, _: bool) -> io::Result<Backend> {
        let mut origin = origin.clone();
        origin.keeps_hosts = self.keeps_hosts;
        self.handle.connect(origin).await.map(Backend::without_permit)
    }

    fn rsa_key_file(&self) -> Option<PathBuf> {
        self.rsa_key_file.clone()
    }
}
