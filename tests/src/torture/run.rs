//! Runs a torture test. Carries out the plan step by step while clients write and read, and checks the
//! answers that the clients received.

use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use anyhow::{Context as _, Result};

use super::applications::Applications;
use super::commands;
use super::effects::FaultEvidence;
use super::engine::TestedEngine;
use super::faults::{self, AffectedNodes, Damage};
use super::foreign_replica;
use super::hardware::{self, HardwareShare};
use super::kind::{FaultKind, FaultTarget, OUTAGES};
use super::plan::{TorturePlan, TortureStep};
use super::record::{StepResult, TortureRecord, seconds};
use super::restores::{FinishedRun, Restores};
use super::workload::{StrongReaders, Workload, read_list};
use crate::cluster::{Cluster, TestDatabase, trine_version};
use crate::lying_disk::LyingDisk;
use crate::store::{StoreOutage, TestStore, store_status, wait_restorable};
use crate::wait::now_ns;

/// The number of faults between two checks of the history. The history is also checked at the end.
const CHECK_EVERY: usize = 25;

/// The limits of a run. The limit that is reached first ends the run.
#[derive(Clone, Copy, Debug, Default)]
pub struct RunLimits<'a> {
    /// The number of faults.
    pub faults: Option<usize>,
    /// The duration.
    pub time: Option<Duration>,
    /// The restores after the last fault. `None`: the cluster has no store.
    pub restores: Option<Restores<'a>>,
    /// Whether settings and secrets change during the faults.
    pub has_changes: bool,
    /// Whether there are also clients like applications. Only for a database with its own replication.
    pub has_applications: bool,
    /// The faults of hardware. The cluster needs [`HardwareShare::options`].
    pub hardware: HardwareShare,
    /// The silent machines, links that half work, and power cuts.
    pub outages: HardwareShare,
    /// The cases of [`crate::lying_disk`].
    pub lies: HardwareShare,
}

/// Runs the plan of this seed on the cluster. The record contains every problem that was found. `say` gets a
/// line for each step. The cluster needs [`TestedEngine::options`].
pub fn run(
    cluster: &Cluster,
    engine: TestedEngine,
    seed: u64,
    limits: RunLimits<'_>,
    mut say: impl FnMut(&str),
) -> TortureRecord {
    let mut record = TortureRecord { engine, seed, began: now(), ..TortureRecord::default() };
    if let Err(e) = run_steps(cluster, limits, &mut record, &mut say) {
        record.wrong.push(format!("{e:#}"));
    }
    record
}

