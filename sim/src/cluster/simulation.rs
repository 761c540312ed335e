//! One run: a cluster starts, the faults of a plan happen, all faults end, and the checker examines what the
//! clients saw.

use std::collections::{BTreeSet, VecDeque};
use std::fmt;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use parking_lot::Mutex;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use serde::{Deserialize, Serialize};
use trine_config::Ports;
use turmoil::Sim;

use super::administrator::Administrator;
use super::client::{Client, SharedHistory};
use super::conditions::RunConditions;
use super::database::Database;
use super::machine::clock::SimClock;
use super::machine::disk::SimDisk;
use super::machine::entropy;
use super::machine::links::Links;
use super::node::{Folders, address, name};
use super::operator::RequestQueue;
use super::plan::{Fault, Plan, Step};
use super::semisync::epoch_of_log;
use super::trace::Trace;
use super::world::{MS, Machine, Shared, World};
use super::{checks, node, operator, trace};

/// How long the cluster may take to open at the start, in milliseconds.
const OPEN_TIMEOUT_MS: u64 = 30_000;

/// How long the cluster may take to recover after all faults have ended, in milliseconds. The slowest
/// recovery is a rebuild after an alarm that is raised after 30 s, followed by a switchover.
const RECOVERY_TIMEOUT_MS: u64 = 120_000;

/// The length of a step of turmoil, in milliseconds. Half as many steps take little more than half the time.
const TICK_MS: u64 = 2;

/// The number of clients.
const CLIENTS: usize = 3;

/// The result of a run.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RunOutcome {
    /// The violations that were found. Empty: the run passed.
    pub failures: Vec<String>,
    /// The trace of the run: its last 20,000 lines.
    pub story: String,
    /// A hash of the whole run. Two runs have the same hash only if exactly the same things happened.
    pub digest: u64,
    /// The number of appends that were acknowledged.
    pub acknowledged: u64,
    /// The newest epoch.
    pub epoch: u64,
    /// The time that passed in the simulation, in milliseconds.
    pub simulated_ms: u64,
    /// When the cluster had served each client for the first time, in milliseconds.
    pub opened_ms: u64,
}

impl fmt::Display for RunOutcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.failures.iter().try_for_each(|failure| writeln!(f, "FAILURE: {failure}"))?;
        let (acknowledged, epoch, digest) = (self.acknowledged, self.epoch, self.digest);
        let seconds = self.simulated_ms / 1000;
        write!(f, "{acknowledged} commits acknowledged, epoch {epoch}, {seconds} s, story {digest:016x}")
    }
}

pub(super) struct Simulation<'a> {
    pub(super) plan: &'a Plan,
    pub(super) conditions: &'a RunConditions,
    pub(super) sim: Sim<'a>,
    pub(super) world: Shared,
    pub(super) history: SharedHistory,
    pub(super) requests: RequestQueue,
    pub(super) trace: Trace,
    pub(super) links: Links,
    pub(super) hosts: Vec<IpAddr>,
    /// The faults that are active: when each ends, the step, and the node.
    pub(super) active: Vec<(u64, Step, usize)>,
    /// The nodes whose agents do not run.
    pub(super) down: BTreeSet<usize>,
    opened_ms: u64,
}

