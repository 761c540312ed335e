//! A group of one on real databases.

use std::collections::BTreeSet;
use std::fs;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use rustix::fs::{CWD, RenameFlags, renameat_with};
use rustix::process::Signal;
use trine_platform::{BootClock, Clock};
use trine_tests::cluster::{TestDatabase, trine_binary};
use trine_tests::docker::{self, Docker};
use trine_tests::figures::measure;
use trine_tests::solo::{SOLO_LEASE, SoloGroup, solo_scenario};
use trine_tests::store::S3Server;
use trine_tests::{Ack, Options, WriterReport, namespace, now_ns, wait_until};

const SOON: Duration = Duration::from_secs(60);
const WAITS: &str = "it waits until the instance at";

fn seconds(ns: u64) -> f64 {
    Duration::from_nanos(ns).as_secs_f64()
}

/// The acknowledged rows that the database lacks.
fn lost<'a>(report: &'a WriterReport, ids: &BTreeSet<i64>) -> Vec<&'a Ack> {
    report.acks.iter().filter(|ack| !ids.contains(&ack.id)).collect()
}

/// The time up to which an event says that the database was restored, in nanoseconds since boot.
fn restored_to_ns(event: &str) -> Result<u64> {
    let time = event.split_once("as of ").and_then(|(_, rest)| rest.split_once(';')).context("no time")?.0;
    let wall = u64::try_from(time.parse::<jiff::Timestamp>()?.as_nanosecond())?;
    Ok(now_ns() - (u64::try_from(BootClock.wall().as_nanos())? - wall))
}

/// Waits until the store has all that was written so far. Otherwise a takeover may lose the writers' table.
fn wait_stored(group: &SoloGroup, name: &str) -> Result<()> {
    let now_ms = BootClock.wall_ms();
    wait_until("the store to have the log", SOON, || {
        let status: serde_json::Value = serde_json::from_str(&group.trine(name, &["status", "--json"])?)?;
        Ok(status["store"]["restorable_to_ms"].as_u64() > Some(now_ms))
    })
}

/// n1 is destroyed under load, and n2 takes over. Then n2 hands over to n3, whose restore passes through the
/// first takeover. The clients keep their password. Returns the rows at the end.
fn destroy_then_hand_over(group: &mut SoloGroup) -> Result<BTreeSet<i64>> {
    let mut first = group.start("n1")?;
    group.wait_serving("n1")?;
    let dsn = group.writers("n1")?;
    let writer = group.writer(&dsn)?;
    let mut second = group.start("n2")?;
    group.wait_said("n2", &["status"], WAITS)?;
    wait_stored(group, "n1")?;
    // At 400 rows a second, this takes longer than a lease.
    writer.wait_acked(1000)?;
    ensure!(group.serves("n1") && !group.serves("n2"), "the second instance has not waited");

    let killed = now_ns();
    group.destroy("n1")?;
    let dead = now_ns();
    first.wait()?;
    group.wait_serving("n2")?;
    let restored_to = restored_to_ns(&group.wait_event("n2", "later commits are lost")?)?;
    let mut third = group.start("n3")?;
    group.wait_said("n3", &["status"], WAITS)?;
    writer.wait_acked(100)?;

    let stopped = now_ns();
    group.stop(&mut second)?;
    let ended = now_ns();
    group.wait_serving("n3")?;
    group.wait_event("n3", "no commit is lost")?;
    writer.wait_acked(100)?;
    group.wait_said("n3", &["status"], " healthy ")?;
    let (report, ids) = (writer.stop()?, group.ids(&dsn)?);
    group.stop(&mut third)?;

    let lost = lost(&report, &ids);
    let back = |after| report.acks.iter().map(|ack| ack.acked_ns).filter(|at| *at > after).min().unwrap();
    let oldest = lost.iter().map(|ack| ack.acked_ns).min().unwrap_or(killed);
    println!(
        "kill: back after {:.1} s, {} of {} rows lost ({:.2} s); handover: back after {:.1} s",
        seconds(back(dead) - killed),
        lost.len(),
        report.acks.len(),
        seconds(killed.saturating_sub(oldest)),
        seconds(back(ended) - stopped),
    );
    // The end of the log is read a moment before the clock.
    let told = restored_to - 100_000_000..dead;
    ensure!(lost.iter().all(|ack| told.contains(&ack.acked_ns)), "told {told:?}, but lost {lost:?}");
    measure(
        "commits lost with the machine of a group of one, s",
        seconds(killed.saturating_sub(oldest)),
        3.0,
    );
    let listed = group.store.json(&group.machines, &["backup", "list"])?;
    ensure!(listed["restorable"].as_array().map(Vec::len) == Some(1), "the log has a gap: {listed}");
    group.store.json(&group.machines, &["backup", "verify"])?;
    Ok(ids)
}

