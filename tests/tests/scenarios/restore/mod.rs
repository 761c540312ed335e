//! Restores and clones of real clusters, also in place and with interruptions.

mod clone;
mod like_original;
mod outages;
mod replacement;
mod specification;

use std::fs;
use std::path::Path;
use std::process::{Command, Output, Stdio};
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use serde_json::Value;
use trine_tests::cluster::TestDatabase;
use trine_tests::machine_lock::lock_machine;
use trine_tests::mariadb::NodeSession;
use trine_tests::redis::{RedisReply, RedisSession};
use trine_tests::store::{TestStore, store_status, wait_restorable};
use trine_tests::volume::copies;
use trine_tests::{Cluster, Options, checks, wait_until};

const SOON: Duration = Duration::from_secs(60);

/// Runs `body` on a new cluster with a store. A failure shows the cluster's logs.
pub(crate) fn with_cluster(
    name: &str,
    options: Options,
    body: fn(&Cluster, &TestStore) -> Result<()>,
) -> Result<()> {
    let _lock = lock_machine()?;
    let store = TestStore::create(name)?;
    let cluster = Cluster::up(name, &store.options(options))?;
    wait_restorable(&cluster).and_then(|_| body(&cluster, &store)).with_context(|| cluster.describe())
}

fn on_primary(cluster: &Cluster, statement: &str) -> Result<String> {
    match cluster.test_database() {
        TestDatabase::Postgres => cluster.sql(&cluster.primary()?, "app")?.value(statement),
        _ => NodeSession::of(cluster, &cluster.primary()?)?.value(&statement.replace("steps", "app.steps")),
    }
}

fn on_redis(cluster: &Cluster, command: Vec<&'static str>) -> Result<RedisReply> {
    cluster.as_client(async move |dsn| RedisSession::connect(&dsn, SOON).await?.request(&command).await)
}

/// Commits a letter.
pub(crate) fn commit_step(cluster: &Cluster, step: &'static str) -> Result<()> {
    if cluster.is_on_volume() {
        on_redis(cluster, vec!["APPEND", "steps", step])?;
    } else {
        on_primary(cluster, "create table if not exists steps (step char(1) primary key)")?;
        on_primary(cluster, &format!("insert into steps values ('{step}')"))?;
    }
    Ok(())
}

/// Commits a letter. Returns a time that has it.
fn add_step(cluster: &Cluster, step: &'static str) -> Result<String> {
    commit_step(cluster, step)?;
    wait_restorable(cluster)
}

pub(crate) fn check_steps(cluster: &Cluster, expected: &str) -> Result<()> {
    let found = match cluster.test_database() {
        TestDatabase::Postgres => {
            on_primary(cluster, "select string_agg(step, '' order by step) from steps")?
        }
        TestDatabase::Volume(_) => match on_redis(cluster, vec!["GET", "steps"])? {
            RedisReply::Bulk(Some(text)) => String::from_utf8(text)?,
            other => format!("{other:?}"),
        },
        _ => on_primary(cluster, "select group_concat(step order by step separator '') from steps")?,
    };
    ensure!(found == expected, "the cluster has {found}, not {expected}");
    Ok(())
}

/// `trine restore --in-place` for one node. `None`: for the local cluster.
fn in_place(cluster: &Cluster, node: Option<&str>, arguments: &[&str]) -> Command {
    let mut command = cluster.command();
    command.args(["restore", "--in-place", "--json"]).args(arguments).stdin(Stdio::null());
    match node {
        Some(node) => command.arg("--config").arg(cluster.config(node)),
        None => command.arg("--dir").arg(cluster.dir()),
    };
    command
}

/// Checks the exit code, and the words in the messages. Returns the JSON.
fn expect(output: &Output, code: i32, words: &str) -> Result<Value> {
    let said = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.code() == Some(code) && said.contains(words), "{}: {said}", output.status);
    eprintln!("{said}");
    Ok(serde_json::from_slice(&output.stdout).unwrap_or_default())
}

