//! Leases and the passing of time. Used only in scopes that have clocks.

use std::time::Duration;

use trine_protocol::{Epoch, Grant, Lease, Moment};

use super::state::{Db, epoch_u8};
use super::{Message, ModelCluster, State};

/// The length of a lease.
pub(super) const LEASE: Duration = Duration::from_millis(1);

/// The true time at which a search begins, in nanoseconds.
pub(super) const START_TIME: u64 = 100_000_000;

impl ModelCluster {
    fn clock_rate(&self, i: usize) -> Option<i128> {
        self.scope.clocks.get(i).map(|ppm| 1_000_000 + i128::from(*ppm))
    }

    /// Returns what a node's clock shows. Without clocks no time passes.
    pub(super) fn now(&self, s: &State, i: usize) -> Moment {
        let shown = self.clock_rate(i).map_or(0, |rate| i128::from(s.time) * rate / 1_000_000);
        Moment::from_nanos(u64::try_from(shown).unwrap_or(u64::MAX))
    }

    /// Returns the true time at which a node's clock shows `moment`.
    fn true_time(&self, i: usize, moment: Moment) -> Option<u64> {
        let rate = self.clock_rate(i)?;
        u64::try_from((i128::from(moment.as_nanos()) * 1_000_000 + rate - 1) / rate).ok()
    }

    /// Creates the first lease, which all voters have granted at the beginning. Returns its end.
    pub(super) fn first_lease(&self, s: &mut State, epoch: u8) -> Moment {
        if self.scope.clocks.is_empty() {
            return Self::NEVER;
        }
        let sent = self.now(s, 0);
        let mut lease = self.lease(s, 0, epoch);
        for i in self.node_ids() {
            let now = self.now(s, i);
            // Any lease from before the beginning has run out.
            let promise = Epoch(s.nodes[i].promise.into());
            let votes = self.is_voter(s, 0, i);
            let Some(agent) = s.agent(i) else { continue };
            agent.voter = trine_protocol::Voter::restored(Some(promise), now, Duration::ZERO);
            if votes && agent.voter.renew(Epoch(epoch.into()), now, LEASE) == Grant::Granted {
                lease.granted(&self.names[i], sent, LEASE);
            }
        }
        let until = lease.until().unwrap_or(sent);
        if let Some(agent) = s.agent(0) {
            agent.lease = Some(lease);
        }
        until
    }

    fn lease(&self, s: &State, i: usize, epoch: u8) -> Lease {
        Lease::new(Epoch(epoch.into()), s.view(i).majority())
    }

    /// Returns `true` if `node` grants leases, as far as node `i` knows.
    fn is_voter(&self, s: &State, i: usize, node: usize) -> bool {
        s.view(i).voters().any(|voter| *voter == self.names[node])
    }

    /// Returns `true` if the node leads as far as it knows and has not given up the epoch.
    pub(super) fn can_renew(&self, s: &State, i: usize) -> bool {
        let view = s.view(i);
        let epoch = epoch_u8(view.epoch);
        let leads = view.leadership().is_some_and(|h| h.primary == self.names[i]);
        leads
            && s.nodes[i].agent.as_ref().is_some_and(|a| {
                a.stepped_down != Some(epoch)
                    && a.failed != Some(epoch)
                    && epoch_u8(a.voter.promised()) <= epoch
            })
    }

    /// The primary's node asks every voter for its lease.
    pub(super) fn renew(&self, s: &mut State, i: usize) {
        s.remaining.renewals -= 1;
        let now = self.now(s, i);
        let epoch = epoch_u8(s.view(i).epoch);
        let fresh = self.lease(s, i, epoch);
        let voters: Vec<usize> = self.node_ids().filter(|voter| self.is_voter(s, i, *voter)).collect();
        let Some(agent) = s.agent(i) else { return };
        if agent.lease.as_ref().is_none_or(|l| epoch_u8(l.epoch()) != epoch) {
            agent.lease = Some(fresh);
        }
        if voters.contains(&i) && agent.voter.renew(Epoch(epoch.into()), now, LEASE) == Grant::Granted {
            self.granted(s, i, i, epoch, now);
        }
        let others = voters.into_iter().filter(|to| *to != i);
        s.messages.extend(others.map(|to| Message::Renew { from: i, to, epoch, sent: now }));
    }

