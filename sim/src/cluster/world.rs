//! The simulated world around the agents: the machines, their databases, the links between them, and the
//! time. `tick` lets the time pass.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use parking_lot::Mutex;
use rand::RngExt;
use rand::rngs::StdRng;
use trine_engine_core::{CopyId, EpochHistory, ProcessState};
use trine_protocol::{Epoch, NodeName, NodeSpecification};

use super::database::Database;
use super::entry::{Entry, EntryKind};
use super::firewall::{FirewallManner, FirewallRule};
use super::machine::clock::SimClock;
use super::machine::disk::SimDisk;
use super::plan::{Chore, InjectedBug};
use super::product::Product;
use super::storage::SimBucket;
use super::trace::Trace;

/// One millisecond in nanoseconds.
pub(super) const MS: u64 = 1_000_000;

/// A simulated machine.
#[derive(Debug)]
pub(super) struct Machine {
    pub(super) name: NodeName,
    pub(super) clock: SimClock,
    pub(super) disk: SimDisk,
    pub(super) db: Database,
    pub(super) equipment: Equipment,
    /// Whether the administrator wants the machine in the cluster.
    pub(super) is_member: bool,
    /// What a machine that is no founder needs to start its agent.
    pub(super) invitation: Option<NodeSpecification>,
    /// Whether the machine has power.
    pub(super) on: bool,
    /// Whether the agent runs.
    pub(super) agent_up: bool,
    /// Whether the agent is frozen: it gets no processor time.
    pub(super) agent_frozen: bool,
    /// Whether the whole machine is frozen.
    pub(super) frozen: bool,
    /// Whether the frozen agent killed its database just before. The kill takes effect when the agent runs
    /// again.
    pub(super) pending_kill: bool,
}

/// What is installed on a machine, and where its data is.
#[derive(Debug, Default)]
pub(super) struct Equipment {
    /// The version of the agent that was started last.
    pub(super) running: u32,
    /// The version that the next start runs.
    pub(super) installed: u32,
    /// The volume that the next start uses.
    pub(super) volume: PathBuf,
    pub(super) has_volume_failed: bool,
}

/// Watches the primary and its last standby. The agents must stop neither of them.
#[derive(Debug, Default)]
pub(super) struct LastCopies {
    /// Since when commits have needed these databases, with the id of each one's run.
    pub(super) needed: Option<(u64, Vec<(usize, u64)>)>,
    /// The run of a primary whose switchover was admitted before a crash could be known. Its endpoints may
    /// take seconds to drain.
    pub(super) handing_over: Option<(usize, u64)>,
    /// Set once a person has asked for something that may make writes wait.
    pub(super) is_excused: bool,
}

impl LastCopies {
    /// A fault has struck.
    pub(super) fn forget(&mut self) {
        self.needed = None;
    }
}

/// The whole simulation except the agents.
#[derive(Debug)]
pub(super) struct World {
    /// The time in nanoseconds since the beginning.
    pub(super) now: u64,
    pub(super) rng: StdRng,
    pub(super) machines: Vec<Machine>,
    /// The links over which nothing gets through, as (from, to).
    pub(super) cut: BTreeSet<(usize, usize)>,
    /// The pairs of nodes whose agents can't open a new stream, as (from, to). Open streams continue.
    pub(super) agents_cut: BTreeSet<(usize, usize)>,
    /// The rule that closes ports now.
    pub(super) firewall: Option<FirewallRule>,
    /// The longest time that a packet takes between two nodes, the lower one first.
    pub(super) max_latency_ms: BTreeMap<(usize, usize), u64>,
    pub(super) trace: Trace,
    /// The violations so far: things that must never happen.
    pub(super) violations: Vec<String>,
    /// The changes that the administrator still has to make.
    pub(super) alterations: VecDeque<Chore>,
    pub(super) last_copies: LastCopies,
    /// Why the cluster is not yet as the administrator wants it.
    pub(super) unfinished: Option<String>,
    pub(super) bug: Option<InjectedBug>,
    /// The database product whose behaviour is simulated.
    pub(super) product: Product,
    /// Whether a rewind only truncates the log, as on a volume.
    pub(super) atomic_rewind: bool,
    pub(super) scrambles: Option<bool>,
    /// The names of the machines. A copy, because they are needed every millisecond.
    pub(super) names: Arc<[NodeName]>,
    /// Only in a run with two sites.
    pub(super) storage: Option<SimBucket>,
    time: Arc<AtomicU64>,
    pub(super) next_id: u64,
    /// The entries that clients have written on a copy with wrong data.
    pub(super) rotten_entries: BTreeSet<u64>,
    /// Every promotion so far: the epoch, the machine, and the last record of its log at that time.
    promotions: Vec<(u64, usize, Option<u64>)>,
}

/// The world, shared by all simulated parts. There is only one thread, so nothing ever waits for the lock.
pub(super) type Shared = Arc<Mutex<World>>;

impl World {
    pub(super) fn new(rng: StdRng, machines: Vec<Machine>, time: Arc<AtomicU64>, trace: Trace) -> Self {
        let names = machines.iter().map(|m| m.name.clone()).collect();
        Self {
            now: 0,
            rng,
            machines,
            cut: BTreeSet::new(),
            agents_cut: BTreeSet::new(),
            firewall: None,
            max_latency_ms: BTreeMap::new(),
            trace,
            violations: Vec::new(),
            alterations: VecDeque::new(),
            last_copies: LastCopies::default(),
            unfinished: None,
            bug: None,
            product: Product::default(),
            atomic_rewind: false,
            scrambles: None,
            names,
            storage: None,
            time,
            next_id: 0,
            rotten_entries: BTreeSet::new(),
            promotions: Vec::new(),
        }
    }

