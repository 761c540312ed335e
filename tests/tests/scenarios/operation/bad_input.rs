//! Wrong input from people, disks and strangers. The answer must be a clear error with the right exit code,
//! and nothing may be overwritten.

use std::collections::BTreeMap;
use std::fs;
use std::io::{Read as _, Write as _};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::process::Output;
use std::time::Duration;

use anyhow::{Result, bail, ensure};
use trine_tests::machine_lock::lock_machine;
use trine_tests::scenario::wait_event;
use trine_tests::{Cluster, DiskKind, Options, Scenario, checks, namespace, postgres, scenario, wait_until};

const SOON: Duration = Duration::from_secs(30);
const FAILED: i32 = 1;
const WRONG_USE: i32 = 2;

/// Returns every file below a directory, with its size and the time of its last change. "Nothing overwritten"
/// means that this list stays the same.
fn contents(dir: &Path) -> BTreeMap<PathBuf, (u64, i64, i64)> {
    let mut found = BTreeMap::new();
    let mut todo = vec![dir.to_owned()];
    while let Some(dir) = todo.pop() {
        for path in fs::read_dir(dir).into_iter().flatten().flatten().map(|e| e.path()) {
            let m = fs::symlink_metadata(&path).unwrap();
            if m.is_dir() {
                todo.push(path);
            } else {
                found.insert(path, (m.size(), m.mtime(), m.mtime_nsec()));
            }
        }
    }
    found
}

/// Checks that a command ended with this code, and that its message contains all of these words.
fn refused(output: &Output, code: i32, words: &[&str]) -> Result<()> {
    let said = String::from_utf8_lossy(&output.stderr);
    ensure!(
        output.status.code() == Some(code),
        "ended with {} instead of {code}, and said: {said}",
        output.status
    );
    for word in words {
        ensure!(said.contains(word), "the message does not contain {word:?}: {said}");
    }
    ensure!(!said.contains("panicked"), "it panicked: {said}");
    Ok(())
}

/// Creates the files of a new cluster, and starts nothing.
fn files_only(name: &str) -> Result<Cluster> {
    let options = Options::network();
    let cluster = Cluster::create(name, &options)?;
    cluster.init(&options)?;
    Ok(cluster)
}

#[test]
fn wrong_configuration_is_refused_by_name() -> Result<()> {
    let _lock = lock_machine()?;
    let cluster = files_only("config")?;
    let path = cluster.config("n1");
    let good = fs::read_to_string(&path)?;
    let file = path.to_string_lossy().into_owned();
    let with = |extra: &str| format!("{good}\n{extra}\n");
    let twice = good.replacen("\"n2\"", "\"n3\"", 1);
    let cases: &[(String, &[&str])] = &[
        (format!("colour = \"red\"\n{good}"), &["colour"]),
        (with("[timing]\nleese_ms = 5"), &["leese_ms"]),
        (with("[sync]\nacks = \"two\""), &["acks"]),
        (with("[sync]\nacks = 3"), &["acks"]),
        (with("[sync]\ndurability = \"maybe\""), &["durability", "strict", "available"]),
        (with("[timing]\nlease_ms = 1"), &["lease_ms"]),
        (with("[ports]\nwriter = 70000"), &["writer"]),
        (with("[ports]\nwriter = 6433"), &["6433"]),
        (twice, &["n3", "twice"]),
        (good.replace("node = \"n1\"", "node = \"n7\""), &["n7"]),
        (good.replace("10.77.0.2", "10.77.0.300"), &["10.77.0.300"]),
        (good.replace("\"postgres\"", "\"oracle\""), &["oracle", "postgres"]),
        ("= not toml".to_owned(), &[]),
        (String::new(), &[]),
    ];
    for (text, words) in cases {
        ensure!(*text != good, "a case that changes nothing: {words:?}");
        fs::write(&path, text)?;
        let before = contents(cluster.dir());
        let output = cluster.run_agent("n1")?;
        refused(&output, WRONG_USE, &[&[file.as_str()], *words].concat())?;
        ensure!(contents(cluster.dir()) == before, "a refused configuration changed something: {words:?}");
    }
    fs::remove_file(&path)?;
    refused(&cluster.run_agent("n1")?, WRONG_USE, &[&file])
}

