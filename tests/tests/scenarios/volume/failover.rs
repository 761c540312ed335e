//! Faults of a database on a replicated volume. The database is Redis, unless a test names another.

use std::fs::{self, File};
use std::os::unix::fs::{FileExt as _, PermissionsExt as _};
use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use rustix::process::Signal;
use trine_tests::cluster::AddressKind;
use trine_tests::machine_lock::lock_machine;
use trine_tests::process::Process;
use trine_tests::volume::pushes::PushOptions;
use trine_tests::volume::{VolumeScenario, redis_scenario};
use trine_tests::{Cluster, Options, StatusOutput, chain, cluster, namespace, process, scenario, wait_until};

const SOON: Duration = Duration::from_secs(20);

#[test]
fn processes_are_killed() {
    redis_scenario(
        "v-killed",
        Options::local(),
        |s| chain!(s: node_lost_and_back, agent_killed, database_killed),
    );
}

fn database_killed(s: &VolumeScenario) -> Result<()> {
    let clients = s.clients()?;
    for _ in 0..2 {
        let status = s.cluster.wait_healthy()?;
        s.cluster.signal(s.database(&status)?, Signal::KILL)?;
        s.cluster.wait_new_primary(status.epoch)?;
        clients.wait_acked(50)?;
    }
    Ok(())
}

fn node_lost_and_back(s: &VolumeScenario) -> Result<()> {
    let clients = s.clients()?;
    let (primary, epoch) = s.primary()?;
    s.cluster.kill_node(&primary)?;
    let status = s.cluster.wait_new_primary(epoch)?;
    ensure!(status.primary.as_deref() != Some(&primary), "a killed node leads");
    clients.wait_acked(100)?;
    s.cluster.start_node(&primary)?;
    s.cluster.wait_healthy()?;
    not_rebuilt(s, &primary)
}

fn agent_killed(s: &VolumeScenario) -> Result<()> {
    let clients = s.clients()?;
    let status = s.cluster.wait_healthy()?;
    let (primary, database) = (status.primary.clone().unwrap_or_default(), s.database(&status)?);
    s.cluster.signal(s.cluster.agent(&primary)?, Signal::KILL)?;
    s.cluster.wait_new_primary(status.epoch)?;
    ensure!(
        !Process::alive(database),
        "a new primary leads, and the database that lost its agent still runs"
    );
    clients.wait_acked(50)?;
    ensure!(s.is_mounted(&primary)?, "nobody was there to unmount it");
    s.cluster.start_node(&primary)?;
    s.cluster.wait_healthy()?;
    ensure!(!s.is_mounted(&primary)?, "the dead mount of {primary} is still there");
    not_rebuilt(s, &primary)
}

#[test]
fn the_primary_moves_freezes_and_loses_power() {
    redis_scenario("v-moves", Options::local(), |s| {
        chain!(
            s: switchover_and_no_client_gets_an_error,
            agent_frozen_longer_than_its_lease,
            power_off
        )
    });
}

fn agent_frozen_longer_than_its_lease(s: &VolumeScenario) -> Result<()> {
    let clients = s.balanced_clients()?;
    let (primary, epoch) = s.primary()?;
    let (agent, database) = (s.cluster.agent(&primary)?, s.cluster.database(&primary)?);
    s.cluster.signal(agent, Signal::STOP)?;
    let status = s.cluster.wait_new_primary(epoch)?;
    ensure!(status.primary.as_deref() != Some(&primary), "a frozen agent leads");
    // The database must end, although it was most likely in a call that the frozen agent had to answer.
    wait_until("the end of its database", SOON, || Ok(!Process::alive(database)))?;
    clients.wait_acked(100)?;
    s.cluster.signal(agent, Signal::CONT)?;
    let status = s.cluster.wait_healthy()?;
    ensure!(status.primary.as_deref() != Some(&primary), "the thawed agent took the lead back");
    not_rebuilt(s, &primary)
}

#[test]
fn nodes_are_cut_off() {
    redis_scenario(
        "v-cut",
        Options::network(),
        |s| chain!(s: standby_cut_off_and_back, primary_cut_off_with_clients),
    );
}