fn name_of(cluster: &Cluster) -> Result<String> {
    Ok(cluster.status()?.more["cluster"].as_str().context("no name")?.to_owned())
}

fn series(cluster: &Cluster) -> Result<String> {
    Ok(format!("{}/", store_status(cluster)?["series"].as_str().context("no series")?))
}

/// The folders in which a node keeps the data from before its restores.
fn old_folders(node: &Path) -> Result<usize> {
    let entries = fs::read_dir(node)?.flatten();
    let old = entries.filter(|entry| entry.file_name().to_string_lossy().starts_with("before-restore-"));
    Ok(old.filter(|entry| ["data", "volume"].iter().any(|copy| entry.path().join(copy).exists())).count())
}

/// Restores a time that is too early, and corrects it from the old history.
fn back_and_forth(cluster: &Cluster, _: &TestStore) -> Result<()> {
    let (name, writer) = (name_of(cluster)?, cluster.writer_at(&["n1"])?);
    let (early, right) = (add_step(cluster, "a")?, add_step(cluster, "b")?);
    add_step(cluster, "c")?;
    let old = series(cluster)?;
    let restore = |arguments: &[&str]| in_place(cluster, None, arguments).output();
    expect(&restore(&["--to", &early])?, 3, &format!("--yes {name}"))?;
    expect(&restore(&["--to", &early, "--yes", "other"])?, 3, "not other")?;
    let estimate = expect(&restore(&["--to", &early, "--dry-run"])?, 0, "reading")?;
    ensure!(estimate["read_seconds"].is_f64(), "{estimate}");
    check_steps(cluster, "abc")?;

    expect(&restore(&["--to", &early, "--yes", &name])?, 0, &format!("--cluster {old}"))?;
    cluster.forget_epoch();
    add_step(cluster, "x")?;
    check_steps(cluster, "ax")?;
    ensure!(series(cluster)? != old && cluster.writer_at(&["n1"])? == writer);
    expect(&cluster.trine(&["backup", "list"])?, 0, &old)?;
    cluster.trine_ok(&["backup", "list", "--cluster", &old])?;

    expect(&restore(&["--to", &right, "--yes", &name])?, 3, &old)?;
    expect(&restore(&["--to", &right, "--yes", &name, "--cluster", &old])?, 0, "restored")?;
    cluster.forget_epoch();
    let epoch = cluster.wait_healthy()?.epoch;
    cluster.trine_ok(&["failover"])?;
    cluster.wait_new_primary(epoch)?;
    cluster.wait_healthy()?;
    check_steps(cluster, "ab")?;
    for node in cluster.nodes() {
        ensure!(old_folders(&node.dir)? == 2, "{} has lost old data", node.name);
    }
    if cluster.is_on_volume() { copies::identical(cluster).map(drop) } else { Ok(()) }
}

#[test]
fn in_place_on_a_volume_a_wrong_time_is_corrected() -> Result<()> {
    with_cluster("restore-volume", Options::local().volume("redis"), back_and_forth)
}

