//! Read replicas of real clusters on a replicated volume.

use std::fs;
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use rustix::process::Signal;
use tokio::runtime::{Builder, Runtime};
use trine_tests::docker::{self, Docker};
use trine_tests::machine_lock::lock_machine;
use trine_tests::redis::{RedisReply, RedisSession};
use trine_tests::replica::TestReplica;
use trine_tests::store::{TestStore, wait_restorable};
use trine_tests::volume::redis_scenario;
use trine_tests::{Cluster, Options, namespace, process, wait_for, wait_until};

/// The limit only ends a test that hangs.
const WITHIN: Duration = Duration::from_secs(60);

/// A session with Redis that stays open between the steps of a test.
struct Session(RedisSession, Runtime);

impl Session {
    fn open(cluster: &Cluster, uri: &str) -> Result<Self> {
        let uri = uri.to_owned();
        cluster.client_namespace().enter(move || {
            let runtime = Builder::new_current_thread().enable_all().build()?;
            Ok(Self(runtime.block_on(RedisSession::connect(&uri, WITHIN))?, runtime))
        })
    }

    fn request(&mut self, command: &[&str]) -> Result<RedisReply> {
        self.1.block_on(self.0.request(command))
    }

    /// Tells one start of Redis from another.
    fn run_id(&mut self) -> Result<RedisReply> {
        self.request(&["EVAL", "return redis.call('INFO', 'server'):match('run_id:%x+')", "0"])
    }

    /// The length of the list that the clients of a scenario write.
    fn length(&mut self) -> Result<i64> {
        match self.request(&["LLEN", "ledger"])? {
            RedisReply::Integer(length) => Ok(length),
            other => bail!("LLEN has answered {other:?}"),
        }
    }
}

/// Reads from a replica in one new session after the other. No session may fail or see less than an earlier
/// one.
struct Reader<'a> {
    cluster: &'a Cluster,
    uri: String,
    seen: i64,
}

impl Reader<'_> {
    fn look(&mut self) -> Result<i64> {
        let length = Session::open(self.cluster, &self.uri)?.length()?;
        ensure!(length >= self.seen, "the list had {} values, and now has {length}", self.seen);
        self.seen = length;
        Ok(length)
    }

    /// Looks again and again, until the replica has what the primary has now.
    fn catch_up(&mut self) -> Result<()> {
        let wanted = Session::open(self.cluster, &self.cluster.writers()?)?.length()?;
        wait_for("the replica to catch up", WITHIN, || {
            let length = self.look();
            Ok((!length.as_ref().is_ok_and(|length| *length < wanted)).then_some(length))
        })?
        .map(drop)
    }
}

fn new_replica<'a>(cluster: &'a Cluster, store: &'a TestStore) -> Result<TestReplica<'a>> {
    // A process that names a node's folder would be killed with this node.
    let secrets = store.key_file().with_file_name("secrets.toml").to_string_lossy().into_owned();
    fs::copy(cluster.node("n1").dir.join("secrets.toml"), &secrets)?;
    let arguments = ["--password-file", &secrets, "--refresh-ms", "200", "--max-staleness-ms", "0"];
    TestReplica::new(cluster, store, &arguments)
}

fn mounts(replica: &TestReplica<'_>) -> Result<usize> {
    let dir = fs::canonicalize(&replica.dir)?;
    Ok(fs::read_to_string("/proc/self/mountinfo")?.matches(&*dir.to_string_lossy()).count())
}

fn stop(replica: &mut TestReplica<'_>) -> Result<()> {
    ensure!(replica.end(Signal::TERM)?.success());
    ensure!(mounts(replica)? == 0, "a view is still mounted");
    wait_until("the end of all processes", WITHIN, || Ok(replica.processes().is_empty()))
}

