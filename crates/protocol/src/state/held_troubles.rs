//! The troubles that the rules act on. The controller holds such a trouble from [`Change::RaiseAlarm`] to
//! [`Change::ClearAlarm`].
//!
//! Released versions keep these troubles in a map of their own, and all nodes must reach the same state. So
//! that map is used below [`FeatureLevel::SPECIFICATION`]. Only this file knows it.
//!
//! # Invariants
//! No limit refuses a held trouble, and no other change ends it or replaces its text.
//!
//! [`Change::RaiseAlarm`]: crate::Change::RaiseAlarm
//! [`Change::ClearAlarm`]: crate::Change::ClearAlarm

use super::apply::ChangeResult;
use super::events::{self, NewEvent};
use super::{ClusterState, Trouble, cut_text};
use crate::problem::TOO_FEW_STANDBYS;
use crate::{Durability, EventKind, Evidence, FeatureLevel, TroubleSeverity};

impl ClusterState {
    /// Returns the ids and the texts of the troubles that the controller holds.
    pub fn held_troubles(&self) -> impl Iterator<Item = (&str, &str)> {
        let held = self.troubles.iter().filter(|(_, trouble)| trouble.is_held).map(|(id, t)| (id, &t.text));
        held.chain(&self.alarms).map(|(id, text)| (id.as_str(), text.as_str()))
    }

    /// Returns the text of a trouble, if the controller holds it.
    #[must_use]
    pub fn held_text(&self, id: &str) -> Option<&str> {
        self.held_troubles().find(|(held, _)| *held == id).map(|(_, text)| text)
    }

    /// Returns `true` if the controller holds this trouble.
    #[must_use]
    pub fn holds(&self, id: &str) -> bool {
        self.held_text(id).is_some()
    }

    /// Returns how much a trouble of the controller matters.
    pub(crate) fn severity_of(&self, id: &str) -> TroubleSeverity {
        // Commits do not wait, but only the primary has the latest ones.
        let goes_on = id == TOO_FEW_STANDBYS && self.durability() == Durability::Available;
        if goes_on { TroubleSeverity::Warning } else { TroubleSeverity::Critical }
    }

    /// Holds a trouble. From [`FeatureLevel::TROUBLES`] on, its event comes when it becomes an alarm.
    pub(super) fn hold(&mut self, id: &str, text: &str, evidence: &Evidence, at_ms: u64) -> ChangeResult {
        if self.level >= FeatureLevel::SPECIFICATION {
            self.mark_held(id, text, at_ms);
        } else if self.alarms.insert(id.to_owned(), text.to_owned()).is_none_or(|old| old != text)
            && self.level < FeatureLevel::TROUBLES
        {
            return NewEvent::new(EventKind::Failure, text).with(evidence).recorded();
        }
        Ok(None)
    }

    /// Refused if the trouble is not held, so a repeated command leaves no second event.
    pub(super) fn release(&mut self, id: &str) -> ChangeResult {
        if let Some(trouble) = self.troubles.get_mut(id).filter(|trouble| trouble.is_held) {
            trouble.is_held = false;
            return Ok(None);
        }
        let text = self.alarms.remove(id).ok_or("there is no such alarm")?;
        if self.level >= FeatureLevel::TROUBLES { Ok(None) } else { events::alarm_cleared(&text).recorded() }
    }

    /// Called when the level has risen.
    pub(super) fn move_held_troubles(&mut self, at_ms: u64) {
        if self.level >= FeatureLevel::SPECIFICATION {
            self.alarms.clone().iter().for_each(|(id, text)| self.mark_held(id, text, at_ms));
            self.alarms.clear();
        }
    }

    fn mark_held(&mut self, id: &str, text: &str, at_ms: u64) {
        let new = Trouble::new(self.severity_of(id), text, at_ms);
        let trouble = self.troubles.entry(id.to_owned()).or_insert(new);
        (trouble.is_held, trouble.text) = (true, cut_text(text).to_owned());
    }
}
