//! Real agents whose wall clocks are wrong, or jump by days. libfaketime shifts the clock of one process.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use serde_json::Value;
use trine_tests::cluster::trine_binary;
use trine_tests::faulty_proxy::{FaultyProxy, StoreFault};
use trine_tests::machine_lock::lock_machine;
use trine_tests::store::{S3_CREDENTIALS, S3Server, TestStore, store_status, wait_restorable};
use trine_tests::{Cluster, Options, namespace, wait_until};

use crate::restore::{commit_step, with_cluster};
use crate::sites::switching::switch;

const SOON: Duration = Duration::from_secs(90);
const STEPS: &str = "select string_agg(step, '' order by step) from steps";

fn library() -> Option<PathBuf> {
    let mut folders = fs::read_dir("/usr/lib").into_iter().flatten().flatten();
    folders.find_map(|folder| folder.path().join("faketime/libfaketimeMT.so.1").canonicalize().ok())
}

/// Writes a script that runs `program` with a shifted clock. The file `clock` has the shift, such as `+1h`,
/// and may change while the program runs.
fn with_clock(program: &Path, clock: &Path) -> Result<PathBuf> {
    let script = clock.with_extension(program.file_name().context("no name")?);
    // With the library's fix for monotonic clocks, Python's threads spin instead of waiting.
    let text = format!(
        "#!/bin/sh\nexport FAKETIME_NO_CACHE=1 FAKETIME_DONT_FAKE_MONOTONIC=1 NO_FAKE_STAT=1\n\
         export FAKETIME_FORCE_MONOTONIC_FIX=0\n\
         FAKETIME_TIMESTAMP_FILE={} LD_PRELOAD={} exec {} \"$@\"\n",
        clock.display(),
        library().context("libfaketime is not installed")?.display(),
        program.display()
    );
    fs::write(&script, text)?;
    fs::set_permissions(&script, fs::Permissions::from_mode(0o755))?;
    Ok(script)
}

/// Like [`with_clock`] for trine and days in the past, and a store in a directory shows the same time.
fn with_clock_of_store(clock: &Path) -> Result<PathBuf> {
    let (script, shim) = (with_clock(&trine_binary()?, clock)?, clock.with_extension("so"));
    let source = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/scenarios/backups/shifted_files.c");
    namespace::run(Command::new("cc").args(["-shared", "-fPIC", source, "-o"]).arg(&shim))?;
    let text =
        fs::read_to_string(&script)?.replace("LD_PRELOAD=", &format!("LD_PRELOAD={}:", shim.display()));
    fs::write(&script, text)?;
    Ok(script)
}

fn set_clock(clock: &Path, shift: &str) -> Result<()> {
    let fresh = clock.with_extension("new");
    Ok(fs::write(&fresh, shift).and_then(|()| fs::rename(&fresh, clock))?)
}

/// Commits a letter, and waits until the store has it. Returns its position. A time would say nothing here.
fn store_step(cluster: &Cluster, store: &TestStore, step: &'static str) -> Result<String> {
    commit_step(cluster, step)?;
    let position = cluster.sql(&cluster.primary()?, "app")?.value("select pg_current_wal_flush_lsn()")?;
    wait_until("the store to have the commit", SOON, || {
        Ok(store.trine(cluster, &["restore", "--dry-run", "--to", &position])?.status.success())
    })?;
    Ok(position)
}