#[test]
fn postgres_is_destroyed_then_handed_over_then_restored() {
    solo_scenario("solo-pg", Options::network(), |group| {
        let ids = destroy_then_hand_over(group)?;
        // Only the first base backup is left, so the replay passes through both takeovers.
        let mut bases: Vec<_> =
            fs::read_dir(group.store.objects().join("solo-main/bases"))?.flatten().collect();
        bases.sort_by_key(|base| base.metadata().unwrap().modified().unwrap());
        bases.iter().skip(1).try_for_each(|base| fs::remove_file(base.path()))?;
        let count = group.store.restored_value(&group.machines, "latest", "select count(*) from ledger")?;
        ensure!(count == ids.len().to_string(), "restored {count} of {} rows", ids.len());
        Ok(())
    });
}

#[test]
fn mariadb_is_destroyed_then_handed_over() {
    let options = Options::network().with(TestDatabase::Mariadb);
    solo_scenario("solo-maria", options, |group| destroy_then_hand_over(group).map(drop));
}

#[test]
fn redis_on_s3_is_destroyed_then_handed_over() {
    let program = S3Server::program().unwrap();
    solo_scenario("solo-s3", Options::local().volume("redis"), |group| {
        let _server = S3Server::start(&group.machines, &program)?;
        S3Server::URL.clone_into(&mut group.store.url);
        destroy_then_hand_over(group).map(drop)
    });
}

#[test]
fn a_frozen_instance_is_fenced_and_comes_back_without_its_own_rows() {
    solo_scenario("solo-frozen", Options::network(), |group| {
        let mut first = group.start("n1")?;
        group.wait_serving("n1")?;
        let dsn = group.writers("n1")?;
        let writer = group.writer(&dsn)?;
        let mut second = group.start("n2")?;
        group.wait_said("n2", &["status"], WAITS)?;
        wait_stored(group, "n1")?;
        group.machines.signal_node("n1", Signal::STOP)?;
        group.wait_serving("n2")?;
        let replaced = now_ns();
        writer.wait_acked(50)?;

        group.machines.signal_node("n1", Signal::CONT)?;
        wait_until("the first instance to wait", SOON, || {
            assert!(!group.serves("n1"), "two instances serve");
            Ok(group.trine("n1", &["status"]).is_err_and(|error| error.to_string().contains(WAITS)))
        })?;
        let report = writer.stop()?;
        let late: BTreeSet<u64> =
            report.acks.iter().filter(|a| a.sent_ns > replaced).map(|a| a.epoch).collect();
        ensure!(late.len() == 1, "the epochs {late:?} have acknowledged after the takeover");

        let ids = group.ids(&dsn)?;
        group.stop(&mut second)?;
        group.wait_serving("n1")?;
        let event = group.wait_event("n1", "earlier data is kept in")?;
        ensure!(group.ids(&dsn)? == ids, "the old disk has changed the rows");
        let kept = event
            .split_once("is kept in ")
            .and_then(|(_, rest)| rest.split('"').next())
            .context("no path")?;
        ensure!(fs::exists(format!("{kept}/data/PG_VERSION"))?, "{event}");

        group.stop(&mut first)?;
        Ok(())
    });
}