/// The primary loses the other nodes, but keeps some clients. It goes on writing its log, and acknowledges
/// nothing of that. When the primary is back, these entries are undone, and a copy of them is kept.
fn primary_cut_off_with_clients(s: &VolumeScenario) -> Result<()> {
    let status = s.cluster.wait_healthy()?;
    let primary = status.primary.clone().context("a healthy cluster has a primary")?;
    let standbys = status.standbys();
    let others: Vec<&str> = standbys.iter().map(String::as_str).collect();
    let clients = s.balanced_clients()?;
    let inside =
        s.clients_in(s.cluster.node_namespace(&primary), PushOptions::to(s.writer_at(&[&primary])?))?;
    inside.wait_acked(20)?;
    s.cluster.query_only(&others);
    s.cluster.switch().cut(&primary)?;
    // What the clients have sent may have reached another node just before the cut. This file has not.
    File::create(s.cluster.node(&primary).data().join("alone"))
        .context("a file on the primary that is cut off")?;
    let next = s.cluster.wait_new_primary(status.epoch)?;
    ensure!(next.primary.as_deref() != Some(&primary), "a primary without a majority leads");
    clients.wait_acked(100)?;
    let there = inside.acked();
    clients.wait_acked(100)?;
    ensure!(inside.acked() == there, "a primary that is cut off has acknowledged");
    s.cluster.switch().heal()?;
    s.cluster.query_only(&[]);
    s.cluster.wait_healthy()?;
    let kept = s.cluster.node(&primary).dir.join("kept");
    let mut folders =
        fs::read_dir(&kept).with_context(|| format!("what {primary} took back: {}", kept.display()))?;
    let has_it = folders.any(|f| f.is_ok_and(|f| f.path().join("changed/alone").exists()));
    ensure!(has_it, "{primary} did not keep the file that it took back");
    not_rebuilt(s, &primary)?;
    inside.wait_acked(10)
}

fn standby_cut_off_and_back(s: &VolumeScenario) -> Result<()> {
    let status = s.cluster.wait_healthy()?;
    let primary = status.primary.clone().context("a healthy cluster has a primary")?;
    let standbys = status.standbys();
    let clients = s.balanced_clients()?;
    s.cluster.switch().cut(&standbys[0])?;
    s.cluster.query_only(&[&primary, &standbys[1]]);
    s.cluster.wait_status("the lost standby to be noticed", SOON, |s| s.health == "degraded")?;
    clients.wait_acked(300)?;
    s.cluster.switch().heal()?;
    s.cluster.query_only(&[]);
    let now = s.cluster.wait_healthy()?;
    ensure!(now.epoch == status.epoch, "isolating {} ended epoch {}", standbys[0], status.epoch);
    not_rebuilt(s, &standbys[0])
}

fn power_off(s: &VolumeScenario) -> Result<()> {
    let clients = s.clients()?;
    clients.wait_acked(200)?;
    let (_, epoch) = s.primary()?;
    s.cluster.kill_nodes(&["n1", "n2", "n3"])?;
    ["n1", "n2", "n3"].iter().try_for_each(|n| s.cluster.start_node(n))?;
    s.cluster.wait_new_primary(epoch)?;
    clients.wait_acked(100)
}

/// Clients use Redis's protocol without changes. Only some clients can handle an error during a switchover,
/// but every client can handle a closed connection.
fn switchover_and_no_client_gets_an_error(s: &VolumeScenario) -> Result<()> {
    let clients = s.clients()?;
    let to = s.cluster.wait_healthy()?.standbys()[0].clone();
    s.cluster.trine_ok(&["switchover", "--to", &to])?;
    let status = s.cluster.wait_healthy()?;
    ensure!(status.primary.as_deref() == Some(&to), "switched to {to}, and {:?} leads", status.primary);
    clients.wait_acked(50)?;
    ensure!(clients.refused().is_empty(), "clients were answered {:?}", clients.refused());
    Ok(())
}