#[test]
fn clocks_that_are_an_hour_off_raise_an_alarm_and_lose_nothing() -> Result<()> {
    with_cluster("store-clocks", Options::network(), |cluster, store| {
        let (right, standbys) = (cluster.primary()?, cluster.status()?.standbys());
        let mut expected = vec![(store_step(cluster, store, "a")?, "a")];
        for (node, (offset, words)) in standbys.iter().zip([("+1h", "ahead of"), ("-1h", "behind")]) {
            let clock = store.key_file().with_file_name(format!("clock{offset}"));
            set_clock(&clock, offset)?;
            cluster.install(node, Some(&with_clock(&trine_binary()?, &clock)?));
            cluster.kill_node(node)?;
            cluster.start_node(node)?;
            wait_until("the alarm", SOON, || {
                let status = cluster.status()?;
                let mut troubles = status.more["troubles"].as_array().into_iter().flatten();
                Ok(troubles.any(|trouble| {
                    let text = trouble["text"].as_str().unwrap_or_default();
                    trouble["id"] == format!("store/{node}") && text.contains("clock") && text.contains(words)
                }))
            })?;
        }

        // The times of the log jump an hour ahead, two hours back, and an hour ahead.
        let turns = [(&standbys[0], "b", "ab"), (&standbys[1], "c", "abc"), (&right, "d", "abcd")];
        for (node, step, steps) in turns {
            wait_until("the switchover", SOON, || {
                cluster.trine_ok(&["switchover", "--to", node]).map(|_| true)
            })?;
            expected.push((store_step(cluster, store, step)?, steps));
            wait_until("a true lag", SOON, || {
                Ok(store_status(cluster)?["behind_seconds"].as_f64().is_some_and(|lag| lag < 3.0))
            })?;
        }
        let list = store.json(cluster, &["backup", "list"])?;
        ensure!(list["restorable"].as_array().is_some_and(|windows| windows.len() == 1), "a gap: {list}");
        expected.push(("latest".to_owned(), "abcd"));
        for (target, steps) in expected {
            let found = store.restored_value(cluster, &target, STEPS)?;
            ensure!(found == steps, "--to {target} has {found}, not {steps}");
        }
        Ok(())
    })
}

#[test]
fn a_promoted_site_expires_nothing_that_the_first_one_keeps() -> Result<()> {
    let (_lock, store) = (lock_machine()?, TestStore::create("old-backups")?);
    let (clock, plain) =
        (store.key_file().with_file_name("clock"), Options::network().set("store.verify_every_h=0"));
    set_clock(&clock, "-20d")?;
    let mut options = store.options(plain.clone()).set("store.retention_days=35");
    options.version = Some(with_clock_of_store(&clock)?);
    Cluster::create("old-a", &options)?.watched(|first| {
        first.init(&options)?;
        first.nodes().iter().try_for_each(|node| first.start_node(&node.name))?;
        let back_up =
            |site: &Cluster| wait_until("a backup", SOON, || site.trine_ok(&["backup"]).map(|_| true));
        back_up(first)?;
        let old = store_step(first, &store, "a")?;
        set_clock(&clock, "-10d")?;
        store_step(first, &store, "b")?;
        back_up(first)?;

        first.kill_nodes(&["n1", "n2", "n3"])?;
        for manifest in store.objects_with("/bases/")? {
            let file = fs::File::open(manifest)?;
            file.set_modified(file.metadata()?.modified()? - Duration::from_secs(10 * 86_400))?;
        }
        for node in first.nodes() {
            first.install(&node.name, None);
            first.start_node(&node.name)?;
        }
        first.wait_healthy()?;
        first.trine_ok(&["follow", "--allow"])?;
        Cluster::create("old-b", &plain)?.watched(|second| {
            second.follow(&plain, &[&store.url, "--key-file", &store.key_file().to_string_lossy()])?;
            switch(first, second)?;
            back_up(second).and_then(|()| back_up(second))?;
            ensure!(store.restored_value(second, &old, STEPS)? == "a");

            // It is the retention that has kept this state, and not an expiry that does not run.
            second.trine_ok(&["set", "store.retention_days=7", "--yes"])?;
            wait_until("the expiry", SOON, || {
                back_up(second)?;
                Ok(store.trine(second, &["restore", "--dry-run", "--to", &old])?.status.code() == Some(3))
            })
        })
    })
}

#[test]
fn after_days_the_agents_delete_old_objects() -> Result<()> {
    days_pass(true)
}

#[test]
fn after_days_without_the_right_to_delete_a_person_deletes_old_objects() -> Result<()> {
    days_pass(false)
}

