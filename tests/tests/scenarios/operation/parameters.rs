//! `trine set` changes the parameters of the databases under load.

use std::time::Duration;

use anyhow::{Result, ensure};
use trine_tests::checks::not_rebuilt;
use trine_tests::cluster::TestDatabase;
use trine_tests::mariadb::NodeSession;
use trine_tests::{Cluster, Options, Scenario, on_both, scenario, scenario_on, wait_until};

const LONG: Duration = Duration::from_secs(90);
const NODES: [&str; 3] = ["n1", "n2", "n3"];

on_both!(reloads_restarts_and_rolls_back);

/// Runs a command, and returns whether it has succeeded, and all its output.
fn run(cluster: &Cluster, arguments: &[&str]) -> Result<(bool, String)> {
    let output = cluster.trine(arguments)?;
    let said = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    println!("$ trine {}\n{said}", arguments.join(" "));
    Ok((output.status.success(), said))
}

/// Runs a line such as `set work_mem=8MB`.
fn edit(cluster: &Cluster, line: &str) -> Result<(bool, String)> {
    let line = line.replace(' ', " engine.parameters.") + " --yes --timeout 300";
    run(cluster, &line.split(' ').collect::<Vec<_>>())
}

/// Makes a change that costs so many switchovers, and restarts no agent. Without one, nothing restarts.
fn change(cluster: &Cluster, line: &str, switchovers: u64) -> Result<()> {
    let processes =
        || NODES.map(|n| (cluster.agent(n).ok(), cluster.guard(n).ok().filter(|_| switchovers == 0)));
    let (epoch, before) = (cluster.wait_healthy()?.epoch, processes());
    ensure!(edit(cluster, line)?.0, "{line} has failed");
    let epochs = cluster.wait_healthy()?.epoch - epoch;
    ensure!(epochs == switchovers, "{line} has cost {epochs} epochs");
    ensure!(processes() == before, "{line} has restarted one of {before:?}");
    Ok(())
}

/// A change fails for this reason, and the primary stays.
fn fails(cluster: &Cluster, line: &str, reason: &str) -> Result<()> {
    let epoch = cluster.wait_healthy()?.epoch;
    let (is_done, said) = edit(cluster, line)?;
    ensure!(!is_done && said.contains(reason), "{line}: {said}");
    ensure!(cluster.wait_healthy()?.epoch == epoch, "{line} has ended the epoch");
    Ok(())
}

fn sql(cluster: &Cluster, node: &str, statement: &str) -> Result<String> {
    let rows = match cluster.test_database() {
        TestDatabase::Postgres => cluster.sql(node, "postgres")?.rows(statement)?,
        _ => NodeSession::of(cluster, node)?.rows(statement)?,
    };
    Ok(rows.concat().join(" "))
}

fn all_say(cluster: &Cluster, query: &str, wanted: &str) -> Result<()> {
    for node in NODES {
        let found = sql(cluster, node, query)?;
        ensure!(found == wanted, "{query} on {node}: {found}");
    }
    Ok(())
}

fn doctor_says(cluster: &Cluster, words: &str) -> Result<bool> {
    Ok(run(cluster, &["doctor"])?.1.contains(words))
}

const LIMITS: &str = "select current_setting('max_connections'), current_setting('max_worker_processes')";

