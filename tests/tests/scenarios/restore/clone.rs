//! Clones of real clusters.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use rustix::fs::{XattrFlags, setxattr};
use serde_json::Value;
use trine_tests::cluster::{TestDatabase, mysql_folder};
use trine_tests::machine_lock::lock_machine;
use trine_tests::mariadb::NodeSession;
use trine_tests::redis::{RedisReply, RedisSession};
use trine_tests::store::{StoreOutage, TestStore, store_status, wait_restorable};
use trine_tests::{Cluster, Options, process, wait_until};

const SOON: Duration = Duration::from_secs(60);

/// A cluster with a store, and with a base backup of some data that no start reads.
struct Parent {
    cluster: Cluster,
    store: TestStore,
    options: Options,
}

/// Runs a statement on the primary, and returns its first value. For Redis, this is a command.
fn run(cluster: &Cluster, statement: &str) -> Result<String> {
    match cluster.test_database() {
        TestDatabase::Postgres => {
            let rows = cluster.sql(&cluster.primary()?, "app")?.rows(statement)?;
            Ok(rows.into_iter().flatten().next().unwrap_or_default())
        }
        TestDatabase::Volume(_) => {
            let command = statement.to_owned();
            let reply: RedisReply = cluster.as_client(async move |dsn| {
                let words: Vec<&str> = command.split(' ').collect();
                RedisSession::connect(&dsn, Duration::from_secs(10)).await?.request(&words).await
            })?;
            Ok(format!("{reply:?}"))
        }
        _ => {
            let session = NodeSession::of(cluster, &cluster.primary()?)?;
            session.value("use app").and_then(|_| session.value(statement))
        }
    }
}

impl Parent {
    fn up(name: &str, options: Options, statements: &[&str]) -> Result<Self> {
        let store = TestStore::create(name)?;
        let cluster = Cluster::up(name, &store.options(options.clone()))?;
        statements.iter().try_for_each(|statement| run(&cluster, statement).map(drop))?;
        wait_restorable(&cluster)?;
        cluster.trine_ok(&["backup"])?;
        Ok(Self { cluster, store, options })
    }

    /// Makes a clone that fetches only what is read.
    fn clone_with(&self, name: &str, arguments: &[&str]) -> Result<Cluster> {
        let clone = Cluster::create_single(name, &self.options)?;
        let parent = self.cluster.dir().to_string_lossy();
        let mut all = vec!["clone", "--of", &parent, "--hydrate-mb-s", "0"];
        all.extend(self.options.set.iter().flat_map(|setting| ["--set", setting]));
        clone.trine_ok(&[&all, arguments].concat()).with_context(|| clone.describe())?;
        Ok(clone)
    }

    fn holds(&self) -> Result<usize> {
        let list = self.store.json(&self.cluster, &["store", "hold", "list"])?;
        Ok(list["holds"].as_array().context("no holds")?.len())
    }

    fn folder(&self) -> Result<PathBuf> {
        Ok(self.store.objects().join(store_status(&self.cluster)?["series"].as_str().context("no series")?))
    }
}

fn hydration(clone: &Cluster) -> Result<Value> {
    Ok(serde_json::from_str(&clone.trine_ok(&["clone", "status", "--json"])?)?)
}

fn crash_and_start(clone: &Cluster) -> Result<()> {
    clone.kill_node("n1")?;
    clone.trine_ok(&["local", "up"]).map(drop).with_context(|| clone.describe())
}

fn set_rate(clone: &Cluster, mb_s: u32) -> Result<()> {
    let path = clone.node("n1").dir.join("clone/source.json");
    let mut source: Value = serde_json::from_slice(&fs::read(&path)?)?;
    source["hydrate_mb_s"] = mb_s.into();
    Ok(fs::write(path, source.to_string())?)
}

fn files_below(folder: &Path) -> Vec<PathBuf> {
    let below = |path: PathBuf| if path.is_dir() { files_below(&path) } else { vec![path] };
    fs::read_dir(folder).into_iter().flatten().flatten().flat_map(|entry| below(entry.path())).collect()
}

