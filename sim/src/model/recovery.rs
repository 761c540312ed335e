//! The check that a majority recovers. Here the real controller decides, and time passes.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use trine_protocol::{
    ClusterSettings, Controller, CopyState, DatabaseState, Epoch, FeatureLevel, Moment, NodeName, NodeReport,
    ObservedCluster, ReceivedReport, Seal, ServiceReport,
};

use super::state::{Db, epoch_u8};
use super::{ModelCluster, Mutant, State};

/// The interval between two steps of the controller.
const ROUND_INTERVAL: Duration = Duration::from_millis(100);

/// The number of rounds after which a cluster counts as stuck: 60 s, which is twice the longest time that the
/// controller waits.
const MAX_ROUNDS: u32 = 600;

pub(super) fn settings() -> ClusterSettings {
    ClusterSettings { grace_ms: 300, ..ClusterSettings::default() }
}

impl ModelCluster {
    /// Checks that the cluster recovers from this state. From here on nothing fails any more, except that a
    /// minority stays away. The check tries every minority. If the remaining copies prove everything, the
    /// cluster must open and acknowledge a write.
    pub(super) fn recovers(&self, s: &State) -> bool {
        if s.violation.is_some() {
            return true;
        }
        let minority = (self.names.len() - 1) / 2;
        let sets = (0..1u32 << self.names.len()).filter(|away| away.count_ones() as usize <= minority);
        sets.into_iter().all(|away| self.recovers_without(s.clone(), away, None))
    }

    /// Checks that the cluster recovers although one node stays half there: it reports, renews its lease and
    /// follows, but nobody can connect to its database.
    pub(super) fn recovers_from_closed_port(&self, s: &State) -> bool {
        s.violation.is_some() || self.node_ids().all(|i| self.recovers_without(s.clone(), 0, Some(i)))
    }

    fn recovers_without(&self, mut s: State, away: u32, closed: Option<usize>) -> bool {
        let here: Vec<usize> = self.node_ids().filter(|i| away & (1 << i) == 0).collect();
        for i in self.node_ids() {
            if !here.contains(&i) {
                self.crash(&mut s, i, false);
            } else if s.nodes[i].agent.is_none() {
                self.start(&mut s, i, false);
            }
        }
        self.commit_all(&mut s);
        for i in &here {
            s.nodes[*i].view = s.history.len() - 1;
            if !s.nodes[*i].joined {
                self.step(&mut s, *i);
            }
        }
        let open: Vec<usize> = here.iter().copied().filter(|i| Some(*i) != closed).collect();
        if !self.is_recoverable(&s, &open) {
            return true;
        }
        let mut controller = Controller::default();
        let mut now = Moment::from_nanos(1_000_000_000_000);
        for _ in 0..MAX_ROUNDS {
            if self.run_round(&mut s, &here, closed, &mut controller, now) {
                return true;
            }
            now = now + ROUND_INTERVAL;
        }
        false
    }

    /// Does everything that can happen. Returns `true` if a client's write is acknowledged.
    fn run_round(
        &self,
        s: &mut State,
        here: &[usize],
        closed: Option<usize>,
        controller: &mut Controller,
        now: Moment,
    ) -> bool {
        s.remaining.writes = 1;
        let before = s.committed;
        for i in here {
            s.nodes[*i].view = s.history.len() - 1;
            self.step(s, *i);
            self.step(s, *i);
            self.catch_up(s, *i, closed);
        }
        let open = here.iter().copied().find(|i| self.can_write(s, *i));
        if let Some(primary) = open {
            self.write(s, primary);
        }
        here.iter().for_each(|i| self.catch_up(s, *i, closed));
        let reports = |i: &usize| {
            Some((
                self.names[*i].clone(),
                ReceivedReport { report: self.report(s, *i, here, closed)?, at: now },
            ))
        };
        let reports: BTreeMap<NodeName, ReceivedReport> = here.iter().filter_map(reports).collect();
        let mut service = ServiceReport::default();
        service.no_log.extend(closed.map(|i| self.names[i].clone()));
        let others = here.iter().filter(|i| Some(**i) != closed);
        let services = others.map(|i| (self.names[*i].clone(), service.clone())).collect();
        let cluster = ObservedCluster { reports, services, ..ObservedCluster::default() };
        // An alarm allows a rebuild instead of a rewind. With atomic rewinds, the cluster must not need this.
        let drops_alarms = self.scope.atomic_rewind || self.has_mutant(Mutant::NoRebuildWhenStuck);
        for change in controller.step(s.latest(), &cluster, now) {
            let raised = matches!(&change, trine_protocol::Change::RaiseAlarm { .. });
            if !(raised && drops_alarms) {
                self.commit_change(s, change);
            }
        }
        self.commit_all(s);
        self.check(s);
        open.is_some() && s.committed.len() > before.len() && s.committed.starts_with(&before)
    }

