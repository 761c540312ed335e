//! The mounted volume of a primary, and the database on it.

use std::process::Stdio;
use std::sync::Arc;
use std::time::Duration;

use tokio::process::Command;
use tokio::sync::{oneshot, watch};
use tokio::time::timeout;
use trine_description::{DatabaseSpec, Instance, clear_folder, describe_exit};
use trine_engine_core::guard::blocking;
use trine_engine_core::{EngineError, ProcessState};
use trine_platform::{BootClock, Clock as _};
use trine_protocol::Epoch;
use trine_volume::{Ino, Mount, MountBackend, MountOptions, Volume};

use super::paths::Paths;
use super::{host_name, root_attribute};

/// How long a failover may wait for data that the database has not synced.
const SAVE_TIMEOUT: Duration = Duration::from_secs(3);

/// The state of the database.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum DatabaseStatus {
    /// The database is starting.
    Starting,
    /// The database answers.
    Ready,
    /// The database did not start, or has ended. The value is the reason.
    Ended(String),
}

/// The mounted volume that this node writes, with its database.
#[derive(Debug)]
pub(super) struct MountedDatabase {
    pub(super) epoch: Epoch,
    pub(super) volume: Volume,
    instance: Instance,
    mount: Mount,
    status: watch::Sender<DatabaseStatus>,
    /// Whether the database is being stopped or killed. Nothing is started after that.
    stopping: watch::Sender<bool>,
}

impl MountedDatabase {
    /// Mounts the volume. Does not start the database yet.
    pub(super) async fn mount(
        epoch: Epoch,
        volume: Volume,
        instance: Instance,
        paths: &Paths,
    ) -> Result<Arc<Self>, EngineError> {
        let (store, at) = (Arc::new(volume.clone()), paths.data.clone());
        let (mount, instance) = blocking(move || {
            let instance = instance.with_host_name(host_name::settle(&store, instance.spec()));
            Mount::open(store, &at, &MountOptions::default()).map(|mount| (mount, instance))
        })
        .await?;
        let status = watch::channel(DatabaseStatus::Starting).0;
        Ok(Arc::new(Self { epoch, volume, instance, mount, status, stopping: watch::channel(false).0 }))
    }

    /// Whether the database is being stopped or killed.
    pub(super) fn is_stopping(&self) -> bool {
        *self.stopping.borrow()
    }

    pub(super) fn spec(&self) -> &DatabaseSpec {
        self.instance.spec()
    }

    pub(super) fn status(&self) -> watch::Receiver<DatabaseStatus> {
        self.status.subscribe()
    }

    /// Starts the database and waits for its end. Returns the reason once no process of the database is left.
    /// Meanwhile a sync rule must be set on the volume: the first writes that the database syncs wait for the
    /// rule.
    pub(super) async fn run(&self) -> String {
        let mut stopping = self.stopping.subscribe();
        let started = tokio::select! {
            started = self.start() => started,
            _ = stopping.wait_for(|stopping| *stopping) => Err(EngineError::NotRunning),
        };
        let why = match started {
            Ok(()) => {
                self.status.send_replace(DatabaseStatus::Ready);
                let mut process = self.instance.process();
                tokio::select! {
                    _ = process.wait_for(|p| *p == ProcessState::Stopped) => {
                        let how =
                            self.instance.last_exit().map_or_else(|| "it ended".to_owned(), describe_exit);
                        format!("the database no longer runs: {how}")
                    }
                    why = self.volume.wait_closed() => format!("the volume was closed: {why}"),
                    () = self.mount.ended() => "the volume is no longer mounted".to_owned(),
                }
            }
            Err(error) => {
                if !self.is_stopping() {
                    tracing::error!(epoch = %self.epoch, error = error.chain(), "the database did not start");
                }
                error.chain()
            }
        };
        // A start that was abandoned may still be going on.
        while self.instance.attach().await.unwrap_or(true) {
            self.instance.kill();
            let mut process = self.instance.process();
            let _ = process.wait_for(|p| *p == ProcessState::Stopped).await;
        }
        self.status.send_replace(DatabaseStatus::Ended(why.clone()));
        why
    }

    async fn start(&self) -> Result<(), EngineError> {
        let spec = self.instance.spec();
        if !spec.init.is_empty() {
            match initial_data(&self.volume) {
                InitialData::Present => {}
                InitialData::Missing => self.create_initial_data(spec).await?,
                InitialData::Incomplete => {
                    tracing::warn!(
                        database = spec.name(),
                        "the initial data is incomplete and is created again"
                    );
                    let data = spec.placeholders.data.clone();
                    blocking(move || clear_folder(&data)).await?;
                    self.create_initial_data(spec).await?;
                }
            }
        }
        self.instance.start().await
    }

