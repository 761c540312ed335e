//! The permission to replace a volume or a machine.
//!
//! # Invariants
//! - At most one node has the permission, and it is never given to the primary.
//! - A copy is given up only while the primary has every acknowledged commit. Unless writes wait for the
//!   replacement, no sync rule in force names the copy either, so no commit counts on it.
//! - The id of a replacement changes only when a part of its node is given up.

use super::apply::ChangeResult;
use super::events::NewEvent;
use super::{ClusterState, cut_text};
use crate::problem::{NOT_OPEN, TOO_FEW_STANDBYS};
use crate::{
    Command, Disruption, Durability, EventKind, Evidence, FeatureLevel, NodeName, Obstacle, ReplacedPart,
    Replacement, ReplacementHistory, ReplacementReason, ReplacementStep,
};

impl ClusterState {
    /// Returns `true` if a volume or the machine of this node is being replaced without a person.
    #[must_use]
    pub fn is_being_replaced(&self, node: &NodeName) -> bool {
        self.replacements.current.as_ref().is_some_and(|current| current.node == *node)
    }

    /// Returns `true` if no commit succeeds until a broken standby such as this one is back.
    #[must_use]
    pub fn writes_wait_for(&self, of: &Replacement) -> bool {
        let is_short = self.holds(TOO_FEW_STANDBYS) || self.holds(NOT_OPEN);
        is_short
            && self.durability() == Durability::Strict
            && of.reason != ReplacementReason::Slow
            && self.next_voters().any(|voter| *voter == of.node)
    }

    pub(crate) fn new_replacement(
        &self,
        node: &NodeName,
        part: ReplacedPart,
        reason: ReplacementReason,
    ) -> Replacement {
        let number = self.replacements.nodes.get(node).map_or(0, |history| history.count) + 1;
        let id = format!("{:x}-{node}-{part}-{number}", self.group);
        Replacement { id, node: node.clone(), part, reason, new: None, is_delivered: false }
    }

    /// What consensus can check of the gate's conditions.
    fn check_admitted(&self, of: &Replacement) -> Result<(), String> {
        match Disruption::Replace(of).check_state(self) {
            Err(Obstacle::UnderWay(other))
                if self.level < FeatureLevel::OPERATIONS && !other.kind.is_rolled_out() =>
            {
                Ok(())
            }
            checked => checked.map_err(|why| why.to_string()),
        }
    }

    /// Checks that the cluster can do without the copy that is replaced.
    ///
    /// # Errors
    /// What has to happen first.
    pub fn check_give_up(&self, of: &Replacement) -> Result<(), String> {
        self.check_admitted(of)?;
        let led = self.leadership().filter(|led| led.successor.is_none()).ok_or("the primary changes")?;
        // `guarded_until` is set only by a safe election.
        if self.writes_wait_for(of) && (led.opened || self.guarded_until.is_some()) {
            return Ok(());
        }
        if !led.opened {
            return Err("the primary changes".to_owned());
        }
        if self.rules_in_force().iter().flat_map(|rule| rule.nodes()).any(|named| *named == of.node) {
            return Err(format!("{} has to leave the sync rule", of.node));
        }
        Ok(())
    }

    pub(super) fn replace(&mut self, command: &Command, step: &ReplacementStep) -> ChangeResult {
        match step {
            ReplacementStep::Begin(new) => {
                if self.replacements.current.is_some()
                    || *new != self.new_replacement(&new.node, new.part, new.reason)
                {
                    return Err("another replacement has begun in the meantime".to_owned());
                }
                self.check_admitted(new)?;
                self.replacements.current = Some(new.clone());
                let is_first = self.history_mut(&new.node).failures == 0;
                Ok(is_first.then(|| event(new, format!("the replacement of {new} begins"))))
            }
            ReplacementStep::GiveUp { id, old, new, edit } => {
                let current = self.current_replacement(id)?;
                self.check_give_up(&current)?;
                if current.new.as_ref() == Some(new) {
                    return Ok(None);
                }
                if let Some(edit) = edit {
                    self.revise(command, edit)?;
                }
                let history = self.history_mut(&current.node);
                if current.new.is_none() {
                    history.count += 1;
                    history.in_a_row.push(current.part);
                }
                (history.failures, history.failure) = (0, None);
                let fate = if edit.is_some() { "is shut out" } else { "is kept as it is" };
                let text = format!("{new} takes the place of {current}. The old one {fate}: {old}");
                self.replacements.current = Some(Replacement { new: Some(new.clone()), ..current.clone() });
                event(&current, text).recorded()
            }
            ReplacementStep::Delivered { id } => {
                let current = self.current_replacement(id)?;
                let history = self.history_mut(&current.node);
                (history.failures, history.failure) = (0, None);
                self.replacements.current = Some(Replacement { is_delivered: true, ..current });
                Ok(None)
            }
            ReplacementStep::Fail { id, why } => {
                let current = self.current_replacement(id)?;
                let history = self.history_mut(&current.node);
                history.failures = history.failures.saturating_add(1);
                history.failure = Some(cut_text(why).to_owned());
                self.replacements.current.take_if(|current| current.new.is_none());
                Ok(None)
            }
            ReplacementStep::End { id, outcome } => {
                let current = self.current_replacement(id)?;
                self.replacements.current = None;
                let text = match outcome {
                    Ok(()) => format!("{current} is replaced, and {} streams again", current.node),
                    Err(why) => format!("the replacement of {current} is called off: {why}"),
                };
                event(&current, text).recorded()
            }
            ReplacementStep::Forget(node) => {
                let history = self.replacements.nodes.get_mut(node).ok_or("nothing to forget")?;
                *history = ReplacementHistory { count: history.count, ..ReplacementHistory::default() };
                Ok(None)
            }
        }
    }

    fn current_replacement(&self, id: &str) -> Result<Replacement, String> {
        let current = self.replacements.current.clone().filter(|current| current.id == id);
        current.ok_or_else(|| format!("the replacement {id} is over"))
    }

    fn history_mut(&mut self, node: &NodeName) -> &mut ReplacementHistory {
        self.replacements.nodes.entry(node.clone()).or_default()
    }
}

fn event(of: &Replacement, text: String) -> NewEvent {
    let evidence = Evidence::from([("replacement".to_owned(), of.id.clone())]);
    NewEvent::new(EventKind::Recovery, text).about(Some(&of.node)).with(&evidence)
}
