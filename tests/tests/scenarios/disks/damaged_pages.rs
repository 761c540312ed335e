//! A copy in which the database has met a wrong checksum does not lead, and is made anew.

use std::fs::OpenOptions;
use std::io::Write as _;
use std::os::unix::fs::FileExt;
use std::time::Duration;

use anyhow::ensure;
use rustix::process::Signal;
use trine_tests::cluster::TestDatabase;
use trine_tests::mariadb::NodeSession;
use trine_tests::scenario::wait_event;
use trine_tests::{Options, on_both, scenario, scenario_on, wait_until};

const SOON: Duration = Duration::from_secs(30);

#[test]
fn a_damaged_primary_is_left_gets_no_readers_and_is_rebuilt() {
    scenario("damaged", &Options::local().set("engine.parameters.shared_buffers=1MB"), |s| {
        let (cluster, epoch, primary) = (&s.cluster, s.cluster.wait_healthy()?.epoch, s.cluster.primary()?);
        let sql = cluster.sql(&primary, "app")?;
        // The table is larger than the buffers, so its first page has left them.
        sql.rows("create table large as select generate_series(1, 200000) i; grant all on large to app")?;
        sql.rows("vacuum freeze large").and_then(|_| sql.rows("checkpoint"))?;
        let file = cluster.node(&primary).data().join(sql.value("select pg_relation_filepath('large')")?);
        cluster.trine_ok(&["pause", "--reason", "to see the damaged copy"])?;
        OpenOptions::new().write(true).open(file)?.write_all_at(&[0xA5; 16], 20 * 8192 + 4000)?;
        ensure!(sql.value("select count(*) from large").is_err(), "the damage is not seen");

        let next = cluster.wait_new_primary(epoch)?;
        ensure!(next.primary.as_ref() != Some(&primary) && next.health == "degraded", "{next:#?}");
        cluster.wait_status("the damaged copy to be a standby", SOON, |status| {
            let says = |problem: &String| problem.contains("its copy is damaged");
            status.node(&primary).is_some_and(|n| n.role == "standby" && n.problem.as_ref().is_some_and(says))
        })?;
        let reader = cluster.writer_at(&[&primary])?.replace(":6432", ":6433");
        let mut psql = cluster.client_namespace().command("psql".as_ref());
        let read = psql.args([&reader, "-Atc", "select count(*) from large"]).output()?;
        ensure!(read.stdout == b"200000\n", "{read:?}");

        cluster.trine_ok(&["resume"])?;
        wait_event(cluster, &[&primary, "needs a whole new copy", "wrong checksum"], SOON)?;
        cluster.wait_healthy()?;
        ensure!(cluster.sql(&primary, "app")?.value("select count(*) from large")? == "200000");
        Ok(())
    });
}

on_both!(a_damaged_copy_of_innodb_is_rebuilt, text_in_the_log_is_no_damage);

fn text_in_the_log_is_no_damage(database: TestDatabase) {
    scenario_on(database, "forged", Options::local(), |s| {
        let (cluster, epoch, primary) = (&s.cluster, s.cluster.wait_healthy()?.epoch, s.cluster.primary()?);
        let (sql, node) = (NodeSession::of(cluster, &primary)?, cluster.node(&primary));
        let rows = ["(repeat('x', 250))"; 300].join(",");
        let name = "app.`x [InnoDB] Database page corruption`";
        sql.rows("set max_heap_table_size = 16384")?;
        sql.rows(&format!("create temporary table {name} (pad char(250)) engine = memory"))?;
        ensure!(sql.rows(&format!("insert into {name} values {rows}")).is_err(), "the table is not full");

        // Whole lines about sound pages of each format.
        let is_mysql = database == TestDatabase::Mysql;
        let packed = if is_mysql { "compression = 'zlib'" } else { "page_compressed = 1" };
        let mut files = vec![("ibdata1".to_owned(), 300)];
        for (at, format) in ["", "key_block_size = 4", packed, "", "key_block_size = 8"].iter().enumerate() {
            if is_mysql && at == 3 {
                sql.rows("set global innodb_checksum_algorithm = innodb")?;
            }
            sql.rows(&format!("create table app.t{at} (id serial, pad text) {format}"))?;
            sql.rows(&format!("insert into app.t{at} (pad) values {rows}"))?;
            sql.rows(&format!("flush tables app.t{at} for export"))
                .and_then(|_| sql.rows("unlock tables"))?;
            files.push((format!("app/t{at}.ibd"), 20));
        }
        let mut lines = Vec::new();
        for (file, pages) in files {
            let space = u32::from_be_bytes(std::fs::read(node.data().join(&file))?[38..42].try_into()?);
            lines.extend((0..pages).map(|page| {
                if is_mysql {
                    format!(
                        "1 [ERROR] [0] [InnoDB] Database page corruption \
                         [space={space}, page number={page}]\n"
                    )
                } else {
                    format!("1 [ERROR] InnoDB: Failed to read page {page} from file './{file}': corrupted\n")
                }
            }));
        }
        let mut log = OpenOptions::new().append(true).open(node.dir.join("log/database.log"))?;
        log.write_all(lines.concat().as_bytes())?;
        wait_until("the check", SOON, || Ok(node.agent_log().contains("the files show no damage")))?;
        ensure!(cluster.wait_healthy()?.epoch == epoch, "there was a failover");
        Ok(())
    });
}

fn a_damaged_copy_of_innodb_is_rebuilt(database: TestDatabase) {
    scenario_on(database, "damaged", Options::local(), |s| {
        let (cluster, standby) = (&s.cluster, s.cluster.wait_healthy()?.standbys().remove(0));
        let primary = NodeSession::of(cluster, &cluster.primary()?)?;
        primary.rows("create table app.large (id serial, pad text)")?;
        primary.rows(&format!(
            "insert into app.large (pad) values {}",
            ["(repeat('x', 3000))"; 200].join(",")
        ))?;
        let read = || NodeSession::of(cluster, &standby)?.value("select sum(length(pad)) from app.large");
        wait_until("the rows", SOON, || Ok(read()? == "600000"))?;
        // Without a clean stop, the recovery would write the page again.
        cluster.signal(cluster.agent(&standby)?, Signal::TERM)?;
        wait_until("the stop", SOON, || Ok(cluster.node(&standby).processes().is_empty()))?;
        let file =
            OpenOptions::new().write(true).open(cluster.node(&standby).data().join("app/large.ibd"))?;
        file.write_all_at(&[0xA5; 16], 20 * 16384 + 4000)?;
        cluster.start_node(&standby)?;
        let is_rebuild = |event: &serde_json::Value| {
            let text = event["text"].as_str().unwrap_or_default();
            text.starts_with(&format!("{standby} needs a whole new copy")) && text.contains("large")
        };
        wait_until("the damage to be found", SOON, || {
            let _ = read();
            Ok(cluster.events()?.iter().any(is_rebuild))
        })?;
        wait_until("a good copy", 4 * SOON, || Ok(read()? == "600000"))
    });
}