#[test]
fn an_instance_with_a_damaged_binlog_restores_and_replaces_its_suspect_backup() {
    solo_scenario("solo-damage", Options::network().with(TestDatabase::Mariadb), |group| {
        let mut instance = group.start("n1")?;
        group.wait_serving("n1")?;
        let dsn = group.writers("n1")?;
        let writer = group.writer(&dsn)?;
        writer.wait_acked(200)?;
        let report = writer.stop()?;
        wait_stored(group, "n1")?;
        group.kill("n1")?;
        instance.wait()?;
        let data = group.dir("n1").join("node/data");
        let index = fs::read_to_string(data.join("binlog.index"))?;
        let binlog =
            fs::File::options().write(true).open(data.join(index.lines().last().context("no log")?))?;
        binlog.set_len(binlog.metadata()?.len() - 4096)?;

        let mut instance = group.start("n1")?;
        group.wait_event("n1", "earlier data is kept in")?;
        group.wait_serving("n1")?;
        let lost = lost(&report, &group.ids(&dsn)?);
        ensure!(lost.is_empty(), "lost: {lost:?}");
        group.wait_event("n1", "base backup")?;
        group.wait_said("n1", &["status"], " healthy ")?;
        group.stop(&mut instance)
    });
}

#[test]
fn an_instance_loses_nothing_while_it_has_its_disk_and_never_serves_an_old_one() {
    solo_scenario("solo-disk", Options::network(), |group| {
        let mut instance = group.start("n1")?;
        group.wait_serving("n1")?;
        let dsn = group.writers("n1")?;
        let writer = group.writer(&dsn)?;

        let (objects, away) = (group.store.objects(), group.store.objects().with_extension("away"));
        fs::rename(&objects, &away)?;
        group.wait_said("n1", &["status"], " unavailable ")?;
        group.wait_said("n1", &["status"], "can't renew the claim")?;
        group.wait_said("n1", &["doctor"], "the claim in the store is not renewed")?;
        wait_until("the store as the only finding", SOON, || {
            let said = group.trine("n1", &["doctor"]).unwrap_or_else(|error| error.to_string());
            assert!(!said.contains("notice nothing") && !said.contains("or becomes one"), "{said}");
            Ok(group.log("n1").contains("the backups need attention"))
        })?;
        ensure!(!group.serves("n1"), "it serves without a store");
        fs::rename(&away, &objects)?;
        writer.wait_acked(50)?;

        group.kill("n1")?;
        instance.wait()?;
        group.wait_said("n1", &["status"], "it does not run")?;
        let mut instance = group.start("n1")?;
        writer.wait_acked(50)?;
        group.wait_event("n1", "own disk")?;

        // A snapshot of the disk, in the middle of an epoch.
        let snapshot = group.dir("n1").with_extension("snapshot");
        group.machines.signal_node("n1", Signal::STOP)?;
        let copied = namespace::run(Command::new("cp").arg("-a").arg(group.dir("n1")).arg(&snapshot));
        group.machines.signal_node("n1", Signal::CONT)?;
        copied?;
        writer.wait_acked(100)?;
        let report = writer.stop()?;
        group.stop(&mut instance)?;
        group.destroy("n1")?;
        fs::rename(&snapshot, group.dir("n1"))?;
        let mut instance = group.start("n1")?;
        group.wait_serving("n1")?;
        group.wait_event("n1", "earlier data is kept in")?;
        let lost = lost(&report, &group.ids(&dsn)?);
        ensure!(lost.is_empty(), "lost: {lost:?}");
        group.stop(&mut instance)
    });
}

/// The store takes the renewals, but no log. The instance is destroyed while its answers wait.
fn lose_machine_while_log_is_refused(group: &mut SoloGroup) -> Result<()> {
    const ANSWERS_WAIT: &str = "clients wait for their answers";
    let mut first = group.start("n1")?;
    group.wait_serving("n1")?;
    let dsn = group.writers("n1")?;
    let writer = group.writer(&dsn)?;
    wait_stored(group, "n1")?;
    // A file takes the place of the folder, or the other way round.
    let (log, file) =
        (group.store.objects().join("solo-main/log"), group.store.objects().with_extension("file"));
    fs::write(&file, "")?;
    let exchange = || renameat_with(CWD, &log, CWD, &file, RenameFlags::EXCHANGE);

    exchange()?;
    group.wait_said("n1", &["status"], ANSWERS_WAIT)?;
    group.wait_said("n1", &["status"], " unavailable ")?;
    group.wait_said("n1", &["doctor"], ANSWERS_WAIT)?;
    exchange()?;
    writer.wait_acked(50)?;
    wait_stored(group, "n1")?;

    exchange()?;
    let refused = now_ns();
    wait_until("twice the longest loss", SOON, || Ok(seconds(now_ns() - refused) > 6.0))?;
    group.destroy("n1")?;
    first.wait()?;
    exchange()?;
    let mut second = group.start("n2")?;
    group.wait_serving("n2")?;
    let (report, ids) = (writer.stop()?, group.ids(&dsn)?);
    // A commit was answered after its request, and before its client saw the answer. So a client that is slow
    // does not lengthen this time.
    let lost = lost(&report, &ids);
    let oldest = lost.iter().map(|ack| ack.acked_ns).min().context("the log was not refused")?;
    let newest = lost.iter().map(|ack| ack.sent_ns).max().unwrap_or(oldest);
    let length = Duration::from_nanos(newest.saturating_sub(oldest));
    println!("{} rows of {length:.2?} are lost", lost.len());
    ensure!(length <= SOLO_LEASE + Duration::from_secs(1), "the commits of {length:?} are lost");
    group.stop(&mut second)
}

