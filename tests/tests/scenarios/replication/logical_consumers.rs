//! Change data capture: other versions, a subscription, a rebuild, and accepted loss.

use anyhow::{Result, ensure};
use trine_tests::scenario::wait_event;
use trine_tests::{Cluster, Options, scenario, wait_until};

use super::logical_slots::{
    SOON, await_copies, consumers_get_exactly_the_rows_that_stay, logical, on_primary,
};

const CREATE: &str = "select pg_create_logical_replication_slot('s', 'pgoutput')";

#[test]
fn consumers_go_on_with_version_18() {
    consumers_get_exactly_the_rows_that_stay(18);
}

#[test]
fn an_older_version_says_that_its_slots_end() {
    scenario("logical-old", &Options::local().set("engine.parameters.wal_level=logical"), |s| {
        on_primary(&s.cluster, CREATE)?;
        wait_event(&s.cluster, &["slot s (database app)", "upgrade to PostgreSQL 17.5"], SOON)?;
        let refused = s.cluster.trine(&["switchover", "--timeout", "1"])?;
        let said = String::from_utf8_lossy(&refused.stderr);
        ensure!(!refused.status.success() && said.contains("17.5"), "{said}");
        s.cluster.trine_ok(&["switchover", "--force"])?;
        wait_event(&s.cluster, &["slot s of the database app was dropped"], SOON).map(drop)
    });
}

/// The subscriber is another database of the same cluster, and connects through the endpoints.
#[test]
fn a_subscription_goes_on_until_data_is_lost() -> Result<()> {
    let cluster = &Cluster::up("logical-subscription", &logical(Options::local(), 18))?;
    let subscriber = |sql: &str| -> Result<Vec<String>> {
        Ok(cluster.sql(&cluster.primary()?, "postgres")?.rows(sql)?.concat())
    };
    let table = "create table public.t (id serial primary key)";
    let role = "create role cdc login replication password 'cdc'; grant select on public.t to cdc";
    for sql in [table, role, "create publication p for table public.t", CREATE] {
        on_primary(cluster, sql)?;
    }
    let hosts: Vec<String> = cluster.nodes().iter().map(|node| node.address.to_string()).collect();
    subscriber(table)?;
    subscriber(&format!(
        "create subscription s connection 'host={} port=6432 dbname=app user=cdc password=cdc' \
         publication p with (create_slot = false)",
        hosts.join(",")
    ))?;
    let goes_on = || -> Result<()> {
        // This removes catalog rows, which must not cost a copy.
        let churn = "alter table public.t add x int; alter table public.t drop x";
        for sql in [churn, "insert into public.t select from generate_series(1, 1000)", "vacuum"] {
            on_primary(cluster, sql)?;
        }
        let sum = "select count(*), sum(id) from public.t";
        wait_until("equal tables", SOON, || Ok(subscriber(sum)? == on_primary(cluster, sum)?))?;
        await_copies(cluster, &["s"])
    };
    goes_on()?;
    let standby = &cluster.wait_healthy()?.standbys()[0];
    for command in [&["node", "rebuild", standby][..], &["switchover", "--to", standby], &["failover"]] {
        cluster.trine_ok(command)?;
        goes_on()?;
    }

    let (primary, standbys) = (cluster.primary()?, cluster.wait_healthy()?.standbys());
    cluster.kill_nodes(&[&primary, &standbys[0]])?;
    wait_until("the loss is accepted", SOON, || {
        cluster.trine(&["failover", "--accept-data-loss", "--yes"])?;
        Ok(cluster.sql(&standbys[1], "app")?.value("select pg_is_in_recovery()")? == "f")
    })?;
    let left =
        cluster.sql(&standbys[1], "app")?.rows("select 1 from pg_replication_slots where plugin <> ''")?;
    ensure!(left.is_empty(), "a slot has outlived a loss of data");
    wait_event(cluster, &["slot s", "changes that the cluster has lost"], SOON).map(drop)
}

#[test]
fn a_copy_from_before_a_loss_ends_with_a_later_promotion() -> Result<()> {
    let cluster = &Cluster::up("logical-late", &logical(Options::local(), 17))?;
    let (primary, standbys) = (cluster.primary()?, cluster.wait_healthy()?.standbys());
    let (late, survivor) = (&standbys[0], &standbys[1]);
    let slots = |node: &str| {
        let count = "select count(*) from pg_replication_slots where slot_name = 's'";
        cluster.sql(node, "postgres")?.value(count)
    };
    await_copies(cluster, &[])?;
    on_primary(cluster, "create database closed")?;
    cluster.sql(&primary, "closed")?.rows(CREATE)?;
    await_copies(cluster, &["s"])?;
    // Without a session in the slot's database, a standby can't drop its copy.
    on_primary(cluster, "alter database closed allow_connections false")?;
    wait_until("the replay", SOON, || Ok(cluster.sql(late, "closed").is_err()))?;
    cluster.kill_node(late)?;
    on_primary(cluster, "create table public.only_on_the_survivor ()")?;
    cluster.kill_node(&primary)?;
    wait_until("the loss is accepted", SOON, || {
        cluster.trine(&["failover", "--accept-data-loss", "--yes"])?;
        Ok(cluster.sql(survivor, "app")?.value("select pg_is_in_recovery()")? == "f")
    })?;
    [late, &primary].into_iter().try_for_each(|node| cluster.start_node(node))?;
    cluster.wait_healthy()?;
    ensure!(slots(survivor)? == "0");
    // The return of the voters begins an election, which this node may have won.
    if cluster.primary()? != *late {
        cluster.trine_ok(&["switchover", "--to", late])?;
    }
    wait_event(cluster, &[&format!(r#""proposer":"{late}""#), "changes that the cluster has lost"], SOON)?;
    ensure!(slots(late)? == "0", "a slot has outlived a loss of data");

    on_primary(cluster, "drop database closed")?;
    await_copies(cluster, &[])?;
    on_primary(cluster, CREATE)?;
    for next in [&primary, late] {
        await_copies(cluster, &["s"])?;
        cluster.trine_ok(&["switchover", "--to", next])?;
        ensure!(slots(next)? == "1", "a slot from after the loss was dropped on {next}");
    }
    Ok(())
}
