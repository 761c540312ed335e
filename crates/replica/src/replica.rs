//! The steps of a read replica from the start of its process to its end.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;
use trine_config::{Config, StoreConfig};
use trine_engine_core::{OffsetUnit, ReplicaDatabase};
use trine_platform::{Blocking, Clock};
use trine_store::{AccessRules, Store};
use trine_transport::Identity;

use crate::access::{NO_RULES, inherited_parameters, wait_for_change};
use crate::follower::{Attempts, Follower};
use crate::port::ClientPort;
use crate::series::{cluster_id_of, wait_for_end};
use crate::{ReplicaError, ReplicaFolder, ReplicaHandle, ReplicaPhase};

/// The time between two updates of the status in the replica's folder.
const STATUS_INTERVAL: Duration = Duration::from_millis(500);

/// What a read replica is made of.
#[derive(Debug)]
pub struct ReplicaSettings {
    /// The settings of a node whose folder is that of the replica. Clients use `ports.reader`.
    pub config: Config,
    /// The address of the store, its key file, and the interval of the cluster's shipping.
    pub store_config: StoreConfig,
    /// The series that the replica follows.
    pub store: Store,
    /// The cluster's rules for clients, which `config` has [inherited](crate::inherit_access_rules). `None`:
    /// the store has none yet, and the replica serves nobody.
    pub access: Option<AccessRules>,
    /// The replica's folder.
    pub folder: ReplicaFolder,
    /// The database.
    pub database: Arc<dyn ReplicaDatabase>,
    /// The certificate that clients see.
    pub identity: Arc<Identity>,
    /// No session may use data that is older. `None`: there is no limit.
    pub max_staleness: Option<Duration>,
    /// How long a replica that stops waits for the end of its sessions.
    pub drain_timeout: Duration,
    /// The machine's clock.
    pub clock: Arc<dyn Clock>,
}

/// A read replica that has not started yet.
#[derive(Debug)]
pub struct Replica {
    settings: ReplicaSettings,
    handle: ReplicaHandle,
    /// The replica's own settings, if it follows the cluster's parameters.
    own: Option<Config>,
}

impl Replica {
    /// Starts nothing.
    ///
    /// # Errors
    /// [`ReplicaError::OtherCluster`], or the folder can't be read.
    pub fn new(settings: ReplicaSettings) -> Result<Self, ReplicaError> {
        let ReplicaSettings { config, store, folder, database, clock, max_staleness, .. } = &settings;
        let own_id = cluster_id_of(&store.descriptor().series);
        if let Some(other) = folder.record()?.filter(|record| cluster_id_of(&record.series) != own_id) {
            return Err(ReplicaError::OtherCluster { path: folder.path().to_owned(), series: other.series });
        }
        let wire = config.engine.kind.wire();
        let handle = ReplicaHandle::new(database.clone(), wire, clock.clone(), *max_staleness);
        Ok(Self { settings, handle, own: None })
    }

    /// Lets the replica end when its [parameters](inherited_parameters) change. `own` has inherited nothing.
    #[must_use]
    pub fn following_parameters(self, own: Config) -> Self {
        Self { own: Some(own), ..self }
    }

    /// The handle of this replica.
    #[must_use]
    pub fn handle(&self) -> ReplicaHandle {
        self.handle.clone()
    }

    /// Runs the replica until `shutdown` is cancelled. Then drains the sessions, and stops the database.
    ///
    /// The work on the copy blocks the caller's thread at times. The port is served by a task, so the runtime
    /// needs worker threads.
    ///
    /// # Errors
    /// [`ReplicaError::SeriesEnded`], [`ReplicaError::AccessChanged`], or a failure that only a person can
    /// repair. The database is stopped.
    pub async fn run(self, shutdown: &CancellationToken) -> Result<(), ReplicaError> {
        let Self { settings, handle, own } = self;
        let ReplicaSettings { config, store_config, store, folder, database, identity, clock, .. } = settings;
        let port = ClientPort::open(&config, &identity, handle.clone(), clock.clone()).await?;
        let (folder, closing) = (Arc::new(folder), CancellationToken::new());
        let served = tokio::spawn(port.serve(closing.clone()));
        let unit = OffsetUnit::of_store(store.descriptor());
        let parameters = config.engine.parameters.clone();
        let is_new = |stored| own.as_ref().is_some_and(|own| inherited_parameters(own, stored) != parameters);
        let status = tokio::spawn(write_status(handle.clone(), config, unit, folder.clone()));
        let follower = Follower {
            handle: handle.clone(),
            database: database.clone(),
            folder: folder.clone(),
            store: store.clone(),
            config: store_config.clone(),
            max_staleness: settings.max_staleness,
            clock,
            attempts: Attempts::default(),
        };
        let access = settings.access.as_ref();
        if access.is_none() {
            handle.set_problem(Some(NO_RULES.to_owned()));
        }
        let ended = tokio::select! {
            error = follower.run(), if access.is_some() => Err(error),
            error = wait_for_change(store.clone(), &store_config, access, is_new) => Err(error),
            error = wait_for_end(&store) => Err(error),
            () = drain(&handle, shutdown, settings.drain_timeout) => Ok(()),
        };
        closing.cancel();
        let _ = served.await;
        // The autoscaling removes a replica that drains, and this one comes back.
        if !matches!(ended, Err(ReplicaError::AccessChanged)) {
            handle.drain();
        }
        handle.close();
        handle.publish(0);
        let stopped = database.stop().await;
        status.abort();
        ended.and(stopped.map_err(ReplicaError::from))
    }
}

/// Waits for `shutdown`, and then for the end of the sessions.
async fn drain(handle: &ReplicaHandle, shutdown: &CancellationToken, limit: Duration) {
    shutdown.cancelled().await;
    handle.drain();
    let mut condition = handle.condition();
    let drained = condition.wait_for(|now| now.phase == ReplicaPhase::Draining && now.connections == 0);
    if timeout(limit, drained).await.is_err() {
        tracing::info!("ending the sessions that are still open");
    }
}

/// Writes the status for `trine status`, and logs each change of the phase.
async fn write_status(handle: ReplicaHandle, config: Config, unit: OffsetUnit, folder: Arc<ReplicaFolder>) {
    let (condition, mut phase) = (handle.condition(), None);
    loop {
        let now = condition.borrow().clone();
        if phase.replace(now.phase) != Some(now.phase) {
            tracing::info!(state = %now.phase, staleness = ?now.staleness, "the replica has a new state");
        }
        let status = serde_json::json!({
            "name": config.node,
            "cluster": config.cluster,
            "address": config.me.socket_address(config.ports.reader).to_string(),
            "state": now.phase,
            "position": now.position.map(|position| unit.format(position)),
            "staleness_seconds": now.staleness.map(|staleness| staleness.as_secs_f64()),
            "connections": now.connections,
            "database_pid": handle.database_pid(),
            "problem": now.problem,
        });
        let folder = folder.clone();
        if let Err(error) = Blocking::Threads.run(move || folder.write_status(&status.to_string())).await {
            tracing::debug!(%error, "can't write the status");
        }
        sleep(STATUS_INTERVAL).await;
    }
}