#[test]
fn settings_that_replication_needs_are_refused_with_the_reason() -> Result<()> {
    let _lock = lock_machine()?;
    let cluster = files_only("parameters")?;
    let path = cluster.config("n1");
    let good = fs::read_to_string(&path)?;
    for name in ["synchronous_standby_names", "port", "wal_level", "primary_conninfo", "fsync", "hba_file"] {
        fs::write(&path, format!("{good}\n[engine.parameters]\n{name} = \"off\"\n"))?;
        let before = contents(cluster.dir());
        let output = cluster.run_agent("n1")?;
        refused(&output, WRONG_USE, &[name])?;
        ensure!(contents(cluster.dir()) == before, "a refused setting changed something: {name}");
    }
    Ok(())
}

#[test]
fn a_setting_that_postgresql_refuses_ends_the_wait_and_can_be_taken_back() -> Result<()> {
    let _lock = lock_machine()?;
    let cluster = Cluster::create("refused-setting", &Options::local())?;
    let up = |more: &[&str]| -> Result<Output> {
        Ok(cluster.command().args(["local", "up", "--dir"]).arg(cluster.dir()).args(more).output()?)
    };
    // This setting is refused before there are any data, and nothing is created.
    refused(&up(&["--set", "engine.parameters.shared_bufers=1GB"])?, WRONG_USE, &["shared_bufers"])?;
    ensure!(!cluster.dir().join("cluster.json").exists(), "a cluster was made with a setting that is none");
    // PostgreSQL refuses this setting only when the database starts.
    let name = "engine.parameters.session_preload_libraries";
    let words = ["could not access file", &format!("--unset {name}")];
    refused(&up(&["--set", &format!("{name}=not_there")])?, WRONG_USE, &words)?;
    let output = up(&["--unset", name])?;
    ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let output = cluster.command().args(["local", "down", "--dir"]).arg(cluster.dir()).output()?;
    ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    Ok(())
}

#[test]
fn missing_binaries_are_named() -> Result<()> {
    let _lock = lock_machine()?;
    let cluster = files_only("binaries")?;
    cluster.edit_config("n1", |c| {
        let engine = c.get_mut("engine").and_then(toml::Value::as_table_mut).expect("[engine]");
        engine.insert("bin_dir".into(), "/nowhere/bin".into());
    })?;
    let before = contents(cluster.dir());
    let output = cluster.run_agent("n1")?;
    let code = output.status.code().unwrap_or_default();
    ensure!(code == FAILED || code == WRONG_USE, "ended with {}", output.status);
    refused(&output, code, &["/nowhere/bin"])?;
    ensure!(contents(cluster.dir()) == before, "an agent without a database changed something");
    Ok(())
}

#[test]
fn wrong_use_of_the_command_line() -> Result<()> {
    let _lock = lock_machine()?;
    let cluster = Cluster::create("usage", &Options::local())?;
    let run = |arguments: &[&str]| -> Result<Output> { Ok(cluster.command().args(arguments).output()?) };
    let dir = cluster.dir().to_string_lossy().into_owned();
    refused(&run(&["local", "up"])?, WRONG_USE, &["--dir"])?;
    refused(&run(&["no-such-command"])?, WRONG_USE, &["no-such-command"])?;
    refused(&run(&["local", "up", "--dir", &dir, "--set", "nonsense"])?, WRONG_USE, &["nonsense"])?;
    refused(&run(&["local", "up", "--dir", &dir, "--set", "timing.leese_ms=5"])?, WRONG_USE, &["leese_ms"])?;
    refused(&run(&["local", "up", "--dir", &dir, "--engine", "oracle"])?, WRONG_USE, &["oracle"])?;
    refused(&run(&["switchover", "--dir", &dir, "--to", "N 1"])?, WRONG_USE, &["N 1"])?;
    let output = run(&["status", "--dir", &dir])?;
    ensure!(!output.status.success(), "a status of nothing");
    fs::write(cluster.dir().join("thesis.txt"), "the only copy")?;
    refused(&run(&["local", "up", "--dir", &dir])?, WRONG_USE, &[&dir, "thesis.txt"])?;
    ensure!(fs::read_to_string(cluster.dir().join("thesis.txt"))? == "the only copy", "it was overwritten");
    ensure!(
        contents(cluster.dir()).len() == 1,
        "something was added to a directory that holds something else"
    );
    Ok(())
}

