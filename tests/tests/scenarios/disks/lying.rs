//! One disk lies, and no acknowledged row is lost and no sound copy replaced: the matrix of each engine, kind
//! of file, fault and role, and the scenarios that need more than one crash.

use std::thread::sleep;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use clap::ValueEnum as _;
use rustix::process::Signal;
use trine_tests::cluster::TestDatabase::{self, Mariadb, Mysql, Postgres};
use trine_tests::lying_disk::DiskFile::{self, *};
use trine_tests::lying_disk::{EarlierFiles, LIAR, Lie, LyingDisk, RowLedger, SoundCopies, give_role, judge};
use trine_tests::machine_lock::lock_machine;
use trine_tests::round::{dose, turn};
use trine_tests::store::{TestStore, wait_restorable};
use trine_tests::wait::seconds_between;
use trine_tests::{Cluster, Options, now_ns, scenario, wait_until};

const REDIS: TestDatabase = TestDatabase::Volume("redis");
const SOON: Duration = Duration::from_secs(30);

/// How long a cluster is watched for a step that it must not take.
const WATCH: Duration = Duration::from_secs(10);

const fn primary(file: DiskFile, lie: Lie) -> LyingDisk {
    LyingDisk { file, lie, is_primary: true }
}

const fn standby(file: DiskFile, lie: Lie) -> LyingDisk {
    LyingDisk { file, lie, is_primary: false }
}

/// Runs a scenario on a cluster whose store has a first backup.
fn with_store(database: TestDatabase, body: impl FnOnce(&Cluster, &TestStore) -> Result<()>) {
    let name = format!("lies-{}", now_ns() % 1_000_000);
    let store = TestStore::create(&name).unwrap();
    let options = store.options(Options::network().with(database)).set("store.verify_every_h=0");
    scenario(&name, &options, |s| wait_restorable(&s.cluster).and_then(|_| body(&s.cluster, &store)));
}

/// Runs the cases one after the other on one cluster.
fn run(database: TestDatabase, cases: &[LyingDisk]) {
    with_store(database, |cluster, store| {
        cases.iter().try_for_each(|case| {
            let began = now_ns();
            let judged = case.run(cluster, &["switchover", "failover"]).and_then(|(ledger, damage)| {
                ledger.check_restore(store).context(damage.clone()).map(|()| damage)
            });
            let damage = judged.with_context(|| format!("{database:?}, {case:?}"))?;
            println!("{case:?}: {damage}: passed in {:.0} s", seconds_between(began, now_ns()));
            Ok(())
        })
    });
}

/// Runs the six faults of a file in a soak, and one of them in a round. `TRINE_TEST_LIE` chooses one.
fn run_file(database: TestDatabase, file: DiskFile, is_primary: bool) {
    let named = std::env::var("TRINE_TEST_LIE").ok().map(|name| Lie::from_str(&name, true).unwrap());
    let lies = Lie::value_variants();
    let only = named.or_else(|| dose(Some(lies[turn(lies.len())]), None));
    let mut cases = LyingDisk::all_of(database, is_primary);
    cases.retain(|case| case.file == file && only.is_none_or(|lie| lie == case.lie));
    assert!(!cases.is_empty(), "{database:?} has no {file:?}");
    run(database, &cases);
}

/// Makes a module for each file, with a test for each role.
macro_rules! files {
    ($database:expr; $($name:ident: $file:ident),+) => {
        files!(@each $database; $($name: $file,)+ promise: Promise, copy_id: CopyId, consensus: Consensus);
    };
    (@each $database:expr; $($name:ident: $file:ident),+) => {
        $(mod $name {
            use super::*;
            #[test] fn on_the_primary() { run_file($database, $file, true); }
            #[test] fn on_a_standby() { run_file($database, $file, false); }
        })+
    };
}

mod postgres {
    use super::*;

    files!(Postgres; table: Table, index: Index, toast: Toast, visibility_map: VisibilityMap, xact: Xact,
        wal: Wal, control: Control, catalog: Catalog);
}

mod mariadb {
    use super::*;

    files!(Mariadb; table: Table, catalog: Catalog, system: System, redo: Redo, undo: Undo, binlog: Binlog);

    #[test]
    fn relay_log_on_a_standby() {
        run_file(Mariadb, RelayLog, false);
    }
}

mod mysql {
    use super::*;

    files!(Mysql; table: Table, catalog: Catalog, system: System, redo: Redo, undo: Undo, binlog: Binlog);

