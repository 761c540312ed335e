//! The troubles in the replicated state, and what was delivered about them.
//!
//! Any node can propose these changes, and their texts come from databases and operating systems. So the
//! number and the size of everything here is limited. The limits are the same in every version, because they
//! decide which commands are refused.

use std::collections::BTreeMap;

use super::apply::ChangeResult;
use super::{ClusterState, Trouble, events};
use crate::command::Evidence;
use crate::problem::released::without_node;
use crate::trouble::{TroubleCheck, TroubleSeverity, TroubleStep};
use crate::{AlarmKind, NodeName};

/// The maximum number of troubles at a time.
const MAX_TROUBLES: usize = 50;

/// The maximum length of a trouble's id, in bytes. A link has the longest id: it names two nodes.
const MAX_ID_BYTES: usize = 120;

/// The maximum length of a trouble's text, in bytes.
const MAX_TEXT_BYTES: usize = 1000;

/// The maximum length of a trouble's evidence, in bytes.
const MAX_EVIDENCE_BYTES: usize = 8000;

/// The maximum length of the name of a person or of a delivery's target, in bytes.
const MAX_NAME_BYTES: usize = 256;

/// The maximum number of targets whose deliveries are recorded.
const MAX_TARGETS: usize = 32;

impl ClusterState {
    /// Returns the trouble of this kind that is about `node` alone.
    #[must_use]
    pub fn trouble_of(&self, kind: AlarmKind, node: &NodeName) -> Option<&Trouble> {
        let is_meant = |id: &str| id.split_once('/') == Some((kind.facts().id, node.as_str()));
        self.troubles.iter().find_map(|(id, trouble)| is_meant(id).then_some(trouble))
    }

    /// Records a new trouble. Leaves no event, because most troubles are over soon.
    ///
    /// # Invariants
    /// Refused if the trouble is known already, so a repeated command changes nothing.
    pub(super) fn begin_trouble(
        &mut self,
        id: &str,
        about: Option<&NodeName>,
        severity: TroubleSeverity,
        text: &str,
        since_ms: u64,
        evidence: &Evidence,
    ) -> ChangeResult {
        if self.troubles.contains_key(id) {
            return Err(format!("the trouble {id} is known already"));
        }
        if self.troubles.len() >= MAX_TROUBLES {
            return Err(format!("there are already {MAX_TROUBLES} troubles"));
        }
        if let Some(stranger) = about.filter(|n| !self.members.contains_key(*n)) {
            return Err(format!("{stranger} is not a member"));
        }
        check_length("the id of a trouble", id.len(), MAX_ID_BYTES)?;
        check_length("the text of a trouble", text.len(), MAX_TEXT_BYTES)?;
        check_evidence(evidence)?;
        let trouble = Trouble {
            about: about.cloned(),
            evidence: evidence.clone(),
            ..Trouble::new(severity, text, since_ms)
        };
        self.troubles.insert(id.to_owned(), trouble);
        Ok(None)
    }

    /// Replaces the text of a trouble, or the results of the checks. Leaves no event.
    pub(super) fn update_trouble(
        &mut self,
        id: &str,
        since_ms: u64,
        text: Option<&str>,
        checks: &[TroubleCheck],
    ) -> ChangeResult {
        check_length("the text of a trouble", text.map_or(0, str::len), MAX_TEXT_BYTES)?;
        if checks.len() > TroubleCheck::MAX_COUNT {
            return Err(format!("a trouble has at most {} checks", TroubleCheck::MAX_COUNT));
        }
        for check in checks {
            check_length("a check", check.check.len().max(check.text.len()), TroubleCheck::MAX_BYTES)?;
        }
        let trouble = self.trouble_mut(id, since_ms)?;
        if let Some(text) = text.filter(|_| !trouble.is_held) {
            text.clone_into(&mut trouble.text);
        }
        if !checks.is_empty() {
            trouble.checks = checks.to_vec();
        }
        Ok(None)
    }

    /// Makes a trouble an alarm.
    ///
    /// # Invariants
    /// A trouble becomes an alarm once, so a repeated command leaves no second event.
    pub(super) fn raise_trouble(
        &mut self,
        id: &str,
        since_ms: u64,
        at_ms: u64,
        evidence: &Evidence,
    ) -> ChangeResult {
        check_evidence(evidence)?;
        let trouble = self.trouble_mut(id, since_ms)?;
        if trouble.alarm_since_ms.is_some() {
            return Ok(None);
        }
        trouble.alarm_since_ms = Some(at_ms);
        events::trouble_raised(id, trouble).with(evidence).recorded()
    }

