//! The read replicas that report to this node. Nothing of this is in consensus or on disk: after a restart,
//! the reports of the next second bring it back.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::{Notify, watch};
use tokio::time::timeout;
use trine_api::{ReplicaReport, ReplicaState, ReplicaStatus};
use trine_autoscaling::{Autoscaler, is_managed};
use trine_config::Config;
use trine_platform::{BoxStream, Network, strip_os_error_codes};
use trine_protocol::{Moment, NodeName};
use trine_transport::ReplicaLink;

/// After this time without a report, a replica gets no new sessions. Replicas report once a second.
const MAX_SILENCE: Duration = Duration::from_secs(3);

/// What counts as the lag of a replica that does not know the age of its data: an hour.
const UNKNOWN_LAG_SECONDS: f64 = 3600.0;

/// How long a connection to a replica may take. The endpoint gives up after 2 s, and would not tell.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(1500);

/// The read replicas that report to this node. The tasks with real-time priority read only `problems` and
/// `cpu_percent`.
#[derive(Debug)]
pub(crate) struct ReplicaRegistry {
    network: Arc<dyn Network>,
    /// The replicas, by name.
    pub(crate) registered: Mutex<BTreeMap<NodeName, Registration>>,
    autoscaler: Option<Mutex<Autoscaler>>,
    /// Notified when a replica comes, goes, or changes its state.
    pub(crate) changed: Notify,
    /// How busy this machine is, if the autoscaling tracks this.
    pub(crate) cpu_percent: watch::Sender<Option<f64>>,
    /// When this node last saw the pause of a major upgrade.
    pub(crate) converted_at: watch::Sender<Option<Moment>>,
}

/// One replica's process.
#[derive(Clone, Debug)]
pub(crate) struct Registration {
    pub(crate) report: ReplicaReport,
    pub(crate) heard_at: Moment,
    pub(crate) link: ReplicaLink,
    /// The result of the latest connection. `None`: this node has not tried yet.
    pub(crate) contact: Option<Result<(), String>>,
    /// Whether the replica follows a series that the cluster has left. Such a replica gets no sessions. It is
    /// registered only if the autoscaling has to remove it.
    pub(crate) is_obsolete: bool,
}

/// The share of new sessions for a database whose data is this old: 1 / (1 + lag / 1 s).
pub(crate) fn weight_of_lag(lag_seconds: f64) -> f64 {
    1.0 / (1.0 + lag_seconds.max(0.0))
}

impl Registration {
    /// Whether the replica's reports have stopped.
    pub(crate) fn is_silent(&self, now: Moment) -> bool {
        now.since(self.heard_at) > MAX_SILENCE
    }

    /// The replica as this node sees it. `max_lag` is `endpoint.reader_max_lag_ms`.
    pub(crate) fn status(&self, now: Moment, max_lag: Option<Duration>) -> ReplicaStatus {
        let report = &self.report;
        let silence = self.is_silent(now).then(|| now.since(self.heard_at).as_secs_f64());
        let staleness = report.staleness_seconds.map(|seconds| seconds + silence.unwrap_or(0.0));
        let lag = staleness.unwrap_or(UNKNOWN_LAG_SECONDS);
        let is_late = max_lag.is_some_and(|most| lag > most.as_secs_f64());
        let stale = |why: String| (ReplicaState::Stale, Some(why));
        let (state, problem) = match (report.state, &self.contact) {
            _ if self.is_obsolete => stale("it follows an earlier series of the store".to_owned()),
            (ReplicaState::Draining, _) => (ReplicaState::Draining, None),
            _ if silence.is_some() => stale("it has stopped reporting".to_owned()),
            (_, Some(Err(why))) => stale(format!("a node can't connect to {}: {why}", report.address)),
            (ReplicaState::Stale, _) => {
                stale(report.problem.clone().unwrap_or_else(|| "its data is too old".to_owned()))
            }
            (ReplicaState::Serving, None) => (ReplicaState::Starting, None),
            (ReplicaState::Serving, _) if is_late => {
                stale("its data may be older than endpoint.reader_max_lag_ms allows".to_owned())
            }
            (ReplicaState::Serving, _) => (ReplicaState::Serving, None),
            (state, _) => (state, report.problem.clone()),
        };
        ReplicaStatus {
            name: report.name.clone(),
            address: report.address.to_string(),
            endpoint: report.client_port.map(|port| SocketAddr::new(report.address.ip(), port).to_string()),
            state,
            position: report.position.clone(),
            staleness_seconds: staleness,
            connections: report.connections,
            cpu_percent: report.cpu_percent,
            weight: if state == ReplicaState::Serving { weight_of_lag(lag) } else { 0.0 },
            managed: is_managed(&report.name),
            problem,
        }
    }
}

impl ReplicaRegistry {
    pub(crate) fn new(config: &Config, network: Arc<dyn Network>) -> Self {
        Self {
            network,
            registered: Mutex::default(),
            converted_at: watch::Sender::new(None),
            autoscaler: config.autoscaling.as_ref().map(|config| Mutex::new(Autoscaler::new(config.policy))),
            changed: Notify::new(),
            cpu_percent: watch::Sender::default(),
        }
    }

    /// Calls `with` with the autoscaler. `None`: the autoscaling is not configured.
    pub(crate) fn autoscaler<T>(&self, with: impl FnOnce(&mut Autoscaler) -> T) -> Option<T> {
        Some(with(&mut self.autoscaler.as_ref()?.lock()))
    }

    /// Opens a connection to a replica's database. After a failure, the replica gets no sessions until a
    /// [probe](Self::probe) succeeds. So only the first clients wait for a replica whose machine is lost.
    ///
    /// With `has_rules`, a replica of a release that can't apply rules by address gets no session.
    pub(crate) async fn open_session(
        &self,
        name: &NodeName,
        origin: &trine_protocol::ClientOrigin,
        has_rules: bool,
    ) -> io::Result<BoxStream> {
        let usable =
            self.registered.lock().get(name).filter(|r| r.contact == Some(Ok(()))).map(|r| r.link.clone());
        let link = usable.ok_or_else(|| io::Error::other(format!("the replica {name} can't be reached")))?;
        let opened = match self.connect(name, link.open_client(&*self.network, origin)).await? {
            None if !has_rules => self.connect(name, link.open_session(&*self.network)).await?,
            opened => opened,
        };
        opened.ok_or_else(|| io::Error::other(format!("the replica {name} serves no sessions now")))
    }

    /// Opens a connection for a client's `KILL`.
    pub(crate) async fn open_kill(&self, name: &NodeName) -> io::Result<BoxStream> {
        let link =
            self.registered.lock().get(name).map(|r| r.link.clone()).ok_or(io::ErrorKind::NotConnected)?;
        link.open_kill(&*self.network).await?.ok_or_else(|| io::ErrorKind::Unsupported.into())
    }

    /// Finds out whether this node can connect to a replica.
    pub(crate) async fn probe(&self, name: &NodeName, link: &ReplicaLink) {
        let _ = self.connect(name, link.probe(&*self.network)).await;
    }

    async fn connect<T>(&self, name: &NodeName, open: impl Future<Output = io::Result<T>>) -> io::Result<T> {
        let opened =
            timeout(CONNECT_TIMEOUT, open).await.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()));
        let contact = opened.as_ref().map(drop).map_err(|error| strip_os_error_codes(&error.to_string()));
        if let Some(registration) = self.registered.lock().get_mut(name) {
            let is_reached = contact.is_ok();
            if registration.contact.replace(contact).map(|before| before.is_ok()) != Some(is_reached) {
                self.changed.notify_one();
            }
        }
        opened
    }
}
