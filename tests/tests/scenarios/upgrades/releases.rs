//! Clusters that a released version of trine has created, and that go on with the version under test.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use serde_json::Value;
use trine_protocol::FeatureLevel;
use trine_tests::cluster::{TestDatabase, trine_binary};
use trine_tests::machine_lock::lock_machine;
use trine_tests::namespace::run;
use trine_tests::redis::{RedisReply, RedisSession};
use trine_tests::scenario::{Writer, wait_event};
use trine_tests::store::{TestStore, wait_restorable};
use trine_tests::volume::redis_scenario;
use trine_tests::writer::WriterOptions;
use trine_tests::{Cluster, Options, checks, scenario, wait_until};
use trine_volume::{DirectoryStorage, Volume, VolumeSettings};

/// The release without feature levels. All of its nodes stop for an upgrade.
const FIRST: &str = "7c52d83";

const SECOND: &str = "33c4ff34";

const THIRD: &str = "27dc21af";

/// It has the feature level of the latest release, so no level keeps it out.
const FOURTH: &str = "761889ee";

pub(crate) const LATEST: &str = "bc26509f";

const NODES: [&str; 3] = ["n1", "n2", "n3"];

/// The time limit only ends a test that hangs.
const WITHIN: Duration = Duration::from_secs(60);

/// The program of a release.
pub(crate) fn release(name: &str) -> Result<PathBuf> {
    let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("../scripts/build/previous-version.sh");
    Ok(run(Command::new("bash").arg(script).arg(name))?.trim().into())
}

/// A local cluster that this release creates.
fn created_by(name: &str) -> Result<Options> {
    Ok(Options { version: Some(release(name)?), ..Options::local() })
}

/// Runs a command on a local cluster. The agents that the command starts run `program`, too.
fn local(cluster: &Cluster, program: &Path, arguments: &[&str]) -> Result<String> {
    let mut command = cluster.client_namespace().command(program.as_os_str());
    run(command.args(arguments).arg("--dir").arg(cluster.dir()))
}

pub(crate) fn start(cluster: &Cluster, node: &str, program: &Path) -> Result<()> {
    local(cluster, program, &["local", "start-node", node]).map(drop)
}

/// Kills the primary, and lets it rejoin after `write` has got through to its successor.
fn fail_over(
    cluster: &Cluster,
    write: impl Fn() -> Result<()>,
    start: impl Fn(&str) -> Result<()>,
) -> Result<()> {
    let before = cluster.wait_healthy()?;
    let primary = before.primary.context("a healthy cluster has a primary")?;
    cluster.kill_nodes(&[&primary])?;
    cluster.wait_new_primary(before.epoch)?;
    write()?;
    start(&primary)?;
    cluster.wait_healthy().map(drop)
}

fn wait_newest_level(cluster: &Cluster) -> Result<()> {
    wait_event(cluster, &[&format!("feature level {}:", FeatureLevel::NEWEST)], WITHIN).map(drop)
}

/// Gives a cluster of the first release a history, and checks that `upgrade` keeps it.
fn keeps_history(cluster: &Cluster, upgrade: impl FnOnce() -> Result<()>) -> Result<()> {
    // The wording of an event may change.
    let events = || -> Result<Vec<_>> {
        let facts = |e: &Value| ["number", "time", "kind", "epoch", "evidence"].map(|key| e[key].clone());
        Ok(cluster.events()?.iter().map(facts).collect())
    };
    cluster.trine_ok(&["switchover"])?;
    let (epoch, before) = (cluster.wait_healthy()?.epoch, events()?);
    upgrade()?;
    ensure!(cluster.wait_healthy()?.epoch >= epoch, "the epoch is lower than {epoch}");
    wait_newest_level(cluster)?;
    let after = events()?;
    ensure!(after.starts_with(&before), "the events were {before:?}, and are {after:?}");
    Ok(())
}

/// Checks that `new` has every key of `old`, at any depth.
fn has_keys(old: &Value, new: &Value) -> Result<()> {
    match (old, new) {
        (Value::Object(old), _) => old.iter().try_for_each(|(key, value)| {
            has_keys(value, new.get(key).with_context(|| format!("no {key} in {new}"))?)
        }),
        (Value::Array(old), Value::Array(new)) => old.iter().zip(new).try_for_each(|(o, n)| has_keys(o, n)),
        _ => Ok(()),
    }
}

