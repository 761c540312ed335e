//! Commands that an operator might run at any moment, and their outcomes.

use std::time::Duration;

use anyhow::{Context as _, Result};
use rustix::process::Signal;

use super::effects::Victims;
use super::faults::AffectedNodes;
use super::kind::FaultKind;
use super::plan::PlannedFault;
use crate::cluster::Cluster;
use crate::lying_disk::SoundCopies;
use crate::process::Process;
use crate::store::TestStore;
use crate::wait::wait_until;

/// The time limit of a command, in seconds.
const COMMAND_TIMEOUT_S: &str = "45";

/// Runs a command. Returns the command with its outcome, and whether it has taken effect. A refusal is right,
/// too: what matters is what clients see.
///
/// # Errors
/// The command can't be started, or a rolling restart does not finish.
pub fn run_command(
    cluster: &Cluster,
    store: Option<&TestStore>,
    command: PlannedFault,
    affected: &AffectedNodes,
) -> Result<(String, bool)> {
    let standbys: Vec<&str> =
        cluster.nodes().iter().map(|n| n.name.as_str()).filter(|n| *n != affected.primary).collect();
    let standby = standbys.get(command.salt as usize % 2).copied().context("there is no standby")?;
    // Half of the commands name the new primary. The other half lets the cluster choose.
    let named = (command.salt / 2).is_multiple_of(2);
    let mut words = match command.kind {
        FaultKind::Switchover => vec!["switchover"],
        FaultKind::Failover => vec!["failover"],
        FaultKind::Rebuild => vec!["node", "rebuild", standby],
        FaultKind::BaseBackup => vec!["backup"],
        FaultKind::Change => return super::changes::make(cluster, command.salt),
        _ => return rolling_restart(cluster),
    };
    if named && matches!(command.kind, FaultKind::Switchover | FaultKind::Failover) {
        words.extend(["--to", standby]);
    }
    let text = words.join(" ");
    if command.kind != FaultKind::BaseBackup {
        words.extend(["--timeout", COMMAND_TIMEOUT_S]);
    }
    let others: Vec<&str> =
        cluster.nodes().iter().map(|n| n.name.as_str()).filter(|n| *n != standby).collect();
    let backups = || store.and_then(|store| store.objects_with("/bases/").ok());
    let (old_copy, old_backups) = (SoundCopies::beside(cluster, &others).ok(), backups());
    let output = cluster.trine(&words)?;
    let has_effect = output.status.success()
        && match command.kind {
            FaultKind::Rebuild => old_copy.is_some_and(|copy| copy.check().is_err()),
            FaultKind::BaseBackup => old_backups
                .zip(backups())
                .is_some_and(|(old, now)| now.iter().any(|path| !old.contains(path))),
            _ => cluster
                .wait_status("another primary", Duration::from_secs(3), |s| {
                    s.epoch > affected.epoch && s.primary.as_ref().is_some_and(|p| *p != affected.primary)
                })
                .is_ok(),
        };
    Ok((format!("trine {text}: {}", outcome(&output)), has_effect))
}

pub(super) fn outcome(output: &std::process::Output) -> String {
    let said = String::from_utf8_lossy(&output.stderr);
    if output.status.success() {
        "done".to_owned()
    } else {
        format!("not done: {}", said.lines().rfind(|l| l.starts_with("trine: ")).unwrap_or_default())
    }
}

/// Stops every agent as a service manager would, and starts it again: first the standbys' agents, then the
/// primary's agent, after a switchover.
fn rolling_restart(cluster: &Cluster) -> Result<(String, bool)> {
    let status = cluster.wait_healthy()?;
    let agents = Victims::of(status.nodes.iter().filter_map(|node| node.agent_pid));
    let primary = status.primary.clone().context("a healthy cluster has a primary")?;
    for node in status.standbys() {
        restart(cluster, &node)?;
    }
    cluster.trine_ok(&["switchover", "--timeout", COMMAND_TIMEOUT_S])?;
    cluster.wait_healthy()?;
    restart(cluster, &primary)?;
    Ok(("every agent stopped and started again".to_owned(), agents.are_gone()))
}

fn restart(cluster: &Cluster, node: &str) -> Result<()> {
    let agent = cluster.agent(node)?;
    cluster.signal(agent, Signal::TERM)?;
    wait_until(&format!("the agent of {node} to end"), Duration::from_secs(60), || {
        Ok(!Process::alive(agent))
    })?;
    cluster.start_node(node)?;
    cluster.wait_healthy().map(drop)
}
