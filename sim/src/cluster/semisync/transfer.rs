//! The way of the log from a primary through both agents to a standby, and the way of the acknowledgements
//! back.

use std::collections::VecDeque;

use rand::RngExt;

use super::super::plan::InjectedBug;
use super::super::product::Product;
use super::super::semisync_receiver::{SemiSyncLink, SemiSyncReceiver, SemiSyncStream};
use super::super::semisync_state::{Nudge, Stage};
use super::super::world::{MS, World};

/// The time without data after which a connection is closed (`slave_net_timeout`, `replica_net_timeout`).
const TIMEOUT: u64 = 4000 * MS;

/// The time after which a rejected receiver tries again, in milliseconds. The database waits for a second,
/// unless its own agent closed the connection at once.
const RETRY_DELAY_MS: std::ops::Range<u64> = 50..1000;

impl World {
    /// Does one step of the replication to `standby`.
    pub(in crate::cluster) fn replicate_binlog(&mut self, standby: usize) {
        let machine = self.machine(standby);
        if !machine.on || machine.frozen {
            return;
        }
        let Some(mut receiver) = machine.db.semi.receiver.take() else { return };
        let again = |w: &mut Self| SemiSyncLink::Down(w.now + w.rng.random_range(RETRY_DELAY_MS) * MS);
        receiver.link = match receiver.link {
            SemiSyncLink::Down(at) if at > self.now => SemiSyncLink::Down(at),
            SemiSyncLink::Down(_) => match self.accept_standby(standby, &receiver) {
                Some(stream) => SemiSyncLink::Up(stream),
                None => again(self),
            },
            SemiSyncLink::Up(stream) => match self.transfer_binlog(standby, receiver.upstream, stream) {
                Some(stream) => SemiSyncLink::Up(stream),
                None => again(self),
            },
        };
        self.machine(standby).db.semi.receiver = Some(receiver);
    }

    /// Decides whether the primary accepts the standby's connection. The primary checks the epoch, and
    /// whether the acknowledgements of this standby count.
    fn accept_standby(&mut self, standby: usize, receiver: &SemiSyncReceiver) -> Option<SemiSyncStream> {
        let up = receiver.upstream;
        let anybody = self.bug == Some(InjectedBug::AnybodyAcknowledges);
        if !self.can_open_stream(up, standby) || self.machine(standby).db.faults.hung {
            return None;
        }
        let now = self.now;
        let asked = now + self.rng.random_range(1..5) * MS;
        let primary = &mut self.machine(up).db;
        if !primary.is_primary() || primary.epoch != receiver.epoch || primary.faults.hung {
            return None;
        }
        if receiver.acknowledges && !anybody && !primary.semi.counted.contains(&standby) {
            return None;
        }
        if receiver.acknowledges {
            primary.semi.nudges.push(Nudge { epoch: receiver.epoch, stage: Stage::Requested(asked) });
        }
        let (run_id, visible) = (primary.run_id, primary.visible());
        let own = self.machine(standby).db.log.clone();
        if !self.machine(up).db.log.starts_with(&own) {
            let (name, of) = (self.name(standby), self.name(up));
            self.report_violation(format!(
                "the log of {name} is not a part of that of {of}, and its numbers say so"
            ));
        }
        // Nothing is sent twice, with one exception: MySQL sends again what it has not released itself.
        let sent = if self.product == Product::MySql { own.len().min(visible) } else { own.len() };
        let (down, up, acknowledges) = (VecDeque::new(), VecDeque::new(), receiver.acknowledges);
        Some(SemiSyncStream {
            run_id,
            acknowledges,
            down,
            up,
            sent,
            received: 0,
            acknowledged: 0,
            last_received: now,
        })
    }

    /// Moves the data that is on its way. Returns `None` if the connection is closed.
    fn transfer_binlog(
        &mut self,
        standby: usize,
        up: usize,
        mut link: SemiSyncStream,
    ) -> Option<SemiSyncStream> {
        let now = self.now;
        let anybody = self.bug == Some(InjectedBug::AnybodyAcknowledges);
        if !self.machine(standby).agent_up || !self.machine(up).agent_up {
            return None;
        }
        let flows = self.log_flows(standby, up);
        let (down_ok, up_ok) =
            (flows && self.agents_linked(up, standby), flows && self.agents_linked(standby, up));
        let primary = &self.machine(up).db;
        let serves = primary.is_primary() && primary.run_id == link.run_id;
        let counts = !link.acknowledges || anybody || primary.semi.counted.contains(&standby);
        if down_ok && !(serves && counts) {
            return None;
        }
        if serves && !self.check_for_log_reset(up, &mut link, down_ok, up_ok) {
            return None;
        }
        let primary = &self.machine(up).db;
        if serves && down_ok && !primary.faults.hung {
            link.last_received = now;
            // The primary sends only what it has on disk.
            let upto = primary.flushed;
            if upto > link.sent {
                let entries = primary.log.get(link.sent..upto).unwrap_or_default().to_vec();
                let from = std::mem::replace(&mut link.sent, upto);
                let arrives = now + self.latency(up, standby);
                link.down.push_back((arrives, from, entries));
            }
        }
        // If an agent is frozen, the data on its way waits there.
        if down_ok {
            self.receive_binlog(standby, &mut link)?;
        }
        let unsynced = self.bug == Some(InjectedBug::ConfirmsUnsynced);
        let own = &self.machine(standby).db;
        let has = if unsynced { link.received } else { link.received.min(own.flushed) };
        if link.acknowledges && !own.faults.hung && has > link.acknowledged && up_ok {
            link.acknowledged = has;
            let arrives = now + self.latency(up, standby);
            link.up.push_back((arrives, has));
        }
        while up_ok && link.up.front().is_some_and(|(at, _)| *at <= now) {
            let Some((_, upto)) = link.up.pop_front() else { break };
            let primary = &mut self.machine(up).db;
            if primary.run_id == link.run_id && counts {
                primary.semi.acked = primary.semi.acked.max(upto);
            }
        }
        (now.saturating_sub(link.last_received) < TIMEOUT).then_some(link)
    }

    /// Adds the data that has arrived to the standby's log, applied or not.
    fn receive_binlog(&mut self, standby: usize, link: &mut SemiSyncStream) -> Option<()> {
        let now = self.now;
        let own = &mut self.machine(standby).db;
        if own.faults.hung {
            return Some(());
        }
        let due = |link: &SemiSyncStream| link.down.front().is_some_and(|(at, ..)| *at <= now);
        own.semi.waits_for_space = own.faults.full && due(link);
        while !own.faults.full && due(link) {
            let Some((_, from, entries)) = link.down.pop_front() else { break };
            // Records that the standby already has are skipped.
            let new = own.log.len().checked_sub(from)?;
            link.received = from + entries.len();
            own.log.extend(entries.into_iter().skip(new));
        }
        Some(())
    }
}
