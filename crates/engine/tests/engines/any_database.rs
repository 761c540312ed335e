//! Tests databases that are described in the configuration, on a plain directory: the presets whose programs
//! are installed, and shell scripts that behave as a test needs.

use std::fs::{self, Permissions};
use std::net::{IpAddr, Ipv4Addr};
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use tempfile::TempDir;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use trine_description::{
    CheckAnswer, DatabaseDescription, DatabaseSpec, DatabaseTable, Instance, Placeholders, preset,
};
use trine_engine_core::guard::GuardCommand;
use trine_engine_core::{EngineError, ProcessState};
use trine_platform::{BootClock, Clock};

use crate::wait::wait_stopped;

const PASSWORD: &str = "abcDEF123abcDEF123";

pub(crate) struct Node {
    pub(crate) dir: TempDir,
    pub(crate) spec: DatabaseSpec,
}

pub(crate) fn guard_command() -> GuardCommand {
    GuardCommand { program: env!("CARGO_BIN_EXE_guard_for_tests").into(), args: Vec::new() }
}

fn placeholders(dir: &Path) -> Placeholders {
    let port = crate::machine::free_port();
    fs::create_dir_all(dir.join("run")).unwrap();
    fs::create_dir_all(dir.join("log")).unwrap();
    Placeholders::new(dir, IpAddr::V4(Ipv4Addr::LOCALHOST), port, PASSWORD)
}

/// Resolves a table on top of a preset.
fn node(base: Option<&str>, table: &str) -> Node {
    let dir = tempfile::Builder::new().prefix("trine-any").tempdir_in(crate::machine::test_root()).unwrap();
    fs::set_permissions(dir.path(), Permissions::from_mode(0o755)).unwrap();
    let own = toml::from_str::<DatabaseTable>(table).unwrap().check().unwrap();
    let part = match base {
        Some(name) => own.with_defaults(preset(name).unwrap()),
        None => own,
    };
    let database: DatabaseDescription = part.complete().unwrap();
    match database.resolve(placeholders(dir.path())) {
        Ok(spec) => Node { dir, spec },
        Err(e) => panic!("{}", e.chain()),
    }
}

async fn bootstrap(spec: &DatabaseSpec) {
    spec.initialise().await.map_err(|e| panic!("{}", e.chain())).unwrap();
}

/// Runs a statement with the usual client of this database, as the clients' user. Returns the output.
fn run_statement(name: &str, spec: &DatabaseSpec, sql: &str) -> String {
    let port = spec.placeholders.port.to_string();
    let shell = |script: &str| {
        let mut c = Command::new("sh");
        c.args(["-c", script, "sh", &port, sql]).env("PW", PASSWORD);
        c.output().unwrap()
    };
    let output = shell(match name {
        "redis" => "export REDISCLI_AUTH=\"$PW\"; redis-cli -p $1 $2",
        "postgres" => "PGPASSWORD=\"$PW\" psql -XAtq -h 127.0.0.1 -p $1 -U app -d app -c \"$2\"",
        "mariadb" => "MYSQL_PWD=\"$PW\" mariadb -N -h 127.0.0.1 -P $1 -u app app -e \"$2\"",
        "firebird" => {
            "echo \"set heading off; $2; commit;\" | isql-fb -q -user app -password \"$PW\" 127.0.0.1/$1:app"
        }
        _ => {
            "python3 -c 'import sys, base64, urllib.request as u\n\
             r = u.Request(\"http://127.0.0.1:\" + sys.argv[1], sys.argv[2].encode())\n\
             r.add_header(\"Authorization\", \"Basic \" + base64.b64encode((\"app:\" + \
             sys.argv[3]).encode()).decode())\n\
             print(u.urlopen(r).read().decode())' \"$1\" \"$2\" \"$PW\""
        }
    });
    let said = String::from_utf8_lossy(&output.stdout).trim().to_owned();
    assert!(output.status.success(), "{name}: {sql}: {said} {}", String::from_utf8_lossy(&output.stderr));
    said
}