/// The clocks of the agents and of S3 jump two days ahead, again and again. The key changes on the first day.
fn days_pass(may_delete: bool) -> Result<()> {
    let moto = S3Server::program()?;
    let _lock = lock_machine()?;
    let mut store = TestStore::create(&format!("days-{may_delete}"))?;
    store.url = FaultyProxy::URL.to_owned();
    let options = store.options(Options::local()).set("store.retention_days=1").set("store.verify_every_h=0");
    let cluster = &Cluster::create("days", &options)?;
    let (clock, key_file) = (store.key_file().with_file_name("clock"), store.key_file());
    set_clock(&clock, "+0d")?;
    let _server = S3Server::start(cluster, &with_clock(&moto, &clock)?)?;
    let proxy = FaultyProxy::start(cluster.client_namespace())?;
    let rights = (!may_delete).then_some(StoreFault::NoDeletions);
    let _ = proxy.set_fault(rights);
    let program = with_clock(&trine_binary()?, &clock)?;
    let trine = |arguments: &[&str]| {
        let mut command = cluster.client_namespace().command(program.as_os_str());
        namespace::run(command.args(arguments).arg("--dir").arg(cluster.dir()).envs(S3_CREDENTIALS))
    };
    let settings = options.set.iter().flat_map(|setting| ["--set", setting]);
    trine(&["local", "up"].into_iter().chain(settings).collect::<Vec<_>>())?;
    let body = || {
        wait_restorable(cluster)?;
        let first = store_step(cluster, &store, "a")?;
        let (first_backup, old_key) =
            (S3Server::objects(cluster, "/bases/")?.remove(0), fs::read(&key_file)?);
        namespace::run(cluster.command().args(["store", "rotate-key"]).arg(&key_file))?;
        let opened = |log: String| log.matches("the store is open").count();
        wait_until("the new key", SOON, || {
            Ok(cluster.nodes().iter().all(|node| opened(node.agent_log()) > 1))
        })?;

        let newest = || {
            Ok(store.json(cluster, &["backup", "list"])?["backups"]
                .as_array()
                .and_then(|all| all.last().cloned()))
        };
        let jump = |shift: &str| {
            let before: Option<Value> = newest()?;
            set_clock(&clock, shift)?;
            wait_until("the daily backup", SOON, || newest().map(|now| now != before))
        };
        for (shift, step) in [("+2d", "b"), ("+4d", "c"), ("+6d", "d")] {
            jump(shift)?;
            store_step(cluster, &store, step)?;
        }
        let is_deleted = || Ok(S3Server::objects(cluster, &first_backup)?.is_empty());
        if !may_delete {
            let _ = proxy.set_fault(None);
            trine(&["store", "gc"])?;
            ensure!(!is_deleted()?, "deleted without a day in between");
            // The deletion goes by the time of the newest backup, not by this machine's clock alone.
            jump("+8d")?;
            ensure!(trine(&["store", "gc", "--dry-run"])?.contains("would delete") && !is_deleted()?);
            trine(&["store", "gc"])?;
            let _ = proxy.set_fault(rights);
        }
        wait_until("the deletion", SOON, is_deleted)?;
        ensure!(store.trine(cluster, &["restore", "--dry-run", "--to", &first])?.status.code() == Some(3));
        store.json(cluster, &["backup", "verify"])?;
        ensure!(store.restored_value(cluster, "latest", STEPS)? == "abcd");

        let refusal = |arguments: &[&str], words: &str| {
            let output = store.trine(cluster, arguments)?;
            let said = [output.stdout, output.stderr].concat();
            let said = String::from_utf8_lossy(&said);
            eprintln!("{said}");
            ensure!(!output.status.success() && said.contains(words), "{said}");
            Ok(())
        };
        let _ = proxy.set_fault(Some(StoreFault::NoListings));
        refusal(&["restore", "--dry-run"], "list")?;
        let _ = proxy.set_fault(rights);
        fs::write(&key_file, old_key)?;
        refusal(&["restore", "--dry-run"], "key")
    };
    body().with_context(|| cluster.describe())
}
