//! What upgrades and replacements need of the machine besides its database.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use async_trait::async_trait;
use trine_config::Config;
use trine_platform::Blocking;
use trine_protocol::{ClusterState, FeatureLevel, ProbedDisk, ReplacedPart, Replacement};
use trine_store::Bucket;

use crate::installed::InstalledPrograms;

/// The programs and the volumes of a real or simulated machine. An error is a text for people.
#[async_trait]
pub trait Host: Debug + Send + Sync {
    /// The version of the agent that runs.
    async fn running_version(&self) -> Result<String, String>;

    /// The programs that a restart would run, in a cluster of this level.
    async fn installed(&self, level: FeatureLevel) -> Result<InstalledPrograms, String>;

    /// The space that this node's data or log takes.
    async fn used_bytes(&self, config: &Config, part: ReplacedPart) -> Option<u64>;

    /// Finds an empty volume for a copy of `used` bytes.
    async fn provide_volume(
        &self,
        config: &Config,
        of: &Replacement,
        old: &ProbedDisk,
        used: u64,
    ) -> Result<PathBuf, String>;

    /// Whether a write to a volume ends, even if with an error.
    async fn responds(&self, config: &Config, part: ReplacedPart, volume: &ProbedDisk) -> bool;

    /// Makes the next start of the agent use another volume.
    async fn use_volume(&self, config: &Config, part: ReplacedPart, new: &Path) -> Result<(), String>;

    /// The state of the volumes. `None`: the agent probes them itself.
    fn volumes(&self) -> Option<BTreeMap<ReplacedPart, ProbedDisk>> {
        None
    }

    /// Where the files in the node's folder are written.
    fn blocking(&self) -> Blocking {
        Blocking::Threads
    }

    /// Lets a simulation change the words in each report and proposal, or drop a proposal with `null`.
    fn rewording(&self) -> Option<fn(&ClusterState, serde_json::Value) -> serde_json::Value> {
        None
    }

    /// The storage of the store. `None`: the agent opens `store.url` itself.
    fn bucket(&self) -> Option<Arc<dyn Bucket>> {
        None
    }
}