#[test]
fn ports_in_use_are_named_and_nothing_is_left_running() -> Result<()> {
    let _lock = lock_machine()?;
    let cluster = Cluster::create("ports", &Options::local())?;
    for port in ["127.0.0.2:6432", "127.0.0.3:6401", "127.0.0.1:6500", "127.0.0.2:6453"] {
        let network = cluster.client_namespace();
        let taken = network.enter(move || Ok(TcpListener::bind(port)?))?;
        let output = cluster.command().args(["local", "up", "--dir"]).arg(cluster.dir()).output()?;
        let number = port.rsplit(':').next().expect("a port");
        refused(&output, FAILED, &[number])?;
        wait_until("nothing to be left running", SOON, || {
            Ok(network.processes().iter().all(|p| p.state == 'Z'))
        })?;
        drop(taken);
    }
    Ok(())
}

/// Stops n3, changes its files, starts it again, and waits until the cluster reports what is wrong with n3.
fn n3_is_refused(s: &Scenario, spoil: impl FnOnce(&Path) -> Result<()>, words: &[&str]) -> Result<()> {
    let writer = s.writer()?;
    let status = s.cluster.wait_healthy()?;
    let lead = status.primary.clone().unwrap_or_default();
    if lead == "n3" {
        s.cluster.trine_ok(&["switchover"])?;
        s.cluster.wait_healthy()?;
    }
    s.cluster.kill_node("n3")?;
    let data = s.cluster.node("n3").data();
    let aside = s.cluster.dir().join("aside");
    fs::rename(&data, &aside)?;
    spoil(&data)?;
    let before = contents(&data);
    // Either the agent does not start, or the agent reports the problem while it runs.
    match s.cluster.start_node("n3") {
        Ok(()) => {
            let seen = s.cluster.wait_status(&format!("n3 to be refused with {words:?}"), SOON, |s| {
                s.node("n3")
                    .is_some_and(|n| n.problem.as_ref().is_some_and(|p| words.iter().all(|w| p.contains(w))))
            })?;
            println!("n3: {:?}", seen.node("n3").map(|n| (&n.state, &n.problem)));
        }
        Err(e) => {
            let said = format!("{e:#}");
            ensure!(words.iter().all(|w| said.contains(w)), "the message does not contain {words:?}: {said}");
        }
    }
    writer.wait_acked(20)?;
    ensure!(contents(&data) == before, "a data directory that is not the node's own was changed");
    // A person puts the right directory back.
    s.cluster.kill_node("n3")?;
    fs::remove_dir_all(&data)?;
    fs::rename(&aside, &data)?;
    s.cluster.start_node("n3")
}

/// Creates the data directory of another cluster.
fn other_cluster(data: &Path) -> Result<()> {
    fs::create_dir(data)?;
    postgres::chown_to_postgres(data)?;
    namespace::run(postgres::program("initdb")?.args(["-U", "trine", "-A", "trust", "-N", "-D"]).arg(data))
        .map(drop)
}

#[test]
fn data_of_another_cluster_is_left_alone() {
    scenario("other-cluster", &Options::local(), |s| n3_is_refused(s, other_cluster, &["data of cluster"]));
}

#[test]
fn data_of_a_newer_major_version_is_left_alone() {
    scenario("newer-version", &Options::local(), |s| {
        n3_is_refused(
            s,
            |data| {
                other_cluster(data)?;
                // One such file alone would be damage.
                fs::write(data.join("base/1/PG_VERSION"), "99\n")?;
                Ok(fs::write(data.join("PG_VERSION"), "99\n")?)
            },
            &["99"],
        )
    });
}

