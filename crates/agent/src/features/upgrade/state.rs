//! What a node knows about its own programs, and the records of an upgrade in consensus.

use std::sync::atomic::AtomicU64;
use std::sync::{Arc, OnceLock};

use trine_engine_core::MajorUpgrade;
use trine_platform::{Disk, DiskError};
use trine_protocol::{Change, ClusterState, NO_PRIMARY, NOT_OPEN, UpgradeStage, upgrade_order};

/// The file with the number of the last order for which the agent has restarted.
pub(crate) const RESTARTED_FILE: &str = "upgraded";

#[derive(Debug, Default)]
pub(crate) struct Upgrades {
    /// `None`: the engine has no major upgrade.
    pub(crate) major: Option<Arc<dyn MajorUpgrade>>,
    /// False on a simulated machine.
    pub(crate) has_program: bool,
    /// When the agent has started, or an upgrade has last restarted the database, in milliseconds since the
    /// Unix epoch.
    pub(crate) started_ms: AtomicU64,
    /// The content of [`RESTARTED_FILE`] at the agent's start, or the order for which the database has
    /// restarted.
    pub(crate) restarted_for: AtomicU64,
    /// The program of a volume at that time. It can't be asked for its version.
    pub(crate) volume_program: OnceLock<String>,
}

impl Upgrades {
    pub(crate) fn open(
        major: Option<Arc<dyn MajorUpgrade>>,
        disk: &dyn Disk,
        has_program: bool,
        started_ms: u64,
    ) -> Result<Self, DiskError> {
        let number = disk.read(RESTARTED_FILE)?.and_then(|text| serde_json::from_slice(&text).ok());
        let restarted_for = AtomicU64::new(number.unwrap_or(0));
        Ok(Self {
            major,
            has_program,
            started_ms: started_ms.into(),
            restarted_for,
            volume_program: OnceLock::new(),
        })
    }
}

/// Whether `change` only reports the announced pause of a major upgrade. Such an alarm would make people
/// think of a loss. A pause that lasts too long fails the upgrade, and is reported then.
pub(crate) fn is_alarm_of_upgrade(state: &ClusterState, change: &Change) -> bool {
    matches!(change, Change::RaiseAlarm { alarm, .. } if alarm == NO_PRIMARY || alarm == NOT_OPEN)
        && upgrade_order(state).is_some_and(|order| {
            order.failure.is_none() && matches!(order.stage, UpgradeStage::Converting | UpgradeStage::Opening)
        })
}

#[cfg(test)]
mod tests {
    use trine_protocol::{Record, UpgradeOrder};

    use super::*;

    #[test]
    fn only_a_pause_that_goes_as_planned_raises_no_alarm() {
        let is_quiet = |stage, failure: Option<&str>, cluster_id: &str| {
            let (failure, cluster_id) = (failure.map(str::to_owned), cluster_id.to_owned());
            let order = UpgradeOrder { stage, failure, cluster_id, ..UpgradeOrder::default() };
            let mut state = ClusterState::default();
            state
                .specification
                .records
                .insert(UpgradeOrder::KEY.to_owned(), serde_json::json!(order).to_string());
            let (alarm, evidence) = (NO_PRIMARY.to_owned(), trine_protocol::Evidence::new());
            is_alarm_of_upgrade(&state, &Change::RaiseAlarm { alarm, text: String::new(), evidence })
        };
        assert!(is_quiet(UpgradeStage::Converting, None, ""));
        assert!(!is_quiet(UpgradeStage::Converting, None, "the original of a restore"));
        assert!(!is_quiet(UpgradeStage::Opening, Some("n1 was lost"), ""));
        assert!(!is_quiet(UpgradeStage::Rolling, None, ""));
    }
}