#[test]
fn in_place_on_three_machines_survives_a_kill_and_a_late_old_primary() -> Result<()> {
    with_cluster("restore-late", Options::network(), |cluster, _| {
        add_step(cluster, "a")?;
        cluster.trine_ok(&["pause", "--reason", "migration"])?;
        let events = cluster.events()?;
        let paused =
            events.iter().rfind(|event| event.to_string().contains("migration")).context("no event")?;
        let target = format!("event:{}", paused["number"]);
        cluster.trine_ok(&["resume"])?;
        add_step(cluster, "b")?;
        let (late, standbys) = (cluster.primary()?, cluster.status()?.standbys());
        let (seed, second) = (standbys[0].as_str(), standbys[1].as_str());
        let restore = || in_place(cluster, Some(seed), &["--to", &target, "--yes", "test"]);
        expect(&restore().output()?, 3, "stop it first")?;
        cluster.kill_nodes(&["n1", "n2", "n3"])?;

        let dir = &cluster.node(seed).dir;
        let mut killed = restore().stderr(Stdio::null()).spawn()?;
        wait_until("the replay", SOON, || Ok(dir.join("restore/replay").exists()))?;
        killed.kill()?;
        killed.wait()?;
        cluster.kill_nodes(&[seed])?;
        ensure!(old_folders(dir)? == 0 && dir.join("data/PG_VERSION").exists());
        let restored = expect(&restore().output()?, 0, "were on this machine")?;
        ensure!(expect(&restore().output()?, 0, "has this state already")? == restored);

        // Without a second node, the restore takes nobody from the old cluster.
        [seed, late.as_str()].iter().try_for_each(|node| cluster.start_node(node))?;
        wait_until("the old node to see the restore", SOON, || {
            Ok(cluster.node(&late).agent_log().contains("waits with a restore in place"))
        })?;
        ensure!(old_folders(&cluster.node(&late).dir)? == 0);
        cluster.kill_node(&late)?;

        let incarnation = restored["incarnation"].as_u64().context("no incarnation")?;
        let join =
            |number: u64| in_place(cluster, Some(second), &["--yes", "test", "--join", &number.to_string()]);
        expect(&join(incarnation + 1).output()?, 2, "not the number")?;
        expect(&join(incarnation).output()?, 0, "has joined")?;
        cluster.start_node(second)?;
        cluster.forget_epoch();
        cluster.wait_status("the restored cluster", SOON, |status| status.health == "degraded")?;
        add_step(cluster, "x")?;

        cluster.query_only(&[seed, second]);
        cluster.start_node(&late)?;
        cluster.wait_healthy()?;
        ensure!(old_folders(&cluster.node(&late).dir)? == 1);
        cluster.trine_ok(&["switchover", "--to", &late])?;
        cluster.wait_healthy()?;
        check_steps(cluster, "ax")?;
        checks::copies_identical(cluster)
    })
}

#[test]
fn in_place_keeps_what_only_the_store_has() -> Result<()> {
    with_cluster("restore-loss", Options::local(), |cluster, store| {
        add_step(cluster, "a")?;
        let (name, primary, standbys) = (name_of(cluster)?, cluster.primary()?, cluster.status()?.standbys());
        cluster.kill_node(&standbys[0])?;
        add_step(cluster, "b")?;
        cluster.kill_nodes(&[&primary, &standbys[1]])?;

        // A new cluster goes on after a piece of the log was out of reach, too.
        let new = Cluster::create("restore-new", &Options::local())?;
        let arguments = ["restore", "--dir", new.dir().to_str().context("not UTF-8")?];
        let folder = fs::read_dir(store.objects())?.next().context("no series")??.path();
        let piece =
            fs::read_dir(folder.join("log"))?.flatten().map(|entry| entry.path()).max().context("no log")?;
        let content = fs::read(&piece)?;
        fs::write(&piece, "damaged")?;
        expect(&store.trine(&new, &arguments)?, 1, "run the command again")?;
        fs::write(&piece, content)?;
        expect(&store.trine(&new, &arguments)?, 0, "were on this machine")?;
        check_steps(&new, "ab")?;
        ensure!(!new.dir().join("restore").exists());
        drop(new);

        expect(&in_place(cluster, None, &["--to", "latest", "--yes", &name]).output()?, 0, "restored")?;
        cluster.forget_epoch();
        cluster.wait_healthy()?;
        check_steps(cluster, "ab")
    })
}

#[test]
fn in_place_on_mariadb_a_wrong_time_is_corrected() -> Result<()> {
    with_cluster("restore-mariadb", Options::local().with(TestDatabase::Mariadb), back_and_forth)
}