/// The disk is full at several steps of the first copy. The cluster reports this each time, nothing breaks,
/// and the copy continues by itself when there is room.
#[test]
fn full_disk_while_cloning() {
    let options = Options { disks: vec![("n3", DiskKind::Small(1024))], ..Options::network() };
    scenario("full-disk", &options, |s| {
        let writer = s.writer()?;
        if s.cluster.primary()? == "n3" {
            s.cluster.trine_ok(&["switchover"])?;
            s.cluster.wait_healthy()?;
        }
        s.cluster.kill_node("n3")?;
        let dir = &s.cluster.node("n3").dir;
        fs::remove_dir_all(dir.join("data"))?;
        let kept: u64 = contents(dir).values().map(|c| c.0).sum::<u64>() / (1 << 20);
        let kept = u32::try_from(kept)?;
        s.cluster.disk().resize(kept + 4)?;
        // If consensus writes in the moment in which no block is free, the agent ends. Its service starts it.
        let is_gone = || s.cluster.agent("n3").is_err();
        let service = || if is_gone() { s.cluster.start_node("n3") } else { Ok(()) };
        let is_reported = |s: &trine_tests::status::StatusOutput| {
            let problem = s.node("n3").and_then(|n| n.problem.clone()).unwrap_or_default().to_lowercase();
            problem.contains("full") || problem.contains("no space")
        };
        let mut reports = 0;
        for more in [4, 16, 32] {
            s.cluster.disk().resize(kept + more)?;
            service()?;
            let told = s
                .cluster
                .wait_status("the full disk to be reported", SOON, |s| is_reported(s) || is_gone())?;
            reports += u32::from(is_reported(&told));
            ensure!(told.primary.is_some(), "a full disk on a standby cost the primary");
            writer.wait_acked(20)?;
        }
        ensure!(reports > 0, "the full disk was never reported");
        s.cluster.disk().resize(2048)?;
        s.cluster.wait_status("the end of the clone", 4 * SOON, |s| s.is_healthy() || is_gone())?;
        service()
    });
}

#[test]
fn each_corrupt_state_file_heals_and_damaged_logs_are_kept() {
    scenario("corrupt-state", &Options::network(), |s| {
        let writer = s.writer()?;
        if s.cluster.primary()? == "n3" {
            s.cluster.trine_ok(&["switchover"])?;
            s.cluster.wait_healthy()?;
        }
        let state = s.cluster.node("n3").dir.join("state");
        wait_until("the floor", SOON, || Ok(state.join("floor.json").exists()))?;
        s.cluster.kill_node("n3")?;
        let is_event_file = |f: &PathBuf| f.extension().is_some_and(|e| e == "jsonl");
        let events: Vec<PathBuf> = contents(&state).into_keys().filter(is_event_file).collect();
        writer.wait_acked(20)?;
        // The history of events is on the other nodes, too: the agent keeps the damaged file, and starts.
        let [events] = events.as_slice() else { bail!("n3 has not one file of events: {events:?}") };
        let good = fs::read(events)?;
        let damaged = vec![0xA5; good.len()];
        fs::write(events, &damaged)?;
        s.cluster.start_node("n3")?;
        wait_until("n3 to have the events again", Duration::from_secs(20), || {
            Ok(fs::read(events).is_ok_and(|now| now.starts_with(&good)))
        })?;
        let name = events.file_name().expect("a name").to_string_lossy();
        ensure!(
            fs::read(events.with_file_name(format!("damaged-{name}")))? == damaged,
            "the damaged file is lost"
        );
        // Only the loss of the log costs the node its vote.
        let heals = |name: &str| {
            s.cluster.wait_healthy()?;
            s.cluster.kill_node("n3")?;
            let file = state.join(name);
            let damaged = vec![0xA5_u8; fs::read(&file)?.len()];
            fs::write(&file, &damaged)?;
            s.cluster.start_node("n3")?;
            wait_until(&format!("a new {name}"), SOON, || Ok(fs::read(&file)? != damaged))?;
            s.cluster.wait_healthy()?;
            writer.wait_acked(20).map(|()| damaged)
        };
        let vote = fs::read(state.join("consensus.json"))?;
        for name in ["consensus.json", "consensus.count", "promise.json", "proof.json", "floor.json"] {
            heals(name)?;
            ensure!(fs::read(state.join("consensus.json"))? == vote, "{name} has cost n3 its vote");
        }
        let damaged = heals("consensus.redb")?;
        wait_event(&s.cluster, &["n3 has set its damaged consensus log aside"], SOON)?;
        ensure!(fs::read(state.join("consensus.json"))? != vote, "n3 has its old vote");
        let is_kept = |file: &Path| {
            file.to_string_lossy().ends_with("-consensus.redb")
                && fs::read(file).is_ok_and(|now| now == damaged)
        };
        ensure!(
            fs::read_dir(&state)?.flatten().any(|entry| is_kept(&entry.path())),
            "the damaged log is lost"
        );
        checks::not_rebuilt(&s.cluster)
    });
}

