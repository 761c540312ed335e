//! The programs and the volumes of a real machine.

use std::path::{Path, PathBuf};

use async_trait::async_trait;
use trine_config::Config;
use trine_platform::{Blocking, DiskRole, error_chain};
use trine_protocol::{FeatureLevel, ProbedDisk, ReplacedPart, Replacement};

use super::run_program;
use super::spare::{Demands, HEADROOM, on_thread, used_bytes};
use crate::disks::probe::probe_volume;
use crate::disks::{DiskFault, NodeDisk};
use crate::file_system::FileSystem;
use crate::installed::{InstalledPrograms, probe, running_version};
use crate::shared::Host;

#[derive(Debug)]
pub(crate) struct ThisHost;

#[async_trait]
impl Host for ThisHost {
    async fn running_version(&self) -> Result<String, String> {
        running_version().await
    }

    async fn installed(&self, level: FeatureLevel) -> Result<InstalledPrograms, String> {
        probe(level).await
    }

    async fn used_bytes(&self, config: &Config, part: ReplacedPart) -> Option<u64> {
        used_bytes(config, part).await
    }

    /// Returns the first spare that will do, or else the directory that the program names.
    async fn provide_volume(
        &self,
        config: &Config,
        of: &Replacement,
        old: &ProbedDisk,
        used: u64,
    ) -> Result<PathBuf, String> {
        let (disk, path) = (disk(config, of.part), PathBuf::from(&old.path));
        let find_old = move || match disk.check().map_err(|problem| problem.fault) {
            Err(DiskFault::Absent) => None,
            _ => FileSystem::of(&path),
        };
        let demands = Demands {
            bytes: used.saturating_add(HEADROOM),
            old: PathBuf::from(&old.path),
            old_file_system: on_thread(find_old).await.flatten(),
        };
        let mut refusals = Vec::new();
        for spare in &config.replace.spares {
            match demands.check(spare).await {
                Ok(spare) => return Ok(spare),
                Err(why) => refusals.push(why),
            }
        }
        let Some(command) = &config.replace.volume else {
            return Err(format!("none of replace.spares will do: {}", refusals.join("; ")));
        };
        let variables = [("TRINE_OLD", old.path.clone()), ("TRINE_BYTES", demands.bytes.to_string())];
        let answer = run_program(config, command, of, &variables, "").await?;
        if !answer.starts_with('/') {
            return Err(format!(
                "replace.volume must print the absolute path of a directory, not {answer:?}"
            ));
        }
        demands.check(Path::new(&answer)).await
    }

    async fn responds(&self, config: &Config, part: ReplacedPart, volume: &ProbedDisk) -> bool {
        let (disk, path) = (disk(config, part), PathBuf::from(&volume.path));
        on_thread(move || probe_volume(&disk, &path).is_ok()).await.is_some()
    }

    async fn use_volume(&self, config: &Config, part: ReplacedPart, new: &Path) -> Result<(), String> {
        let (disk, new) = (disk(config, part), new.to_owned());
        Blocking::Threads.run(move || disk.point_at(&new).map_err(|e| error_chain(&e))).await
    }
}

fn disk(config: &Config, part: ReplacedPart) -> NodeDisk {
    NodeDisk::of(config, if part == ReplacedPart::Log { DiskRole::Log } else { DiskRole::Data })
}
