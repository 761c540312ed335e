//! A prepared transaction of PostgreSQL is open while the primary changes. Each replay of the log from the
//! store reads its record a second time, at a shutdown in the log and at its own end.

use std::fs;

use anyhow::{Context as _, Result, ensure};
use trine_tests::store::wait_restorable;
use trine_tests::{Cluster, Options, checks};

use crate::copies::from_the_store::lose_copy;
use crate::restore::with_cluster;

const OPEN: &str = "select string_agg(gid, ',' order by gid) from pg_prepared_xacts";
const TIMELINE: &str = "select ('x' || left(pg_walfile_name(pg_current_wal_lsn()), 8))::bit(32)::int";

/// Leaves `a` open in one epoch, and `b` in the next. Returns both epochs. The record of `a` is in an earlier
/// WAL file than their ends.
fn prepare_and_switch(cluster: &Cluster) -> Result<Vec<String>> {
    let mut epochs = Vec::new();
    for name in ["a", "b"] {
        let session = cluster.sql(&cluster.primary()?, "app")?;
        session.rows(&format!("begin; create table {name} as select 1 i; prepare transaction '{name}'"))?;
        epochs.push(session.value(TIMELINE)?);
        if name == "a" {
            session.rows("select pg_switch_wal()")?;
        }
        cluster.trine_ok(&["switchover"])?;
        cluster.wait_healthy()?;
    }
    wait_restorable(cluster).map(|_| epochs)
}

fn options() -> Options {
    Options::local().set("engine.parameters.max_prepared_transactions=10")
}

#[test]
fn a_restore_ends_in_the_first_record_of_an_epoch() -> Result<()> {
    with_cluster("prepared-restore", options(), |cluster, store| {
        let epochs = prepare_and_switch(cluster)?;
        let (primary, epoch) = (cluster.primary()?, cluster.status()?.epoch);
        let history = cluster.node(&primary).data().join(format!("pg_wal/{epoch:08X}.history"));
        let history = fs::read_to_string(history)?;
        for (epoch, open) in epochs.iter().zip(["a", "a,b"]) {
            let end =
                history.lines().find_map(|line| line.strip_prefix(&format!("{epoch}\t"))?.split('\t').next());
            let end = end.with_context(|| format!("no end of {epoch} in {history}"))?;
            let target = cluster.sql(&primary, "app")?.value(&format!("select '{end}'::pg_lsn + 1"))?;
            let found = store.restored_value(cluster, &target, OPEN)?;
            ensure!(found == open, "--to {target} has {found}, not {open}");
        }
        Ok(())
    })
}

#[test]
fn a_new_copy_passes_the_ends_of_epochs() -> Result<()> {
    with_cluster("prepared-copy", options(), |cluster, _| {
        prepare_and_switch(cluster)?;
        // No node takes its own backup, and any standby may have made the only one.
        let events = cluster.events()?;
        let maker = events.iter().find(|event| event["text"].to_string().contains("base backup"));
        let maker = &maker.context("no backup")?["node"];
        let mut standbys = cluster.status()?.standbys().into_iter();
        let node = standbys.rfind(|node| maker != node.as_str()).context("no standby")?;
        let events = lose_copy(cluster, &node)?;
        ensure!(events.contains("has a fresh copy from the store"), "{events}");
        cluster.trine_ok(&["switchover", "--to", &node])?;
        let session = cluster.sql(&node, "app")?;
        ["a", "b"]
            .iter()
            .try_for_each(|name| session.rows(&format!("commit prepared '{name}'")).map(drop))?;
        checks::copies_consistent(cluster, &[])
    })
}