impl<'a> Simulation<'a> {
    pub(super) fn new(
        plan: &'a Plan,
        conditions: &'a RunConditions,
        folders: &Folders,
        trace: &Trace,
        history: SharedHistory,
    ) -> Self {
        let mut rng = StdRng::seed_from_u64(plan.seed ^ 0x5EED);
        let time = Arc::new(AtomicU64::new(0));
        let machines = (0..plan.nodes)
            .filter_map(|i| {
                let (offset, ppm) = plan.clocks.get(i).copied().unwrap_or_default();
                Some(Machine {
                    name: name(i)?,
                    clock: SimClock::new(time.clone(), Duration::from_secs(offset), ppm),
                    disk: SimDisk::new(rng.random()),
                    db: Database { slow_flush: plan.sync, ..Database::new() },
                    equipment: super::world::Equipment::default(),
                    is_member: i < plan.founders(),
                    invitation: None,
                    on: true,
                    agent_up: true,
                    agent_frozen: false,
                    frozen: false,
                    pending_kill: false,
                })
            })
            .collect();
        let mut world = World::new(StdRng::seed_from_u64(rng.random()), machines, time, trace.clone());
        world.bug = plan.cheat;
        world.scrambles = conditions.scrambles;
        world.product = plan.product;
        world.atomic_rewind = plan.atomic_rewind;
        let world: Shared = Arc::new(Mutex::new(world));
        let requests: RequestQueue = Arc::new(Mutex::new(VecDeque::new()));
        let mut sim = turmoil::Builder::new()
            .simulation_duration(Duration::from_secs(3600))
            .tick_duration(Duration::from_millis(TICK_MS))
            .min_message_latency(Duration::from_micros(100))
            .max_message_latency(Duration::from_millis(2))
            .repair_rate(0.2)
            .tcp_capacity(4096)
            .epoch(std::time::UNIX_EPOCH + Duration::from_secs(1_767_225_600))
            .rng_seed(rng.random())
            .build();
        let mut hosts = Vec::new();
        for i in 0..plan.nodes {
            let Some(config) = folders.config(plan, i, conditions.strong_reads == Some(true)) else {
                continue;
            };
            let (world, is_founder) = (world.clone(), i < plan.founders());
            hosts.push(address(i));
            sim.host(address(i), move || {
                let (config, world) = (config.clone(), world.clone());
                async move {
                    trace::set_current_node(format!("{}{}", world.lock().trace.prefix(), config.node));
                    node::run(config, world, i, is_founder).await
                }
            });
        }
        let ports = Ports::default();
        let endpoints = |port| (0..plan.nodes).map(|i| SocketAddr::new(address(i), port)).collect::<Vec<_>>();
        // All clients run on one host, because each host costs time. What reaches one client reaches all of
        // them.
        let client = |number| Client {
            number,
            world: world.clone(),
            history: history.clone(),
            writers: endpoints(ports.writer),
            readers: endpoints(ports.reader),
            only_reads: number == CLIENTS,
            rng: StdRng::seed_from_u64(plan.seed.wrapping_add(number as u64)),
        };
        let clients: Vec<Client> =
            (0..CLIENTS + usize::from(conditions.strong_reads.is_some())).map(client).collect();
        let operator =
            operator::run(requests.clone(), world.clone(), history.clone(), folders.ca(), plan.nodes);
        let has_changes = conditions.chores.is_some()
            || plan.steps.iter().any(|step| matches!(step.fault, Fault::Alter(_)));
        let api = has_changes.then(|| operator::client(&folders.ca(), plan.nodes).ok()).flatten();
        let administrator = api.map(|client| Administrator::new(client, world.clone()));
        let host = IpAddr::V4(Ipv4Addr::new(10, 0, 1, 1));
        hosts.push(host);
        sim.client(host, async move {
            let clients: Vec<_> = clients.into_iter().map(|c| tokio::spawn(c.run())).collect();
            let _administrator = administrator.map(|person| tokio::task::spawn_local(person.run()));
            operator.await;
            for client in clients {
                client.await?;
            }
            Ok(())
        });
        let (active, down, links) = (Vec::new(), BTreeSet::new(), Links::default());
        Self {
            plan,
            conditions,
            sim,
            world,
            history,
            requests,
            trace: trace.clone(),
            links,
            hosts,
            active,
            down,
            opened_ms: 0,
        }
    }

    pub(super) fn run(mut self) -> RunOutcome {
        let failures = match self.run_plan() {
            Ok(()) => {
                let mut history = self.history.lock();
                if self.conditions.clocks_stop {
                    history.forget_reads();
                }
                if self.conditions.strong_reads.is_some() {
                    checks::check_strong_reads(&mut self.world.lock(), &history);
                }
                checks::check_run(&self.world.lock(), &history, self.plan)
            }
            Err(why) => {
                let mut failures = self.world.lock().violations.clone();
                failures.push(why);
                failures
            }
        };
        let acknowledged = self.history.lock().appends.iter().filter(|a| a.span.is_answered()).count() as u64;
        let (epoch, now) = {
            let world = self.world.lock();
            let epoch = |db: &Database| match self.plan.product.is_semisync() {
                true => epoch_of_log(&db.log),
                false => db.timeline(),
            };
            (world.machines.iter().map(|m| epoch(&m.db)).max().unwrap_or(0), world.now)
        };
        for failure in &failures {
            self.trace.line(now, "world", &format!("FAILURE: {failure}"));
        }
        let (simulated_ms, opened_ms) = (now / MS, self.opened_ms);
        RunOutcome { failures, acknowledged, epoch, simulated_ms, opened_ms, ..RunOutcome::default() }
    }