    #[allow(clippy::indexing_slicing, reason = "the machines are counted from 0 and never go")]
    pub(super) fn machine(&mut self, i: usize) -> &mut Machine {
        &mut self.machines[i]
    }

    pub(super) fn members(&self) -> impl Iterator<Item = &Machine> {
        self.machines.iter().filter(|machine| machine.is_member)
    }

    pub(super) fn name(&self, i: usize) -> String {
        self.machines.get(i).map(|m| m.name.to_string()).unwrap_or_default()
    }

    pub(super) fn index(&self, name: &NodeName) -> Option<usize> {
        self.machines.iter().position(|m| m.name == *name)
    }

    pub(super) fn is_linked(&self, from: usize, to: usize) -> bool {
        let alive = |i: usize| self.machines.get(i).is_some_and(|m| m.on && !m.frozen);
        alive(from) && alive(to) && !self.cut.contains(&(from, to))
    }

    /// Returns `true` if the firewall lets `standby` connect for the log of `up`.
    pub(super) fn log_opens(&self, standby: usize, up: usize) -> bool {
        self.log_filter(standby, up).is_none_or(|manner| manner == FirewallManner::DropLarge)
    }

    /// Returns `true` if the firewall lets the log pass on an open connection.
    pub(super) fn log_flows(&self, standby: usize, up: usize) -> bool {
        self.log_filter(standby, up).is_none_or(|manner| manner == FirewallManner::DropNew)
    }

    fn log_filter(&self, standby: usize, up: usize) -> Option<FirewallManner> {
        let (rule, ports) = (self.firewall?, trine_config::Ports::default());
        rule.applied_to(standby, up, if self.product.is_semisync() { ports.peer } else { ports.database })
            .filter(|manner| *manner != FirewallManner::Busy)
    }

    /// Returns how long a packet takes, in nanoseconds.
    pub(super) fn latency(&mut self, a: usize, b: usize) -> u64 {
        let most = self.max_latency_ms.get(&(a.min(b), a.max(b))).map_or(1000, |ms| ms * 1000);
        self.rng.random_range(100..=most.max(200)) * 1000
    }

    /// Returns a random time between the two limits, in milliseconds.
    pub(super) fn between(&mut self, least: u64, most: u64) -> u64 {
        self.rng.random_range(least..=most)
    }

    pub(super) fn trace(&self, text: impl AsRef<str>) {
        self.trace.line(self.now, "world", text.as_ref());
    }

    pub(super) fn report_violation(&mut self, text: String) {
        self.trace(format!("VIOLATION: {text}"));
        self.violations.push(text);
    }

    /// Appends a record and returns the new length of the log. (MariaDB and MySQL write the record a little
    /// later.)
    pub(super) fn append(&mut self, i: usize, kind: EntryKind) -> usize {
        self.next_id += 1;
        let id = self.next_id;
        if matches!(kind, EntryKind::Append(_) | EntryKind::Write { .. }) {
            self.note_write(i, id);
        }
        let semisync = self.product.is_semisync();
        let db = &mut self.machine(i).db;
        if semisync {
            db.semi.pending.push_back(Entry { id, kind });
        } else {
            db.log.push(Entry { id, kind });
        }
        db.log.len() + db.semi.pending.len()
    }

    /// Returns the history of a primary's log.
    pub(super) fn history_of(&mut self, i: usize) -> EpochHistory {
        let db = &self.machine(i).db;
        EpochHistory {
            identity: CopyId(db.id.unwrap_or(0)),
            forks: db.history(),
            epoch: Epoch(db.timeline()),
            end: db.flushed as u64,
            rewind_ready: true,
            standby_names: None,
            machine: None,
            log_start: None,
        }
    }

    /// Records that a database has become the primary of an epoch, and checks that the epoch has no other
    /// primary.
    pub(super) fn record_promotion(&mut self, i: usize, epoch: u64) {
        // A promotion of MariaDB or MySQL writes nothing. If the node restarts before anything is written, it
        // may become the primary of the same epoch again, with exactly the log that it was elected with.
        let last = self.machine(i).db.log.last().map(|e| e.id);
        let again = |(_, who, had): &(u64, usize, Option<u64>)| {
            self.product.is_semisync() && (*who, *had) == (i, last)
        };
        if self.promotions.iter().any(|p| p.0 == epoch && !again(p)) {
            let text = format!("epoch {epoch} has had a primary, and {} becomes another", self.name(i));
            self.report_violation(text);
        }
        self.promotions.push((epoch, i, last));
        let text = format!("the database of {} is the primary of epoch {epoch}", self.name(i));
        self.trace(text);
    }

    /// Moves the time of all clocks on by one millisecond.
    pub(super) fn advance_time(&mut self) {
        self.now += MS;
        self.time.store(self.now, Relaxed);
    }

    /// Simulates a power loss.
    pub(super) fn power_off(&mut self, i: usize) {
        let kept = if self.rng.random_bool(0.5) { 0 } else { self.rng.random_range(0..4) };
        let machine = self.machine(i);
        machine.on = false;
        machine.disk.lose_power();
        machine.db.lose_power(kept);
    }

    /// Returns the state of the database process of `i`.
    pub(super) fn process(&self, i: usize) -> ProcessState {
        self.machines.get(i).map_or(ProcessState::Stopped, |m| *m.db.process.borrow())
    }
}
