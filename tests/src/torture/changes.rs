//! Changes of the cluster whose rollouts meet the faults.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use serde_json::Value;

use crate::cluster::{Cluster, TestDatabase};
use crate::sql::SecretsFile;

/// Makes a change. Returns the command with its outcome, and whether the cluster has a new revision or
/// password. A fault may cause a refusal or a rollback.
pub(super) fn make(cluster: &Cluster, salt: u32) -> Result<(String, bool)> {
    let (n, is_postgres) = (salt / 6 % 50, cluster.test_database() == TestDatabase::Postgres);
    let command = match salt % 6 {
        0 => format!("set timing.lease_ms={}", 1000 + 10 * n),
        1 => format!("set members.n{}.priority={}", n % 3 + 1, 50 + n),
        _ if cluster.is_on_volume() => format!("set endpoint.max_connections={}", 900 + n),
        2 => "rotate password superuser".to_owned(),
        3 if is_postgres => format!("set engine.parameters.shared_buffers={}MB", 32 + n),
        3 | 4 if !is_postgres => format!("set engine.parameters.back_log={}", 100 + n),
        _ => format!("set engine.parameters.max_connections={}", 80 + n),
    };
    let before = revision_and_password(cluster);
    // The faults make the cluster cautious, and then no rollout would meet them.
    cluster.trine(&["resume", "--timeout", "1"])?;
    let output = cluster.trine(&command.split(' ').chain(["--yes"]).collect::<Vec<_>>())?;
    let is_new = before.is_some_and(|old| revision_and_password(cluster).is_some_and(|now| now != old));
    Ok((format!("trine {command}: {}", super::commands::outcome(&output)), is_new))
}

fn revision_and_password(cluster: &Cluster) -> Option<(u64, Option<String>)> {
    let shown: Value = serde_json::from_str(&cluster.trine_ok(&["settings", "--json"]).ok()?).ok()?;
    let secrets = SecretsFile::read(&cluster.nodes()[0].dir).ok();
    Some((shown["rollout"]["revision"].as_u64()?, secrets.map(|secrets| secrets.superuser_password)))
}

/// Waits for the end of all rollouts, and checks that each database runs with the wanted values.
pub(super) fn check(cluster: &Cluster) -> Result<()> {
    cluster.trine(&["resume"])?;
    let is_done = |s: &crate::status::StatusOutput| s.is_healthy() && !s.more.contains_key("rollout");
    cluster.wait_status("the end of the rollout", Duration::from_secs(120), is_done)?;
    let shown: Value = serde_json::from_str(&cluster.trine_ok(&["settings", "--json"])?)?;
    for setting in
        shown["settings"].as_array().context("no settings")?.iter().filter(|s| s["source"] == "specification")
    {
        let name = setting["key"].as_str().and_then(|key| key.strip_prefix("engine.parameters."));
        let Some((name, wanted)) = name.zip(setting["value"].as_str()) else { continue };
        for node in cluster.nodes() {
            let found = cluster.parameter(&node.name, name)?;
            ensure!(found == wanted.trim_matches('"'), "{name} is {found} on {}, not {wanted}", node.name);
        }
    }
    Ok(())
}