/// Upgrades a local cluster of the first release with `local down` and `local up`.
fn stop_and_start(cluster: &Cluster, write: impl Fn() -> Result<()>) -> Result<()> {
    let (old, new) = (release(FIRST)?, trine_binary()?);
    let answers = |program: &Path| -> Result<Value> {
        let ask =
            |command| Ok(serde_json::from_str::<Value>(&local(cluster, program, &[command, "--json"])?)?);
        ["status", "events", "endpoints", "doctor"].into_iter().map(ask).collect()
    };
    let before = answers(&old)?;
    keeps_history(cluster, || {
        write()?;
        local(cluster, &old, &["local", "down"])?;
        local(cluster, &new, &["local", "up"]).map(drop)
    })?;
    // The old program stands for the clients of the old API.
    has_keys(&before, &answers(&old)?)?;
    has_keys(&before, &answers(&new)?)?;
    local(cluster, &old, &["pause", "--reason", "a test"])?;
    local(cluster, &old, &["resume"])?;
    fail_over(cluster, write, |node| start(cluster, node, &new))
}

fn opens(name: &str, database: TestDatabase) -> Result<()> {
    scenario(name, &created_by(FIRST)?.with(database), |s| {
        let writer = s.writer()?;
        stop_and_start(&s.cluster, || writer.wait_acked(20))
    });
    Ok(())
}

#[test]
fn mariadb_of_the_first_release_opens() -> Result<()> {
    opens("first-mariadb", TestDatabase::Mariadb)
}

#[test]
fn a_volume_of_the_first_release_opens() -> Result<()> {
    redis_scenario("first-volume", created_by(FIRST)?, |s| {
        let clients = s.clients()?;
        stop_and_start(&s.cluster, || clients.wait_acked(20))
    });
    Ok(())
}

/// Upgrades a paused cluster from the first release's `trine init`, whose nodes are killed under load.
fn opens_after_crashes(name: &str, database: TestDatabase, engine: &str) -> Result<()> {
    let (_lock, old) = (lock_machine()?, release(FIRST)?);
    let options = Options { version: Some(old.clone()), ..Options::network().with(database) };
    let cluster = &Cluster::create(name, &options)?;
    let nodes = cluster.nodes().iter().map(|n| format!("--node={0}={1},zone={0}", n.name, n.address));
    let init = ["init", "--cluster", "test", "--engine", engine, "--out"];
    run(Command::new(&old).args(init).arg(cluster.dir()).args(nodes))?;
    crash_and_start(cluster, &old).with_context(|| cluster.describe())
}

fn crash_and_start(cluster: &Cluster, old: &Path) -> Result<()> {
    let start_all = || NODES.iter().try_for_each(|node| cluster.start_node(node));
    start_all()?;
    cluster.wait_healthy()?;
    let clients = WriterOptions { dsn: cluster.writers()?, ..WriterOptions::default() };
    let writer = Writer::start(cluster.client_namespace(), clients)?;
    keeps_history(cluster, || {
        cluster.trine_ok(&["pause", "--reason", "an upgrade"])?;
        writer.wait_acked(20)?;
        NODES.iter().for_each(|node| cluster.install(node, None));
        // The second crash interrupts the first start of the new version.
        for _ in 0..2 {
            cluster.kill_nodes(&NODES)?;
            start_all()?;
            cluster.wait_status("the pause", WITHIN, |s| s.paused == Some("an upgrade".into()))?;
        }
        cluster.trine_ok(&["resume"]).map(drop)
    })?;
    let start_after_refusal = |node: &str| {
        cluster.install(node, Some(old));
        let ended = cluster.run_agent(node)?;
        let said = cluster.node(node).agent_log() + &String::from_utf8_lossy(&ended.stderr);
        ensure!(!ended.status.success() && said.contains("an entry can't be read"), "{ended:?}");
        cluster.install(node, None);
        cluster.start_node(node)
    };
    fail_over(cluster, || writer.wait_acked(20), start_after_refusal)?;
    let reports = [writer.stop()?];
    checks::nothing_lost(cluster, &reports)?;
    checks::copies_consistent(cluster, &reports)
}

#[test]
fn postgres_of_the_first_release_opens_after_crashes() -> Result<()> {
    opens_after_crashes("first-crashes", TestDatabase::Postgres, "postgres")
}

