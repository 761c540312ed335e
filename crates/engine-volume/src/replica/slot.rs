//! The folders in which the views of a read replica take turns.

use std::fs;
use std::net::TcpListener;
use std::path::PathBuf;
use std::sync::Arc;

use trine_description::{DatabaseSpec, Instance, ListenAddress, Placeholders};
use trine_engine_core::common::files::remove_tree;
use trine_engine_core::common::safe_fs;
use trine_engine_core::guard::blocking;
use trine_engine_core::{EngineError, ProcessState};
use trine_volume::{DirectoryStorage, MAX_VIEWS, detach_stale_mounts};

use crate::VolumeConfig;

/// The names of the slots, in the replica's folder. They are short, because sockets have their paths there.
const NAMES: [&str; MAX_VIEWS] = ["view-a", "view-b"];

/// The folder of one view at a time. It has `data/`, `run/` and `log/` as a node's folder has, and the view's
/// own blocks in `blocks/`. Only the logs outlive a view.
#[derive(Clone, Debug)]
pub(super) struct ViewSlot {
    config: Arc<VolumeConfig>,
    name: &'static str,
    folder: PathBuf,
}

impl ViewSlot {
    /// All slots of the replica with this configuration.
    pub(super) fn all(config: &Arc<VolumeConfig>) -> [Self; MAX_VIEWS] {
        let dir = &config.spec.placeholders.dir;
        NAMES.map(|name| Self { config: Arc::clone(config), name, folder: dir.join(name) })
    }

    /// The slot of a test restore in `folder`, which is a canonical path.
    pub(super) fn of_test_restore(config: &VolumeConfig, folder: PathBuf) -> Self {
        Self { config: Arc::new(config.clone()), name: "verify", folder }
    }

    /// Ends what an earlier view or an earlier process has left here: a database, a dead mount, and blocks.
    pub(super) async fn clear(&self) -> Result<(), EngineError> {
        let this = self.clone();
        let instance = blocking(move || this.instance(this.config.spec.placeholders.port)).await?;
        // The processes in a mount can be found only before the mount is detached.
        end_processes(&instance).await?;
        let this = self.clone();
        blocking(move || this.remove_view()).await
    }

    /// Removes a dead mount, and the blocks of a closed view. Blocks.
    pub(super) fn remove_view(&self) -> Result<(), EngineError> {
        detach_stale_mounts(&self.folder.join("data"))?;
        remove_tree(&self.folder.join("blocks"))
    }

    /// Prepares a new view. Returns its database, which is not started, and the storage for its blocks.
    /// Blocks.
    pub(super) fn prepare(&self) -> Result<(Instance, DirectoryStorage), EngineError> {
        self.remove_view()?;
        for folder in ["data", "run", "log"].map(|name| self.folder.join(name)) {
            fs::create_dir_all(&folder).map_err(EngineError::io("create the directory", &folder))?;
        }
        self.config.spec.account.allow_traversal(&self.folder)?;
        let blocks = self.folder.join("blocks");
        let storage =
            safe_fs::make_folder(&blocks, 0o700, None).and_then(|()| DirectoryStorage::open(&blocks));
        let storage = storage.map_err(EngineError::io("create the directory", &blocks))?;
        Ok((self.instance(self.free_port()?)?, storage))
    }

    /// Two databases run at once, so `ports.database` is not enough. If another program takes the port before
    /// the database does, this view fails, and the next one gets another port.
    fn free_port(&self) -> Result<u16, EngineError> {
        let bound = TcpListener::bind((self.config.spec.placeholders.address, 0));
        let address = bound.and_then(|listener| listener.local_addr());
        Ok(address.map_err(EngineError::io("find a free port for the database in", &self.folder))?.port())
    }

    fn instance(&self, port: u16) -> Result<Instance, EngineError> {
        Ok(Instance::in_folder(self.spec(port)?, self.config.guard.clone(), &self.folder))
    }

    /// Resolves the database's description for this slot.
    fn spec(&self, port: u16) -> Result<DatabaseSpec, EngineError> {
        let node = &self.config.spec;
        let [data, run, log] = ["data", "run/db", "log/db"].map(|name| self.folder.join(name));
        let mut placeholders = Placeholders { data, run, log, port, ..node.placeholders.clone() };
        // The name is in the name and the labels of a container. A start removes all containers with its
        // labels, and must spare that of the other view.
        placeholders.names.1 = format!("{}-{}", placeholders.names.1, self.name);
        let spec = node.for_replica(placeholders)?;
        // The end of one view kills all processes in these folders.
        if spec.process_folders().iter().any(|folder| !folder.starts_with(&self.folder)) {
            return Err(EngineError::config(
                "a read replica or a test restore runs a second database, which can't share a working \
                 directory below {dir}: set database.workdir to {run} or {data}",
            ));
        }
        // The checks and the sessions would reach the database of the other view, or that of a node.
        if matches!(&spec.listen, ListenAddress::Unix(socket) if !socket.starts_with(&self.folder)) {
            return Err(EngineError::config(
                "a read replica or a test restore runs a second database, which can't share a socket: set \
                 database.listen to a path in {run}",
            ));
        }
        Ok(spec)
    }
}

/// Kills a database, also one whose start is still going on. Returns once none of its processes is left.
pub(super) async fn end_processes(instance: &Instance) -> Result<(), EngineError> {
    while instance.attach().await? {
        instance.kill();
        let _ = instance.process().wait_for(|state| *state == ProcessState::Stopped).await;
    }
    Ok(())
}