fn tune_postgres(s: &Scenario) -> Result<()> {
    let (cluster, writer) = (&s.cluster, s.light_writer()?);
    cluster.wait_healthy()?;
    sql(cluster, "n2", "alter system set work_mem = '5MB'")?;
    ensure!(doctor_says(cluster, "ALTER SYSTEM")?);
    change(cluster, "set work_mem=9MB wal_keep_size=300MB max_files_per_process=1000", 0)?;
    all_say(cluster, "show work_mem", "9MB")?;
    sql(cluster, "n3", "alter system set work_mem = '5MB'")?;
    let (_, plan) = run(cluster, &["set", "engine.parameters.work_mem=9MB", "--dry-run"])?;
    ensure!(plan.contains("n3 overrides work_mem"), "{plan}");
    sql(cluster, "n3", "alter system reset work_mem")?;
    change(cluster, "unset work_mem wal_keep_size max_files_per_process", 0)?;
    all_say(cluster, "select current_setting('work_mem'), current_setting('wal_keep_size')", "4MB 256MB")?;

    fails(cluster, "set work_men=1MB", "did you mean work_mem")?;
    fails(cluster, "set shared_preload_libraries=absent", "absent")?;
    // Only a start compares the two.
    fails(cluster, "set huge_pages=on shared_memory_type=sysv", "huge pages not supported")?;
    let (is_done, said) = run(cluster, &["set", "engine.hba=['local all x md5 a=b']", "--yes"])?;
    ensure!(!is_done && said.contains("unrecognized authentication option"), "{said}");

    let (_, plan) = run(cluster, &["set", "engine.parameters.max_locks_per_transaction=30", "--dry-run"])?;
    ensure!(plan.contains("1. A standby takes over") && plan.contains("not set, and now"), "{plan}");
    change(cluster, "set max_connections=60 max_worker_processes=12 wal_buffers=1MB", 1)?;
    all_say(cluster, LIMITS, "60 12")?;
    all_say(cluster, "show wal_buffers", "1MB")?;
    writer.wait_acked(20)?;
    change(cluster, "unset max_connections max_worker_processes wal_buffers", 1)?;
    all_say(cluster, LIMITS, "100 8")?;
    ensure!(!doctor_says(cluster, "ALTER SYSTEM")? && !doctor_says(cluster, "wait for a restart")?);
    not_rebuilt(cluster)
}

#[test]
fn postgres() {
    scenario("parameters", &Options::local(), tune_postgres);
}

fn reloads_restarts_and_rolls_back(database: TestDatabase) {
    scenario_on(database, "parameters", Options::local(), |s| {
        let (cluster, writer) = (&s.cluster, s.light_writer()?);
        let (_, plan) = run(cluster, &["set", "engine.parameters.join_buffer_size=1M", "--dry-run"])?;
        ensure!(plan.contains("now \"262144\""), "{plan}");
        let values = "select @@max_connections, @@global.join_buffer_size, @@global.slow_query_log";
        sql(cluster, "n2", "set global slow_query_log = ON")?;
        ensure!(doctor_says(cluster, "SET GLOBAL")?);
        change(
            cluster,
            "set max_connections=90 join_buffer_size=1M slow_query_log=true event_scheduler=ON",
            0,
        )?;
        all_say(cluster, values, "90 1048576 1")?;
        ensure!(!doctor_says(cluster, "SET GLOBAL")?);
        let (primary, scheduler) = (cluster.primary()?, "select @@event_scheduler");
        for node in NODES {
            ensure!((sql(cluster, node, scheduler)? == "ON") == (node == primary), "the scheduler of {node}");
        }
        change(cluster, "unset max_connections join_buffer_size slow_query_log", 0)?;
        all_say(cluster, values, "500 262144 0")?;

        fails(cluster, "set max_conections=5", "did you mean max_connections")?;
        fails(cluster, "set max_connections=0", "adjusted")?;
        fails(cluster, "set innodb_buffer_pool_size=900T", "of memory")?;
        // Only a start looks the zone up.
        fails(cluster, "set default_time_zone=Nowhere", "time zone")?;
        not_rebuilt(cluster)?;

        change(cluster, "set back_log=77", 1)?;
        all_say(cluster, "select @@back_log", "77")?;
        if database == TestDatabase::Mysql {
            sql(cluster, &cluster.primary()?, "set persist_only back_log = 78")?;
            ensure!(doctor_says(cluster, "SET PERSIST")?);
        }
        writer.wait_acked(20)
    });
}