/// A file is rewritten again and again. So the log becomes longer than the part that is kept, but only a few
/// blocks change.
#[test]
fn standbys_are_rebuilt_and_only_blocks_that_differ_are_sent() {
    const MIB: usize = 1 << 20;
    redis_scenario("v-rebuild", Options::local().set("volume.journal_mb=16"), |s| {
        let status = s.cluster.wait_healthy()?;
        let primary = status.primary.clone().context("a healthy cluster has a primary")?;
        let (away, wiped) = (&status.standbys()[0], &status.standbys()[1]);
        let file = File::create(s.cluster.node(&primary).data().join("ballast"))?;
        let write = |at: usize, byte: u8| -> Result<()> {
            file.write_all_at(&vec![byte; MIB], (at * MIB) as u64)?;
            Ok(file.sync_data()?)
        };
        // Writes so much that a checkpoint contains the log so far. A new copy is made from the files of a
        // checkpoint.
        (0..72).try_for_each(|round| write(round % 24, 0x11))?;
        let clients = s.clients()?;
        s.cluster.kill_node(away)?;
        for round in 0..72 {
            write(round % 4, u8::try_from(round)?)?;
        }
        clients.wait_acked(50)?;
        s.cluster.start_node(away)?;
        s.cluster.wait_healthy()?;
        let sent = s.new_copies(away)?.pop().with_context(|| format!("{away} took no new copy"))?;
        println!("v-rebuild: {sent} bytes were sent to a standby that was away");
        ensure!(sent < 8 << 20, "{sent} bytes were sent, and 4 MiB of 24 differ");
        s.cluster.kill_node(wiped)?;
        fs::remove_dir_all(s.cluster.node(wiped).dir.join("volume"))?;
        s.cluster.start_node(wiped)?;
        let now = s.cluster.wait_healthy()?;
        let sent = s.new_copies(wiped)?.pop().with_context(|| format!("{wiped} took no new copy"))?;
        println!("v-rebuild: {sent} bytes were sent to a wiped standby");
        ensure!(sent >= 24 << 20, "{sent} bytes were sent of 24 MiB");
        ensure!(now.epoch == status.epoch, "a lost standby ended epoch {}", status.epoch);
        Ok(())
    });
}

/// The database can't start on any node. The cluster reports this, and tries again more and more slowly. Once
/// the database can start, the cluster becomes healthy again. Then the database can't start on one of two
/// remaining nodes, and the other node leads.
#[test]
fn database_that_cannot_start() {
    let dir = cluster::test_root().join(format!("{}-v-broken-command", process::own_id()));
    let broken = dir.join("broken");
    // The first argument of the script is a path in the node's folder.
    let text = format!(
        "#!/bin/sh\nfor node in $(cat {} 2>/dev/null); do\n  case $1 in */$node/*) echo it is broken; exit 7 \
         ;; esac\n\
         done\nexec redis-server \"$@\"\n",
        broken.display()
    );
    let options = with_command(&dir, &text);
    redis_scenario("v-broken", options, |s| {
        let clients = s.clients()?;
        let status = s.cluster.wait_healthy()?;
        fs::write(&broken, "n1 n2 n3")?;
        s.cluster.signal(s.database(&status)?, Signal::KILL)?;
        let fails = |s: &StatusOutput| s.alarms.iter().any(|a| a.contains("database"));
        let alarmed = s.cluster.wait_status("an alarm", Duration::from_secs(30), fails)?;
        println!("v-broken: after {} epochs: {:?}", alarmed.epoch - status.epoch, alarmed.alarms);
        ensure!(
            alarmed.alarms.iter().any(|a| a.contains("it is broken")),
            "it does not say why: {:?}",
            alarmed.alarms
        );
        ensure!(alarmed.epoch <= status.epoch + 8, "{} epochs went by", alarmed.epoch - status.epoch);
        fs::remove_file(&broken)?;
        s.cluster.wait_status("the alarm's end", SOON, |s| !fails(s) && s.is_healthy())?;
        clients.wait_acked(50)?;

        let status = s.cluster.wait_healthy()?;
        let primary = status.primary.clone().context("a healthy cluster has a primary")?;
        let standbys = status.standbys();
        let (unfit, other) = (&standbys[0], &standbys[1]);
        fs::write(&broken, unfit)?;
        s.cluster.kill_node(&primary)?;
        let leads = |s: &StatusOutput| s.primary.as_ref() == Some(other);
        s.cluster.wait_status(
            &format!("{other} to lead, as the database does not start on {unfit}"),
            SOON,
            leads,
        )?;
        clients.wait_acked(50)?;
        fs::remove_file(&broken)?;
        s.cluster.start_node(&primary)?;
        s.cluster.wait_healthy()?;
        clients.wait_acked(50)
    });
    let _ = fs::remove_dir_all(dir);
}

