//! A node as a service that runs for years: its unit for systemd, its keys and its logs.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Result, ensure};
use trine_platform::MAX_LOG_SIZE;
use trine_tests::cluster::Node;
use trine_tests::{Options, Scenario, scenario, wait_until};

const UNIT: &str = include_str!("../../../../contrib/trine.service");

/// The time limit for a state.
const LONG: Duration = Duration::from_secs(60);

/// The words of all lines of the unit's section `[Service]` that set this key.
fn words(key: &str) -> BTreeSet<&'static str> {
    let section = UNIT.lines().skip_while(|line| *line != "[Service]").skip(1);
    let settings = section.take_while(|line| !line.starts_with('[')).filter_map(|line| line.split_once('='));
    settings.filter(|(name, _)| *name == key).flat_map(|(_, value)| value.split(' ')).collect()
}

/// `systemd-analyze verify` checks only the syntax. The engine's test
/// `the_database_has_an_oom_score_of_its_own` shows that the database does not inherit the score.
#[test]
fn the_unit_restricts_the_agent_and_leaves_the_database_to_it() {
    let capabilities = "CAP_CHOWN CAP_DAC_OVERRIDE CAP_DAC_READ_SEARCH CAP_FOWNER CAP_FSETID CAP_IPC_LOCK \
        CAP_KILL CAP_NET_BIND_SERVICE CAP_SETGID CAP_SETUID CAP_SYS_ADMIN CAP_SYS_NICE CAP_SYS_PTRACE \
        CAP_SYS_RESOURCE";
    for (key, value) in [
        ("CapabilityBoundingSet", capabilities),
        ("NoNewPrivileges", "yes"),
        ("RestrictSUIDSGID", "yes"),
        ("LockPersonality", "yes"),
        ("SystemCallArchitectures", "native"),
        ("SystemCallFilter", "~@clock @cpu-emulation @module @obsolete @raw-io @reboot @swap"),
        ("UMask", "0027"),
        ("OOMScoreAdjust", "-900"),
        ("OOMPolicy", "continue"),
        ("KillMode", "process"),
        // These would give each start of the agent its own mounts.
        ("ProtectSystem", ""),
        ("ProtectHome", ""),
        ("PrivateTmp", ""),
        ("PrivateMounts", ""),
    ] {
        assert_eq!(words(key), value.split_whitespace().collect(), "{key}");
    }
}

#[test]
fn the_database_has_a_key_of_its_own_and_large_logs_are_rotated() {
    scenario("service", &Options::local(), |s| {
        let status = s.cluster.wait_healthy()?;
        s.cluster.nodes().iter().try_for_each(check_keys)?;
        check_rotation(s, s.cluster.node(&s.cluster.primary()?))?;
        ensure!(s.cluster.wait_healthy()?.epoch == status.epoch, "the rotation has cost a failover");
        Ok(())
    });
}

/// Checks the copies of the key and of the certificate that the database's user gets. The tests of
/// `trine cert` and of the peer port show that `database.pem` is refused as the certificate of a node.
fn check_keys(node: &Node) -> Result<()> {
    for (name, of_database) in [("node.key", "database.key"), ("node.pem", "database.pem")] {
        let read = |name: &str| fs::read(node.dir.join("tls").join(name));
        let copies = find(&node.dir.join("run/db"), name)?;
        ensure!(!copies.is_empty(), "the database of {} has no {name}", node.name);
        for copy in copies {
            let content = fs::read(&copy)?;
            ensure!(content != read(name)?, "{} is the agent's own", copy.display());
            ensure!(content == read(of_database)?, "{} is not {of_database}", copy.display());
        }
    }
    Ok(())
}

/// The files of this name in a folder and below it.
fn find(folder: &Path, name: &str) -> Result<Vec<PathBuf>> {
    let mut found = Vec::new();
    for entry in fs::read_dir(folder)? {
        let entry = entry?;
        if entry.file_type()?.is_dir() {
            found.extend(find(&entry.path(), name)?);
        } else if entry.file_name() == name {
            found.push(entry.path());
        }
    }
    Ok(found)
}

/// The database makes its own log too large. The other logs are made larger from outside.
fn check_rotation(s: &Scenario, node: &Node) -> Result<()> {
    let log = |name: &str| node.dir.join("log").join(name);
    let sql = s.cluster.sql(&node.name, "app")?;
    sql.rows(&format!("do $$ begin raise log '%', repeat('x', {MAX_LOG_SIZE}); end $$"))?;
    for name in ["agent.log", "guard.log"] {
        File::options().write(true).open(log(name))?.set_len(MAX_LOG_SIZE + 1)?;
    }
    for name in ["database.log", "agent.log", "guard.log"] {
        wait_until(&format!("the rotation of {name}"), LONG, || {
            Ok(log(&format!("{name}.1")).exists() && fs::metadata(log(name))?.len() < MAX_LOG_SIZE)
        })?;
    }
    // The same session goes on, and writes to the beginning of the same file.
    sql.rows("do $$ begin raise log 'after the rotation'; end $$")?;
    let text = fs::read_to_string(log("database.log"))?;
    ensure!(text.contains("after the rotation"), "the database's log has no new lines");
    ensure!(!text.contains('\0'), "the database writes at its old offset");
    Ok(())
}
