//! The rollout: names the next step from the present state towards the specification.
//!
//! [`next_step`] has no memory, so any node can go on after any crash.
//!
//! # Invariants
//! - New values reach one node after the other, standbys first. A node gets them only when the nodes before
//!   it run with them.
//! - At most one node has the permission to restart, and it keeps it until it is back.
//! - Each step that stops a node or ends an epoch has passed [`admit`].

mod forecast;
mod members;
mod step;

use std::collections::BTreeMap;

pub use forecast::{DueRestarts, forecast};
pub use step::{NextStep, PendingRestart, RolloutReport, RolloutStep};

use crate::{
    ClusterState, Disruption, DisruptionPermit, Leadership, NodeName, NodeReport, OperationKind,
    OperationStage, Readiness, admit,
};

/// The recent reports of the nodes. A node that is not here counts as away.
pub type RolloutReports<'a> = BTreeMap<&'a NodeName, (&'a NodeReport, &'a RolloutReport)>;

type Progress<'a> = BTreeMap<&'a NodeName, &'a RolloutReport>;

/// `Ok`: this part of the rollout has nothing to do.
type Part = Result<(), NextStep>;

/// Returns what has to happen next.
#[must_use]
pub fn next_step(state: &ClusterState, reports: &RolloutReports<'_>) -> NextStep {
    let nodes = Readiness::of(state, reports.iter().map(|(node, (report, _))| (*node, *report)));
    plan(state, &nodes, &reports.iter().map(|(node, (_, progress))| (*node, *progress)).collect())
}

fn plan(state: &ClusterState, nodes: &Readiness, reports: &Progress<'_>) -> NextStep {
    if state.specification.is_unused() || state.holds_elections() {
        return NextStep::Done;
    }
    let parts = || {
        // This needs no primary: in a cluster of one, the rejected value keeps the primary from starting.
        roll_back(state, reports)?;
        let led = state.leadership().filter(|led| led.successor.is_none());
        let led = led.ok_or_else(|| NextStep::Wait("the primary changes".to_owned()))?;
        let rollout = Rollout { state, led, nodes, reports };
        // The node for which the other parts wait, or the epoch itself, may be the one that is replaced.
        let members = rollout.members();
        if let Err(NextStep::Take(_) | NextStep::SwitchOver(_)) = members {
            return members;
        }
        if !state.is_open() {
            return wait("the primary changes".to_owned());
        }
        rollout.fewer_acks()?;
        rollout.turn()?;
        rollout.nodes()?;
        rollout.rules()?;
        members?;
        rollout.stragglers()
    };
    let next = parts().err().unwrap_or(NextStep::Done);
    // A major upgrade counts on the members and the settings with which it has begun.
    let mut all = matches!(next, NextStep::Take(_)).then(|| state.operations()).into_iter().flatten();
    let upgrade =
        all.find(|o| (o.kind, o.stage) == (OperationKind::MajorUpgrade, OperationStage::Disrupting));
    upgrade.map_or(next, |upgrade| NextStep::Wait(upgrade.text))
}

fn roll_back(state: &ClusterState, reports: &Progress<'_>) -> Part {
    for (node, revision) in &state.specification.ahead {
        let report = reports.get(node).filter(|r| r.revision == *revision);
        if let Some(because) = report.and_then(|r| r.rejected.clone()) {
            return take(RolloutStep::RollBack { node: node.clone(), because });
        }
    }
    Ok(())
}

fn take(step: RolloutStep) -> Part {
    Err(NextStep::Take(step))
}

fn give_turn(_: &DisruptionPermit, node: &NodeName, because: &str) -> Part {
    take(RolloutStep::Restart { node: node.clone(), because: because.to_owned() })
}

fn wait(why: String) -> Part {
    Err(NextStep::Wait(why))
}

/// A cluster with a primary.
struct Rollout<'a> {
    state: &'a ClusterState,
    led: &'a Leadership,
    nodes: &'a Readiness,
    reports: &'a Progress<'a>,
}