/// The rule of the last open epoch names the former primary until the next epoch opens, and that epoch may
/// need this very copy. Here a database that starts slowly keeps the epoch closed.
#[test]
fn a_copy_is_rewound_before_the_epoch_opens() {
    let dir = cluster::test_root().join(format!("{}-v-rewind-command", process::own_id()));
    let blocked = dir.join("blocked");
    let text = format!(
        "#!/bin/sh\nwhile [ -e {} ]; do sleep 0.1; done\nexec redis-server \"$@\"\n",
        blocked.display()
    );
    redis_scenario("v-rewind", with_command(&dir, &text), |s| {
        s.clients()?.wait_acked(50)?;
        let (status, (former, epoch)) = (s.cluster.wait_healthy()?, s.primary()?);
        let standbys = status.standbys();
        let agents = [s.cluster.agent(&standbys[0])?, s.cluster.agent(&standbys[1])?];
        fs::write(&blocked, "")?;
        agents.iter().try_for_each(|agent| s.cluster.signal(*agent, Signal::STOP))?;
        fs::create_dir(s.cluster.node(&former).dir.join("data/only-on-the-former-primary"))?;
        s.cluster.kill_nodes(&[&former, &standbys[0], &standbys[1]])?;
        standbys.iter().try_for_each(|node| s.cluster.start_node(node))?;
        let is_new = |s: &StatusOutput| s.epoch > epoch && s.primary.is_some();
        s.cluster.wait_status("a new primary", SOON, is_new)?;

        s.cluster.start_node(&former)?;
        let follows = |s: &StatusOutput| s.node(&former).is_some_and(|n| n.data_epoch == Some(s.epoch));
        let status = s.cluster.wait_status(&format!("{former} to follow"), SOON, follows)?;
        ensure!(status.health == "unavailable", "the epoch is open although no database runs");
        fs::remove_file(&blocked)?;
        s.cluster.wait_healthy()?;
        let rewound = format!("{former} was rewound");
        let is_rewind = |e: &serde_json::Value| e["text"].as_str().is_some_and(|t| t.starts_with(&rewound));
        ensure!(s.cluster.events()?.iter().any(is_rewind), "no event says that {rewound}");
        s.clients()?.wait_acked(50)?;
        not_rebuilt(s, &former)
    });
    let _ = fs::remove_dir_all(dir);
}

#[test]
fn postgres_on_a_volume() {
    scenario("v-postgres", &Options::local().volume("postgres"), |s| {
        let writer = s.writer()?;
        let status = s.cluster.wait_healthy()?;
        let primary = status.primary.clone().context("a healthy cluster has a primary")?;
        s.cluster.kill_node(&primary)?;
        s.cluster.wait_new_primary(status.epoch)?;
        writer.wait_acked(100)?;
        s.cluster.start_node(&primary)?;
        s.cluster.wait_healthy()?;
        s.cluster.trine_ok(&["sql"])?;
        writer.wait_acked(100)
    });
}

/// Without a password, Redis serves only local clients. With host names, the nodes listen on all addresses,
/// and the machines with IPv6 have no other.
#[test]
fn a_remote_client_stays_remote() -> Result<()> {
    let _lock = lock_machine()?;
    let args = "database.args=['{run}/redis.conf', '--requirepass', '']";
    for addresses in [AddressKind::Ipv4, AddressKind::Name, AddressKind::Ipv6] {
        let options = Options { addresses, ..Options::network() }.volume("redis").set(args);
        let cluster = Cluster::up("v-remote", &options)?;
        let primary = cluster.wait_healthy()?.primary.context("no primary")?;
        let ping = |network: &namespace::Namespace, host: &str, port: &str| {
            let mut client = network.command("redis-cli".as_ref());
            client.args(if port == "6500" { &[][..] } else { &["--tls", "--insecure"] });
            let output = client.args(["-h", host.trim_matches(['[', ']']), "-p", port, "ping"]).output()?;
            anyhow::Ok(String::from_utf8([output.stdout, output.stderr].concat())?)
        };
        for node in cluster.nodes() {
            for (port, wanted) in [("6432", "DENIED"), ("6433", "DENIED"), ("6500", "refused")] {
                let said = ping(cluster.client_namespace(), &node.address, port)?;
                ensure!(said.contains(wanted), "{}:{port} has answered {said}", node.address);
            }
        }
        let loopback = if addresses == AddressKind::Ipv6 { "::1" } else { "127.0.0.1" };
        ensure!(ping(cluster.node_namespace(&primary), loopback, "6500")?.contains("PONG"));
    }
    Ok(())
}