/// The statements that write a row, and the statement that reads it.
fn row_statements(name: &str) -> (&'static [&'static str], &'static str) {
    match name {
        "redis" => (&["SET a 42"], "GET a"),
        "firebird" => (&["create table t (a int)", "insert into t values (42)"], "select a from t"),
        _ => (&["create table t (a int primary key)", "insert into t values (42)"], "select a from t"),
    }
}

/// Tests a database from its initial data to a restart after a kill.
async fn check_lifecycle(name: &str) {
    let node = node(Some(name), "");
    let spec = &node.spec;
    bootstrap(spec).await;
    let instance = Instance::new(spec.clone(), guard_command());
    let began = BootClock.now();
    instance.start().await.map_err(|e| panic!("{}", e.chain())).unwrap();
    eprintln!("{name} is ready after {:?}", BootClock.now().since(began));
    assert_eq!(*instance.process().borrow(), ProcessState::Running);
    spec.run_check(&spec.health.check).await.unwrap();
    assert!(instance.connect().await.is_ok());
    let (writes, read) = row_statements(name);
    writes.iter().for_each(|sql| drop(run_statement(name, spec, sql)));
    // The password must not be on a command line, where every user can read it.
    let (guard_pid, database) = instance.pids().unwrap();
    for pid in [guard_pid, database] {
        let line = fs::read(format!("/proc/{pid}/cmdline")).unwrap();
        assert!(
            !String::from_utf8_lossy(&line).contains(PASSWORD),
            "{name}: {}",
            String::from_utf8_lossy(&line)
        );
    }
    assert_eq!(fs::metadata(&spec.placeholders.run).unwrap().mode() & 0o077, 0);

    // The agent is restarted.
    let again = Instance::new(spec.clone(), guard_command());
    assert!(again.attach().await.unwrap());
    again.start().await.unwrap();
    assert_eq!(again.pids(), Some((guard_pid, database)));

    match again.stop().await {
        // Firebird's exit code is 2 if a client was connected.
        Ok(()) => {
            assert!(matches!(again.last_exit().and_then(|e| e.code), Some(0 | 2)), "{:?}", again.last_exit())
        }
        Err(e) if name == "firebird" => {
            eprintln!("{e}");
            again.kill();
        }
        Err(e) => panic!("{e}"),
    }
    wait_stopped(&instance).await;
    instance.start().await.unwrap();
    instance.kill();
    wait_stopped(&instance).await;
    instance.start().await.map_err(|e| panic!("after a kill: {}", e.chain())).unwrap();
    assert!(run_statement(name, spec, read).contains("42"), "a row is lost");
    instance.extend_deadline(BootClock.now());
    wait_stopped(&instance).await;
    assert!(!Instance::new(spec.clone(), guard_command()).attach().await.unwrap());
    drop(node.dir);
}

