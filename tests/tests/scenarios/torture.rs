//! A few random faults, some of them at once, on each kind of database. `make torture` runs any number of
//! faults.

use std::time::Duration;

use trine_tests::cluster::trine_version;
use trine_tests::round::dose;
use trine_tests::scenario::scenario_with;
use trine_tests::store::TestStore;
use trine_tests::torture::faults::{AffectedNodes, Damage, inject, repair};
use trine_tests::torture::restores::Restores;
use trine_tests::torture::workload::{StrongReaders, Workload, read_list};
use trine_tests::torture::{
    FaultKind, FaultTarget, HardwareShare, PlannedFault, RunLimits, TestedEngine, TortureStep, report, run,
};
use trine_tests::volume::redis_scenario;
use trine_tests::{Options, redis, scenario, wait_until};

/// Runs this number of faults of a plan, and all checks. At least `possible` of the faults must have been
/// possible.
fn torture(engine: TestedEngine, seed: u64, faults: usize, possible: usize) {
    run_torture(engine, seed, possible, RunLimits { faults: Some(faults), ..RunLimits::default() });
}

/// The same with only faults of hardware.
fn torture_hardware(engine: TestedEngine, faults: usize) {
    let limits = RunLimits { faults: Some(faults), hardware: HardwareShare::All, ..RunLimits::default() };
    run_torture(engine, 1, faults, limits);
}

/// The same with only outages. `hardware` decides whether data and log have disks of their own.
fn torture_outages(engine: TestedEngine, faults: usize, hardware: HardwareShare) {
    let outages = HardwareShare::All;
    run_torture(
        engine,
        46,
        faults,
        RunLimits { faults: Some(faults), outages, hardware, ..RunLimits::default() },
    );
}

/// The same with a store. The run ends with the restores of one time and one position.
fn torture_with_restores(engine: TestedEngine, seed: u64, faults: usize, possible: usize) {
    let store = &TestStore::create(&format!("torture-{}", engine.name())).unwrap();
    let restores = Restores { store, count: 2, epoch_ends: Some(0), has_faults: false };
    let limits = RunLimits { faults: Some(faults), restores: Some(restores), ..RunLimits::default() };
    run_torture(engine, seed, possible, limits);
}

fn run_torture(engine: TestedEngine, seed: u64, possible: usize, limits: RunLimits) {
    let options = limits.hardware.options(engine.options().unwrap());
    scenario_with(
        &format!("torture-{}", engine.name()),
        &limits.restores.into_iter().fold(options, |options, restores| restores.options(options)),
        |s| {
            let record = run(&s.cluster, engine, seed, limits, |line| println!("{line}"));
            println!("{}", report::markdown(&record));
            anyhow::ensure!(record.machine.ends_with(&trine_version()), "another build: {}", record.machine);
            anyhow::ensure!(record.wrong.is_empty(), "seed {seed}: {}", record.wrong.join("\n"));
            anyhow::ensure!(record.faults >= possible, "only {} faults were possible", record.faults);
            Ok(())
        },
        |s, _| {
            println!("{}", engine.verify(&s.cluster)?);
            Ok(())
        },
    );
}

/// The first twenty faults of this seed are of 18 kinds: faults of nodes, processes, networks and disks,
/// commands of an operator, and a power failure of all nodes.
#[test]
fn twenty_faults_lose_nothing() {
    torture_with_restores(TestedEngine::Postgres, 112, 20, 18);
}

/// I/O errors, a slow disk, a missing mount and lossy links.
#[test]
fn bad_hardware_loses_nothing() {
    torture_hardware(TestedEngine::Postgres, dose(4, 12));
}

/// A silent primary, a primary that gets no connection from its peers, and a power cut of all nodes.
#[test]
fn outages_lose_nothing_and_no_client() {
    torture_outages(TestedEngine::Postgres, 3, HardwareShare::None);
}

#[test]
fn lying_disks_lose_nothing() {
    let limits = RunLimits { faults: Some(4), lies: HardwareShare::All, ..RunLimits::default() };
    run_torture(TestedEngine::Postgres, 1, 4, limits);
}