#[test]
fn postgres_loses_at_most_a_lease_and_an_interval_if_only_the_log_is_refused() {
    solo_scenario("solo-lag-pg", Options::network(), lose_machine_while_log_is_refused);
}

#[test]
fn an_instance_that_allows_a_lag_answers_while_its_log_is_refused() {
    solo_scenario("solo-lag-free", Options::network().volume("redis"), |group| {
        let _instance = group.start_with("n1", &["--allow-store-lag"])?;
        group.wait_serving("n1")?;
        let writer = group.writer(&group.writers("n1")?)?;
        let (log, file) =
            (group.store.objects().join("solo-main/log"), group.store.objects().with_extension("file"));
        fs::write(&file, "")?;
        renameat_with(CWD, &log, CWD, &file, RenameFlags::EXCHANGE)?;
        group.wait_said("n1", &["doctor"], "the store lacks more than")?;
        writer.wait_acked(50)?;
        writer.stop().map(drop)
    });
}

#[test]
fn a_time_between_a_stop_and_the_next_start_has_the_whole_epoch() {
    solo_scenario("solo-stop", Options::network(), |group| {
        let mut instance = group.start("n1")?;
        group.wait_serving("n1")?;
        group.stop(&mut instance)?;
        // The last mark is younger than its precision at the stop.
        let time = jiff::Timestamp::from_millisecond((BootClock.wall_ms() + 150).try_into()?)?.to_string();
        let mut instance = group.start("n1")?;
        group.wait_serving("n1")?;
        wait_stored(group, "n1")?;
        group.store.json(&group.machines, &["restore", "--dry-run", "--to", &time])?;
        group.stop(&mut instance)
    });
}

#[test]
fn a_start_that_would_lose_data_is_refused_and_a_late_piece_does_not_count() {
    solo_scenario("solo-refused", Options::network().volume("redis"), |group| {
        let refuses = |name: &str, more: &[&str], code: i32, words: &str| {
            let status = group.wait_ended(&mut group.start_with(name, more)?)?;
            ensure!(status.code() == Some(code) && group.log(name).contains(words), "{more:?}: {status}");
            Ok(())
        };
        let mut instance = group.start("n1")?;
        group.wait_serving("n1")?;
        let dsn = group.writers("n1")?;
        let writer = group.writer(&dsn)?;
        refuses("n1", &[], 2, "another instance runs in")?;
        refuses("n2", &["--set", "store.allow_unconditional=true"], 3, "could both get the claim")?;
        writer.stop()?;
        group.stop(&mut instance)?;
        refuses("n1", &["--cluster", "typo"], 3, "a database that this store does not have")?;

        let series = group.store.objects().join("solo-main");
        for (name, words) in [("store.json", "but no store.json"), ("secrets", "lacks its passwords")] {
            fs::rename(series.join(name), series.join("away"))?;
            refuses("n2", &[], 3, words)?;
            fs::rename(series.join("away"), series.join(name))?;
        }
        let newest = fs::read_dir(series.join("log"))?.flatten().map(|piece| piece.path()).max();
        let (newest, late) = (newest.context("no log")?, series.join("late"));
        fs::rename(&newest, &late)?;
        refuses("n2", &[], 3, "but has reached")?;
        fs::rename(series.join("bases"), series.join("away"))?;
        refuses("n2", &["--accept-data-loss"], 3, "can't restore any state")?;
        fs::rename(series.join("away"), series.join("bases"))?;
        let mut instance = group.start_with("n2", &["--accept-data-loss"])?;
        group.wait_event("n2", "later commits are lost")?;

        // The piece arrives after the takeover. The new epoch has other bytes at its offsets.
        fs::rename(&late, &newest)?;
        group.writer(&dsn)?.stop()?;
        let ids = group.ids(&dsn)?;
        group.stop(&mut instance)?;
        let mut instance = group.start("n3")?;
        group.wait_event("n3", "no commit is lost")?;
        ensure!(group.ids(&dsn)? == ids, "the late piece has changed the rows");
        group.stop(&mut instance)
    });
}