impl Rollout<'_> {
    /// Waits for the node that restarts. Once its values are reverted, it only holds up other restarts.
    fn turn(&self) -> Part {
        let wanted = &self.state.specification;
        let Some(turn) = &wanted.turn else { return Ok(()) };
        let node = &turn.node;
        let has_restarted = self.reports.get(node).is_some_and(|report| report.turn == turn.number);
        if (has_restarted && self.works(node)) || !self.state.members.contains_key(node) {
            return take(RolloutStep::EndTurn { node: node.clone() });
        }
        if turn.revision > wanted.settled { self.no_turn() } else { Ok(()) }
    }

    fn no_turn(&self) -> Part {
        let turn = self.state.specification.turn.as_ref();
        turn.map_or(Ok(()), |turn| wait(format!("{} restarts, and is not back yet", turn.node)))
    }

    /// Brings each working node to the newest revision. The others get it when it is settled.
    fn nodes(&self) -> Part {
        let (wanted, primary) = (&self.state.specification, &self.led.primary);
        let mut nodes: Vec<_> =
            self.state.members.keys().filter(|n| *n == primary || self.works(n)).collect();
        nodes.sort_by_key(|node| (*node == primary, !wanted.ahead.contains_key(*node)));
        let is_alone = nodes.len() == 1;
        for node in nodes {
            if wanted.revision_for(node) != wanted.revision {
                // Just after an election, the standbys seem to be away until the primary has reported them.
                if is_alone && (self.nodes.has_streams || !self.works(primary)) {
                    return wait(format!("{primary} has not reported its standbys yet"));
                }
                return take(RolloutStep::Reload { node: node.clone() });
            }
            let is_current =
                |r: &&RolloutReport| r.revision == wanted.revision && r.epoch == self.state.epoch;
            let Some(report) = self.reports.get(node).copied().filter(is_current) else {
                return wait(format!("{node} reloads"));
            };
            match &report.restart {
                // With values that it rejects, the node would not come back.
                _ if report.rejected.is_some() => {}
                Some(PendingRestart::Database(because)) if node == primary => self.end_epoch(because)?,
                Some(PendingRestart::Agent(because)) if node == primary && self.state.has_successor() => {
                    self.end_epoch(because)?;
                }
                Some(PendingRestart::Database(because) | PendingRestart::Agent(because)) => {
                    // A turn would hold up switchovers and repairs for as long as the client works.
                    report
                        .awaits
                        .as_ref()
                        .map_or(Ok(()), |work| wait(format!("{node} restarts after {work}")))?;
                    return give_turn(&self.admit(Disruption::Restart(node))?, node, because);
                }
                Some(PendingRestart::Later(_)) | None => {}
            }
        }
        if wanted.settled == wanted.revision { Ok(()) } else { take(RolloutStep::Settle) }
    }

    /// This comes before the restarts, because they may wait for it.
    fn fewer_acks(&self) -> Part {
        let now = &self.state.settings;
        match self.state.specification.settings.as_ref().map(|wanted| wanted.acks.max(1)) {
            Some(acks) if acks < now.acks => {
                take(RolloutStep::AdoptSync { acks, durability: now.durability, grace_ms: now.grace_ms })
            }
            _ => Ok(()),
        }
    }

    /// Brings the settings of the rules into force. With more acks, there may be no switchover any more.
    fn rules(&self) -> Part {
        let (now, Some(wanted)) = (&self.state.settings, &self.state.specification.settings) else {
            return Ok(());
        };
        if wanted.timing() != now.timing() {
            self.end_epoch("the new timing")?;
        }
        // Only a change of the voters leads to or from commits without a standby.
        let acks = if now.acks == 0 { 0 } else { wanted.acks.max(1) };
        let (durability, grace_ms) = (wanted.durability, wanted.grace_ms);
        if (acks, durability, grace_ms) != (now.acks, now.durability, now.grace_ms) {
            let standbys =
                self.state.next_voters().filter(|n| **n != self.led.primary && self.works(n)).count();
            if acks > now.acks.max(standbys) {
                return wait(format!("sync.acks = {acks} needs as many standbys, and {standbys} stream"));
            }
            return take(RolloutStep::AdoptSync { acks, durability, grace_ms });
        }
        let has_standbys = self.led.rule.standbys.iter().filter(|node| self.works(node)).count() >= acks;
        if has_standbys && self.led.rule.acks != acks {
            return wait("the sync rule changes".to_owned());
        }
        Ok(())
    }

    /// Names what keeps a settled revision from being complete.
    fn stragglers(&self) -> Part {
        for (node, report) in self.reports.iter().filter(|(n, _)| self.state.members.contains_key(**n)) {
            match (&report.rejected, &report.restart) {
                (Some(why), _) => return wait(format!("{node} rejects the specification: {why}")),
                (None, Some(PendingRestart::Later(why))) => return wait(format!("{node}: {why}")),
                (None, Some(_)) => return wait(format!("{node} has to restart, and does not stream yet")),
                (None, None) if report.revision != self.state.specification.revision => {
                    return wait(format!("{node} reloads"));
                }
                (None, None) => {}
            }
        }
        self.no_turn()
    }

    /// Ends the epoch. This restarts the primary's database.
    fn end_epoch(&self, because: &str) -> Part {
        let (primary, because) = (self.led.primary.clone(), because.to_owned());
        self.admit(Disruption::Restart(&primary))?;
        if self.state.has_successor() {
            self.state.no_good_successor().map_or(Ok(()), wait)?;
            return Err(NextStep::SwitchOver(because));
        }
        take(RolloutStep::RenewEpoch { primary, because })
    }

    fn admit(&self, step: Disruption<'_>) -> Result<DisruptionPermit, NextStep> {
        admit(self.state, self.nodes, step).map_err(|why| NextStep::Wait(why.to_string()))
    }

    fn works(&self, node: &NodeName) -> bool {
        self.nodes.works(node)
    }
}