#[test]
fn changes_that_meet_faults_lose_nothing_and_arrive() {
    let engine = TestedEngine::Postgres;
    let body = |s: &trine_tests::Scenario| {
        let limits =
            RunLimits { faults: Some(8), has_changes: true, has_applications: true, ..RunLimits::default() };
        let record = run(&s.cluster, engine, 1, limits, |line| println!("{line}"));
        anyhow::ensure!(record.wrong.is_empty(), "{}", record.wrong.join("\n"));
        trine_tests::scenario::wait_event(&s.cluster, &["restarts for"], Duration::from_secs(5)).map(drop)
    };
    scenario_with(
        "torture-changes",
        &engine.options().unwrap().set("caution.end_after_s=1"),
        body,
        |s, _| engine.verify(&s.cluster).map(drop),
    );
}

#[test]
fn redis_on_a_volume_loses_nothing() {
    torture_with_restores(TestedEngine::Redis, 385, dose(8, 12), dose(7, 11));
}

#[test]
fn redis_in_containers_loses_nothing() {
    torture(TestedEngine::RedisDocker, 189, dose(5, 8), dose(4, 7));
}

/// The checks can find a loss. A database that acknowledges commits which no standby has loses these commits,
/// and the checks find this.
#[test]
fn what_is_lost_is_found() {
    scenario("torture-teeth", &Options::network(), |s| {
        s.cluster.wait_healthy()?;
        let workload = Workload::start(&s.cluster, TestedEngine::Postgres)?;
        let mut faults = Vec::new();
        // The old primary leads for less than a second after the cut. On a busy machine, no write of a
        // register may fall into that time.
        for _ in 0..4 {
            let status = s.cluster.wait_healthy()?;
            let primary = status.primary.clone().expect("a healthy cluster has a primary");
            workload.wait_acknowledged(100)?;
            // The agent asks a session for this setting only at its login, and when the client may have set
            // it.
            let superuser = s.cluster.sql(&primary, "app")?;
            superuser.rows("alter system set synchronous_commit = local")?;
            superuser.rows("select pg_reload_conf()")?;
            let fault = PlannedFault { kind: FaultKind::CutFromNodes, salt: 0 };
            let step = TortureStep {
                on: FaultTarget::Primary,
                salt: 0,
                faults: vec![fault],
                hold_ms: 0,
                rest_ms: 0,
                until_healthy: true,
            };
            let affected = AffectedNodes::of(&step, &status)?;
            let mut damage = Damage::default();
            inject(&s.cluster, fault, &affected, &mut damage)?;
            // Clients of the old primary's endpoint write until the old primary is fenced. No other node has
            // these writes.
            s.cluster.query_only(&[&affected.others[0], &affected.others[1]]);
            s.cluster.wait_new_primary(status.epoch)?;
            s.cluster.query_only(&[]);
            repair(&s.cluster, &damage)?;
            s.cluster.wait_healthy()?;
            workload.wait_acknowledged(20)?;
            let (asked, list) = read_list(&s.cluster, TestedEngine::Postgres)?;
            faults = workload.history().until(asked).check(&list);
            if faults.iter().any(|f| f.contains("register")) {
                break;
            }
        }
        workload.stop()?;
        println!("{} faults, the first: {:?}", faults.len(), faults.first());
        anyhow::ensure!(faults.iter().any(|f| f.contains("is lost")), "nothing was found: {faults:?}");
        anyhow::ensure!(faults.iter().any(|f| f.contains("register")), "no register shows it: {faults:?}");
        Ok(())
    });
}