/// Objects are deleted just before each of two planned replacements.
fn lose_objects_then_hand_over(group: &mut SoloGroup) -> Result<()> {
    let mut instance = group.start("n1")?;
    group.wait_serving("n1")?;
    let dsn = group.writers("n1")?;
    group.writer(&dsn)?.stop()?;
    let ids = group.ids(&dsn)?;
    for (next, lost) in [("n2", &["/pack-"][..]), ("n3", &["/log/", "/epochs/", "/secrets/", "/store.json"])]
    {
        lost.iter().try_for_each(|part| group.store.delete(part))?;
        group.stop(&mut instance)?;
        instance = group.start(next)?;
        group.wait_event(next, "no commit is lost")?;
        ensure!(group.ids(&dsn)? == ids, "the loss of {lost:?} has changed the rows");
    }
    group.trine("n3", &["backup", "list"])?;
    group.stop(&mut instance)
}

#[test]
fn postgres_repairs_its_store_before_a_clean_stop() {
    solo_scenario("solo-repair", Options::network(), lose_objects_then_hand_over);
}

#[test]
fn unlogged_rows_reach_the_next_machine_after_a_clean_stop() {
    solo_scenario("solo-unlogged", Options::network(), |group| {
        let run_on = |node: &str, statement: &str| {
            let mut instance = group.start(node)?;
            group.wait_serving(node)?;
            let mut shell = group.machines.node_namespace(node).command(trine_binary()?.as_os_str());
            let said = namespace::run(
                shell.args(["sql", "--dir"]).arg(group.dir(node)).args(["--", "-Atc", statement]),
            )?;
            group.stop(&mut instance).map(|()| said)
        };
        run_on("n1", "create unlogged table cache as select 7 as n")?;
        let found = run_on("n2", "select n, relpersistence from cache, pg_class where relname = 'cache'")?;
        ensure!(found.trim() == "7|u", "{found}");
        Ok(())
    });
}

#[test]
fn only_store_init_leads_to_an_empty_database() {
    solo_scenario("solo-bound", Options::network().volume("redis"), |group| {
        group.founding.call_once(|| ());
        let (key, objects) = (group.store.key_file(), group.store.objects());
        let init = |name: &str, code: i32| {
            let mut command = group.machines.command();
            command.args(["store", "init", "--store", &group.store.url, "--cluster", name, "--key-file"]);
            let output = command.arg(&key).output()?;
            ensure!(output.status.code() == Some(code), "{name}: {output:?}");
            Ok(())
        };
        let refuses = |name: &str, words: &str| {
            let mut instance = group.start_with("n2", &["--cluster", name])?;
            wait_until("the end or the start", SOON, || {
                Ok(group.serves("n2") || instance.try_wait()?.is_some())
            })?;
            let status = instance.try_wait()?.context("the instance serves an empty database")?;
            let said = group.log("n2");
            ensure!(status.code() == Some(3) && said.lines().last().is_some_and(|line| line.contains(words)));
            Ok(())
        };
        let serves = |node: &str, origin: &str| {
            let mut instance = group.start_with(node, &["--cluster", "shop"])?;
            group.wait_event(node, origin)?;
            let mut shell = group.machines.node_namespace(node).command(trine_binary()?.as_os_str());
            namespace::run(shell.args(["sql", "--dir"]).arg(group.dir(node)).args(["--", "ping"]))?;
            group.stop(&mut instance)?;
            refuses("main", "check --cluster")?;
            fs::rename(&objects, objects.with_extension("away"))?;
            fs::create_dir(&objects)?;
            refuses("shop", "mount the store")?;
            init("shop", 3)?;
            // This fails unless the mount point is still empty.
            anyhow::Ok(fs::rename(objects.with_extension("away"), &objects)?)
        };
        refuses("shop", "trine store init")?;
        init("shop", 3)?;
        fs::remove_file(&key)?;
        init("../shop", 2)?;
        init("shop", 0)?;
        init("shop", 0)?;
        serves("n1", "created a new database")?;

        // The key of an existing group has no binding.
        let unbound = fs::read_to_string(&key)?.replace("# bound", "#");
        fs::rename(&key, key.with_extension("away"))?;
        init("shop", 3)?;
        fs::rename(key.with_extension("away"), &key)?;
        fs::write(&key, unbound)?;
        refuses("typo", "no directory solo-typo/")?;
        let mut instance = group.start_with("n1", &["--cluster", "shop"])?;
        group.wait_serving("n1")?;
        group.stop(&mut instance)?;
        init("typo", 3)?;
        init("shop", 0)?;
        namespace::run(group.machines.command().args(["store", "rotate-key"]).arg(&key))?;
        serves("n3", "no commit is lost")?;
        ["/claims/", "/bases/"].iter().try_for_each(|part| group.store.delete(part))?;
        refuses("shop", "can't restore any state")?;
        fs::write(&key, fs::read_to_string(&key)?.replace("# bound", "#"))?;
        group.store.delete("/claims/")?;
        refuses("shop", "can't restore any state")
    });
}

