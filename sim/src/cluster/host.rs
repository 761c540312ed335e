//! The programs and the volume of a simulated machine.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use async_trait::async_trait;
use serde_json::Value;
use trine_agent::{Host, InstalledPrograms};
use trine_config::Config;
use trine_platform::{Blocking, Disk as _};
use trine_protocol::{ClusterState, FeatureLevel, ProbedDisk, ReplacedPart, Replacement};
use trine_store::Bucket;

use super::handle::DatabaseHandle;
use super::plan::InjectedBug;
use super::rewording;

/// A machine as one process of its agent sees it.
#[derive(Debug)]
pub(super) struct SimHost {
    handle: DatabaseHandle,
    volume: PathBuf,
    scrambles: Option<bool>,
    bug: Option<InjectedBug>,
}

impl SimHost {
    pub(super) fn start(handle: DatabaseHandle) -> Self {
        let volume = handle.with(|w, i| {
            let equipment = &mut w.machine(i).equipment;
            equipment.running = equipment.installed;
            equipment.volume.clone()
        });
        let (scrambles, bug) = handle.with(|w, _| (w.scrambles, w.bug));
        Self { handle, volume, scrambles, bug }
    }
}

#[async_trait]
impl Host for SimHost {
    async fn running_version(&self) -> Result<String, String> {
        Ok(self.handle.with(|w, i| w.machine(i).equipment.running.to_string()))
    }

    async fn installed(&self, _: FeatureLevel) -> Result<InstalledPrograms, String> {
        self.handle.delay(5, 300).await;
        Ok(InstalledPrograms {
            trine: self.handle.with(|w, i| w.machine(i).equipment.installed.to_string()),
            database: self.handle.versions().database.unwrap_or_default(),
            ..InstalledPrograms::default()
        })
    }

    async fn used_bytes(&self, _: &Config, _: ReplacedPart) -> Option<u64> {
        Some(1)
    }

    async fn provide_volume(
        &self,
        _: &Config,
        of: &Replacement,
        _: &ProbedDisk,
        _: u64,
    ) -> Result<PathBuf, String> {
        self.handle.delay(5, 500).await;
        Ok(PathBuf::from(&of.id))
    }

    async fn responds(&self, _: &Config, _: ReplacedPart, _: &ProbedDisk) -> bool {
        true
    }

    async fn use_volume(&self, _: &Config, _: ReplacedPart, new: &Path) -> Result<(), String> {
        self.handle.delay(1, 20).await;
        self.handle.with(|w, i| {
            let machine = w.machine(i);
            machine.db.wipe();
            (machine.equipment.volume, machine.equipment.has_volume_failed) = (new.to_owned(), false);
            w.trace(format!("{} has a new volume", w.name(i)));
        });
        Ok(())
    }

    fn volumes(&self) -> Option<BTreeMap<ReplacedPart, ProbedDisk>> {
        let has_failed = self.handle.with(|w, i| w.machine(i).equipment.has_volume_failed);
        let (path, failure) = (self.volume.display().to_string(), has_failed.then(|| "it fails".to_owned()));
        Some([(ReplacedPart::Data, ProbedDisk { name: path.clone(), path, failure })].into())
    }

    fn rewording(&self) -> Option<fn(&ClusterState, Value) -> Value> {
        match self.bug {
            Some(InjectedBug::NoFloor) => Some(rewording::without_floor),
            Some(InjectedBug::CrashForgotten) => Some(rewording::without_crashes),
            _ => Some(if self.scrambles? { rewording::scrambled } else { rewording::unless_only_text }),
        }
    }

    fn bucket(&self) -> Option<Arc<dyn Bucket>> {
        Some(Arc::new(self.handle.with(|w, _| w.storage.clone())?))
    }

    fn blocking(&self) -> Blocking {
        self.handle.with(|w, i| w.machine(i).disk.blocking())
    }
}