/// The checks find an old answer if the reader endpoint does not wait.
#[test]
fn an_old_read_is_found() {
    scenario("torture-old-read", &Options::network().set("endpoint.reader_consistency=eventual"), |s| {
        let standbys = s.cluster.wait_healthy()?.standbys();
        let on_standbys =
            |sql: &str| standbys.iter().try_for_each(|node| s.cluster.sql(node, "app")?.rows(sql).map(drop));
        let workload = Workload::start(&s.cluster, TestedEngine::Postgres)?;
        StrongReaders::start(&s.cluster, &workload)?.wait_standbys()?;
        on_standbys("select pg_wal_replay_pause()")?;
        wait_until("an old read", Duration::from_secs(30), || Ok(!workload.history().impossible.is_empty()))?;
        on_standbys("select pg_wal_replay_resume()")?;
        let faults = workload.stop()?.check(&read_list(&s.cluster, TestedEngine::Postgres)?.1);
        let is_old = |fault: &String| fault.contains("misses the acknowledged");
        anyhow::ensure!(!faults.is_empty() && faults.iter().all(is_old), "{faults:?}");
        Ok(())
    });
}

/// The checks can find a loss on a volume, too. A Redis that acknowledges writes before they are durable
/// loses them when its node is lost.
#[test]
fn what_is_lost_on_a_volume_is_found() {
    redis_scenario("torture-teeth-volume", Options::network(), |s| {
        let status = s.cluster.wait_healthy()?;
        let primary = status.primary.clone().expect("a healthy cluster has a primary");
        let workload = Workload::start(&s.cluster, TestedEngine::Redis)?;
        let dsn = s.writer_at(&[&primary])?;
        s.cluster.client_namespace().enter(move || {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
            runtime.block_on(async {
                let mut session = redis::RedisSession::connect(&dsn, Duration::from_secs(5)).await?;
                session.request(&["CONFIG", "SET", "appendfsync", "no"]).await
            })
        })?;
        workload.wait_acknowledged(50)?;
        s.cluster.kill_node(&primary)?;
        s.cluster.wait_new_primary(status.epoch)?;
        workload.wait_acknowledged(50)?;
        s.cluster.start_node(&primary)?;
        s.cluster.wait_healthy()?;
        let history = workload.stop()?;
        let (_, list) = read_list(&s.cluster, TestedEngine::Redis)?;
        let faults = history.check(&list);
        println!("{} faults, the first: {:?}", faults.len(), faults.first());
        anyhow::ensure!(faults.iter().any(|f| f.contains("is lost")), "nothing was found: {faults:?}");
        Ok(())
    });
}

#[test]
fn postgres_in_outages_loses_nothing() {
    torture_outages(TestedEngine::Postgres, dose(4, 16), HardwareShare::Some);
}

#[test]
fn mariadb_in_outages_loses_nothing() {
    torture_outages(TestedEngine::Mariadb, dose(3, 8), HardwareShare::Some);
}

#[test]
fn mysql_in_outages_loses_nothing() {
    torture_outages(TestedEngine::Mysql, dose(3, 8), HardwareShare::Some);
}

#[test]
fn redis_in_outages_loses_nothing() {
    torture_outages(TestedEngine::Redis, dose(3, 8), HardwareShare::Some);
}

#[test]
fn mariadb_on_bad_hardware_loses_nothing() {
    torture_hardware(TestedEngine::Mariadb, dose(4, 12));
}

#[test]
fn mysql_on_bad_hardware_loses_nothing() {
    torture_hardware(TestedEngine::Mysql, dose(4, 12));
}

#[test]
fn redis_on_bad_hardware_loses_nothing() {
    torture_hardware(TestedEngine::Redis, dose(4, 12));
}

#[test]
fn firebird_on_a_volume_loses_nothing() {
    torture(TestedEngine::Firebird, 290, dose(5, 8), dose(4, 7));
}

#[test]
fn firebird_in_containers_loses_nothing() {
    torture(TestedEngine::FirebirdDocker, 189, dose(5, 8), dose(4, 7));
}

#[test]
fn sqlite_on_a_volume_loses_nothing() {
    torture(TestedEngine::Sqlite, 385, dose(5, 8), dose(4, 7));
}

#[test]
fn mariadb_on_a_volume_loses_nothing() {
    torture(TestedEngine::MariadbVolume, 108, dose(5, 8), dose(4, 7));
}

#[test]
fn sqlite_in_containers_loses_nothing() {
    torture(TestedEngine::SqliteDocker, 189, dose(5, 8), dose(4, 7));
}