#[test]
fn a_stranger_with_another_clusters_certificate_is_not_let_in() {
    scenario("stranger", &Options::network(), |s| {
        let writer = s.writer()?;
        if s.cluster.primary()? == "n3" {
            s.cluster.trine_ok(&["switchover"])?;
            s.cluster.wait_healthy()?;
        }
        let epoch = s.cluster.status()?.epoch;
        let other = s.cluster.dir().join("other");
        let mut c = s.cluster.command();
        c.args(["init", "--cluster", "test", "--out"]).arg(&other);
        for n in s.cluster.nodes() {
            c.arg("--node").arg(format!("{}={},zone={}", n.name, n.address, n.name));
        }
        namespace::run(&mut c)?;
        s.cluster.kill_node("n3")?;
        let tls = s.cluster.node("n3").dir.join("tls");
        let good: Vec<(PathBuf, Vec<u8>)> =
            contents(&tls).into_keys().map(|p| Ok((p.clone(), fs::read(&p)?))).collect::<Result<_>>()?;
        let put_back = || good.iter().try_for_each(|(p, text)| fs::write(p, text));

        // All files belong to another cluster. The agent compares them with the cluster_id in its
        // configuration, before it asks any other node.
        for (path, _) in &good {
            fs::copy(other.join("n3/tls").join(path.file_name().expect("a name")), path)?;
        }
        let output = s.cluster.run_agent("n3")?;
        ensure!(
            !output.status.success() && output.status.code() != Some(124),
            "it ran with another cluster's certificate"
        );

        // The certificate of another node is refused, too.
        put_back()?;
        for name in ["node.pem", "node.key"] {
            fs::copy(s.cluster.node("n2").dir.join("tls").join(name), tls.join(name))?;
        }
        let output = s.cluster.run_agent("n3")?;
        ensure!(!output.status.success() && output.status.code() != Some(124), "n3 ran as n2");
        refused(&output, output.status.code().unwrap_or_default(), &["n2"])?;

        put_back()?;
        writer.wait_acked(20)?;
        ensure!(s.cluster.status()?.epoch == epoch, "a stranger ended epoch {epoch}");
        s.cluster.start_node("n3")
    });
}

