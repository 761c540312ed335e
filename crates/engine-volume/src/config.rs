//! The configuration of the engine on this node.

use std::path::PathBuf;

use trine_description::DatabaseSpec;
use trine_engine_core::guard::GuardCommand;
use trine_protocol::NodeName;
use trine_volume::VolumeSettings;

/// The configuration of the engine on this node.
#[derive(Clone, Debug)]
pub struct VolumeConfig {
    /// This node's name.
    pub me: NodeName,
    /// The node's folder. The engine creates `data/`, `volume/`, `run/`, `log/` and `kept/` in it.
    pub dir: PathBuf,
    /// How the database is started and checked.
    pub spec: DatabaseSpec,
    /// The settings of the volume.
    pub settings: VolumeSettings,
    /// The command that starts a guard.
    pub guard: GuardCommand,
    /// The identity of the cluster's first copy. No other cluster's volume has the same number.
    pub identity: u64,
}