fn run_steps(
    cluster: &Cluster,
    limits: RunLimits<'_>,
    record: &mut TortureRecord,
    say: &mut dyn FnMut(&str),
) -> Result<()> {
    record.machine = machine(&record.engine.version(cluster)?);
    if matches!(record.engine, TestedEngine::Mariadb | TestedEngine::Mysql) {
        foreign_replica::create_account(cluster)?;
    }
    let start = now_ns();
    let workload = Workload::start(cluster, record.engine)?;
    let readers =
        record.engine.replicates_itself().then(|| StrongReaders::start(cluster, &workload)).transpose()?;
    let applications = limits.has_applications.then(|| Applications::start(cluster)).transpose()?;
    if limits.restores.is_some() {
        wait_restorable(cluster)?;
    }
    let restorable_from = now_ns();
    let mut hurried = false;
    let mut checked = 0;
    let store = limits.restores.filter(|restores| restores.has_faults).map(|restores| restores.store);
    let plan = if store.is_some() { TorturePlan::with_store } else { TorturePlan::new };
    let plan = plan(record.seed, record.engine).with_changes(limits.has_changes).with_lies(limits.lies);
    let mut plan = plan.with_hardware(limits.hardware).with_outages(limits.outages);
    for number in 1.. {
        let out_of_time = limits.time.is_some_and(|t| Duration::from_nanos(now_ns() - start) >= t);
        let is_repeat = out_of_time || limits.faults.is_some_and(|n| record.faults >= n);
        let next = if is_repeat { record.effects.next_repeat() } else { plan.next() };
        let Some(step) = next else {
            record.wrong.extend(record.effects.problem());
            break;
        };
        if limits.has_changes && (is_repeat || step.faults[0].kind == FaultKind::DiskLies) {
            // A rollout's restarts would end the sessions that prepare the damage.
            super::changes::check(cluster)?;
        }
        let mut result =
            StepResult { number, is_repeat, hurried: hurried && !is_repeat, ..StepResult::default() };
        let outcome = run_step(cluster, store, &workload, &step, start, &mut result);
        let served = applications.as_ref().filter(|_| step.until_healthy);
        let outcome = outcome.and_then(|()| served.map_or(Ok(()), Applications::wait_served));
        let again = if outcome.is_ok() { "writes again" } else { "NOT BACK" };
        let idle = step.faults.iter().filter(|fault| !result.effective.contains(&fault.kind));
        let idle: Vec<String> = idle.map(|f| format!("; no effect seen: {}", f.kind.description())).collect();
        say(&format!(
            "{number:>4} {:>6.0} s  {}{} for {:.1} s; {}; {}{}",
            result.at_s,
            if is_repeat { "repeated: " } else { "" },
            result.did.join("; "),
            result.lasted_s,
            result.repaired_s.map_or_else(|| again.to_owned(), |s| format!("healthy {s:.1} s later")),
            if result.epochs.0 == result.epochs.1 { "same epoch" } else { "new epoch" },
            idle.concat(),
        ));
        record.faults += if is_repeat { 0 } else { result.kinds.len() };
        record.effects.add(&step, is_repeat, &result.effective);
        hurried = !step.until_healthy;
        record.steps.push(result);
        if let Err(e) = outcome {
            record.wrong.push(format!("step {number} ({step:?}): {e:#}"));
            break;
        }
        if record.faults >= checked + CHECK_EVERY {
            checked = record.faults;
            let (asked, list) = read_list(cluster, record.engine)?;
            let faults = workload.history().until(asked).check(&list);
            if !faults.is_empty() {
                record.wrong.extend(faults.into_iter().map(|f| format!("after step {number}: {f}")));
                break;
            }
            say(&format!("          {} values in the list, all as it should be", list.len()));
        }
    }
    // The final check also runs after a problem, because it shows which writes were lost.
    let changes = if limits.has_changes { super::changes::check(cluster) } else { Ok(()) };
    if let Err(e) = changes.and_then(|()| cluster.wait_healthy()) {
        record.wrong.push(format!("{e:#}"));
    }
    record.wrong.extend(applications.and_then(|all| all.stop(cluster).err()).map(|e| format!("{e:#}")));
    if let Some(readers) = readers {
        record.wrong.extend(readers.wait_standbys().err().map(|e| format!("{e:#}")));
        say(&format!("          {}", readers.summary()));
    }
    let history = workload.stop()?;
    record.seconds = seconds(now_ns() - start);
    let counts = history.counts();
    (record.writes, record.reads, record.unknown) = (counts.writes, counts.reads, counts.unknown);
    record.errors = history.errors.clone();
    record.measure(&history.acknowledged_at());
    let (_, list) = read_list(cluster, record.engine)?;
    record.wrong.extend(history.check(&list));
    if let Some(restores) = limits.restores {
        let (engine, seed, appends) = (record.engine, record.seed, &history.appends);
        let run = FinishedRun { engine, seed, start: restorable_from, appends, list: &list };
        restores.check(cluster, &run, &mut |result| match result {
            Ok(restore) => {
                let (least, most) = restore.allowed;
                say(&format!(
                    "          --to {}: {} values ({least} to {most})",
                    restore.target, restore.length
                ));
                record.restored.push(restore);
            }
            Err(e) => {
                say(&format!("          WRONG: {e:#}"));
                record.wrong.push(format!("{e:#}"));
            }
        })?;
    }
    Ok(())
}