/// `postgres --single` ends with exit code 0 even if statements fail.
#[tokio::test]
async fn first_statements_that_fail_are_an_error() {
    let node = node(Some("postgres"), "files = { 'init.sql' = \"\"\"create role app logout;\n\n\"\"\" }");
    let e = node.spec.initialise().await.unwrap_err().to_string();
    assert!(e.contains("syntax error") || e.contains("unrecognized role option"), "{e}");
    assert_eq!(fs::read_dir(&node.spec.placeholders.data).unwrap().count(), 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn redis() {
    check_lifecycle("redis").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn postgres() {
    check_lifecycle("postgres").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn mariadb() {
    check_lifecycle("mariadb").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn sqlite() {
    check_lifecycle("sqlite").await;
}

#[tokio::test]
async fn redis_keeps_what_it_acknowledged_and_wants_its_password() {
    let node = node(Some("redis"), "");
    bootstrap(&node.spec).await;
    let instance = Instance::new(node.spec.clone(), guard_command());
    let say = async |text: String| {
        let mut to = instance.connect().await.unwrap();
        to.write_all(text.as_bytes()).await.unwrap();
        let mut said = String::new();
        to.read_to_string(&mut said).await.unwrap();
        said
    };
    instance.start().await.unwrap();
    assert!(say("SET a 1\r\nQUIT\r\n".into()).await.contains("NOAUTH"));
    assert_eq!(say(format!("AUTH {PASSWORD}\r\nSET a 1\r\nQUIT\r\n")).await, "+OK\r\n+OK\r\n+OK\r\n");
    // The next start would undo them.
    for save in ["CONFIG REWRITE", "ACL SAVE"] {
        let said = say(format!("AUTH {PASSWORD}\r\n{save}\r\nQUIT\r\n")).await;
        assert!(said.contains("-ERR"), "{save}: {said}");
    }
    instance.kill();
    wait_stopped(&instance).await;
    instance.start().await.unwrap();
    assert_eq!(say(format!("AUTH {PASSWORD}\r\nGET a\r\nQUIT\r\n")).await, "+OK\r\n$1\r\n1\r\n+OK\r\n");
    instance.stop().await.unwrap();
}

/// Repeats the health check until the answer contains this text, or until the answer is the expected one. No
/// check may fail, because a failed check would end a primary.
async fn wait_answer(spec: &DatabaseSpec, with: Option<&str>) {
    let asked = async {
        loop {
            match (spec.run_check(&spec.health.check).await.unwrap(), with) {
                (CheckAnswer::Alive(said), Some(with)) if said.contains(with) => return,
                (CheckAnswer::Expected, None) => return,
                _ => tokio::time::sleep(Duration::from_millis(10)).await,
            }
        }
    };
    tokio::time::timeout(Duration::from_secs(30), asked)
        .await
        .unwrap_or_else(|_| panic!("never answered {with:?}"));
}

/// Clients can use up all connections without knowing a password. The database must still count as alive.
#[tokio::test]
async fn a_database_that_is_full_or_busy_lives() {
    let redis = "args = ['{run}/redis.conf', '--maxclients', '8', '--lua-time-limit', '100']";
    let mariadb = "args = ['--defaults-file={run}/my.cnf', '--max-connections=10']";
    for (name, args, full) in
        [("redis", redis, "max number of clients"), ("mariadb", mariadb, "Too many connections")]
    {
        let node = node(Some(name), args);
        bootstrap(&node.spec).await;
        let instance = Instance::new(node.spec.clone(), guard_command());
        instance.start().await.map_err(|e| panic!("{}", e.chain())).unwrap();
        let mut held = Vec::new();
        for _ in 0..40 {
            held.push(instance.connect().await.unwrap());
        }
        wait_answer(&node.spec, Some(full)).await;
        drop(held);
        wait_answer(&node.spec, None).await;
        if name == "redis" {
            let mut busy = instance.connect().await.unwrap();
            let script = format!("AUTH {PASSWORD}\r\nEVAL \"while true do end\" 0\r\n");
            busy.write_all(script.as_bytes()).await.unwrap();
            wait_answer(&node.spec, Some("BUSY")).await;
        }
        instance.kill();
        wait_stopped(&instance).await;
    }
}

/// The user that runs the programs of the tests.
fn user() -> &'static str {
    if rustix::process::geteuid().is_root() { "user = \"nobody\"" } else { "" }
}

pub(crate) fn shell(script: &str, rest: &str) -> Node {
    let table =
        format!("command = \"sh\"\nargs = ['-c', '''{script}''', 'sh', '{{run}}']\n{}\n{rest}", user());
    let node = node(None, &table);
    fs::create_dir(&node.spec.placeholders.data).unwrap();
    node
}

#[tokio::test]
async fn a_command_that_ends_at_once_is_an_error_with_its_last_words() {
    let node = shell("echo no room >&2; exit 3", "");
    for _ in 0..5 {
        let e = Instance::new(node.spec.clone(), guard_command()).start().await.unwrap_err().to_string();
        // The exit code is lost if the program ended before the agent could ask for it.
        assert!(e.contains("did not start: it ended"), "{e}");
        assert!(e.contains("no room"), "{e}");
    }
}

#[tokio::test]
async fn one_that_is_never_ready_is_an_error_after_its_time() {
    let node = shell(
        "sleep 60",
        "ready = { command = ['sh', '-c', 'echo still loading; exit 1'], within_ms = 300 }",
    );
    let instance = Instance::new(node.spec.clone(), guard_command());
    let e = instance.start().await.unwrap_err().to_string();
    assert!(e.contains("300ms") && e.contains("still loading"), "{e}");
    instance.kill();
    wait_stopped(&instance).await;
}

#[tokio::test]
async fn one_that_hangs_is_noticed_after_so_many_failures() {
    let checks = "ready = { command = ['true'] }\n\
                  health = { command = ['sh', '-c', 'echo x >> \"$1/asked\"; exec sleep 9', 'sh', '{run}'], \
                  deadline_ms = 50, every_ms = 10, failures = 4 }";
    let node = shell("sleep 60", checks);
    let instance = Instance::new(node.spec.clone(), guard_command());
    instance.start().await.unwrap();
    let e = instance.wait_hung().await.to_string();
    assert!(e.contains("50ms"), "{e}");
    assert_eq!(fs::read_to_string(node.spec.placeholders.run.join("asked")).unwrap(), "x\n".repeat(4));
    instance.kill();
    wait_stopped(&instance).await;
}

/// A service manager may protect the agent from the kernel's out-of-memory killer. The database must not
/// inherit that protection, because the database uses the memory.
#[tokio::test]
async fn the_database_has_an_oom_score_of_its_own() {
    check_oom_scores(&[("300", "0"), ("1000", "1000")]).await;
}

mod by_hand {
    use super::*;

    #[tokio::test]
    #[ignore = "needs CAP_SYS_RESOURCE, which even root lacks in most containers"]
    async fn the_database_of_a_protected_agent_is_not_protected() {
        check_oom_scores(&[("-900", "0")]).await;
    }
}

/// Each pair is the agent's score, and the score that the database must have.
async fn check_oom_scores(scores: &[(&str, &str)]) {
    let score =
        |pid: u32| fs::read_to_string(format!("/proc/{pid}/oom_score_adj")).unwrap().trim().to_owned();
    let node = shell("sleep 60", "ready = { command = ['true'] }");
    // The guard inherits the score from its parent: a shell that changes its own score.
    let script = "echo \"$0\" >/proc/self/oom_score_adj; exec \"$@\"";
    for &(of_agent, expected) in scores {
        let args = ["-ec", script, of_agent, env!("CARGO_BIN_EXE_guard_for_tests")].map(Into::into).to_vec();
        let instance = Instance::new(node.spec.clone(), GuardCommand { program: "sh".into(), args });
        instance.start().await.unwrap();
        let (guard, database) = instance.pids().unwrap();
        assert_eq!(score(database), expected, "the agent's is {of_agent}");
        assert!(["-1000", of_agent].contains(&score(guard).as_str()), "{}", score(guard));
        instance.kill();
        wait_stopped(&instance).await;
    }
}

#[tokio::test]
async fn a_stop_has_patience_and_an_end() {
    let rest = "ready = { command = ['sh', '-c', 'test -e \"$1/up\"', 'sh', '{run}'] }\n\
        stop_signal = 'USR1'\nstop_patience_ms = 200";
    let node = shell("trap : USR1; : > \"$1/up\"; while :; do sleep 0.02; done", rest);
    let instance = Instance::new(node.spec.clone(), guard_command());
    instance.start().await.unwrap();
    let e = instance.stop().await.unwrap_err().to_string();
    assert!(e.contains("200ms"), "{e}");
    instance.kill();
    wait_stopped(&instance).await;

    let node = shell("trap 'exit 0' USR1; : > \"$1/up\"; while :; do sleep 0.02; done", rest);
    let instance = Instance::new(node.spec.clone(), guard_command());
    instance.start().await.unwrap();
    instance.stop().await.unwrap();
    assert_eq!(instance.last_exit().and_then(|e| e.code), Some(0));
}

#[tokio::test]
async fn what_has_lost_its_guard_is_found_where_it_works() {
    let node = shell("sleep 61 & sleep 61", "ready = { command = ['true'] }");
    let instance = Instance::new(node.spec.clone(), guard_command());
    instance.start().await.unwrap();
    let (guard_pid, first) = instance.pids().unwrap();
    let children = || {
        let pids = fs::read_to_string(format!("/proc/{first}/task/{first}/children")).unwrap();
        pids.split_ascii_whitespace().map(|p| PathBuf::from(format!("/proc/{p}/exe"))).collect::<Vec<_>>()
    };
    // The database counts as ready before the shell has started both children.
    let mut below = children();
    while below.len() < 2 {
        tokio::task::yield_now().await;
        below = children();
    }
    let send = |pid: u32, signal| {
        let pid = rustix::process::Pid::from_raw(i32::try_from(pid).unwrap()).unwrap();
        rustix::process::kill_process(pid, signal).unwrap();
    };
    // A new agent does not know this guard. The guard and the first process are killed before the agent looks
    // for them. The guard is stopped first, because the end of either ends the other.
    send(guard_pid, rustix::process::Signal::STOP);
    send(first, rustix::process::Signal::KILL);
    send(guard_pid, rustix::process::Signal::KILL);
    let another = Instance::new(node.spec.clone(), guard_command());
    assert!(!another.attach().await.unwrap());
    assert!(below.iter().all(|p| fs::read_link(p).is_err()), "{below:?}");
}

#[tokio::test]
async fn a_first_data_that_fails_leaves_nothing() {
    let init = "init = [['sh', '-c', 'mkdir \"$1/a\"; echo b > \"$1/a/b\"', 'sh', '{data}'], \
                ['sh', '-c', 'echo x > \"$1/x\"; echo that went wrong >&2; exit 7', 'sh', '{data}']]";
    let node = shell("sleep 60", init);
    let e = node.spec.initialise().await.unwrap_err().to_string();
    assert!(e.contains("that went wrong") && e.contains('7'), "{e}");
    assert_eq!(fs::read_dir(&node.spec.placeholders.data).unwrap().count(), 0);

    let node = shell(
        "sleep 60",
        "init = [['sh', '-c', ': > \"$1/x\"; sleep 9', 'sh', '{data}']]\ninit_deadline_ms = 1000",
    );
    let e = node.spec.initialise().await.unwrap_err().to_string();
    assert!(e.contains("did not end within 1s"), "{e}");
    assert_eq!(fs::read_dir(&node.spec.placeholders.data).unwrap().count(), 0);

    fs::write(node.spec.placeholders.data.join("theirs"), "").unwrap();
    assert!(matches!(node.spec.initialise().await, Err(EngineError::IncompleteCopy { .. })));
    assert!(node.spec.placeholders.data.join("theirs").exists(), "what was there was removed");
}

#[tokio::test]
async fn what_must_not_outlive_a_process_is_removed_before_each_start() {
    let node = shell(
        "sleep 60",
        "ready = { command = ['true'] }\nremove = ['db.pid']\nfiles = { 'x.conf' = 'p={port}' }",
    );
    fs::write(node.spec.placeholders.data.join("db.pid"), "1").unwrap();
    fs::write(node.spec.placeholders.data.join("db"), "1").unwrap();
    fs::create_dir_all(&node.spec.placeholders.run).unwrap();
    fs::write(node.spec.placeholders.run.join("old.sock"), "1").unwrap();
    let instance = Instance::new(node.spec.clone(), guard_command());
    instance.start().await.unwrap();
    let names = |dir: &Path| fs::read_dir(dir).unwrap().map(|e| e.unwrap().file_name()).collect::<Vec<_>>();
    assert_eq!(names(&node.spec.placeholders.data), ["db"]);
    let mut made_anew = names(&node.spec.placeholders.run);
    made_anew.sort();
    assert_eq!(made_anew, ["tmp", "x.conf"]);
    let text = fs::read_to_string(node.spec.placeholders.run.join("x.conf")).unwrap();
    assert_eq!(text, format!("p={}", node.spec.placeholders.port));
    instance.kill();
    wait_stopped(&instance).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn firebird() {
    check_lifecycle("firebird").await;
}
