//! A run with two sites and a store. After the events, one site must lead and the other follow. Then a
//! disaster strikes, and one forced command must open what is left.

mod person;
mod site;

use std::error::Error;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use parking_lot::Mutex;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use trine_history::{list, register};
use trine_protocol::SiteStage;
use trine_store::Keyring;

use self::site::SimSite;
use super::checks;
use super::client::SharedHistory;
use super::conditions::RunConditions;
use super::database::timeline;
use super::entry::{Entry, EntryKind};
use super::node::Folders;
use super::plan::{Fault, Plan, TargetNode};
use super::simulation::{RunOutcome, Simulation};
use super::site_plan::{SiteEvent, SitePlan};
use super::storage::{SimBucket, Storage};
use super::trace::Trace;
use super::world::MS;

type Checked<T = ()> = Result<T, Box<dyn Error>>;

/// What the wall clocks show at the beginning. All times here are in milliseconds.
const BEGAN: u64 = 1_767_225_600_000;
const FOR_EVER: u64 = 3_000_000;
/// How long a person repeats a command of the plan.
const PATIENCE: u64 = 3000;
/// How long both sites may write after force, while nothing fails. A node may have to open the store first.
const MAX_OVERLAP: u64 = 6000;
/// The slowest recovery waits for an audit of the store, a base backup, and the pause before a new copy.
const RECOVERY_TIMEOUT: u64 = 300_000;

struct SiteRun<'a> {
    sites: [SimSite<'a>; 2],
    plan: &'a SitePlan,
    bucket: SimBucket,
    history: SharedHistory,
    keys: Keyring,
    rng: StdRng,
    now: u64,
    is_forced: bool,
    /// Since when both sites write, although they could know of each other.
    overlap: Option<u64>,
}

pub(super) fn run(
    plan: &Plan,
    sites: &SitePlan,
    scrambles: Option<bool>,
    folders: &Folders,
    trace: &Trace,
) -> RunOutcome {
    let (second, conditions) =
        (Plan { seed: !plan.seed, ..plan.clone() }, RunConditions { scrambles, ..Default::default() });
    let mut outcome = RunOutcome::default();
    let mut run = || -> Checked {
        let (dir, mut rng) = (tempfile::tempdir_in(folders.path())?, StdRng::seed_from_u64(plan.seed));
        let storage = Storage::new(StdRng::seed_from_u64(rng.random()), sites.follows_copy);
        let bucket = SimBucket { storage: Arc::new(Mutex::new(storage)), site: 0 };
        let (history, keys) = (SharedHistory::default(), Keyring::generate()?);
        let site = |site, plan, (name, prefix), url| -> Checked<SimSite<'_>> {
            let folders = Folders::of_site(dir.path(), name, url)?;
            folders.reset().and_then(|()| folders.write_keys(&keys))?;
            let cluster =
                Simulation::new(plan, &conditions, &folders, &trace.of_site(prefix), history.clone());
            Ok(SimSite::new(cluster, folders, SimBucket { site, ..bucket.clone() }))
        };
        let url = if sites.follows_copy { "s3://copy/trine" } else { "s3://store/trine" };
        let both = [site(0, plan, ("a", "a/"), "s3://store/trine")?, site(1, &second, ("b", "b/"), url)?];
        let mut run = SiteRun {
            sites: both,
            plan: sites,
            bucket,
            history,
            keys,
            rng,
            now: 0,
            is_forced: false,
            overlap: None,
        };
        let ended = run.run(&mut outcome);
        outcome
            .failures
            .extend(run.sites.iter().flat_map(|site| site.cluster.world.lock().violations.clone()));
        (outcome.simulated_ms, outcome.acknowledged) = (run.now, run.history.lock().writes.len() as u64);
        ended
    };
    let ended = run();
    outcome.failures.extend(ended.err().map(|why| why.to_string()));
    outcome
}