    /// Makes the initial data of the database. No client can connect before this is done, because an epoch
    /// opens only when the database answers. So nobody loses anything if half-made data is removed.
    async fn create_initial_data(&self, spec: &DatabaseSpec) -> Result<(), EngineError> {
        tracing::info!(database = spec.name(), "the volume is empty: the initial data is created");
        mark_initial_data(&self.volume, BEGUN)?;
        spec.initialise().await?;
        mark_initial_data(&self.volume, DONE)?;
        self.sync().await
    }

    /// Replicates what a database that has ended or hangs has written without a sync, as a plain disk keeps
    /// it. The end of the lease closes the volume, which ends this at once.
    pub(super) async fn save_unsynced(&self) {
        self.volume.release_reserve();
        let save = async {
            // The process that serves the mount must not wait for it.
            let mut flush = Command::new("sync");
            let _ =
                flush.arg("-f").arg(self.mount.at()).stderr(Stdio::null()).kill_on_drop(true).status().await;
            self.sync().await
        };
        if self.volume.close_reason().is_none()
            && !matches!(timeout(BootClock.patient(SAVE_TIMEOUT), save).await, Ok(Ok(())))
        {
            tracing::warn!("what the database has written without a sync may be lost");
        }
    }

    async fn sync(&self) -> Result<(), EngineError> {
        let (tell, told) = oneshot::channel();
        self.volume.sync(Box::new(|done| {
            let _ = tell.send(done);
        }));
        match told.await {
            Ok(Ok(())) => Ok(()),
            _ => Err(EngineError::NotRunning),
        }
    }

    /// Stops the database cleanly and unmounts the volume. The kernel first writes its cached file data to
    /// the log.
    pub(super) async fn stop(self: &Arc<Self>) -> Result<(), EngineError> {
        self.stopping.send_replace(true);
        self.volume.release_reserve();
        let stopped = self.instance.stop().await;
        self.instance.kill();
        self.wait_ended().await;
        let this = Arc::clone(self);
        blocking(move || this.mount.close()).await?;
        stopped
    }

    /// Kills the database, and leaves the volume mounted. Never blocks.
    pub(super) fn kill_database(&self) {
        self.stopping.send_replace(true);
        self.instance.kill();
    }

    /// Kills the database and closes the volume. Everyone who waits for the volume gets an error. Never
    /// blocks.
    pub(super) fn kill(&self, why: &str) {
        self.stopping.send_replace(true);
        self.volume.close(why);
        self.instance.kill();
    }

    /// Returns once no process of the database is left and none will be started.
    pub(super) async fn wait_ended(&self) {
        let _ = self.status().wait_for(|up| matches!(up, DatabaseStatus::Ended(_))).await;
    }

    /// Unmounts the volume even if processes still use it.
    pub(super) async fn unmount(self: &Arc<Self>) {
        let this = Arc::clone(self);
        if let Err(error) = blocking(move || this.mount.abort()).await {
            tracing::error!(
                %error,
                "the mount of the volume has not ended, and this node stays fenced until it has: check the \
                 disk, and the mount"
            );
            // Until then, this node must not appear to be stopped, and nothing may be started here again. A
            // thread of the mount that waits for a hanging disk ends when the disk answers.
            self.mount.ended().await;
            tracing::info!("the mount of the volume has ended");
        }
    }
}

/// An extended attribute of the volume's root directory. Its value says whether the initial data is complete.
const INITIAL_DATA: &[u8] = b"trusted.trine.first-data";
const BEGUN: &[u8] = b"begun";
const DONE: &[u8] = b"done";

enum InitialData {
    Missing,
    Incomplete,
    Present,
}

fn initial_data(volume: &Volume) -> InitialData {
    volume.with_tree(|tree| {
        let mark = tree.get(Ino::ROOT).and_then(|root| root.xattrs.get(INITIAL_DATA));
        let empty = tree.iter().all(|(ino, _)| ino == Ino::ROOT);
        match mark {
            Some(mark) if **mark == *BEGUN => InitialData::Incomplete,
            Some(_) => InitialData::Present,
            None if empty => InitialData::Missing,
            // Somebody has copied files into the volume.
            None => InitialData::Present,
        }
    })
}

fn mark_initial_data(volume: &Volume, how_far: &'static [u8]) -> Result<(), EngineError> {
    volume.change(|tree| Ok((root_attribute::set(tree, INITIAL_DATA, how_far), ()))).map_err(|errno| {
        EngineError::Io {
            action: "record the state of the initial data in",
            path: "the volume".into(),
            source: errno.into(),
        }
    })
}
