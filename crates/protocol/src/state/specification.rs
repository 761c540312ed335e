//! The effect of edits of the specification, and of the steps of its rollout.

use super::ClusterState;
use super::apply::ChangeResult;
use super::events::NewEvent;
use crate::specification::overwrite;
use crate::{
    Change, Command, Disruption, Epoch, EventKind, NodeName, NodeSpecification, Record, RestartTurn,
    Revision, RolloutStep, SpecificationEdit, UpgradeOrder, UpgradeStage, upgrade_order,
};

/// The number of settled revisions that the history keeps.
const REVISIONS_KEPT: usize = 50;

/// Every command copies the state, so values and records must stay small.
const MAX_BYTES: usize = 256 << 10;

impl ClusterState {
    /// Returns what a node is to run now.
    #[must_use]
    pub fn specification_for(&self, node: &NodeName) -> NodeSpecification {
        let wanted = &self.specification;
        let revision = wanted.revision_for(node);
        NodeSpecification {
            version: (self.generation, wanted.steps),
            revision,
            values: wanted.values_at(revision),
            records: wanted.records.clone(),
            machines: wanted.machines.clone(),
            members: wanted.members.as_ref().map(|_| self.members.clone()),
        }
    }

    /// Returns the change that takes `step`. It is refused after any other step, edit or epoch.
    #[must_use]
    pub fn new_step(&self, step: RolloutStep) -> Change {
        Change::Roll { epoch: self.epoch, after: self.specification.steps, step }
    }

    /// Makes a new revision.
    ///
    /// # Invariants
    /// No node gets an untried value here: only a step of the rollout gives it one.
    pub(super) fn revise(&mut self, command: &Command, edit: &SpecificationEdit) -> ChangeResult {
        let mut new = self.specification.clone();
        if edit.after != new.revision {
            return Err(format!(
                "revision {} was made in the meantime: look at it, and try again",
                new.revision
            ));
        }
        let is_at_work =
            |order: UpgradeOrder| order.stage.is_active() && order.stage != UpgradeStage::Scheduled;
        let ordered = UpgradeOrder::in_edit(edit).filter(|order| order.cluster_id == self.cluster_id);
        if ordered.is_some_and(is_at_work) && !upgrade_order(self).is_some_and(is_at_work) {
            Disruption::Upgrade.repeat_check(self)?;
        }
        self.check_site(edit)?;
        let stage = self.site().map(|site| site.stage);
        let before = overwrite(&mut new.values, &edit.values);
        overwrite(&mut new.records, &edit.records);
        if new.values.iter().chain(&new.records).map(|(k, v)| k.len() + v.len()).sum::<usize>() > MAX_BYTES {
            return Err(format!("settings and tokens may take {} KiB: remove some", MAX_BYTES >> 10));
        }
        new.revision += 1;
        new.steps += 1;
        if !before.is_empty() {
            new.history.push_back(Revision {
                number: new.revision,
                at_ms: command.at_ms,
                actor: command.actor.clone(),
                summary: edit.summary.clone(),
                before,
                rollback_to: None,
            });
        }
        if let Some(settings) = &edit.settings {
            new.settled_settings.get_or_insert_with(|| self.settings.clone());
            new.settings = Some(settings.clone());
        }
        new.machines = edit.inherited.clone().unwrap_or(new.machines);
        new.members = edit.members.clone().or(new.members);
        if edit.members.is_some() {
            new.machines.replacing.extend(edit.replaces.clone());
            self.members = self.members_with(&mut new)?;
        }
        let (text, is_proved) = (
            format!("revision {}: {}", new.revision, edit.summary),
            new.values == new.values_at(new.settled),
        );
        self.specification = new;
        self.enter_stage(stage);
        // No rollout tries the values of a cluster without a primary.
        if is_proved || edit.inherited.is_some() || self.holds_elections() {
            self.settle();
        }
        NewEvent::new(EventKind::ConfigurationChange, text).recorded()
    }

    /// Takes a step of the rollout.
    ///
    /// # Invariants
    /// The step was chosen in this epoch, and after the last edit or step.
    pub(super) fn roll(
        &mut self,
        command: &Command,
        epoch: Epoch,
        after: u64,
        step: &RolloutStep,
    ) -> ChangeResult {
        self.check_epoch(epoch)?;
        if after != self.specification.steps {
            return Err("the rollout has gone on in the meantime".to_owned());
        }
        match step {
            RolloutStep::Restart { node, .. } => Disruption::Restart(node).repeat_check(self)?,
            RolloutStep::RenewEpoch { .. } => Disruption::Switchover.repeat_check(self)?,
            _ => {}
        }
        let wanted = &mut self.specification;
        let event = |text: String| NewEvent::new(EventKind::ConfigurationChange, text);
        let event = match step {
            RolloutStep::Reload { node } => {
                wanted.ahead.insert(node.clone(), wanted.revision);
                None
            }
            RolloutStep::Restart { .. } if self.replacements.current.is_some() => {
                return Err("a replacement has begun in the meantime".to_owned());
            }
            RolloutStep::Restart { node, .. } => {
                let revision = wanted.revision_for(node);
                wanted.turn = Some(RestartTurn { node: node.clone(), number: after + 1, revision });
                Some(event(step.to_string()).about(Some(node)))
            }
            RolloutStep::EndTurn { .. } => {
                wanted.turn = None;
                None
            }
            RolloutStep::RenewEpoch { primary, .. } => {
                self.start_switchover(epoch, primary)?;
                Some(event(step.to_string()).about(Some(primary)))
            }
            RolloutStep::Members(step) => self.change_members(command, step)?,
            RolloutStep::Settle => {
                self.settle();
                None
            }
            RolloutStep::AdoptSync { acks, durability, grace_ms } => {
                let settings = &mut self.settings;
                (settings.acks, settings.durability, settings.grace_ms) = (*acks, *durability, *grace_ms);
                None
            }
            RolloutStep::RollBack { node, because } => {
                let (to, summary) = (wanted.settled, format!("rolled back, because on {node}: {because}"));
                let edit = SpecificationEdit {
                    after: wanted.revision,
                    summary,
                    values: wanted.way_back_to(to),
                    settings: wanted.settled_settings.clone(),
                    ..SpecificationEdit::default()
                };
                let event = self.revise(command, &edit)?;
                if let Some(entry) = self.specification.history.back_mut().filter(|r| r.number > edit.after) {
                    entry.rollback_to = Some(to);
                }
                event.map(|event| event.about(Some(node)))
            }
        };
        self.specification.steps += 1;
        Ok(event)
    }

    /// Gives all nodes the newest revision, also those that are away.
    fn settle(&mut self) {
        let wanted = &mut self.specification;
        wanted.settled = wanted.revision;
        wanted.settled_settings.clone_from(&wanted.settings);
        wanted.ahead.clear();
        let surplus = wanted.history.len().saturating_sub(REVISIONS_KEPT);
        if let Some(last) = wanted.history.drain(..surplus).next_back() {
            wanted.forgotten = last.number;
        }
    }

    /// Called at an election.
    ///
    /// # Invariants
    /// No lease runs at this moment. So `settings.lease_ms` bounds every lease that may still be valid.
    pub(crate) fn adopt_timing(&mut self) {
        if let Some(wanted) = &self.specification.settings {
            let settings = &mut self.settings;
            (settings.lease_ms, settings.heartbeat_ms, settings.suspect_ms) = wanted.timing();
        }
    }
}