/// The replay of a vacuum waits for the page on which a cursor stands, here without a limit.
#[test]
fn cursors_on_standbys_of_version_19_hold_up_no_failover() {
    let options = Options::local()
        .set("engine.bin_dir=/var/cache/trine-postgresql-19/bin")
        .set("engine.parameters.max_standby_streaming_delay=-1");
    scenario("cursors-19", &options, |s| {
        let (cluster, before, primary) = (&s.cluster, s.cluster.wait_healthy()?, s.cluster.primary()?);
        sql(
            cluster,
            &primary,
            "create table public.t with (autovacuum_enabled = off) as select generate_series(1, 99) i",
        )?;
        sql(cluster, &primary, "delete from public.t where i > 50")?;
        let mut readers = Vec::new();
        for node in before.standbys() {
            wait_until("the rows", LONG, || {
                Ok(sql(cluster, &node, "select count(*) from public.t").is_ok_and(|count| count == "50"))
            })?;
            let reader = cluster.sql(&node, "postgres")?;
            reader.rows("begin; declare c cursor for table public.t; fetch c")?;
            readers.push(reader);
        }
        let waits = "select wait_event from pg_stat_activity where backend_type = 'startup'";
        for node in before.standbys() {
            wait_until("the replay waits", LONG, || {
                sql(cluster, &primary, "vacuum public.t")?;
                Ok(sql(cluster, &node, waits)? == "BufferCleanup")
            })?;
        }
        // Each standby then has a commit behind the vacuum, which it must replay before it can lead.
        sql(cluster, &primary, "insert into public.t values (0)")?;
        cluster.kill_node(&primary)?;
        cluster.wait_new_primary(before.epoch)?;
        drop(readers);
        cluster.start_node(&primary)
    });
}

#[test]
fn postgres_19() {
    let options = Options::local().set("engine.bin_dir=/var/cache/trine-postgresql-19/bin");
    scenario("parameters-19", &options, tune_postgres);
}

#[test]
fn postgres_18() {
    let options = Options::local().set("engine.bin_dir=/var/cache/trine-postgresql-18/bin");
    scenario("parameters-18", &options, tune_postgres);
}

#[test]
fn the_only_node_that_may_lead_lowers_its_limits() {
    scenario("limits-alone", &Options::local(), |s| {
        let (cluster, _writer) = (&s.cluster, s.light_writer()?);
        for node in cluster.wait_healthy()?.standbys() {
            cluster.trine_ok(&["set", &format!("members.{node}.priority=0"), "--yes"])?;
        }
        ensure!(edit(cluster, "set max_connections=60")?.0);
        cluster.wait_healthy()?;
        ensure!(run(cluster, &["doctor"])?.1.contains("no standby may lead"));
        all_say(cluster, "show max_connections", "60")
    });
}

/// The standbys have the old limits when the log brings a higher one.
#[test]
fn standbys_follow_a_primary_with_other_limits() {
    scenario("limits-follow", &Options::local(), |s| {
        let (cluster, _writer) = (&s.cluster, s.light_writer()?);
        let node = cluster.wait_healthy()?.standbys().remove(0);
        sql(cluster, &node, "alter system set max_connections = 150")?;
        sql(cluster, &node, "alter system set max_worker_processes = 4")?;
        cluster.kill_node(&node)?;
        cluster.start_node(&node)?;
        wait_until("the switchover", LONG, || Ok(run(cluster, &["switchover", "--to", &node])?.0))?;
        wait_until("the limit", LONG, || Ok(all_say(cluster, "show max_connections", "150").is_ok()))?;
        ensure!(sql(cluster, &node, LIMITS)? == "150 4");
        not_rebuilt(cluster)
    });
}

#[test]
fn the_primary_dies_while_limits_go_up_and_down() {
    scenario("limits-crash", &Options::local(), |s| {
        let (cluster, _writer) = (&s.cluster, s.light_writer()?);
        let (status, primary) = (cluster.wait_healthy()?, cluster.primary()?);
        let mut set = cluster.command();
        set.args([
            "set",
            "engine.parameters.max_connections=60",
            "engine.parameters.max_worker_processes=12",
        ]);
        let mut set = set.args(["--yes", "--dir"]).arg(cluster.dir()).spawn()?;
        let has_restarted = |node: &&str| sql(cluster, node, LIMITS).is_ok_and(|has| has.ends_with("12"));
        wait_until("the first restart", LONG, || Ok(NODES.iter().any(has_restarted)))?;
        cluster.kill_node(&primary)?;
        cluster.wait_new_primary(status.epoch)?;
        cluster.start_node(&primary)?;
        wait_until("the limits", LONG, || Ok(all_say(cluster, LIMITS, "60 12").is_ok()))?;
        ensure!(set.wait()?.success());
        Ok(())
    });
}
