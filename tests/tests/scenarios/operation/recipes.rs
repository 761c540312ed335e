//! The recipes of docs/postgres.md, taken from the page.

use std::fs;
use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use rustix::process::Signal;
use trine_tests::cluster::{Cluster, trine_binary};
use trine_tests::namespace::run;
use trine_tests::sql::SecretsFile;
use trine_tests::wait::{now_ns, wait_for};
use trine_tests::writer::WriterOptions;
use trine_tests::{Options, checks, scenario, wait_until};

const WITHIN: Duration = Duration::from_secs(60);

/// The page's indented paragraph that contains this text.
fn example(with: &str) -> Result<String> {
    let page = fs::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/postgres.md"))?;
    let found = page.split("\n\n").find(|block| block.starts_with("    ") && block.contains(with));
    let lines = found.with_context(|| format!("no example with {with}"))?.lines();
    Ok(lines.flat_map(|line| [line.trim_start(), "\n"]).collect())
}

/// A shell on the clients' machine, in which `trine` finds the cluster.
fn shell(cluster: &Cluster, script: &str) -> Result<Command> {
    let trine = r#"trine() { "$0" "$@" --api https://10.77.0.1:6400 --ca ca/ca.pem; }"#;
    let mut command = cluster.client_namespace().command("bash".as_ref());
    command.arg("-ec").arg(format!("{trine}\n{script}")).arg(trine_binary()?).current_dir(cluster.dir());
    command.env("TRINE_TOKEN", SecretsFile::read(&cluster.node("n1").dir)?.api_token).stdin(Stdio::null());
    Ok(command)
}

#[test]
fn pgbouncer_follows_lost_primaries() {
    scenario("pgbouncer", &Options::network(), |s| {
        let cluster = &s.cluster;
        let secrets: toml::Table =
            fs::read_to_string(cluster.node("n1").dir.join("secrets.toml"))?.parse()?;
        let password = secrets["app_password"].as_str().context("no password")?;
        let config = example("[databases]")? + &example("[pgbouncer]")? + "unix_socket_dir =\n";
        let config = config.replace("10.0.1.1", "10.77.0.").replace("/etc/pgbouncer/", "");
        let dir = cluster.dir().join("pgbouncer");
        fs::create_dir(&dir)?;
        fs::write(dir.join("pgbouncer.ini"), config)?;
        fs::write(dir.join("userlist.txt"), example("PASSWORD")?.replace("PASSWORD", password))?;
        fs::write(dir.join("ca.pem"), fs::read(cluster.dir().join("ca/ca.pem"))?)?;
        // After a failure, it ends with the clients' network.
        let mut pgbouncer =
            shell(cluster, "cd pgbouncer; exec pgbouncer -u nobody pgbouncer.ini 2>log")?.spawn()?;

        for round in 0..6 {
            let dsn = format!("postgresql://app:{password}@127.0.0.1:5432/app");
            let writer = s.writer_with(WriterOptions { dsn, ..WriterOptions::default() })?;
            let status = cluster.wait_healthy()?;
            let primary = status.primary.context("no primary")?;
            let (since, is_silent) = (now_ns(), round % 2 == 1);
            if is_silent {
                cluster.switch().cut(&primary)?;
            }
            cluster.kill_node(&primary)?;
            cluster.wait_new_primary(status.epoch)?;
            writer.wait_acked(500)?;
            let pause = writer.stop()?.longest_gap_after(since);
            println!("silent: {is_silent}, {pause:.1} s without writes");
            ensure!(pause < 14.0, "{pause} s without writes, as with PgBouncer's defaults");
            cluster.switch().heal()?;
            cluster.start_node(&primary)?;
        }
        pgbouncer.kill()?;
        Ok(pgbouncer.wait().map(drop)?)
    });
}

#[test]
fn a_long_parallel_dump_from_a_standby_is_complete() -> Result<()> {
    let command = example("hot_standby_feedback")?;
    let settings: Vec<&str> = command.split_whitespace().filter(|word| word.contains('=')).collect();
    ensure!(settings.len() == 2, "{command}");
    let options = settings.into_iter().fold(Options::network(), Options::set);
    scenario("dump", &options, |s| {
        let cluster = &s.cluster;
        let uri = cluster.writers()?;
        let app = |sql: &str| checks::select(cluster, &uri, sql, WITHIN);
        for table in ["a", "b", "c", "d", "e"] {
            app(&format!(
                "create table {table} as select 'row', md5(i::text) from generate_series(1, 300000) i"
            ))?;
        }
        let standbys = cluster.wait_healthy()?.standbys();
        let standbys = standbys.iter().map(|node| cluster.sql(node, "app")).collect::<Result<Vec<_>>>()?;
        wait_until("the tables", WITHIN, || {
            Ok(standbys.iter().all(|sql| sql.rows("table e limit 1").is_ok()))
        })?;

        let mut dump = shell(cluster, &example("pg_dump")?)?.spawn()?;
        let copying = "select count(*) > 1 from pg_stat_activity where query like 'COPY%'";
        let standby = wait_for("several workers on one standby", WITHIN, || {
            Ok(standbys.iter().find(|sql| sql.value(copying).is_ok_and(|value| value == "t")))
        })?;
        let workers = cluster.client_namespace().processes();
        let signal = |signal| workers.iter().try_for_each(|p| trine_tests::process::signal(p.pid, signal));
        signal(Signal::STOP)?;
        let writer = s.writer()?;
        // Both kinds of conflict: removed rows, and a lock.
        for sql in ["delete from a", "vacuum a", "truncate b"] {
            app(sql)?;
        }
        // Longer than PostgreSQL's default patience, and than `endpoint.reader_max_lag_ms`.
        let behind = "select now() - pg_last_xact_replay_timestamp() > '70 s'";
        wait_until("the replay to wait", 2 * WITHIN, || Ok(standby.value(behind)? == "t"))?;
        writer.wait_acked(100)?;
        signal(Signal::CONT)?;
        ensure!(dump.wait()?.success(), "pg_dump failed");
        let rows = run(&mut shell(cluster, "pg_restore -f - app.dump | grep -c ^row")?)?;
        ensure!(rows.trim() == "1500000", "{rows} rows");
        Ok(())
    });
    Ok(())
}