    /// Ends a trouble. The event is the history of the trouble, also if it never was an alarm.
    ///
    /// # Invariants
    /// Refused if the trouble is over already, so a repeated command leaves no second event.
    pub(super) fn end_trouble(&mut self, id: &str, since_ms: u64, lasted_ms: u64) -> ChangeResult {
        let trouble = self.trouble_mut(id, since_ms)?.clone();
        if trouble.is_held {
            return Err(format!("the trouble {id} is back"));
        }
        self.troubles.remove(id);
        let step = if trouble.alarm_since_ms.is_some() { TroubleStep::Over } else { TroubleStep::Passed };
        events::trouble_over(id, &trouble, step, lasted_ms).recorded()
    }

    /// Records the person who takes care of a trouble.
    ///
    /// # Invariants
    /// The first person stays.
    pub(super) fn acknowledge_trouble(&mut self, id: &str, since_ms: u64, by: &str) -> ChangeResult {
        check_length("the name of a person", by.len(), MAX_NAME_BYTES)?;
        let trouble = self.trouble_mut(id, since_ms)?;
        if trouble.acknowledged_by.is_some() {
            return Ok(None);
        }
        trouble.acknowledged_by = Some(by.to_owned());
        events::trouble_acknowledged(id, trouble, by).recorded()
    }

    /// Records up to which event a target has all notifications.
    ///
    /// # Invariants
    /// The number never falls, so a delayed command of an earlier leader causes no second delivery. If there
    /// are too many targets, the one that is furthest behind is forgotten: most likely, no node has it in its
    /// configuration any more.
    pub(super) fn record_delivery(&mut self, target: &str, up_to: u64) -> ChangeResult {
        check_length("the name of a target", target.len(), MAX_NAME_BYTES)?;
        if up_to > self.last_event {
            return Err(format!("there is no event {up_to} yet"));
        }
        if self.delivered.get(target).is_some_and(|known| *known >= up_to) {
            return Ok(None);
        }
        if !self.delivered.contains_key(target) && self.delivered.len() >= MAX_TARGETS {
            let last = self.delivered.iter().min_by_key(|(_, up_to)| **up_to).map(|(name, _)| name.clone());
            if let Some(last) = last {
                self.delivered.remove(&last);
            }
        }
        self.delivered.insert(target.to_owned(), up_to);
        Ok(None)
    }

    fn trouble_mut(&mut self, id: &str, since_ms: u64) -> Result<&mut Trouble, String> {
        let known = self.troubles.get_mut(id).filter(|trouble| trouble.since_ms == since_ms);
        known.ok_or_else(|| format!("the trouble {id} is over"))
    }
}

/// Returns the nodes whose copies differ from the others, with one sentence each, as the latest primary has
/// reported it. A new primary continues with these differences until it has compared the copies itself.
#[must_use]
pub fn differing_copies(state: &ClusterState) -> BTreeMap<NodeName, String> {
    let differs = |(id, trouble): (&String, &Trouble)| {
        let node = trouble.about.as_ref().filter(|_| AlarmKind::of(id) == AlarmKind::CopiesDiffer)?;
        Some((node.clone(), without_node(&trouble.text).to_owned()))
    };
    state.troubles.iter().filter_map(differs).collect()
}

/// Cuts a text to the length that a trouble may have.
pub(crate) fn cut_text(text: &str) -> &str {
    (0..=MAX_TEXT_BYTES.min(text.len())).rev().find_map(|end| text.get(..end)).unwrap_or_default()
}

fn check_evidence(evidence: &Evidence) -> Result<(), String> {
    let bytes = evidence.iter().map(|(name, value)| name.len() + value.len()).sum();
    check_length("the evidence of a trouble", bytes, MAX_EVIDENCE_BYTES)
}

fn check_length(what: &str, bytes: usize, most: usize) -> Result<(), String> {
    if bytes <= most {
        Ok(())
    } else {
        Err(format!("{what} has {bytes} bytes, and at most {most} are allowed"))
    }
}