    fn granted(&self, s: &mut State, i: usize, voter: usize, epoch: u8, sent: Moment) {
        let node = &mut s.nodes[i];
        let Some(lease) = node.agent.as_mut().and_then(|a| a.lease.as_mut()) else { return };
        if epoch_u8(lease.epoch()) != epoch {
            return;
        }
        lease.granted(&self.names[voter], sent, LEASE);
        if let (Some(until), Db::Primary(db)) = (lease.until(), &mut node.db)
            && db.epoch == epoch
        {
            db.deadline = db.deadline.max(until);
        }
    }

    /// The node reports that its database has stopped.
    pub(super) fn release(&self, s: &mut State, i: usize, epoch: u8) {
        if self.scope.clocks.is_empty() {
            return;
        }
        let now = self.now(s, i);
        if let Some(agent) = s.agent(i) {
            agent.voter.release(Epoch(epoch.into()), now);
        }
        let others = self.node_ids().filter(|to| *to != i);
        s.messages.extend(others.map(|to| Message::Release { from: i, to, epoch }));
    }

    pub(super) fn deliver(&self, s: &mut State, message: Message) {
        s.messages.remove(&message);
        let to = message.to();
        let now = self.now(s, to);
        match message {
            Message::Renew { from, to, epoch, sent } => {
                let Some(agent) = s.agent(to) else { return };
                if agent.voter.renew(Epoch(epoch.into()), now, LEASE) == Grant::Granted {
                    s.messages.insert(Message::Granted { from: to, to: from, epoch, sent });
                }
            }
            Message::Granted { from, to, epoch, sent } => {
                self.granted(s, to, from, epoch, sent);
            }
            Message::Release { to, epoch, .. } => {
                if let Some(agent) = s.agent(to) {
                    agent.voter.release(Epoch(epoch.into()), now);
                }
            }
        }
    }

    /// Lets time pass until the next deadline: a lease runs out for its holder, or for a voter, or a guard
    /// kills its database.
    pub(super) fn wait_for_deadline(&self, s: &mut State) -> bool {
        s.remaining.waits -= 1;
        let of_node = |i: usize| {
            let now = self.now(s, i);
            let node = &s.nodes[i];
            let deadline = match &node.db {
                Db::Primary(db) => Some(db.deadline),
                _ => None,
            };
            let agent = node.agent.as_ref();
            let held = agent.and_then(|a| a.lease.as_ref()).and_then(Lease::until);
            let granted = agent.map(|a| now + a.voter.lease_left(now));
            let all = [deadline, held, granted].into_iter().flatten();
            all.filter(move |m| *m > now).filter_map(move |m| self.true_time(i, m))
        };
        let Some(next) = self.node_ids().flat_map(of_node).filter(|t| *t > s.time).min() else {
            return false;
        };
        self.advance_time(s, next);
        true
    }

    pub(super) fn wait_half_lease(&self, s: &mut State) -> bool {
        s.remaining.waits -= 1;
        let half = u64::try_from(LEASE.as_nanos() / 2).unwrap_or(u64::MAX);
        self.advance_time(s, s.time.saturating_add(half));
        true
    }

    /// Sets the time. The guards stop their databases without help from any agent.
    fn advance_time(&self, s: &mut State, time: u64) {
        s.time = time;
        for i in self.node_ids() {
            let now = self.now(s, i);
            if matches!(&s.nodes[i].db, Db::Primary(db) if now >= db.deadline) {
                s.nodes[i].db = Db::Stopped;
            }
        }
    }
}