impl<'a> SiteRun<'a> {
    fn run(&mut self, outcome: &mut RunOutcome) -> Checked {
        let is_replaced = self.plan.events.iter().any(|(.., event)| *event == SiteEvent::Replace);
        self.open(is_replaced)?;
        outcome.opened_ms = self.now;
        let first_rows = self.site(1).copies().into_iter().min_by_key(Vec::len).unwrap_or_default();
        for (at, site, event) in &self.plan.events {
            self.wait(FOR_EVER, |run| run.now >= outcome.opened_ms + at)?;
            self.begin(*site, *event)?;
        }
        if is_replaced {
            return self.check_replacement();
        }
        self.wait(8000, |run| run.is_calm() && run.sites.iter().all(SimSite::is_idle))?;
        let leader = self.mend()?;
        let log = self.check_rows(leader)?;
        if !log.starts_with(&first_rows) {
            return Err("rows are lost that both sites had".into());
        }
        outcome.epoch = timeline(&log);
        self.check_way_out(leader)
    }

    fn site(&mut self, site: usize) -> &mut SimSite<'a> {
        let [first, second] = &mut self.sites;
        if site == 0 { first } else { second }
    }

    fn open(&mut self, is_alone: bool) -> Checked {
        self.site(1).begin(Fault::AllOff(TargetNode::Primary, 0), FOR_EVER);
        self.require("the first site opens", 30_000, |run| run.site(0).is_healthy())?;
        if is_alone {
            return self.require("a base backup begins", 60_000, |run| {
                run.bucket.lock().objects.keys().any(|name| name.contains("/bases/"))
            });
        }
        self.site(0).command(SiteEvent::Allow, 30_000);
        self.require("the store gets a claim", 30_000, |run| {
            run.bucket.lock().objects.keys().any(|name| name.contains("/sites/"))
        })?;
        self.bucket.lock().replicate();
        self.site(1).let_follow("b", "a")?;
        self.site(1).cluster.end_expired_faults(u64::MAX);
        self.require("the second site gets its copies", 60_000, |run| run.site(1).copies().len() == 3)
    }

    fn begin(&mut self, site: usize, event: SiteEvent) -> Checked {
        self.site(site).cluster.world.lock().trace(format!("EVENT {event:?}"));
        let fail =
            |rate, lasts| self.bucket.lock().failures.extend([(site, (rate, BEGAN + self.now + lasts))]);
        match event {
            SiteEvent::StoreAway(lasts) => fail(1.0, lasts),
            SiteEvent::StoreFlaky(lasts) => fail(0.15, lasts),
            SiteEvent::Fault(fault, lasts) => self.site(site).begin(fault, lasts),
            SiteEvent::LosePiece => {
                let objects = &mut self.bucket.lock().objects;
                let newest = objects.keys().rfind(|name| name.starts_with("a/log/")).cloned();
                objects.remove(&newest.unwrap_or_default());
            }
            SiteEvent::RotateKey => {
                self.keys.rotate()?;
                let keys = self.keys.clone();
                self.site(site).folders.write_keys(&keys)?;
            }
            SiteEvent::Replace => self.site(site).command(event, FOR_EVER),
            command => {
                self.is_forced |=
                    matches!(command, SiteEvent::Force | SiteEvent::ForceWithoutStore | SiteEvent::Revive);
                self.site(site).command(command, PATIENCE);
            }
        }
        Ok(())
    }

    /// The restore must have each row that the old cluster has acknowledged, before its answer or after it.
    fn check_replacement(&mut self) -> Checked {
        self.require("the replaced cluster ships its log", 60_000, |run| run.site(0).is_idle())?;
        self.wait(10_000, |_| false)?;
        let (end, copies) =
            (*self.site(0).person.restored.get().ok_or("nothing is restored")?, self.site(0).copies());
        let length = usize::try_from(end.offset)?;
        let log = copies.iter().filter_map(|log| log.get(..length)).find(|log| timeline(log) == end.epoch.0);
        let log = log.ok_or("no copy has the restored log")?;
        let history = self.history.lock();
        let is_kept = |value| log.iter().any(|entry| entry.kind == EntryKind::Append(value));
        match history.appends.iter().find(|append| append.span.is_answered() && !is_kept(append.value)) {
            Some(lost) => Err(format!("the restore lacks the acknowledged row {}", lost.value).into()),
            None => Ok(()),
        }
    }

    /// Ends all faults, and gives the commands that make one site lead. Returns this site.
    fn mend(&mut self) -> Checked<usize> {
        self.bucket.lock().failures.clear();
        for site in &mut self.sites {
            site.cluster.world.lock().trace("everything is mended");
            site.cluster.end_expired_faults(u64::MAX);
        }
        let (began, mut turn) = (self.now, self.rng.random_range(0..2));
        loop {
            if self.plan.follows_copy && self.sites.iter().all(SimSite::writes) {
                // Nothing can stop a site that uses another storage.
                self.site(0).begin(Fault::AllOff(TargetNode::Primary, 0), FOR_EVER);
            }
            let writers = |run: &Self| run.sites.each_ref().map(|site| (site.writes(), site.is_healthy()));
            let before = writers(self);
            if !self.wait(1000, |run| writers(run) != before)? && !self.sites.iter().all(SimSite::writes) {
                let one_yields = self.sites.iter().any(SimSite::yields);
                if one_yields || self.now > began + MAX_OVERLAP {
                    self.sites.iter().try_for_each(|site| site.folders.write_keys(&self.keys))?;
                }
                let is_idle = self.sites.iter().all(SimSite::is_idle);
                let leads = |site: &SimSite<'_>| {
                    site.is_healthy() && site.record().is_some_and(|record| !record.holds_elections())
                };
                if let Some(leader) = self.sites.iter().position(leads).filter(|_| is_idle && one_yields) {
                    return Ok(leader);
                }
                if is_idle && !self.sites.iter().any(SimSite::writes) {
                    turn += 1;
                    let patience = if self.is_forced { 15_000 } else { 60_000 };
                    let command = match (self.now - began > patience && self.may_need_force(), turn % 4) {
                        (false, _) => SiteEvent::Promote,
                        (true, 0 | 1) => SiteEvent::Revive,
                        (true, _) => SiteEvent::ForceWithoutStore,
                    };
                    self.begin(turn % 2, command)?;
                    self.wait(5000, |run| run.sites.iter().any(SimSite::writes))?;
                }
            }
            self.require("a site leads again", 0, |run| run.now < began + RECOVERY_TIMEOUT)?;
        }
    }

    fn may_need_force(&self) -> bool {
        let destroys = |event| matches!(event, SiteEvent::LosePiece | SiteEvent::Fault(Fault::Wiped(_), _));
        self.is_forced || self.plan.events.iter().any(|(.., event)| destroys(*event))
    }

    /// Compares the leader's log with what the clients saw, and with the other site. Returns it.
    fn check_rows(&mut self, leader: usize) -> Checked<Vec<Entry>> {
        let (settled, before) = (self.now * MS, self.site(leader).primary_log());
        let has_departed = self.site(leader).record().is_some_and(|site| site.shared.is_some());
        let is_apart = self.is_forced && (self.plan.follows_copy || has_departed);
        if self.site(1 - leader).record().is_some() {
            self.site(1 - leader).command(SiteEvent::Follow, 30_000);
        }
        // The audit finds a gap only after a minute or more, and that is three times the rest of a run.
        if self.plan.events.iter().any(|(.., event)| *event == SiteEvent::LosePiece)
            && self.rng.random_ratio(7, 8)
        {
            self.begin(leader, SiteEvent::Backup)?;
        }
        self.require("clients write, and the other site follows", RECOVERY_TIMEOUT, |run| {
            // The command may have gone to a group that a returning survivor then replaces. The status asks
            // again.
            let (is_late, other) = (run.now > settled / MS + 30_000, run.site(1 - leader));
            if is_late
                && other.is_idle()
                && other.record().is_some_and(|site| site.stage == SiteStage::Replaced)
            {
                other.command(SiteEvent::Follow, 30_000);
            }
            let follows =
                run.site(1 - leader).copies().iter().filter(|log| log.starts_with(&before)).count() == 3;
            let serves = run.history.lock().served.values().any(|asked| *asked > settled);
            (follows || is_apart) && run.site(1 - leader).is_idle() && serves && run.site(leader).is_healthy()
        })?;
        let log = self.site(leader).primary_log();
        let value =
            |entry: &Entry| if let EntryKind::Append(value) = entry.kind { Some(value) } else { None };
        let (rows, history): (Vec<u64>, _) = (log.iter().filter_map(value).collect(), self.history.lock());
        if self.is_forced {
            let mut later = history.appends.iter().filter(|a| a.span.is_answered() && a.span.asked > settled);
            return if later.all(|a| rows.contains(&a.value)) {
                Ok(log)
            } else {
                Err("a row from after the force is lost".into())
            };
        }
        if let Some(failure) = list::check(&history.appends, &history.reads, &rows).first() {
            return Err(failure.to_string().into());
        }
        history.registers.values().try_for_each(|all| register::check(all).map_err(|f| f.to_string()))?;
        Ok(log)
    }

    /// Destroys the store and one site, perhaps during a switch, and perhaps two nodes of the other site.
    fn check_way_out(&mut self, leader: usize) -> Checked {
        self.site(leader).command(SiteEvent::Demote, 200);
        self.site(1 - leader).command(SiteEvent::Promote, 700);
        let delay = self.rng.random_range(0..700);
        self.wait(delay, |_| false)?;
        let left = self.rng.random_range(0..2);
        let left = if self.site(left).copies().len() == 3 { left } else { leader };
        self.begin(left, SiteEvent::StoreAway(FOR_EVER))?;
        self.site(1 - left).begin(Fault::AllOff(TargetNode::Primary, 0), FOR_EVER);
        let (first, lost) = (self.rng.random_range(0..3), self.rng.random_range(0..3));
        for node in first..first + 3 {
            self.site(left).begin(
                Fault::PowerOff(TargetNode::Node(node)),
                if node < first + lost { FOR_EVER } else { 10 },
            );
        }
        self.wait(1000, |_| false)?;
        let copies = self.site(left).copies();
        self.is_forced = true;
        self.require("the last commands end", 2 * PATIENCE, |run| run.site(left).is_idle())?;
        self.site(left).command(SiteEvent::ForceWithoutStore, 30_000);
        self.require("one forced command opens a sound copy", 60_000, |run| {
            let site = run.site(left);
            site.writes() && site.is_idle() && site.person.has_succeeded.load(Relaxed)
        })?;
        let log = self.site(left).primary_log();
        let is_longest = |copy: &&Vec<Entry>| {
            !copies.iter().any(|other| other.len() > copy.len() && other.starts_with(copy))
        };
        let keeps = copies.iter().filter(is_longest).any(|copy| log.starts_with(copy));
        if keeps { Ok(()) } else { Err("the forced command has lost rows that a copy had".into()) }
    }

    fn is_calm(&self) -> bool {
        self.sites.iter().all(|site| site.cluster.active.is_empty())
            && (0..2).all(|site| self.bucket.lock().failure_rate(site) == 0.0)
    }

    fn require(&mut self, what: &str, within: u64, so: impl Fn(&mut Self) -> bool) -> Checked {
        if self.wait(within, so)? {
            return Ok(());
        }
        let [a, b] = self.sites.each_ref().map(|site| checks::describe(&site.cluster.world.lock()));
        Err(format!("it does not happen that {what}. a: {a}. b: {b}").into())
    }

    /// Returns whether the condition has become true in time.
    fn wait(&mut self, within: u64, so: impl Fn(&mut Self) -> bool) -> Checked<bool> {
        let end = self.now + within;
        while !so(self) {
            if self.now >= end {
                return Ok(false);
            }
            (0..5).try_for_each(|_| self.tick())?;
        }
        Ok(true)
    }

    fn tick(&mut self) -> Checked {
        self.bucket.lock().now_ms = BEGAN + self.now;
        for SimSite { cluster, .. } in &mut self.sites {
            cluster.tick()?;
            self.now = cluster.world.lock().now / MS;
        }
        if self.now.is_multiple_of(300) {
            self.bucket.lock().replicate();
        }
        // A database that was killed while its machine was frozen ends in the tick after the thaw.
        let both = self.sites.iter().all(SimSite::writes);
        self.sites.iter_mut().for_each(|site| site.cluster.end_expired_faults(self.now * MS));
        self.overlap =
            self.overlap.or(Some(self.now)).filter(|_| both && self.is_calm() && !self.plan.follows_copy);
        match self.overlap {
            _ if both && !self.is_forced => Err("both sites write without force".into()),
            Some(since) if self.now - since > MAX_OVERLAP => {
                Err("both sites write, and reach the store".into())
            }
            _ => Ok(()),
        }
    }
}