/// Upgrades a local cluster of the release `from`.
fn upgrade(cluster: &Cluster, from: &str, write: impl Fn() -> Result<()>) -> Result<()> {
    let (old, new) = (release(from)?, trine_binary()?);
    let restart = |node: &str, program: &Path| {
        cluster.kill_nodes(&[node])?;
        start(cluster, node, program)?;
        cluster.wait_healthy()?;
        write()
    };
    // `SECOND` tells no other node the times of the last commits. So these must be in the store before a
    // node that has just started takes over, or a restore can't tell when the writes began.
    write()?;
    wait_restorable(cluster)?;
    let standby = cluster.wait_healthy()?.standbys().remove(0);
    if from == LATEST {
        restart(&standby, &new)?;
        // Two versions fail over together, and a node can go back.
        fail_over(cluster, &write, |node| start(cluster, node, &old))?;
        restart(&standby, &old)?;
        return NODES.iter().try_for_each(|node| restart(node, &new));
    }

    // The command and a new agent both refuse a rolling upgrade, and the node can go back.
    const STEPS: &str = "must begin at 0.3.0";
    let refusal = local(cluster, &new, &["upgrade", "--yes"]).err().context("a rolling upgrade")?;
    ensure!(format!("{refusal:#}").contains(STEPS), "{refusal:#}");
    cluster.kill_nodes(&[&standby])?;
    cluster.install(&standby, Some(&new));
    let ended = cluster.run_agent(&standby)?;
    let said = cluster.node(&standby).agent_log() + &String::from_utf8_lossy(&ended.stderr);
    ensure!(ended.status.code() == Some(3) && said.contains(STEPS), "{ended:?}");
    start(cluster, &standby, &old)?;
    cluster.wait_healthy()?;

    // All nodes stop, and one is missing at first.
    wait_restorable(cluster)?;
    cluster.kill_nodes(&NODES)?;
    NODES.iter().filter(|node| **node != standby).try_for_each(|node| start(cluster, node, &new))?;
    write()?;
    wait_newest_level(cluster)?;
    if from == FOURTH {
        // A forgotten node does not stop the others, and is named.
        start(cluster, &standby, &old)?;
        let is_named = || Ok(local(cluster, &new, &["alarms"])?.contains(&format!("old-release/{standby}")));
        wait_until("the alarm", WITHIN, is_named)?;
        write()?;
        return restart(&standby, &new);
    }
    start(cluster, &standby, &new)?;
    cluster.wait_healthy().map(drop)
}

fn upgrade_postgres(from: &str) -> Result<()> {
    let store = TestStore::create("upgrade")?;
    scenario("upgrade", &store.options(created_by(from)?), |s| {
        // The base backup is complete, so the rows are only in the log.
        wait_restorable(&s.cluster)?;
        let query = format!("select count(*) || ' ' || sum(id) from {}", s.writer()?.stop()?.table);
        let state = || -> Result<_> {
            let rows = s.cluster.sql(&s.cluster.primary()?, "app")?.value(&query)?;
            Ok((wait_restorable(&s.cluster)?, rows))
        };
        let before = state()?;
        let writer = s.writer()?;
        upgrade(&s.cluster, from, || writer.wait_acked(20))?;
        writer.stop()?;
        // The commands of `s.cluster` run the release's program.
        let new = Cluster::create("upgraded", &Options::local())?;
        for (time, rows) in [before, state()?] {
            let restored = store.restored_value(&new, &time, &query)?;
            ensure!(restored == rows, "--to {time} has {restored}, not {rows}");
        }
        Ok(())
    });
    Ok(())
}

#[test]
fn postgres_and_its_store_are_upgraded_node_by_node() -> Result<()> {
    upgrade_postgres(LATEST)
}

#[test]
fn a_setting_is_refused_beside_a_release_that_does_not_know_it() -> Result<()> {
    scenario("upgrade-setting", &created_by(LATEST)?, |s| {
        let (cluster, new) = (&s.cluster, trine_binary()?);
        let set =
            |how| local(cluster, &new, &["set", "engine.disposable_tables=[\"app.public.cache\"]", how]);
        let upgrade = |node: &str| {
            cluster.kill_nodes(&[node])?;
            start(cluster, node, &new)?;
            cluster.wait_healthy().map(drop)
        };
        upgrade("n1").and_then(|()| upgrade("n2"))?;
        let refusal = set("--yes").err().context("a new setting beside an older node")?;
        ensure!(format!("{refusal:#}").contains("n3 rejects this"), "{refusal:#}");
        upgrade("n3")?;
        // The scenario's last checks run the release's program, which can't read this key.
        set("--dry-run").map(drop)
    });
    Ok(())
}

#[test]
fn a_volume_and_its_store_are_upgraded_node_by_node() -> Result<()> {
    upgrade_volume(LATEST)
}