    #[test]
    fn relay_log_on_a_standby() {
        run_file(Mysql, RelayLog, false);
    }
}

mod redis {
    use super::*;

    files!(REDIS; object: Object, journal: Journal, checkpoint: Checkpoint, durable: Durable,
        applied: Applied);
}

/// A few cases that never change. No checksum of a database reports the first one of each.
mod sample {
    use super::*;

    #[test]
    fn postgres() {
        run(Postgres, &[primary(Table, Lie::Short), standby(Index, Lie::LostWrite)]);
    }

    #[test]
    fn mariadb() {
        run(Mariadb, &[primary(Redo, Lie::Older)]);
    }

    #[test]
    fn mysql() {
        run(Mysql, &[primary(Redo, Lie::Zeros)]);
    }

    #[test]
    fn redis() {
        run(REDIS, &[standby(Object, Lie::Flip), standby(Promise, Lie::Zeros)]);
    }
}

/// Flips a bit in the WAL that a running standby has not replayed yet.
fn damage_unreplayed_wal(then: fn(&Cluster) -> Result<()>) {
    with_store(Postgres, |cluster, store| {
        give_role(cluster, false)?;
        let (sound, mut ledger) = (SoundCopies::beside(cluster, &[LIAR])?, RowLedger::create(cluster)?);
        let sql = cluster.sql(LIAR, "app")?;
        sql.rows("select pg_wal_replay_pause()")?;
        wait_until("the pause", SOON, || {
            Ok(sql.value("select pg_get_wal_replay_pause_state()")? == "paused")
        })?;
        let earlier = EarlierFiles::read(cluster, LIAR, Wal, &ledger.table)?;
        ledger.write()?;
        let end = cluster.sql(&cluster.primary()?, "app")?.value("select pg_current_wal_flush_lsn()")?;
        let has_it = format!("select pg_last_wal_receive_lsn() >= '{end}'");
        wait_until("the WAL to arrive", SOON, || Ok(sql.value(&has_it)? == "t"))?;
        earlier.damage(Lie::Flip)?;
        then(cluster)?;
        ledger.write()?;
        judge(cluster, &ledger, &sound)?;
        ledger.check_restore(store)
    });
}

#[test]
fn a_failover_to_a_standby_with_damage_in_its_unreplayed_wal_loses_nothing() {
    // The command may end with another primary.
    damage_unreplayed_wal(|cluster| cluster.trine(&["failover", "--to", LIAR]).map(drop));
}

#[test]
fn a_standby_whose_replay_meets_damaged_wal_heals() {
    damage_unreplayed_wal(|cluster| {
        cluster.sql(LIAR, "app")?.rows("select pg_wal_replay_resume()").map(drop)
    });
}

/// Only the lost primary and a damaged relay log have the last commits. A store would have them, too.
fn the_cluster_waits_for_the_only_sound_log(database: TestDatabase) {
    scenario(&format!("lies-wait-{database:?}"), &Options::network().with(database), |s| {
        let cluster = &s.cluster;
        give_role(cluster, false)?;
        let (lost, sound) = (cluster.primary()?, SoundCopies::beside(cluster, &[LIAR])?);
        let stale = if lost == "n2" { "n3" } else { "n2" };
        cluster.kill_nodes(&[stale])?;
        let (mut ledger, earlier, session) = standby(RelayLog, Lie::Zeros).prepare(cluster)?;
        // The relay log is flushed, and the voters hear of the commits, off the commit path.
        sleep(Duration::from_secs(2));
        let last = format!("select count(*) from app.{} where n = {}", ledger.table, ledger.last);
        ensure!(session.as_ref().context("no reader")?.value(&last)? == "0", "the relay log is applied");
        cluster.kill_nodes(&[&lost, LIAR])?;
        earlier.damage(Lie::Zeros)?;
        [LIAR, stale].iter().try_for_each(|node| cluster.start_node(node))?;
        if wait_until("a commit", 2 * WATCH, || ledger.commit().map(|()| true)).is_ok() {
            anyhow::bail!("the cluster has not waited: {:?}", ledger.check_at(&cluster.writers()?));
        }
        cluster.start_node(&lost)?;
        ledger.write()?;
        judge(cluster, &ledger, &sound)
    });
}

#[test]
fn mariadb_waits_for_the_only_sound_log() {
    the_cluster_waits_for_the_only_sound_log(Mariadb);
}