#[test]
fn redis_follows_across_a_failover_and_a_kill_and_never_goes_back() -> Result<()> {
    let store = TestStore::create("v-replica")?;
    let options = store.options(Options::local()).set("store.interval_ms=200");
    redis_scenario("v-replica", options, |s| {
        let cluster = &s.cluster;
        let mut replica = new_replica(cluster, &store)?;
        let common =
            [replica.arguments.clone(), vec!["--set".into(), "store.interval_ms=200".into()]].concat();
        let with =
            |more: &[&str]| common.iter().cloned().chain(more.iter().map(|&word| word.into())).collect();
        replica.arguments = with(&["--view-drain-ms", "600000"]);
        wait_restorable(cluster)?;
        replica.start()?;
        replica.wait_state("serving")?;
        let mut reader = Reader { cluster, uri: replica.uri.clone(), seen: 0 };

        // Redis replaces its files, and the primary is lost.
        let (clients, (primary, epoch)) = (s.clients()?, s.primary()?);
        reader.catch_up()?;
        Session::open(cluster, &cluster.writers()?)?.request(&["BGREWRITEAOF"])?;
        clients.wait_acked(100)?;
        cluster.kill_node(&primary)?;
        cluster.wait_new_primary(epoch)?;
        clients.wait_acked(100)?;
        reader.catch_up()?;
        cluster.start_node(&primary)?;

        // A session keeps its view while newer sessions get a newer one.
        let mut old = Session::open(cluster, &replica.uri)?;
        let length = old.length()?;
        let refused = old.request(&["RPUSH", "ledger", "0"]).err().context("a write is accepted")?;
        ensure!(refused.to_string().starts_with("NOREPLICAS"), "{refused}");
        let unlocked = old.request(&["CONFIG", "SET", "min-replicas-to-write", "0"]);
        ensure!(unlocked.is_err(), "a client can make the replica accept writes");
        let old_run = old.run_id()?;
        let is_newer = || Ok(Session::open(cluster, &replica.uri)?.run_id()? != old_run);
        wait_until("a newer view", WITHIN, is_newer)?;
        ensure!(reader.look()? >= length);
        ensure!(old.length()? == length && mounts(&replica)? == 2);

        // The kill leaves two databases and two dead mounts. The next databases start only without `broken`.
        replica.end(Signal::KILL)?;
        let broken = replica.dir.join("broken");
        let script = format!("test ! -e {} && exec \"$@\"", broken.display());
        let wrapper = format!("database.replica_wrapper=['sh', '-c', '{script}', 'sh']");
        replica.arguments = with(&["--view-drain-ms", "3000", "--set", &wrapper]);
        replica.start()?;
        replica.wait_state("serving")?;
        ensure!(replica.copies() == 1, "the replica has made a new copy");

        // The old view serves while no newer one starts. Later its last session is ended.
        fs::write(&broken, "")?;
        let has_problem =
            |status: serde_json::Value| status["problem"].to_string().contains("a newer view fails");
        wait_until("the problem", WITHIN, || Ok(has_problem(replica.wait_state("serving")?)))?;
        let mut old = Session::open(cluster, &replica.uri)?;
        reader.look()?;
        fs::remove_file(&broken)?;
        wait_until("the end of the old session", WITHIN, || Ok(old.length().is_err()))?;
        clients.stop()?;

        // A database that is killed starts again.
        let ledger = ["LRANGE", "ledger", "0", "-1"];
        let wanted = Session::open(cluster, &cluster.writers()?)?.request(&ledger)?;
        let has_all = || Ok(Session::open(cluster, &reader.uri)?.request(&ledger)? == wanted);
        wait_until("all values", WITHIN, has_all)?;
        let databases = replica.processes().into_iter().filter(|p| p.title.starts_with("redis-server"));
        let databases: Vec<_> = databases.collect();
        ensure!(!databases.is_empty());
        process::kill_all(&databases)?;
        wait_until("the kill", WITHIN, || Ok(!databases.iter().any(|p| process::Process::alive(p.pid))))?;
        wait_until("all values again", WITHIN, has_all)?;
        stop(&mut replica)
    });
    Ok(())
}

/// Runs a statement with the client of a preset, and returns the output.
fn statement(replica: &TestReplica<'_>, cluster: &Cluster, uri: &str, text: &str) -> Result<String> {
    let program = |name: &str| cluster.client_namespace().command(name.as_ref());
    if uri.starts_with("http") {
        return namespace::run(program("curl").args([
            "-sS",
            "--noproxy",
            "*",
            "--fail-with-body",
            uri,
            "-d",
            text,
        ]));
    }
    let Some(rest) = uri.strip_prefix("firebird://app:") else { return replica.query_at(uri, text) };
    let (password, place) = rest.split_once('@').context("no password")?;
    let database = place.replace("/app", "").replace(':', "/") + ":app";
    let script =
        format!("echo '{text}; commit;' | isql-fb -q -bail -user app -password {password} {database}");
    namespace::run(program("sh").args(["-c", &script]))
}

/// The replica of a preset shows new rows, and refuses each write, also in these other forms. MariaDB's
/// superuser runs `setup` on the cluster.
fn follows(preset: &'static str, setup: Option<&str>, writes: &[&str]) -> Result<()> {
    let _lock = lock_machine()?;
    let store = TestStore::create("v-preset")?;
    let cluster = Cluster::up("v-preset", &store.options(Options::local()).volume(preset))?;
    let mut replica = new_replica(&cluster, &store)?;
    let writer = cluster.writer_at(&["n1"])?;
    statement(&replica, &cluster, &writer, "create table t (v int)")?;
    if let Some(setup) = setup {
        namespace::run(
            cluster.command().args(["sql", "--dir"]).arg(cluster.dir()).args(["--", "-e", setup]),
        )?;
    }
    wait_restorable(&cluster)?;
    replica.start()?;
    for sum in ["7001", "14002", "21003"] {
        statement(&replica, &cluster, &writer, "insert into t values (7001)")?;
        wait_for("the new row", WITHIN, || {
            let found = statement(&replica, &cluster, &replica.uri, "select sum(v) from t")?;
            ensure!(found.contains(sum), "the replica has {found}");
            Ok(Some(()))
        })?;
        for write in writes.iter().chain(&["insert into t values (10)"]) {
            let written = statement(&replica, &cluster, &replica.uri, write);
            println!("{write}: {written:?}");
            ensure!(written.is_err(), "the replica has acknowledged: {write}");
        }
    }
    stop(&mut replica)
}

