//! A mounted view, and the database on it.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::sleep;
use trine_description::{Instance, describe_exit};
use trine_engine_core::guard::blocking;
use trine_engine_core::{EngineError, ProcessState};
use trine_platform::Clock;
use trine_protocol::Position;
use trine_volume::{Mount, MountBackend as _, MountOptions, VolumeView};

use super::copy::ReplicaCopy;
use super::session::SessionSource;
use super::slot::{ViewSlot, end_processes};

/// The guard kills the database if the replica's process is silent for this long. A mount is dead without
/// this process, so the limit only keeps a killed replica from leaving a database behind.
const GUARD_DEADLINE: Duration = Duration::from_secs(15);
/// The time between two extensions of the guard's deadline.
const EXTENSION_INTERVAL: Duration = Duration::from_secs(1);

/// A mounted view with its database. Call [`close`](Self::close) at the end.
#[derive(Debug)]
pub(super) struct ViewDatabase {
    slot: ViewSlot,
    view: Arc<VolumeView>,
    mount: Arc<Mount>,
    instance: Instance,
    /// Each session has a receiver.
    sessions: watch::Sender<()>,
    /// Why the database can't serve any more.
    failure: watch::Sender<Option<String>>,
    /// The task that extends the guard's deadline. It ends when this value is dropped.
    _deadline: JoinSet<()>,
    /// The task that watches the started database.
    monitor: JoinSet<()>,
}

impl ViewDatabase {
    /// Opens a view of the newest state of `copy`, and mounts it. Does not start the database yet.
    pub(super) async fn mount(
        slot: ViewSlot,
        copy: &ReplicaCopy,
        clock: Arc<dyn Clock>,
    ) -> Result<Self, EngineError> {
        let prepared = slot.clone();
        let (instance, blocks) = blocking(move || prepared.prepare()).await?;
        let owner = Some(instance.spec().owner());
        let view = copy.with("open a view", move |volume| volume.open_view(Arc::new(blocks), owner)).await?;
        let view = Arc::new(view);
        let instance = instance.with_host_name(view.with_tree(crate::host_name::of_data));
        let (backend, at) = (Arc::clone(&view), instance.spec().placeholders.data.clone());
        let mount = Arc::new(blocking(move || Mount::open(backend, &at, &MountOptions::default())).await?);
        let (mut deadline, guarded) = (JoinSet::new(), instance.clone());
        deadline.spawn(async move {
            loop {
                guarded.extend_deadline(clock.now() + GUARD_DEADLINE);
                sleep(EXTENSION_INTERVAL).await;
            }
        });
        let (sessions, failure) = (watch::Sender::new(()), watch::Sender::new(None));
        Ok(Self {
            slot,
            view,
            mount,
            instance,
            sessions,
            failure,
            _deadline: deadline,
            monitor: JoinSet::new(),
        })
    }

    pub(super) fn instance(&self) -> &Instance {
        &self.instance
    }

    pub(super) fn position(&self) -> Position {
        self.view.position()
    }

    /// Starts the database. Returns once the database is ready and has passed its health check.
    pub(super) async fn start(&mut self) -> Result<(), EngineError> {
        self.instance.start().await?;
        let spec = self.instance.spec();
        if let Err(error) = spec.run_check(&spec.health.check).await {
            return Err(self.instance.start_failed(format!("it fails its health check: {error}")).await);
        }
        let (instance, view, mount) =
            (self.instance.clone(), Arc::clone(&self.view), Arc::clone(&self.mount));
        let failure = self.failure.clone();
        self.monitor.spawn(async move {
            let mut process = instance.process();
            let why = tokio::select! {
                _ = process.wait_for(|state| *state == ProcessState::Stopped) => {
                    instance.last_exit().map_or_else(|| "it ended".to_owned(), describe_exit)
                }
                error = instance.wait_hung() => format!("it fails its health check: {error}"),
                why = view.wait_closed() => why,
                () = mount.ended() => "its view is no longer mounted".to_owned(),
            };
            failure.send_replace(Some(why));
        });
        Ok(())
    }

    /// Returns what opens sessions. The view counts as used while this value, or one of the sessions, exists.
    pub(super) fn session_source(&self) -> SessionSource {
        SessionSource::new(self.position(), self.instance.clone(), self.sessions.subscribe())
    }

    /// Returns the reason once the started database has ended or hangs, or its view is closed.
    pub(super) async fn wait_failed(&self) -> String {
        let mut failure = self.failure.subscribe();
        failure.wait_for(Option::is_some).await.ok().and_then(|why| why.clone()).unwrap_or_default()
    }

    /// Returns once the view is no longer used.
    pub(super) async fn wait_unused(&self) {
        self.sessions.closed().await;
    }

    /// Ends the database with its sessions, and removes the view.
    pub(super) async fn close(mut self) -> Result<(), EngineError> {
        self.monitor.shutdown().await;
        // The data is thrown away. But a killed database may leave things outside its folders with each view,
        // such as PostgreSQL's shared memory.
        if self.failure.borrow().is_none()
            && let Err(error) = self.instance.stop().await
        {
            tracing::warn!(error = error.chain(), "the database of a view is killed");
        }
        let ended = end_processes(&self.instance).await;
        let Self { slot, view, mount, .. } = self;
        let remove = move || {
            let unmounted = mount.abort();
            view.close();
            unmounted?;
            slot.remove_view()
        };
        ended.and(blocking(remove).await)
    }
}
