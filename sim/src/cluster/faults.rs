//! Starts and ends the faults of a run.

use std::collections::BTreeSet;
use std::time::Duration;

use trine_api::Request;

use super::database::ForeignReceiver;
use super::node::{address, name};
use super::plan::{Alteration, Chore, DiskLie, Fault, Step, TargetNode};
use super::product::Product;
use super::simulation::Simulation;
use super::world::MS;

impl Simulation<'_> {
    fn resolve_target(&self, who: TargetNode) -> usize {
        let world = self.world.lock();
        let leading = world.machines.iter().enumerate().filter(|(_, m)| m.db.is_primary());
        let primary = leading.max_by_key(|(_, m)| m.db.epoch).map_or(0, |(i, _)| i);
        match who {
            TargetNode::Node(i) => i % self.plan.nodes,
            TargetNode::Primary => primary,
            TargetNode::Standby(k) => (primary + 1 + k % (self.plan.nodes - 1)) % self.plan.nodes,
        }
    }

    pub(super) fn begin_fault(&mut self, step: Step) {
        use Fault::{
            AcceptLoss, AgentFrozen, AgentKilled, AgentsCut, AllOff, DatabaseHangs, DatabaseKilled, Deaf,
            DiskFull, DiskHangs, DiskSlow, Failover, ForeignReceiver, Isolated, LogReset, Lossy,
            MachineFrozen, Mute, OneWay, Pair, Paused, PowerOff, ReaderBlocks, Rebuild, RefusesStart,
            ReplicationCut, SlowLinks, SlowNetwork, SlowReplay, Switchover, WaitsCancelled, WallClock, Wiped,
        };
        let i = match step.fault {
            PowerOff(who)
            | Wiped(who)
            | Fault::DiskLies(who, _)
            | AgentKilled(who)
            | AgentFrozen(who)
            | MachineFrozen(who)
            | DatabaseKilled(who)
            | DatabaseHangs(who)
            | DiskSlow(who, _)
            | SlowLinks(who, _)
            | DiskHangs(who)
            | DiskFull(who)
            | SlowReplay(who)
            | ReaderBlocks(who)
            | ForeignReceiver(who)
            | LogReset(who)
            | RefusesStart(who, _)
            | WallClock(who, _)
            | Isolated(who)
            | Deaf(who)
            | Mute(who)
            | AgentsCut(who)
            | ReplicationCut(who) => self.resolve_target(who),
            // With PostgreSQL this node has always been the first one. That must not change, because the
            // recorded seeds would then give other runs.
            AllOff(who, _) if self.plan.product.is_semisync() => self.resolve_target(who),
            _ => 0,
        };
        let text = format!("FAULT for {} ms: {:?} (n{})", step.lasts, step.fault, i + 1);
        let now = {
            let mut world = self.world.lock();
            world.trace(text);
            match step.fault {
                Switchover(_) | Failover | Fault::Alter(Alteration::Add(_)) => {
                    world.last_copies.is_excused = true
                }
                Rebuild(_) | Paused | Fault::Alter(_) => {}
                _ => world.last_copies.forget(),
            }
            world.now
        };
        match step.fault {
            PowerOff(_) | Wiped(_) => self.power_off(i),
            Fault::DiskLies(_, lie) => {
                if lie != DiskLie::LostWrite {
                    self.power_off(i);
                }
                self.world.lock().lie(i, lie);
            }
            AllOff(last, later) => {
                (0..self.plan.nodes).for_each(|i| self.power_off(i));
                // The last node behaves as if only its own power were off for longer.
                let step = Step { lasts: step.lasts + later, fault: PowerOff(last), ..step };
                self.active.push((now + step.lasts * MS, step, i));
            }
            AgentKilled(_) => self.agent_down(i),
            DatabaseKilled(_) => self.world.lock().machine(i).db.kill(),
            RefusesStart(_, times) => {
                let mut world = self.world.lock();
                let db = &mut world.machine(i).db;
                db.faults.failing_starts = times;
                db.kill();
            }
            ReaderBlocks(_) => self.world.lock().begin_blocking_reader(i),
            ForeignReceiver(_) => self.world.lock().begin_foreign_receiver(i),
            LogReset(_) => self.world.lock().machine(i).db.semi.log_reset_requested = true,
            // In MySQL the commits continue to wait.
            WaitsCancelled if self.plan.product == Product::MySql => {}
            WaitsCancelled => {
                for machine in self.world.lock().machines.iter_mut().filter(|m| m.db.is_primary()) {
                    machine.db.cancelled = machine.db.log.len();
                    machine.db.traced = machine.db.log.len();
                }
            }
            WallClock(_, by) => self.world.lock().machine(i).clock.set_wall(by),
            Lossy(permille) => self.sim.set_fail_rate(f64::from(permille) / 1000.0),
            Switchover(to) => self.queue_request(Request::Switchover { to: to.and_then(name) }),
            Failover => self.queue_request(Request::Failover { to: None }),
            AcceptLoss(to) => self.queue_request(Request::AcceptDataLoss {
                node: name(to),
                confirm: true,
                read_positions: false,
                from_store: false,
            }),
            Rebuild(node) => {
                if let Some(node) = name(node) {
                    self.queue_request(Request::Rebuild { node });
                }
            }
            Fault::Alter(alteration) => self.world.lock().alterations.push_back(Chore::Alter(alteration)),
            Paused => self.queue_request(Request::Pause { reason: "a simulation".to_owned() }),
            AgentFrozen(_) | MachineFrozen(_) | DatabaseHangs(_) | DiskSlow(..) | DiskHangs(_)
            | DiskFull(_) | SlowReplay(_) | Isolated(_) | Deaf(_) | Mute(_) | AgentsCut(_)
            | ReplicationCut(_) | Pair(..) | OneWay(..) | SlowNetwork(_) | SlowLinks(..) => {}
        }
        self.active.push((now + step.lasts * MS, step, i));
        self.apply_faults();
    }

    fn queue_request(&self, request: Request) {
        self.requests.lock().push_back(request);
    }

    /// Ends the faults whose time is over.
    pub(super) fn end_expired_faults(&mut self, now: u64) {
        let (over, active): (Vec<_>, Vec<_>) =
            std::mem::take(&mut self.active).into_iter().partition(|(u, ..)| *u <= now);
        self.active = active;
        if over.is_empty() {
            return;
        }
        for (_, step, i) in over {
            self.world.lock().trace(format!("over: {:?} (n{})", step.fault, i + 1));
            match step.fault {
                Fault::PowerOff(_) | Fault::DiskLies(..) => self.power_on(i),
                Fault::Wiped(_) => {
                    let wiped = {
                        let mut world = self.world.lock();
                        let machine = world.machine(i);
                        // Another fault may have ended meanwhile and switched the machine on.
                        let off = !machine.on;
                        if off {
                            machine.disk.wipe();
                            machine.db.wipe();
                        }
                        off
                    };
                    if wiped {
                        self.power_on(i);
                    }
                }
                Fault::AllOff(..) => (0..self.plan.nodes).filter(|k| *k != i).for_each(|i| self.power_on(i)),
                Fault::AgentKilled(_) => self.agent_up(i),
                Fault::Lossy(_) => {
                    self.sim.set_fail_rate(0.0);
                    self.links.repair(&self.sim);
                }
                Fault::RefusesStart(..) => self.world.lock().machine(i).db.faults.failing_starts = 0,
                Fault::ReaderBlocks(_) => self.world.lock().machine(i).db.blocking_reader = false,
                Fault::ForeignReceiver(_) => {
                    self.world.lock().machine(i).db.foreign_receiver = ForeignReceiver::Absent;
                }
                Fault::LogReset(_) => self.world.lock().machine(i).db.semi.log_reset_requested = false,
                Fault::Paused => self.queue_request(Request::Resume),
                _ => {}
            }
        }
        self.apply_faults();
    }

    /// Sets the state of the world to the result of all active faults.
    fn apply_faults(&mut self) {
        let mut world = self.world.lock();
        let faults: Vec<(Fault, usize)> = self.active.iter().map(|(_, s, i)| (s.fault, *i)).collect();
        let any = |i: usize, is: fn(Fault) -> bool| faults.iter().any(|(f, k)| *k == i && is(*f));
        let mut still = BTreeSet::new();
        for i in 0..self.plan.nodes {
            let agent = any(i, |f| matches!(f, Fault::AgentFrozen(_)));
            let machine = any(i, |f| matches!(f, Fault::MachineFrozen(_)));
            let hung = any(i, |f| matches!(f, Fault::DatabaseHangs(_) | Fault::DiskHangs(_)));
            let full = any(i, |f| matches!(f, Fault::DiskFull(_)));
            let slow = faults.iter().filter_map(|(f, k)| match f {
                Fault::DiskSlow(_, ms) if *k == i => Some(*ms),
                _ => None,
            });
            let slow = slow.max().unwrap_or(1);
            let m = world.machine(i);
            if m.frozen && !machine && self.conditions.clocks_stop {
                m.clock.hide_pause();
            }
            if (agent || machine) != (m.agent_frozen || m.frozen) {
                m.clock.freeze(agent || machine);
            }
            (m.agent_frozen, m.frozen) = (agent, machine);
            m.db.faults.hung = hung;
            m.db.faults.full = full;
            m.db.faults.slow_replay = any(i, |f| matches!(f, Fault::SlowReplay(_)));
            m.db.slow_flush = slow.max(self.plan.sync);
            m.disk.set_full(full);
            m.disk.set_max_delay(if any(i, |f| matches!(f, Fault::DiskHangs(_))) {
                None
            } else {
                Some(slow)
            });
            if agent || machine {
                still.insert(address(i));
            }
        }
        let nodes = self.plan.nodes;
        let mut cut: BTreeSet<(usize, usize)> = BTreeSet::new();
        // The links that are cut only between agents.
        let mut agents_cut: BTreeSet<(usize, usize)> = BTreeSet::new();
        // The links that are cut only between databases.
        let mut streams: BTreeSet<(usize, usize)> = BTreeSet::new();
        // The clients use the same links as the other nodes.
        let all = 0..self.hosts.len();
        for (fault, i) in &faults {
            match *fault {
                Fault::Isolated(_) => {
                    cut.extend(all.clone().filter(|k| k != i).flat_map(|k| [(*i, k), (k, *i)]));
                }
                Fault::Deaf(_) => cut.extend(all.clone().filter(|k| k != i).map(|k| (k, *i))),
                Fault::Mute(_) => cut.extend(all.clone().filter(|k| k != i).map(|k| (*i, k))),
                Fault::AgentsCut(_) => {
                    agents_cut.extend((0..nodes).filter(|k| k != i).flat_map(|k| [(*i, k), (k, *i)]))
                }
                Fault::ReplicationCut(_) => {
                    streams.extend((0..nodes).filter(|k| k != i).flat_map(|k| [(*i, k), (k, *i)]));
                }
                Fault::Pair(a, b) => cut.extend([(a, b), (b, a)]),
                Fault::OneWay(a, b) => cut.extend([(a, b)]),
                _ => {}
            }
        }
        let host = |k: usize| self.hosts.get(k).copied();
        let wires = cut.iter().chain(&agents_cut).filter_map(|(a, b)| Some((host(*a)?, host(*b)?))).collect();
        world.agents_cut = agents_cut;
        world.cut = cut.into_iter().chain(streams).filter(|(a, b)| *a < nodes && *b < nodes).collect();
        let slowest = faults.iter().filter_map(|(f, _)| match f {
            Fault::SlowNetwork(ms) => Some(*ms),
            _ => None,
        });
        let slowest = slowest.max().unwrap_or(2);
        for (a, b) in (0..nodes).flat_map(|a| (a + 1..nodes).map(move |b| (a, b))) {
            let own = faults.iter().filter_map(|(f, i)| match f {
                Fault::SlowLinks(_, ms) if [a, b].contains(i) => Some(*ms),
                _ => None,
            });
            let ms = own.fold(slowest, u64::max);
            world.max_latency_ms.insert((a, b), ms);
            self.sim.set_link_max_message_latency(address(a), address(b), Duration::from_millis(ms));
        }
        drop(world);
        self.sim.set_max_message_latency(Duration::from_millis(slowest));
        self.links.set(&self.sim, &self.hosts, &wires, &still);
    }

    fn power_off(&mut self, i: usize) {
        self.agent_down(i);
        self.world.lock().power_off(i);
    }

    fn power_on(&mut self, i: usize) {
        self.world.lock().machine(i).on = true;
        self.agent_up(i);
    }

    fn agent_down(&mut self, i: usize) {
        if self.down.insert(i) {
            self.world.lock().machine(i).agent_up = false;
            self.sim.crash(address(i));
        }
    }

    fn agent_up(&mut self, i: usize) {
        let on = self.world.lock().machine(i).on;
        if on && self.down.remove(&i) {
            self.world.lock().machine(i).agent_up = true;
            self.sim.bounce(address(i));
        }
    }
}