    fn catch_up(&self, s: &mut State, i: usize, closed: Option<usize>) {
        let is_cut = matches!(s.nodes[i].db, Db::Following { primary, .. } if Some(primary) == closed);
        while !is_cut && self.can_receive(s, i) {
            self.receive(s, i);
        }
        self.flush(s, i);
    }

    fn commit_all(&self, s: &mut State) {
        for p in std::mem::take(&mut s.proposals) {
            self.commit_proposal(s, p);
        }
    }

    /// Returns `true` if the copies that are there together prove everything that was acknowledged.
    fn is_recoverable(&self, s: &State, here: &[usize]) -> bool {
        let whole = here.iter().filter(|i| s.nodes[**i].copy == CopyState::Complete);
        let whole: BTreeSet<NodeName> = whole.map(|i| self.names[*i].clone()).collect();
        !whole.is_empty() && s.latest().rules_in_force().iter().all(|rule| rule.is_safe(&whole))
    }

    /// Returns a node's report to the controller.
    fn report(&self, s: &State, i: usize, here: &[usize], closed: Option<usize>) -> Option<NodeReport> {
        let node = &s.nodes[i];
        let agent = node.agent.as_ref()?;
        let view = s.view(i);
        let renews = |p: usize| {
            let epoch = epoch_u8(view.epoch);
            let asks = |a: &super::state::Agent| {
                a.failed != Some(epoch)
                    && a.stepped_down != Some(epoch)
                    && epoch_u8(a.voter.promised()) <= epoch
            };
            here.contains(&p) && s.nodes[p].agent.as_ref().is_some_and(asks)
        };
        let silent = !view.primary().is_some_and(|p| renews(self.index(p)));
        let database = match &node.db {
            Db::Stopped => DatabaseState::Stopped,
            Db::Sealed => DatabaseState::Sealed,
            Db::Following { epoch, primary } => {
                let streaming = matches!(&s.nodes[*primary].db, Db::Primary(p) if p.epoch == *epoch)
                    && Some(*primary) != closed;
                DatabaseState::Following { epoch: Epoch((*epoch).into()), streaming }
            }
            Db::Primary(db) => DatabaseState::Primary { epoch: Epoch(db.epoch.into()) },
        };
        let sealed = agent.sealed.filter(|(epoch, _)| epoch_u8(agent.voter.promised()) >= *epoch);
        Some(NodeReport {
            promised: agent.voter.promised(),
            seen: view.leadership().map_or(Epoch::ZERO, |_| view.epoch),
            silence: if silent { Duration::from_secs(10) } else { Duration::ZERO },
            seal: sealed.map(|(epoch, position)| Seal {
                epoch: Epoch(epoch.into()),
                lease_left: Duration::ZERO,
                position,
                log_reset: node.log_reset,
            }),
            data: node.copy,
            database,
            floor: Epoch(node.log.epoch().into()),
            position: (node.copy == CopyState::Complete).then(|| node.log.position()),
            replay_lag: 0,
            failed: agent.failed.map(|epoch| (Epoch(epoch.into()), String::new())),
            stepped_down: agent
                .stepped_down
                .filter(|_| node.db == Db::Stopped)
                .map(|epoch| Epoch(epoch.into())),
            needs: agent.needs.or(agent.repair_task.map(|w| w.repair)),
            standbys: if Some(i) == closed { BTreeMap::new() } else { self.followers(s, i) },
            reaches: here
                .iter()
                .filter(|k| **k != i && Some(**k) != closed)
                .map(|k| self.names[*k].clone())
                .collect(),
            short_of_room: false,
            acknowledged: trine_protocol::Position::default(),
            proof: trine_protocol::Proof::Proved,
            is_clone: false,
            level: FeatureLevel::NEWEST,
        })
    }

    fn followers(&self, s: &State, i: usize) -> BTreeMap<NodeName, trine_protocol::Position> {
        let Db::Primary(db) = &s.nodes[i].db else { return BTreeMap::new() };
        let follows = |n: &usize| {
            matches!(
                &s.nodes[*n].db, Db::Following { epoch, primary } if *primary == i && *epoch == db.epoch
            )
        };
        self.node_ids().filter(follows).map(|n| (self.names[n].clone(), s.nodes[n].log.position())).collect()
    }
}