fn upgrade_volume(from: &str) -> Result<()> {
    let ledger = |cluster: &Cluster| -> Result<RedisReply> {
        cluster.as_client(async |dsn| {
            RedisSession::connect(&dsn, WITHIN).await?.request(&["LRANGE", "ledger", "0", "-1"]).await
        })
    };
    let store = TestStore::create("v-upgrade")?;
    redis_scenario("v-upgrade", store.options(created_by(from)?), |s| {
        wait_restorable(&s.cluster)?;
        s.clients()?.stop()?;
        let (time, values) = (wait_restorable(&s.cluster)?, ledger(&s.cluster)?);
        let clients = s.clients()?;
        upgrade(&s.cluster, from, || clients.wait_acked(20))?;
        clients.stop()?;
        let new = Cluster::create("v-upgraded", &Options::local().volume("redis"))?;
        store.json(&new, &["restore", "--to", &time, "--dir", &new.dir().to_string_lossy()])?;
        ensure!(ledger(&new)? == values, "--to {time} has other values");
        Ok(())
    });
    Ok(())
}

/// `tests/compat/README.md` says where the files come from.
#[test]
fn the_volume_of_a_killed_primary_of_each_release_is_read() -> Result<()> {
    for name in [FIRST, SECOND, THIRD, FOURTH, LATEST] {
        let (kept, dir) = (Path::new(env!("CARGO_MANIFEST_DIR")).join("compat"), tempfile::tempdir()?);
        run(Command::new("tar").arg("-xf").arg(kept.join(name).join("node.tar.gz")).current_dir(&dir))?;
        let storage = DirectoryStorage::open(dir.path().join("volume"))?;
        let volume = Volume::open(Arc::new(storage), VolumeSettings::default())?;
        ensure!(volume.position().epoch.0 == 4, "{name}: {}", volume.position());
        let files = dir.path().join("files");
        volume.export_files(&files)?;
        volume.close_cleanly();
        let log = std::fs::read_to_string(files.join("appendonlydir/appendonly.aof.1.incr.aof"))?;
        ensure!(log.contains("before-the-switchover") && log.contains("before-the-crash"), "{name}: {log}");
    }
    Ok(())
}

/// The commands below `command`, each with each of its options, as the help of `program` lists them.
fn options_of(program: &Path, command: &str) -> Result<Vec<(String, String)>> {
    let help = run(Command::new(program).args(command.split_whitespace()).arg("-h"))?;
    let options = help.split_whitespace().filter(|word| word.starts_with('-'));
    let option = |word: &str| word.trim_end_matches(|c: char| !c.is_alphanumeric()).to_owned();
    let mut found: Vec<_> = options.map(|word| (command.to_owned(), option(word))).collect();
    let listed = help.lines().skip_while(|line| *line != "Commands:").take_while(|line| !line.is_empty());
    for name in listed.filter_map(|line| line.strip_prefix("  ")?.split(' ').next()) {
        if !["", "help"].contains(&name) {
            found.extend(options_of(program, &format!("{command} {name}"))?);
        }
    }
    Ok(found)
}

#[test]
fn the_commands_and_options_of_the_latest_release_remain() -> Result<()> {
    let new = trine_binary()?;
    let known = options_of(&new, "")?;
    let mut options = options_of(&release(LATEST)?, "")?;
    ensure!(options.contains(&(" local up".to_owned(), "--dir".to_owned())), "{options:?}");
    options.retain(|option| !known.contains(option));
    ensure!(options.is_empty(), "only {LATEST} has {options:?}");
    Ok(())
}

#[test]
fn postgres_of_the_second_release_stops_for_its_upgrade() -> Result<()> {
    upgrade_postgres(SECOND)
}

#[test]
fn a_volume_of_the_second_release_stops_for_its_upgrade() -> Result<()> {
    upgrade_volume(SECOND)
}

#[test]
fn postgres_of_the_third_release_stops_for_its_upgrade() -> Result<()> {
    upgrade_postgres(THIRD)
}

#[test]
fn a_volume_of_the_third_release_stops_for_its_upgrade() -> Result<()> {
    upgrade_volume(THIRD)
}

#[test]
fn postgres_of_the_fourth_release_stops_for_its_upgrade() -> Result<()> {
    upgrade_postgres(FOURTH)
}

#[test]
fn mysql_of_the_first_release_opens() -> Result<()> {
    opens("first-mysql", TestDatabase::Mysql)
}

#[test]
fn postgres_of_the_first_release_opens() -> Result<()> {
    opens("first-postgres", TestDatabase::Postgres)
}

#[test]
fn mariadb_of_the_first_release_opens_after_crashes() -> Result<()> {
    opens_after_crashes("first-m-crashes", TestDatabase::Mariadb, "mariadb")
}
