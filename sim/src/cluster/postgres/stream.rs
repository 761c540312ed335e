//! Replication of the log from a primary to a standby, packet by packet.

use std::collections::VecDeque;

use rand::RngExt;

use crate::cluster::plan::InjectedBug;
use crate::cluster::receiver::{Receiver, ReceiverLink, ReceiverStream};
use crate::cluster::world::World;

/// The time without data after which a connection is closed, in nanoseconds. Corresponds to PostgreSQL's
/// `wal_receiver_timeout` as the engine sets it.
const TIMEOUT: u64 = 3_000_000_000;

/// The time after which a rejected receiver tries again, in milliseconds.
const RETRY_DELAY_MS: std::ops::Range<u64> = 20..120;

impl World {
    /// Does one step of the replication to `standby`.
    pub(in crate::cluster) fn stream(&mut self, standby: usize) {
        let machine = self.machine(standby);
        if !machine.on || machine.frozen {
            return;
        }
        let Some(mut receiver) = machine.db.receiver.take() else { return };
        let up = receiver.upstream;
        receiver.link = match receiver.link {
            ReceiverLink::Down(at) if at > self.now => ReceiverLink::Down(at),
            ReceiverLink::Down(_) => match self.open_stream(standby, &receiver) {
                Ok(streaming) => {
                    receiver.error = None;
                    ReceiverLink::Up(streaming)
                }
                Err(why) => {
                    receiver.error = why;
                    ReceiverLink::Down(self.now + self.rng.random_range(RETRY_DELAY_MS) * 1_000_000)
                }
            },
            ReceiverLink::Up(streaming) => match self.transfer_wal(standby, up, streaming) {
                Some(streaming) => ReceiverLink::Up(streaming),
                None => {
                    self.machine(up).db.confirmed.remove(&standby);
                    ReceiverLink::Down(self.now + self.rng.random_range(RETRY_DELAY_MS) * 1_000_000)
                }
            },
        };
        self.machine(standby).db.receiver = Some(receiver);
    }

    fn open_stream(&mut self, standby: usize, receiver: &Receiver) -> Result<ReceiverStream, Option<String>> {
        let up = receiver.upstream;
        if !self.is_linked(up, standby) || !self.is_linked(standby, up) || !self.log_opens(standby, up) {
            return Err(None);
        }
        let primary = &self.machine(up).db;
        if !primary.is_primary() || primary.epoch != receiver.epoch || primary.faults.hung {
            return Err(None);
        }
        let (run_id, history) = (primary.run_id, self.history_of(up));
        let own = &self.machine(standby).db;
        if let Some(why) = own.divergence_from(&history) {
            return Err(Some(why));
        }
        let own = self.machine(standby).db.log.clone();
        if !self.machine(up).db.log.starts_with(&own) {
            let text = format!(
                "the log of {} is not a part of that of {}, and its numbers say so",
                self.name(standby),
                self.name(up)
            );
            self.report_violation(text);
        }
        let now = self.now;
        self.machine(up).db.confirmed.insert(standby, 0);
        Ok(ReceiverStream {
            run_id,
            down: VecDeque::new(),
            up: VecDeque::new(),
            sent: own.len(),
            confirmed: None,
            last_received: now,
        })
    }

    /// Moves the data that is on its way. Returns `None` if the connection is closed.
    fn transfer_wal(
        &mut self,
        standby: usize,
        up: usize,
        mut link: ReceiverStream,
    ) -> Option<ReceiverStream> {
        let now = self.now;
        let flows = self.log_flows(standby, up);
        let (down_ok, up_ok) = (flows && self.is_linked(up, standby), flows && self.is_linked(standby, up));
        let primary = &self.machine(up).db;
        let serves = primary.is_primary() && primary.run_id == link.run_id;
        if !serves && down_ok {
            return None;
        }
        // The primary sends what it has on disk. It does not notice if the data does not arrive.
        if serves && down_ok && !primary.faults.hung {
            link.last_received = now;
            let upto = primary.flushed;
            if upto > link.sent {
                let entries = primary.log.get(link.sent..upto).unwrap_or_default().to_vec();
                let from = std::mem::replace(&mut link.sent, upto);
                let arrives = now + self.latency(up, standby);
                link.down.push_back((arrives, from, entries));
            }
        }
        let unsynced = self.bug == Some(InjectedBug::ConfirmsUnsynced);
        let own = &mut self.machine(standby).db;
        if own.faults.full {
            return None;
        }
        if !own.faults.hung {
            while link.down.front().is_some_and(|(at, ..)| *at <= now) {
                let Some((_, from, entries)) = link.down.pop_front() else { break };
                if from != own.log.len() {
                    return None;
                }
                own.log.extend(entries);
            }
            let flushed = if unsynced { own.log.len() } else { own.flushed };
            if link.confirmed.is_none_or(|confirmed| flushed > confirmed) {
                link.confirmed = Some(flushed);
                if up_ok {
                    let arrives = now + self.latency(up, standby);
                    link.up.push_back((arrives, flushed));
                } else {
                    // The confirmation is sent again when the link works.
                    link.confirmed = None;
                }
            }
        }
        while link.up.front().is_some_and(|(at, _)| *at <= now) {
            let Some((_, flushed)) = link.up.pop_front() else { break };
            let primary = &mut self.machine(up).db;
            if primary.run_id == link.run_id {
                primary.confirmed.insert(standby, flushed);
            }
        }
        (now.saturating_sub(link.last_received) < TIMEOUT).then_some(link)
    }
}