#[test]
fn no_session_of_postgres_can_ask_for_writes() -> Result<()> {
    follows("postgres", None, &["begin read write; insert into t values (10); commit"])
}

#[test]
fn a_database_without_a_read_only_mode_gets_no_replica() -> Result<()> {
    let _lock = lock_machine()?;
    let store = TestStore::create("v-own")?;
    let cluster = Cluster::up("v-own", &store.options(Options::local()).volume("redis"))?;
    let mut replica = new_replica(&cluster, &store)?;
    let own = ["--set=database.command=redis-server", "--set=database.args=['{run}/redis.conf']"];
    replica.arguments.extend(own.map(str::to_owned));
    wait_restorable(&cluster)?;
    replica.start()?;
    ensure!(replica.wait_ended()?.code() == Some(2));
    ensure!(replica.log().contains("database.replica_args") && replica.copies() == 0);
    Ok(())
}

#[test]
fn preset_mariadb() -> Result<()> {
    // The server ignores the account with a host name. The procedure runs with all privileges.
    let setup = "create user a@host; create procedure app.p() insert into app.t values (10)";
    follows("mariadb", Some(setup), &["call p()"])
}

#[test]
fn preset_sqlite() -> Result<()> {
    follows("sqlite", None, &["pragma query_only = off"])
}

#[test]
fn preset_firebird() -> Result<()> {
    follows("firebird", None, &["create table u (v int)"])
}

/// Needs the programs of `scripts/install.sh presets`.
#[test]
fn preset_mongodb() -> Result<()> {
    let _lock = lock_machine()?;
    let store = TestStore::create("v-mongodb")?;
    let options = Options::local().volume("mongodb").set("database.user='nobody'");
    let options = options.set("database.path=['/var/cache/trine-presets/bin']");
    let cluster = Cluster::up("v-mongodb", &store.options(options.clone()))?;
    let mut replica = new_replica(&cluster, &store)?;
    replica.arguments.extend(options.set.iter().map(|setting| format!("--set={setting}")));
    let call = |uri: &str, method: &str| {
        let python = "/var/cache/trine-presets/python/bin/python";
        let script = format!("import pymongo; print(pymongo.MongoClient('{uri}').app.t.{method})");
        namespace::run(cluster.client_namespace().command(python.as_ref()).args(["-c", &script]))
    };
    call(&cluster.writer_at(&["n1"])?, "insert_one({'v': 7001})")?;
    wait_restorable(&cluster)?;
    replica.start()?;
    replica.wait_state("serving")?;
    wait_until("the document", WITHIN, || Ok(call(&replica.uri, "find_one()")?.contains("7001")))?;
    for write in ["insert_one({})", "create_index('v', unique=True)"] {
        ensure!(call(&replica.uri, write).is_err(), "the replica has acknowledged: {write}");
    }
    stop(&mut replica)
}

#[test]
fn preset_redis_in_a_container() -> Result<()> {
    let docker = Docker::ready()?;
    let _lock = lock_machine()?;
    let store = TestStore::create("v-box")?;
    let options = Options::local().volume("redis").set("database.user=\"999:999\"");
    let options = options.in_container(docker.clone(), docker::REDIS, "{run}/redis.sock");
    let cluster = Cluster::up("v-box", &store.options(options.clone()))?;
    let mut replica = new_replica(&cluster, &store)?;
    replica.arguments.extend(options.set.iter().map(|setting| format!("--set={setting}")));
    let push = |uri: &str| Session::open(&cluster, uri)?.request(&["RPUSH", "ledger", "0"]);
    let mut reader = Reader { cluster: &cluster, uri: replica.uri.clone(), seen: 0 };
    wait_restorable(&cluster)?;
    replica.start()?;

    // The second round begins after a kill, which leaves two containers behind.
    for is_killed in [true, false] {
        replica.wait_state("serving")?;
        reader.catch_up()?;
        let mut old = Session::open(&cluster, &replica.uri)?;
        let length = old.length()?;
        push(&cluster.writers()?)?;
        reader.catch_up()?;
        ensure!(old.length()? == length && docker.containers_below(&replica.dir)?.len() == 2);
        ensure!(push(&replica.uri).is_err_and(|error| error.to_string().starts_with("NOREPLICAS")));
        if is_killed {
            replica.end(Signal::KILL)?;
            replica.start()?;
        }
    }
    stop(&mut replica)?;
    ensure!(docker.containers_below(&replica.dir)?.is_empty() && replica.copies() == 1);
    Ok(())
}