/// Runs one step: causes the faults, waits, repairs the faults, and waits until the cluster works again.
fn run_step(
    cluster: &Cluster,
    store: Option<&TestStore>,
    workload: &Workload,
    step: &TortureStep,
    start: u64,
    result: &mut StepResult,
) -> Result<()> {
    if result.is_repeat
        || step.on == FaultTarget::Shipper
        || step.hardware_fault().is_some()
        || is_silence(step)
    {
        // A wiped, failed or silent copy must not be the second one that is missing.
        cluster.wait_healthy()?;
    }
    let status = cluster.wait_status("a primary that takes writes", Duration::from_secs(30), |s| {
        let has_shipper = s.more.get("store").is_some_and(|store| store["shipper"].is_string());
        s.primary.is_some() && s.health != "unavailable" && (has_shipper || step.on != FaultTarget::Shipper)
    })?;
    let affected = AffectedNodes::of(step, &status)?;
    let began = now_ns();
    (result.on, result.at_s, result.epochs) =
        (Some(step.on), seconds(began - start), (status.epoch, status.epoch));
    result.window_ns = (began, began);
    let mut ended = if let Some(fault) = step.hardware_fault() {
        result.kinds.push(fault.kind);
        let hold = Duration::from_millis(step.hold_ms);
        result.did.push(hardware::cause(cluster, workload, fault, &affected.node, hold)?);
        // These steps, and those of lying disks, fail by themselves unless they see their effect.
        result.effective.push(fault.kind);
        result.window_ns.1 = now_ns();
        Vec::new()
    } else if step.faults[0].kind == FaultKind::DiskLies {
        let cases = LyingDisk::all_of(cluster.test_database(), step.on == FaultTarget::Primary);
        let case = cases[step.faults[0].salt as usize % cases.len()];
        result.kinds.push(FaultKind::DiskLies);
        // After `trine failover` under load, a sound old primary may need a new copy.
        result.did.push(case.run(cluster, &["switchover"]).with_context(|| format!("{case:?}"))?.1);
        result.effective.push(FaultKind::DiskLies);
        result.window_ns.1 = now_ns();
        Vec::new()
    } else {
        inject_and_repair(cluster, store, workload, step, &affected, result)?
    };
    let healed = result.window_ns.1;
    if step.until_healthy && result.kinds.contains(&FaultKind::DiskFull) {
        // An agent whose consensus has stopped may still have been stopping its database at the repair.
        let is_gone = || cluster.nodes().iter().any(|n| cluster.agent(&n.name).is_err());
        let _ = cluster.wait_status("a healthy cluster", Duration::from_secs(30), |s| {
            s.health == "healthy" || is_gone()
        });
        ended.extend(faults::repair(cluster, &Damage::default())?);
    }
    result.lasted_s = seconds(healed - began);
    if !ended.is_empty() {
        let ended = format!("the agent of {} ended by itself, and was started again", ended.join(" and "));
        // If the disk is full, consensus can't write its log and stops, and the agent ends. A service manager
        // starts it again.
        anyhow::ensure!(result.kinds.contains(&FaultKind::DiskFull), ended);
        result.did.push(ended);
    }
    if result.kinds.contains(&FaultKind::FalseStandby) && cluster.test_database() != TestDatabase::Postgres {
        // The alarm may begin after the step, so the writes come first.
        workload.wait_acknowledged(20).context("writes do not get through again")?;
        foreign_replica::wait_alarm_over(cluster)?;
    }
    if result.kinds.contains(&FaultKind::LoginsRefused) {
        // Only the agent repairs this, and it may not have noticed yet.
        super::user_faults::wait_login(cluster, &affected.node)?;
    }
    if step.until_healthy {
        result.epochs.1 = cluster.wait_healthy()?.epoch;
        result.repaired_s = Some(seconds(now_ns() - healed));
    }
    workload.wait_acknowledged(20).context("writes do not get through again")?;
    if !step.until_healthy {
        result.epochs.1 = cluster.status().map_or(status.epoch, |s| s.epoch);
    }
    result.window_ns.1 = now_ns();
    thread::sleep(Duration::from_millis(step.rest_ms));
    Ok(())
}

/// Whether a machine falls silent. When it is back it resets its connections, so clients must recover before.
fn is_silence(step: &TortureStep) -> bool {
    step.faults.iter().any(|fault| matches!(fault.kind, FaultKind::NodeSilent | FaultKind::PowerCut))
}