/// The whole life of a clone. Each of `changes` changes the result of `query`.
fn lives_on_its_own(parent: &Parent, query: &str, changes: [&str; 2]) -> Result<()> {
    run(&parent.cluster, changes[0])?;
    let (time, at_time) = (wait_restorable(&parent.cluster)?, run(&parent.cluster, query)?);
    run(&parent.cluster, changes[0])?;
    let of_parent = run(&parent.cluster, query)?;
    wait_restorable(&parent.cluster)?;

    let clone = parent.clone_with("clone", &["--to", &time])?;
    ensure!(hydration(&clone)?["missing_bytes"].as_u64() > Some(0) && parent.holds()? == 1);
    let found = run(&clone, query)?;
    ensure!(found == at_time && found != of_parent, "{found} is not {at_time}");
    run(&clone, changes[1])?;
    let changed = run(&clone, query)?;
    ensure!(changed != at_time && run(&parent.cluster, query)? == of_parent);

    set_rate(&clone, 1000)?;
    crash_and_start(&clone)?;
    ensure!(run(&clone, query)? == changed, "a crash has lost a commit");
    wait_until("the end of the hold", SOON, || Ok(parent.holds()? == 0)).with_context(|| clone.describe())?;
    ensure!(hydration(&clone)?["state"] == "hydrated");

    let _outage = StoreOutage::begin(&parent.store, parent.folder()?)?;
    crash_and_start(&clone)?;
    ensure!(hydration(&clone)?["state"] == "ordinary" && !clone.node("n1").dir.join("clone").exists());
    ensure!(run(&clone, query)? == changed, "the hydration has lost a commit");
    Ok(())
}

const POSTGRES: [&str; 3] = [
    "create table hot as select g id, 0 n from generate_series(1, 20000) g",
    "create table cold as select g id, repeat(md5(g::text), 30) pad from generate_series(1, 20000) g",
    "vacuum freeze",
];
const COLD: &str = "select sum(hashtext(pad)) from cold";

#[test]
fn postgres() -> Result<()> {
    let _lock = lock_machine()?;
    let parent = Parent::up("clone-pg", Options::local(), &POSTGRES)?;
    let changes = ["update hot set n = n + 1 where id % 100 = 0", "delete from hot where id % 7 = 0"];
    lives_on_its_own(&parent, "select sum(id * n) from hot", changes)
}

#[test]
fn a_copy_runs_no_events_until_it_is_told_to() -> Result<()> {
    let _lock = lock_machine()?;
    let options = Options::local().with(TestDatabase::Mariadb).set("engine.parameters.event_scheduler='ON'");
    let mut parent = Parent::up("clone-events", options, &["create table carts (id int)"])?;
    parent.options.set.clear();
    let clone = parent.clone_with("clone", &[])?;
    let scheduler = || run(&clone, "select @@event_scheduler");
    ensure!(scheduler()? == "OFF");
    clone.trine_ok(&["set", "engine.parameters.event_scheduler=ON", "--yes"])?;
    wait_until("the scheduler", SOON, || Ok(scheduler()? == "ON"))
}

fn mysql_family(options: Options) -> Result<()> {
    let _lock = lock_machine()?;
    let fill = "insert into hot \
                with recursive g(id) as (select 1 union all select id + 1 from g where id < 100) \
                select a.id * 100 + b.id, 0, repeat(sha2(a.id * b.id, 256), 15) from g a, g b";
    let create = ["create table hot (id int primary key, n int, pad text)", fill];
    let parent = Parent::up("clone-my", options, &create)?;
    let changes = ["update hot set n = n + 1 where id % 100 = 0", "delete from hot where id % 7 = 0"];
    lives_on_its_own(&parent, "select concat(sum(id * n), ' ', sum(crc32(pad))) from hot", changes)
}

#[test]
fn mariadb() -> Result<()> {
    mysql_family(Options::local().with(TestDatabase::Mariadb))
}

#[test]
fn mysql() -> Result<()> {
    let programs = format!("engine.bin_dir={:?}", mysql_folder().join("quick"));
    mysql_family(Options::local().with(TestDatabase::Mysql).set(&programs))
}

#[test]
fn a_volume() -> Result<()> {
    let _lock = lock_machine()?;
    let parent = Parent::up("clone-v", Options::local().volume("redis"), &["RPUSH ledger a"])?;
    // Redis reads all of its own files at each start.
    let cold = parent.cluster.node(&parent.cluster.primary()?).data().join("cold");
    fs::write(&cold, vec![1; 8 << 20]).and_then(|()| fs::File::open(&cold)?.sync_all())?;
    parent.cluster.trine_ok(&["backup"])?;
    let idle = parent.clone_with("idle", &[])?;
    // As if the parent's last comparison were old. The agent looks at this every 30 s.
    setxattr(idle.node("n1").data(), "trusted.trine.verified", b"0", XattrFlags::empty())?;
    std::thread::sleep(Duration::from_secs(35));
    ensure!(hydration(&idle)?["missing_bytes"].as_u64() > Some(4 << 20), "something has read the cold file");
    idle.trine_ok(&["local", "down", "--wipe"])?;
    lives_on_its_own(&parent, "LRANGE ledger 0 -1", ["RPUSH ledger b", "RPUSH ledger c"])
}

