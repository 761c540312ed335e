//! The last survivor: a primary that a person has chosen at the price of data, and that has too few standbys.
//!
//! Under strict durability its epoch could never open. Two alarms say what it may do nevertheless. Both last
//! through later epochs, until a barrier has passed under a rule with enough standbys.
//!
//! # Invariants
//! The survivor shows and acknowledges data only under the rule of the primary alone, or under a smaller rule
//! that consensus has committed. So the next election is as safe as any other.

use crate::command::{Change, Durability};
use crate::proposals::raise_alarm;
use crate::state::{ClusterState, EpochState, Leadership};
use crate::{AlarmKind, Evidence, SyncRule};

/// The name of the alarm under which an epoch opens for reads without a standby.
const LAST_SURVIVOR: &str = AlarmKind::LastSurvivor.facts().id;

/// The name of the alarm under which commits wait only for the standbys that there are.
const WRITES_ALONE: &str = AlarmKind::WritesAlone.facts().id;

impl ClusterState {
    /// Returns `true` if the primary may pass the open barrier without a standby.
    #[must_use]
    pub fn opens_alone(&self) -> bool {
        self.holds(LAST_SURVIVOR)
    }

    /// Returns the change that must come before an election with this first `rule`, if the winner is a last
    /// survivor.
    #[must_use]
    pub fn mark_survivor(&self, rule: &SyncRule) -> Option<Change> {
        let is_chosen = matches!(self.epoch_state, EpochState::Electing { accept_loss: true, .. });
        let waits = self.settings.durability == Durability::Strict && rule.acks < self.settings.acks;
        let text = "the primary has had too few standbys since a person accepted data loss: it answers \
            reads, and takes writes only after `trine failover --accept-data-loss --write-alone`";
        raise_alarm(self, LAST_SURVIVOR, text.to_owned()).pop().filter(|_| is_chosen && waits)
    }

    /// Returns the change that lets the last survivor commit without a standby.
    ///
    /// # Errors
    /// The cluster has no last survivor.
    pub fn write_alone(&self) -> Result<Change, String> {
        if !self.opens_alone() {
            return Err("only a primary that lacks standbys after accepted data loss can write alone".into());
        }
        let text = "until enough standbys are back, new commits may be only on the primary (--write-alone)";
        Ok(Change::RaiseAlarm { alarm: WRITES_ALONE.into(), text: text.into(), evidence: Evidence::new() })
    }

    /// Returns the durability that holds now.
    pub(crate) fn durability(&self) -> Durability {
        if self.holds(WRITES_ALONE) { Durability::Available } else { self.settings.durability }
    }
}

/// Returns the changes that end the exceptions, once enough standbys have everything.
pub(crate) fn end_exceptions(state: &ClusterState, led: &Leadership) -> impl Iterator<Item = Change> {
    let is_over = led.opened && led.pending.is_empty() && led.rule.acks >= state.settings.acks;
    let raised = [WRITES_ALONE, LAST_SURVIVOR].into_iter().filter(|alarm| state.holds(alarm));
    raised.filter(move |_| is_over).map(|alarm| Change::ClearAlarm { alarm: alarm.to_owned() })
}
