//! PostgreSQL's standbys that admit nobody, because their log shows an open transaction with many savepoints.

use std::fs;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use trine_tests::scenario::scenario_without_rebuild;
use trine_tests::sql::Sql;
use trine_tests::{Cluster, Options, wait_until};

const SOON: Duration = Duration::from_secs(30);

/// Returns a session with such a transaction. It spans the last checkpoint of each node.
pub(crate) fn leave_savepoints_open(cluster: &Cluster) -> Result<Sql> {
    let (status, primary) = (cluster.wait_healthy()?, cluster.primary()?);
    let (open, other) = (cluster.sql(&primary, "app")?, cluster.sql(&primary, "app")?);
    open.rows("create table imported (i int)")?;
    open.rows(&format!("begin; {}", "savepoint s; insert into imported values (1);".repeat(100)))?;
    other.rows("checkpoint")?;
    // Whoever reads the files meets a switch, and a record across many pages.
    other
        .rows("select pg_switch_wal(); select pg_logical_emit_message(true, 'test', repeat('x', 100000))")?;
    let has_all =
        format!("select pg_last_wal_replay_lsn() >= '{}'", other.value("select pg_current_wal_lsn()")?);
    for standby in status.standbys() {
        let sql = cluster.sql(&standby, "app")?;
        wait_until("the replay of the checkpoint", SOON, || Ok(sql.value(&has_all)? == "t"))?;
        sql.rows("checkpoint")?;
    }
    Ok(open)
}

pub(crate) fn wait_closed(cluster: &Cluster, node: &str) -> Result<()> {
    let closed = cluster.wait_status("a closed standby that streams", SOON, |status| {
        let says = |problem: &String| problem.contains("admits no readers");
        status.node(node).is_some_and(|n| n.state == "running" && n.problem.as_ref().is_some_and(says))
    });
    closed.map(drop)
}

#[test]
fn a_closed_standby_acknowledges_seals_and_leads() {
    scenario_without_rebuild("closed", &Options::local(), |s| {
        let (cluster, writer) = (&s.cluster, s.light_writer()?);
        let _open = leave_savepoints_open(cluster)?;
        for standby in cluster.status()?.standbys() {
            cluster.kill_node(&standby)?;
            cluster.start_node(&standby)?;
            cluster.wait_healthy()?;
            wait_closed(cluster, &standby)?;
        }
        writer.wait_acked(20)?;

        let epoch = cluster.status()?.epoch;
        cluster.kill_nodes(&["n1", "n2", "n3"])?;
        ["n1", "n2", "n3"].iter().try_for_each(|node| cluster.start_node(node))?;
        let next = cluster.wait_new_primary(epoch)?;
        writer.wait_acked(20)?;
        // PostgreSQL has begun the new timeline just where the agent had found the end in the files.
        let primary = cluster.node(next.primary.as_deref().context("no primary")?);
        let history = fs::read_to_string(primary.data().join(format!("pg_wal/{:08X}.history", next.epoch)))?;
        let fork = history.lines().rev().find_map(|line| line.split('\t').nth(1)).context("no fork")?;
        let log = primary.agent_log();
        let found =
            log.lines().rfind(|line| line.contains("admits no readers")).context("it was not closed")?;
        // Version 19 pads the second half.
        let (high, low) = fork.split_once('/').context("no LSN")?;
        let fork = format!("{high}/{}", low.trim_start_matches('0'));
        ensure!(found.contains(&fork), "the timeline begins at {fork}: {found}");
        let has_opened = |standby: &String| {
            Ok(cluster.sql(standby, "app")?.value("select count(*) from imported")? == "0")
        };
        next.standbys().iter().try_for_each(|standby| wait_until("readers", SOON, || has_opened(standby)))
    });
}