#[test]
fn an_outage_delays_a_read_and_damage_fails_it() -> Result<()> {
    let _lock = lock_machine()?;
    let parent = Parent::up("clone-faults", Options::local(), &POSTGRES)?;
    let (expected, folder) = (run(&parent.cluster, COLD)?, parent.folder()?);
    // The replay must not touch the table.
    run(&parent.cluster, "checkpoint")?;
    parent.cluster.trine_ok(&["backup", "--full"])?;
    let clone = parent.clone_with("clone", &[])?;
    // The catalogs for the query and for `doctor` are fetched here.
    run(&clone, &format!("explain {COLD}"))?;
    clone.trine(&["doctor"])?;
    ensure!(clone.status()?.health == "healthy", "{}", clone.describe());
    let has_problem = |text: &str| {
        // The exit codes say that something is wrong.
        let says = |command| {
            let output = clone.trine(&[command, "--json"])?;
            anyhow::Ok(String::from_utf8_lossy(&output.stdout).contains(text))
        };
        Ok(hydration(&clone)?["problem"].as_str().is_some_and(|p| p.contains(text))
            && clone.status()?.health == "degraded"
            && says("status")?
            && says("doctor")?)
    };

    let mut packs = files_below(&folder.join("data"));
    packs.retain(|path| path.to_string_lossy().contains("/pack-"));
    let flip = |path: &PathBuf| fs::write(path, fs::read(path)?.iter().map(|b| !b).collect::<Vec<_>>());
    packs.iter().try_for_each(flip)?;
    match run(&clone, COLD) {
        Ok(found) => bail!("a damaged backup has given {found}"),
        Err(error) => ensure!(format!("{error:#}").contains("Remote I/O error"), "{error:#}"),
    }
    wait_until("the name of the pack", SOON, || has_problem("pack-")).with_context(|| clone.describe())?;
    let refused = parent.clone_with("refused", &[]).err().context("a damaged backup was cloned")?;
    ensure!(format!("{refused:#}").contains("can't read the base backup"), "{refused:#}");
    ensure!(parent.holds()? == 1, "a failed clone has left its hold");
    packs.iter().try_for_each(flip)?;

    let outage = StoreOutage::begin(&parent.store, folder)?;
    let found = std::thread::scope(|scope| {
        let reader = scope.spawn(|| run(&clone, COLD));
        let waited = wait_until("a read that waits", SOON, || has_problem("can't read"));
        drop(outage);
        waited.and(reader.join().unwrap())
    })?;
    ensure!(found == expected);
    clone.wait_status("the end of the problem", SOON, |now| now.health == "healthy")?;

    // The node stops if the server of its files ends, and loses no commit.
    run(&clone, "create table own as select 7 n")?;
    let agent = clone.agent("n1")?;
    let is_server = |pid: &u32| {
        fs::read_to_string(format!("/proc/{pid}/cmdline")).is_ok_and(|c| c.contains("clone-files"))
    };
    process::kill(process::tree(agent).iter().map(|p| p.pid).find(is_server).context("no server")?)?;
    wait_until("the end of the agent", SOON, || Ok(!process::Process::alive(agent)))?;
    clone.trine_ok(&["local", "up"]).with_context(|| clone.describe())?;
    ensure!(run(&clone, "select n from own")? == "7");

    clone.trine_ok(&["local", "down", "--wipe"])?;
    ensure!(parent.holds()? == 0 && !clone.dir().exists());
    Ok(())
}

#[test]
fn the_parent_a_clone_and_a_restored_cluster_ship_side_by_side() -> Result<()> {
    let _lock = lock_machine()?;
    let parent = Parent::up("clone-ships", Options::local(), &["create table owner as select 'nobody' n"])?;
    let store = &parent.store;
    let same_store = store.options(Options::local()).set;
    let set: Vec<&str> = same_store.iter().flat_map(|setting| ["--set", setting]).collect();
    let restored = Cluster::create("restored", &Options::local())?;
    store.json(&restored, &[&["restore", "--dir", &restored.dir().to_string_lossy()], &set[..]].concat())?;
    let clone = parent.clone_with("clone", &set)?;
    let all = [("parent", &parent.cluster), ("clone", &clone), ("restored", &restored)];
    for (name, cluster) in all {
        run(cluster, &format!("update owner set n = n || ' {name}'"))?;
    }
    for (name, cluster) in all {
        wait_restorable(cluster).with_context(|| cluster.describe())?;
        let again = Cluster::create_single("again", &Options::local())?;
        again.trine_ok(&["clone", "--of", &cluster.dir().to_string_lossy()])?;
        ensure!(run(&again, "select n from owner")? == format!("nobody {name}"));
    }
    Ok(())
}