    fn run_plan(&mut self) -> Result<(), String> {
        self.run_until(OPEN_TIMEOUT_MS, |s| {
            s.history.lock().served.len() == CLIENTS && checks::is_healthy(&s.world.lock())
        })
        .map_err(|()| format!("it does not open: {}", checks::describe(&self.world.lock())))?;
        let opened = self.world.lock().now;
        self.opened_ms = opened / MS;
        let mut steps: VecDeque<Step> = self.plan.steps.iter().copied().collect();
        let mut chores: VecDeque<_> = self.conditions.chores.iter().flatten().copied().collect();
        let mut strains = self.conditions.strains.iter().peekable();
        let mut firewall =
            self.conditions.firewall.map(|(rule, a, b)| (rule, opened + a * MS, opened + b * MS));
        let end =
            (opened + self.plan.duration_ms() * MS).max(firewall.map_or(0, |(.., until)| until + 10 * MS));
        while self.world.lock().now < end || !chores.is_empty() {
            let now = self.world.lock().now;
            while let Some(step) = steps.front().copied().filter(|s| opened + s.at * MS <= now) {
                steps.pop_front();
                self.begin_fault(step);
            }
            while let Some((_, chore)) = chores.front().copied().filter(|(at, _)| opened + at * MS <= now) {
                chores.pop_front();
                self.world.lock().alterations.push_back(chore);
            }
            while let Some((_, i, factor)) = strains.next_if(|(at, ..)| opened + at * MS <= now) {
                let mut world = self.world.lock();
                world.machine(*i).clock.set_strain(*factor);
                world.trace(format!("load slows n{} by the factor {factor}", i + 1));
            }
            self.end_expired_faults(now);
            self.world.lock().firewall = firewall.filter(|(_, from, _)| *from <= now).map(|(rule, ..)| rule);
            if let Some((rule, from, until)) = firewall.take_if(|(.., until)| *until <= now)
                && let Some(max_pause_ms) = self.conditions.max_pause_ms
            {
                let history = self.history.lock();
                checks::check_service(
                    &mut self.world.lock(),
                    &history,
                    rule.node(),
                    from..until,
                    max_pause_ms,
                );
            }
            self.tick()?;
        }
        self.world.lock().trace("everything is mended");
        self.end_expired_faults(u64::MAX);
        self.world.lock().machines.iter().for_each(|machine| machine.clock.set_strain(1));
        self.sim.set_fail_rate(0.0);
        self.links.repair(&self.sim);
        let mended = self.world.lock().now;
        self.run_until(RECOVERY_TIMEOUT_MS, |s| {
            let served = s.history.lock().served.values().filter(|asked| **asked > mended).count();
            let world = s.world.lock();
            served == CLIENTS
                && world.alterations.is_empty()
                && world.unfinished.is_none()
                && checks::is_healthy(&world)
        })
        .map_err(|()| format!("it does not come back: {}", checks::describe(&self.world.lock())))?;
        self.history.lock().stop = true;
        let quiet = |s: &mut Self| checks::copies_are_equal(&s.world.lock());
        self.run_until(10_000, quiet).map_err(|()| "the copies do not become equal".to_owned())
    }

    /// Runs the simulation until the condition is true, at most for this many milliseconds.
    fn run_until(&mut self, ms: u64, so: impl Fn(&mut Self) -> bool) -> Result<(), ()> {
        let end = self.world.lock().now + ms * MS;
        while !so(self) {
            if self.world.lock().now > end || self.tick().is_err() {
                return Err(());
            }
        }
        Ok(())
    }

    pub(super) fn tick(&mut self) -> Result<(), String> {
        let now = {
            let mut world = self.world.lock();
            (0..TICK_MS).for_each(|_| world.tick());
            if self.conditions.chores.is_some() {
                world.check_last_copies();
            }
            world.now
        };
        self.trace.set_time(now);
        entropy::set_time(now);
        self.sim.step().map(|_| ()).map_err(|e| format!("the simulation ends: {e}"))
    }
}
