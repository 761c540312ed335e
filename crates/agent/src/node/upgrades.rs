//! What a node knows about its own programs, and the records of an upgrade in consensus.

use std::sync::{Arc, OnceLock};

use trine_api::UpgradeOrder;
use trine_engine_core::{Engine, MajorUpgrade};
use trine_platform::{Disk, DiskError};
use trine_protocol::ClusterState;

/// The record with the latest [`UpgradeOrder`].
pub(crate) const ORDER_RECORD: &str = "upgrade";

/// The file with the number of the last order for which the agent has restarted.
pub(crate) const RESTARTED_FILE: &str = "upgraded";

#[derive(Debug, Default)]
pub(crate) struct Upgrades {
    /// `None`: the engine has no major upgrade.
    pub(crate) major: Option<Arc<dyn MajorUpgrade>>,
    /// False on a simulated machine.
    pub(crate) has_program: bool,
    /// When the agent has started, in milliseconds since the Unix epoch.
    pub(crate) started_ms: u64,
    /// The content of [`RESTARTED_FILE`] at that time.
    pub(crate) restarted_for: u64,
    /// The program of a volume at that time. It can't be asked for its version.
    pub(crate) volume_program: OnceLock<String>,
}

impl Upgrades {
    pub(crate) fn open(
        engine: &dyn Engine,
        disk: &dyn Disk,
        has_program: bool,
        started_ms: u64,
    ) -> Result<Self, DiskError> {
        let number = disk.read(RESTARTED_FILE)?.and_then(|text| serde_json::from_slice(&text).ok());
        let (major, restarted_for) = (engine.major_upgrade(), number.unwrap_or(0));
        Ok(Self { major, has_program, started_ms, restarted_for, volume_program: OnceLock::new() })
    }
}

/// The latest order for this cluster.
pub(crate) fn upgrade_order(state: &ClusterState) -> Option<UpgradeOrder> {
    let order: UpgradeOrder = serde_json::from_str(state.specification.records.get(ORDER_RECORD)?).ok()?;
    (order.cluster_id == state.cluster_id).then_some(order)
}