#[test]
fn the_preset_postgres_lets_remote_clients_in() {
    scenario("v-remote-pg", &Options::network().volume("postgres"), |s| s.writer()?.wait_acked(10));
}

#[test]
fn no_client_of_sqlite_makes_the_rows_of_others_volatile() -> Result<()> {
    let _lock = lock_machine()?;
    let cluster = Cluster::up("v-sqlite", &Options::local().volume("sqlite"))?;
    let uri = cluster.writer_at(&["n1"])?;
    let post = |statement: &str| {
        let mut curl = cluster.client_namespace().command("curl".as_ref());
        namespace::run(curl.args(["-sS", "--noproxy", "*", "--fail-with-body", &uri, "-d", statement]))
    };
    for allowed in ["create table t (v)", "vacuum", "pragma table_info(t)", "pragma user_version = 1"] {
        post(allowed)?;
    }
    let refused = [
        "begin",
        "savepoint a",
        "pragma synchronous = off",
        "pragma main.JOURNAL_MODE(off)",
        "create temp table t (v)",
        "create table temp.t (v)",
        "attach ':memory:' as m",
    ];
    for statement in refused {
        ensure!(post(statement).is_err(), "accepted: {statement}");
        post("insert into t values (1)")?;
    }
    cluster.trine_ok(&["switchover"])?;
    ensure!(post("select count(*) from t")?.trim() == format!("[[{}]]", refused.len()));
    Ok(())
}

/// No commit waits for a standby that falls behind. Once the sync rule has dropped the standby, no election
/// needs it either.
#[test]
fn a_standby_that_falls_behind_leaves_the_sync_rule_until_it_keeps_up() {
    redis_scenario("v-slow", Options::network(), |s| {
        let status = s.cluster.wait_healthy()?;
        let primary = status.primary.clone().context("a healthy cluster has a primary")?;
        let standbys = status.standbys();
        let (slow, other) = (&standbys[0], &standbys[1]);
        let clients = s.clients()?;
        s.cluster.switch().limit_large_packets(&primary, slow, 20)?;
        let ballast = File::create(s.cluster.node(&primary).data().join("ballast"))?;
        for mib in 0..64 {
            ballast.write_all_at(&vec![mib as u8; 1 << 20], mib << 20)?;
        }
        ballast.sync_data()?;
        let alone = |now: &StatusOutput| now.sync.standbys == [other.as_str()];
        s.cluster.wait_status(&format!("the sync rule to do without {slow}"), SOON * 3, alone)?;
        clients.wait_acked(200)?;
        // The standby catches up, although nothing more is written.
        clients.stop()?;
        s.cluster.switch().heal()?;
        let now = s.cluster.wait_healthy()?;
        ensure!(now.epoch == status.epoch, "a standby that was slow ended epoch {}", status.epoch);
        ensure!(now.sync.standbys.len() == 2, "the sync rule still does without {slow}: {:?}", now.sync);
        not_rebuilt(s, slow)
    });
}

/// Returns the options of a cluster that starts Redis with `script`. The script is written into `dir`.
fn with_command(dir: &Path, script: &str) -> Options {
    let path = dir.join("redis");
    fs::create_dir_all(dir).expect("a folder");
    fs::write(&path, script).expect("a script");
    fs::set_permissions(&path, fs::Permissions::from_mode(0o755)).expect("a script that runs");
    let command = format!("database.command={}", path.display());
    Options::local().set(&command).set("database.args=[\"{run}/redis.conf\"]")
}

/// Checks that a node has caught up through its log, without a new copy.
fn not_rebuilt(s: &VolumeScenario, node: &str) -> Result<()> {
    let sent = s.new_copies(node)?;
    ensure!(sent.is_empty(), "{node} was rebuilt, and had only to take the log: {sent:?} bytes");
    Ok(())
}
