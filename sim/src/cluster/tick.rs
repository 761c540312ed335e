//! The passing of time: what the machines, the databases and the links do in each millisecond.

use rand::RngExt;
use trine_engine_core::Role;
use trine_protocol::NodeName;

use super::database::ForeignReceiver;
use super::plan::InjectedBug;
use super::world::{MS, World};

impl World {
    /// Lets one millisecond pass.
    pub(super) fn tick(&mut self) {
        let semisync = self.product.is_semisync();
        self.advance_time();
        for i in 0..self.machines.len() {
            let now = self.now;
            let machine = self.machine(i);
            if !machine.on || machine.frozen {
                continue;
            }
            if machine.pending_kill && !machine.agent_frozen {
                machine.pending_kill = false;
                machine.db.kill();
            }
            let clock = machine.clock.read();
            let db = &mut machine.db;
            if db.guard_deadline.is_some_and(|deadline| clock >= deadline) {
                db.kill();
                let text = format!("the guard of {} ends its database: the lease is over", self.name(i));
                self.trace(text);
                continue;
            }
            if !db.is_running() || db.faults.hung {
                continue;
            }
            if semisync {
                match db.role {
                    Role::Primary => self.step_primary(i),
                    Role::Standby => self.step_standby(i),
                }
                continue;
            }
            if db.flushed < db.log.len() && now >= db.next_flush {
                db.flushed = db.log.len();
                let slowest = db.slow_flush;
                let pause = self.rng.random_range(0..=slowest) * MS;
                self.machine(i).db.next_flush = now + pause;
            }
            self.replay(i);
        }
        for i in 0..self.machines.len() {
            if semisync {
                self.update_receiver(i);
                self.replicate_binlog(i);
            } else {
                self.stream(i);
            }
        }
        for i in 0..self.machines.len() {
            if semisync {
                self.release_acknowledged(i);
            } else {
                self.release(i);
            }
        }
    }

    fn replay(&mut self, i: usize) {
        let now = self.now;
        let db = &mut self.machine(i).db;
        if db.is_blocked_by_reader() {
            return;
        }
        if !db.faults.slow_replay {
            db.replayed = db.flushed;
        } else if now >= db.next_replay && db.replayed < db.flushed {
            db.replayed += 1;
            db.next_replay = now + 40 * MS;
        }
        db.replayed = db.replayed.min(db.log.len());
    }

    /// Releases the commits that the standbys have. A commit needs to satisfy only one of the settings that
    /// some session may still use.
    fn release(&mut self, i: usize) {
        let names = self.names.clone();
        let index = |n: &NodeName| names.iter().position(|m| m == n);
        let alone = self.bug == Some(InjectedBug::CommitsAlone);
        let machine = self.machine(i);
        if !machine.on || machine.frozen || !machine.db.is_primary() || machine.db.faults.hung {
            return;
        }
        if alone {
            machine.db.released = machine.db.flushed;
        }
        let db = &mut machine.db;
        db.released = db.acknowledged_length(db.released, &db.settings, index);
        if db.foreign_receiver != ForeignReceiver::Absent {
            let length = db.acknowledged_length(db.released, &db.settings_with_foreigner(), index);
            db.record_foreign_ack(length);
        }
    }
}