#[test]
fn mysql_waits_for_the_only_sound_log() {
    the_cluster_waits_for_the_only_sound_log(Mysql);
}

/// Damages a standby without a crash, so that no comparison begins.
fn damage_unnoticed(cluster: &Cluster, file: DiskFile, lie: Lie) -> Result<RowLedger<'_>> {
    give_role(cluster, false)?;
    let (ledger, earlier, _) = standby(file, lie).prepare(cluster)?;
    cluster.signal(cluster.agent(LIAR)?, Signal::TERM)?;
    wait_until("a clean stop", SOON, || Ok(cluster.node(LIAR).processes().is_empty()))?;
    earlier.damage(lie)?;
    cluster.start_node(LIAR)?;
    cluster.wait_healthy().map(|_| ledger)
}

#[test]
fn a_restore_avoids_the_backup_of_a_copy_that_was_found_damaged() {
    with_store(Postgres, |cluster, store| {
        let sound = SoundCopies::beside(cluster, &[LIAR])?;
        let ledger = damage_unnoticed(cluster, Table, Lie::Zeros)?;
        cluster.trine_ok(&["backup", "--node", LIAR])?;
        let damaged = ledger.check_restore(store).err().context("the backup does not have the damage")?;
        ensure!(format!("{damaged:#}").contains("LOST"), damaged);
        // The command may fail, because it finds a difference.
        cluster.trine(&["verify"])?;
        wait_until("a restore with all rows", SOON, || ledger.check_restore(store).map(|()| true))?;
        judge(cluster, &ledger, &sound)
    });
}

/// Lets the damaged copy lead, and asks for a clone of it and a comparison. Both may be refused.
fn clone_the_damage(cluster: &Cluster) -> Result<SoundCopies> {
    let last_sound = SoundCopies::beside(cluster, &[LIAR, "n2"])?;
    cluster.trine(&["node", "rebuild", "n2", "--timeout", "60"])?;
    cluster.trine(&["verify", "--timeout", "60"])?;
    Ok(last_sound)
}

/// Nobody may know which side is right, so the cluster need not heal.
#[test]
fn a_damaged_primary_and_its_clone_do_not_outvote_the_last_sound_copy() -> Result<()> {
    let _lock = lock_machine()?;
    Cluster::up("lies-clone", &Options::network())?.watched(|cluster| {
        let ledger = damage_unnoticed(cluster, Table, Lie::Zeros)?;
        give_role(cluster, true)?;
        ensure!(ledger.check_at(&cluster.writers()?).is_err(), "the primary does not have the damage");
        let last_sound = clone_the_damage(cluster)?;
        sleep(WATCH);
        last_sound.check()?;
        let instance = &cluster.endpoints()?.instances[2];
        wait_until("all rows on n3", SOON, || ledger.check_at(instance).map(|()| true))?;
        if cluster.trine(&["verify"])?.status.success() {
            ledger.check_endpoints().context("the copies are called equal")?;
        }
        Ok(())
    })
}

/// A volume's checksums say which side is right.
#[test]
fn a_damaged_volume_and_its_clone_do_not_repair_the_last_sound_copy() {
    with_store(REDIS, |cluster, store| {
        let ledger = damage_unnoticed(cluster, Object, Lie::Flip)?;
        cluster.trine(&["switchover", "--to", LIAR])?;
        judge(cluster, &ledger, &clone_the_damage(cluster)?)?;
        ledger.check_restore(store)
    });
}

/// The two nodes that return first differ in a table, so no comparison can prove either of them.
#[test]
fn after_a_power_cut_of_all_nodes_writes_wait_for_no_comparison() {
    with_store(Postgres, |cluster, store| {
        give_role(cluster, false)?;
        let (first, sound) = (cluster.primary()?, SoundCopies::beside(cluster, &[LIAR])?);
        let mut busy = RowLedger::create(cluster)?;
        let (cold, earlier, _) = standby(Table, Lie::Zeros).prepare(cluster)?;
        busy.write()?;
        cluster.kill_nodes(&["n1", "n2", "n3"])?;
        earlier.damage(Lie::Zeros)?;
        [&first, LIAR].iter().try_for_each(|node| cluster.start_node(node))?;
        busy.write()?;
        busy.check_at(&cluster.writers()?)?;
        cluster.start_node(if first == "n2" { "n3" } else { "n2" })?;
        [cold, busy]
            .iter()
            .try_for_each(|ledger| judge(cluster, ledger, &sound).and_then(|()| ledger.check_restore(store)))
    });
}