/// Causes the faults of a step, and repairs them. Returns the nodes whose agent was gone although the step
/// did not kill it.
fn inject_and_repair(
    cluster: &Cluster,
    store: Option<&TestStore>,
    workload: &Workload,
    step: &TortureStep,
    affected: &AffectedNodes,
    result: &mut StepResult,
) -> Result<Vec<String>> {
    let over = AtomicBool::new(false);
    let mut damage = Damage::default();
    // The outage comes first, so that the other faults meet it.
    let away = store.filter(|_| step.faults.iter().any(|fault| fault.kind == FaultKind::StoreAway));
    let outage = away.map(|store| StoreOutage::begin(store, store.objects())).transpose()?;
    thread::scope(|scope| {
        let (mut running_commands, mut going_on, over) = (Vec::new(), Vec::new(), &over);
        let missed = away
            .map(|store| scope.spawn(move || store_missed(cluster, store).watch(FaultKind::StoreAway, over)));
        for &fault in &step.faults {
            if fault.kind == FaultKind::StoreAway {
                result.did.push(fault.kind.description().to_owned());
                result.kinds.push(fault.kind);
                continue;
            }
            if fault.kind.is_operator_command() {
                let command = move || (fault.kind, commands::run_command(cluster, store, fault, affected));
                running_commands.push(scope.spawn(command));
                result.kinds.push(fault.kind);
                if fault.kind == FaultKind::Change {
                    // The faults begin at any point of the rollout.
                    thread::sleep(Duration::from_millis(u64::from(fault.salt % 2503)));
                }
                continue;
            }
            match faults::inject(cluster, fault, affected, &mut damage) {
                Ok((what, evidence)) => {
                    result.did.push(what);
                    result.kinds.push(fault.kind);
                    going_on
                        .push(scope.spawn(move || evidence.watch(fault.kind, over).then_some(fault.kind)));
                }
                Err(e) if OUTAGES.contains(&(fault.kind, step.on)) => return Err(e),
                // An earlier fault of the step has made this fault impossible, so it does not count.
                Err(e) => result.did.push(format!("{} was not possible: {e:#}", fault.kind.description())),
            }
        }
        thread::sleep(Duration::from_millis(step.hold_ms));
        let served = if is_silence(step) { workload.wait_acknowledged(20) } else { Ok(()) };
        over.store(true, Ordering::Relaxed);
        drop(outage);
        // The threads that watch the faults may wait for a disk that hangs.
        faults::thaw(cluster);
        result.effective.extend(going_on.into_iter().filter_map(|f| f.join().ok().flatten()));
        let mut outcomes = Vec::new();
        // A rolling restart stops and starts agents itself. `repair` must not start them at the same time.
        if step.faults.iter().any(|f| f.kind == FaultKind::RollingRestart) {
            outcomes.extend(running_commands.drain(..).map(|o| o.join()));
        }
        let ended = faults::repair(cluster, &damage);
        result.window_ns.1 = now_ns();
        outcomes.extend(running_commands.into_iter().map(|o| o.join()));
        for outcome in outcomes {
            let (kind, outcome) = outcome.map_err(|_| anyhow::anyhow!("an order panicked"))?;
            let (what, has_effect) = outcome?;
            result.did.push(what);
            result.effective.extend(has_effect.then_some(kind));
        }
        if missed.is_some_and(|watcher| watcher.join().unwrap_or(false)) {
            result.effective.push(FaultKind::StoreAway);
        }
        served.context("clients do not get away from the silent machine").and(ended)
    })
}

/// The store can't be read, and the cluster says that it falls behind with its log.
fn store_missed<'a>(cluster: &'a Cluster, store: &'a TestStore) -> FaultEvidence<'a> {
    FaultEvidence::when(move || {
        Ok(store.objects_with("/store.json").is_err()
            && store_status(cluster)?["behind_seconds"].as_f64() > Some(2.0))
    })
}

fn now() -> String {
    jiff::Timestamp::now().strftime("%Y-%m-%d %H:%M UTC").to_string()
}

/// The machine and the versions, in one line.
fn machine(server: &str) -> String {
    let read = |path: &str| std::fs::read_to_string(path).unwrap_or_default();
    let cpu = read("/proc/cpuinfo");
    let cpu = cpu.lines().find_map(|l| l.strip_prefix("model name")).unwrap_or("unknown");
    let cores = thread::available_parallelism().map_or(0, usize::from);
    let kernel = read("/proc/sys/kernel/osrelease");
    format!(
        "{cores} × {}, Linux {}, {server}, {}",
        cpu.trim_start_matches(['\t', ' ', ':']),
        kernel.trim(),
        trine_version(),
    )
}