/// Returns inputs that begin like a known protocol, and random inputs from a fixed seed.
fn garbage() -> Vec<Vec<u8>> {
    let mut all: Vec<Vec<u8>> = vec![
        b"GET / HTTP/1.1\r\nHost: x\r\n\r\n".to_vec(),
        b"GET /../../etc/passwd HTTP/1.1\r\n".to_vec(),
        b"POST /v1/requests HTTP/1.1\r\nHost: x\r\nContent-Length: 99999999999\r\n\r\n{".to_vec(),
        b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n".to_vec(),
        // PostgreSQL: a startup packet of 2 GiB, one of 4 bytes, one without an end, and a cancel request for
        // no session.
        vec![0x7F, 0xFF, 0xFF, 0xFF, 0, 3, 0, 0],
        vec![0, 0, 0, 4],
        vec![0, 0, 0, 100, 0, 3, 0, 0, b'u', b's', b'e', b'r'],
        vec![0, 0, 0, 16, 0x04, 0xD2, 0x16, 0x2E, 0, 0, 0, 1, 0, 0, 0, 2],
        // An SSLRequest, followed by something that is not TLS.
        [&[0, 0, 0, 8, 0x04, 0xD2, 0x16, 0x2F], &b"no tls at all"[..]].concat(),
        // A TLS record of the greatest length, full of zeros.
        [&[0x16, 3, 1, 0xFF, 0xFF][..], &[0; 300]].concat(),
        Vec::new(),
    ];
    let mut x: u64 = 0x9E37_79B9_7F4A_7C15;
    for length in [1_usize, 7, 64, 1000, 20_000] {
        let random = std::iter::repeat_with(|| {
            x ^= x << 13;
            x ^= x >> 7;
            x ^= x << 17;
            x.to_le_bytes()[3]
        });
        all.push(random.take(length).collect());
    }
    all
}

#[test]
fn garbage_on_every_port() {
    scenario("garbage", &Options::local(), |s| {
        let writer = s.writer()?;
        let before = s.cluster.wait_healthy()?;
        let agents: Vec<u32> =
            s.cluster.nodes().iter().map(|n| s.cluster.agent(&n.name)).collect::<Result<_>>()?;
        let addresses: Vec<String> = s.cluster.nodes().iter().map(|n| n.address.clone()).collect();
        s.cluster.client_namespace().enter(move || {
            let mut open = Vec::new();
            for address in &addresses {
                for port in [6432, 6433, 6434, 6400, 6401, 6500, 8008] {
                    let at: SocketAddr = format!("{address}:{port}").parse()?;
                    for bytes in garbage() {
                        let mut stream = TcpStream::connect_timeout(&at, Duration::from_secs(5))?;
                        stream.set_read_timeout(Some(Duration::from_millis(20)))?;
                        // The server may close the connection before it has read everything.
                        let _ = stream.write_all(&bytes);
                        let _ = stream.read(&mut [0; 256]);
                        if bytes.len() % 2 == 0 {
                            // Some connections stay open with an incomplete message.
                            open.push(stream);
                        }
                    }
                }
            }
            Ok(())
        })?;
        writer.wait_acked(100)?;
        let after = s.cluster.wait_healthy()?;
        ensure!(after.epoch == before.epoch, "garbage ended epoch {}", before.epoch);
        for (node, pid) in s.cluster.nodes().iter().zip(agents) {
            ensure!(s.cluster.agent(&node.name)? == pid, "garbage ended the agent of {}", node.name);
        }
        Ok(())
    });
}

#[test]
fn changes_need_the_token() {
    scenario("token", &Options::network(), |s| {
        let before = s.cluster.wait_healthy()?;
        let url = format!("https://{}:6400", s.cluster.node("n1").address);
        let ca = s.cluster.dir().join("ca/ca.pem");
        for token in [None, Some("wrong-token-wrong-token")] {
            for what in ["switchover", "status"] {
                let mut c = s.cluster.command();
                c.args([what, "--api", &url, "--ca"]).arg(&ca).env_remove("TRINE_TOKEN");
                if let Some(token) = token {
                    c.env("TRINE_TOKEN", token);
                }
                let output = c.output()?;
                ensure!(!output.status.success(), "{what} without the token: {output:?}");
                let said = String::from_utf8_lossy(&output.stderr).to_lowercase();
                ensure!(said.contains("token"), "the message does not speak of the token: {said}");
            }
        }
        let now = s.cluster.status()?;
        ensure!(now.epoch == before.epoch, "a request without the token was carried out");
        s.writer()?.wait_acked(10)
    });
}