#[test]
fn a_restore_replaces_a_group_of_one_until_this_is_undone() {
    solo_scenario("solo-replaced", Options::network().volume("redis"), |group| {
        let mut instance = group.start("n1")?;
        group.wait_serving("n1")?;
        let dsn = group.writers("n1")?;
        group.writer(&dsn)?.stop()?;
        let ids = group.ids(&dsn)?;
        let out = format!("--out={}/new", group.machines.dir().display());
        let arguments = ["restore", &out, "--node=r=127.0.0.9,zone=a", "--replace=main"];
        let restored = group.store.trine(&group.machines, &arguments)?;
        let said = String::from_utf8_lossy(&restored.stderr);
        ensure!(restored.status.success() && said.contains("the store has each commit"), "{said}");
        group.wait_said("n1", &["status"], "a restore has replaced")?;
        wait_until("the end of the service", SOON, || Ok(!group.serves("n1")))?;
        group.destroy("n1")?;
        instance.wait()?;

        let mut instance = group.start("n2")?;
        group.wait_said("n2", &["status"], "a restore has replaced")?;
        ensure!(!group.serves("n2"), "the next instance serves");
        group.trine("n2", &["promote", "--accept-data-loss", "--yes"])?;
        group.wait_serving("n2")?;
        ensure!(group.ids(&dsn)? == ids, "the rows have changed");
        group.stop(&mut instance)
    });
}

#[test]
fn mysql_repairs_its_store_before_a_clean_stop() {
    let options = Options::network().with(TestDatabase::Mysql);
    solo_scenario("solo-repair-my", options, lose_objects_then_hand_over);
}

#[test]
fn a_volume_repairs_its_store_before_a_clean_stop() {
    solo_scenario("solo-repair-vol", Options::network().volume("redis"), lose_objects_then_hand_over);
}

#[test]
fn mysql_is_destroyed_then_handed_over() {
    let options = Options::network().with(TestDatabase::Mysql);
    solo_scenario("solo-mysql", options, |group| destroy_then_hand_over(group).map(drop));
}

#[test]
fn redis_in_a_container_is_destroyed_then_handed_over() {
    let docker = Docker::ready().unwrap();
    let options = Options::network().volume("redis").set("database.user=\"999:999\"");
    let options = options.in_container(docker, docker::REDIS, "{run}/redis.sock");
    solo_scenario("solo-box", options, |group| destroy_then_hand_over(group).map(drop));
}

#[test]
fn mariadb_loses_at_most_a_lease_and_an_interval_if_only_the_log_is_refused() {
    let options = Options::network().with(TestDatabase::Mariadb);
    solo_scenario("solo-lag-maria", options, lose_machine_while_log_is_refused);
}

#[test]
fn a_volume_loses_at_most_a_lease_and_an_interval_if_only_the_log_is_refused() {
    solo_scenario("solo-lag-redis", Options::network().volume("redis"), lose_machine_while_log_is_refused);
}
