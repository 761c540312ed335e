//! `trine verify` and `trine import` with the databases' own replication. `trine verify` finds data that only
//! one node has, and `trine import` restores a dump on all nodes.

use std::fs::{self, OpenOptions};
use std::os::unix::fs::FileExt as _;
use std::process::{Command, Output};
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use trine_tests::cluster::{TestDatabase, mysql_folder};
use trine_tests::mariadb::NodeSession;
use trine_tests::namespace::run;
use trine_tests::scenario::wait_event;
use trine_tests::sql::SecretsFile;
use trine_tests::{Options, Scenario, on_both, scenario, scenario_on, wait_for, wait_until};

const SOON: Duration = Duration::from_secs(30);

on_both!(
    a_dump_with_its_log_switched_off_is_on_all_nodes,
    what_was_written_past_the_log_is_named_and_can_be_saved,
    a_primary_with_rows_of_its_own_is_outvoted_and_keeps_its_copy
);

fn text(said: &Output) -> (Option<i32>, String, String) {
    let text = |b: &[u8]| String::from_utf8_lossy(b).into_owned();
    (said.status.code(), text(&said.stdout), text(&said.stderr))
}

/// Checks that `trine verify` finds this difference, and that status, doctor and events report it.
fn is_told(s: &Scenario, what: &str, node: &str) -> Result<()> {
    let (code, out, err) = wait_for("a comparison of all copies", SOON, || {
        let said = text(&s.cluster.trine(&["verify"])?);
        Ok(Some(said).filter(|(_, _, err)| !err.contains("it does not include")))
    })?;
    ensure!(code == Some(1) && err.contains("`trine doctor` says what to do"), "{code:?} {out} {err}");
    ensure!(out.lines().any(|l| l.contains(what) && l.contains(&format!("differs on {node}"))), "{out}");
    let status = s.cluster.status()?;
    let problem = status.node(node).and_then(|n| n.problem.clone()).unwrap_or_default();
    ensure!(
        status.health == "degraded" && problem.contains("its copy differs"),
        "{}: {problem:?}",
        status.health
    );
    let doctor = s.cluster.trine(&["doctor"])?;
    ensure!(doctor.status.code() == Some(1), "{doctor:?}");
    let doctor = String::from_utf8(doctor.stdout)?;
    ensure!(
        doctor.contains("the copies of the data differ") && doctor.contains("trine node rebuild"),
        "{doctor}"
    );
    let events = s.cluster.events()?;
    ensure!(events.iter().any(|e| e["text"].as_str().is_some_and(|t| t.contains(what))), "{events:?}");
    Ok(())
}

fn is_equal(s: &Scenario) -> Result<()> {
    // A new copy may not receive the log yet. Then `trine verify` leaves it out.
    wait_until("three equal copies", SOON, || {
        let (code, said, _) = text(&s.cluster.trine(&["verify"])?);
        Ok(code == Some(0) && said.contains("3 copies of") && said.contains("are equal"))
    })?;
    s.cluster.wait_healthy().map(drop)
}

/// A superuser writes a table and rows with `sql_log_bin = 0`, as a dump does. The next failover would lose
/// them. New copies of the standbys save them.
fn what_was_written_past_the_log_is_named_and_can_be_saved(database: TestDatabase) {
    scenario_on(database, "past-the-log", Options::local(), |s| {
        let writer = s.light_writer()?;
        writer.wait_acked(50)?;
        let status = s.cluster.wait_healthy()?;
        let primary = status.primary.clone().unwrap();
        let local = NodeSession::of(&s.cluster, &primary)?;
        local.rows("create table app.t (i int primary key)")?;
        is_equal(s)?;
        local.rows("set sql_log_bin = 0")?;
        local.rows("create table app.dumped (i int primary key)")?;
        local.rows("insert into app.t values (1), (2), (3)")?;
        is_told(s, "table app.t (at least 3 rows more)", &primary)?;
        for standby in status.standbys() {
            s.cluster.trine_ok(&["node", "rebuild", &standby])?;
            s.cluster.wait_status("both standbys to count", SOON, |s| s.sync.standbys.len() == 2)?;
        }
        is_equal(s)?;
        for standby in status.standbys() {
            let copy = NodeSession::of(&s.cluster, &standby)?;
            let there = copy.value("select count(*) from app.t left join app.dumped using (i)")?;
            ensure!(there == "3", "{standby} has {there} of the rows");
        }
        let now = s.cluster.wait_healthy()?;
        ensure!(now.epoch == status.epoch, "a comparison ended epoch {}", status.epoch);
        writer.wait_acked(50)
    });
}

/// Rows alone can't be told from damage.
fn a_primary_with_rows_of_its_own_is_outvoted_and_keeps_its_copy(database: TestDatabase) {
    scenario_on(database, "outvoted", Options::local(), |s| {
        let (cluster, writer) = (&s.cluster, s.light_writer()?);
        let (epoch, primary) = (cluster.wait_healthy()?.epoch, cluster.primary()?);
        let local = NodeSession::of(cluster, &primary)?;
        local.rows("create table app.t (i int primary key, note varchar(20))")?;
        is_equal(s)?;
        for statement in [
            "set sql_log_bin = 0",
            "insert into app.t values (1, 'past the log'), (2, ''), (3, '')",
            "flush tables app.t for export",
            "unlock tables",
        ] {
            local.rows(statement)?;
        }
        let said = cluster.trine(&["verify"])?;
        ensure!(said.status.code() == Some(1), "{said:?}");
        ensure!(cluster.wait_new_primary(epoch)?.primary.as_ref() != Some(&primary), "it leads again");
        let verdict = format!("table app.t (at least 3 rows more) differs on {primary}, the primary");
        wait_event(cluster, &[&verdict], SOON)?;
        wait_event(cluster, &[&format!("{primary} has a fresh copy"), "old one as outvoted-"], 4 * SOON)?;
        let mut entries = fs::read_dir(cluster.node(&primary).home())?.flatten();
        let kept = entries.find(|entry| entry.file_name().to_string_lossy().starts_with("outvoted-"));
        let table = kept.context("the old copy is gone")?.path().join("app/t.ibd");
        run(Command::new("grep").args(["-q", "past the log"]).arg(table))?;
        is_equal(s)?;
        ensure!(NodeSession::of(cluster, &primary)?.value("select count(*) from app.t")? == "0");
        writer.wait_acked(50)
    });
}

/// `trine sql` logs in on every node, and says which node leads.
fn opens_a_shell(s: &Scenario) -> Result<()> {
    let primary = s.cluster.wait_healthy()?.primary;
    for node in s.cluster.nodes() {
        let role = if primary.as_ref() == Some(&node.name) { "the primary" } else { "a standby" };
        let (code, out, err) = text(&s.cluster.trine(&["sql", "--node", &node.name])?);
        ensure!(code == Some(0) && err.contains(&node.name) && err.contains(role), "{code:?} {out} {err}");
    }
    Ok(())
}

/// Dumps the whole server, as for a new replica.
fn dump(s: &Scenario, database: TestDatabase, primary: &str) -> Result<Vec<u8>> {
    let dir = &s.cluster.node(primary).dir;
    let mut c = match database {
        TestDatabase::Mysql => Command::new(mysql_folder().join("bin/mysqldump")),
        _ => Command::new("mariadb-dump"),
    };
    let socket = format!("--socket={}", dir.join("run/db/mysqld.sock").display());
    let password = format!("--password={}", SecretsFile::read(dir)?.superuser_password);
    let said = c.args([
        "--no-defaults",
        &socket,
        "--user=trine",
        &password,
        "--routines",
        "--events",
        "--all-databases",
        "--add-drop-database",
        "--flush-privileges",
        "--master-data",
    ]);
    let said = said.output()?;
    ensure!(said.status.success(), "{}", String::from_utf8_lossy(&said.stderr));
    Ok(said.stdout)
}

fn a_dump_with_its_log_switched_off_is_on_all_nodes(database: TestDatabase) {
    scenario_on(database, "import", Options::local(), |s| {
        opens_a_shell(s)?;
        let status = s.cluster.wait_healthy()?;
        let primary = status.primary.clone().unwrap();
        let local = NodeSession::of(&s.cluster, &primary)?;
        for statement in [
            "create database shop",
            "create table shop.t (i int primary key auto_increment, t text, b blob)",
            "insert into shop.t (t, b) values ('it''s; \\\\ -- so', x'00ff275c0a'), ('/*', null), ('\u{e4}\n\
             ', '')",
            "create table shop.log (i int)",
            "create trigger shop.logs after insert on shop.t for each row begin insert into shop.log values \
             (1); end",
            "create definer = nobody@nowhere procedure shop.p() begin select 1; select 2; end",
            "create view shop.v as select * from shop.t",
        ] {
            local.rows(statement)?;
        }
        let mut dumped = dump(s, database, &primary)?;
        if database == TestDatabase::Mariadb {
            // MariaDB's own dumps never contain this statement.
            dumped = [b"SET @@SESSION.SQL_LOG_BIN= 0;\n".as_slice(), &dumped].concat();
        }
        let said = String::from_utf8_lossy(&dumped).into_owned();
        ensure!(
            said.contains("SET @@SESSION.SQL_LOG_BIN= 0;"),
            "the dump does not switch the log off: {said}"
        );
        local.rows("drop database shop")?;
        let file = s.cluster.dir().join("shop.sql");
        fs::write(&file, &dumped)?;
        let file = file.to_str().context("a path")?;
        let (code, out, err) = text(&s.cluster.trine(&["import", file])?);
        ensure!(code == Some(0) && out.contains("statements were restored"), "{code:?} {out} {err}");
        ensure!(err.contains("left out") && err.contains("SQL_LOG_BIN= 0"), "{err}");
        ensure!(err.contains("there is no user nobody@nowhere"), "{err}");
        is_equal(s)?;
        for node in s.cluster.nodes() {
            let there = NodeSession::of(&s.cluster, &node.name)?.value(
                "select concat((select count(*) from shop.v), ' ', (select count(*) from \
                 information_schema.routines where routine_schema = 'shop'), ' ', (select count(*) from \
                 information_schema.triggers where trigger_schema = 'shop'), ' ', (select hex(b) from shop.t \
                 where i = 1))",
            )?;
            ensure!(there == "3 1 1 00FF275C0A", "{}: {there}", node.name);
        }
        fs::write(file, "create table shop.a (i int);\n\ncreate table shop.a (i int);\n")?;
        let (code, _, err) = text(&s.cluster.trine(&["import", file])?);
        ensure!(
            code == Some(1) && err.contains("line 3:") && err.contains("create table shop.a"),
            "{code:?} {err}"
        );
        Ok(())
    });
}

/// A standby crashes, and its disk damages two pages. No checksum shows the page of zeros.
#[test]
fn postgres_a_damaged_page_is_found() {
    scenario("copies", &Options::local(), |s| {
        let writer = s.light_writer()?;
        writer.wait_acked(50)?;
        let status = s.cluster.wait_healthy()?;
        let (primary, standby) = (status.primary.clone().unwrap(), status.standbys()[0].clone());
        let leads = s.cluster.sql(&primary, "app")?;
        // Autovacuum could write whole pages to the log after the checkpoint. They would repair the damage.
        for table in ["t", "zeroed"] {
            leads.rows(&format!(
                "create table public.{table} with (autovacuum_enabled = off) as \
                 select i, repeat('x', 100) as x from generate_series(1, 10000) i"
            ))?;
        }
        is_equal(s)?;
        leads.rows("checkpoint")?;
        let redo = leads.value("select redo_lsn::text from pg_control_checkpoint()")?;
        let reads = s.cluster.sql(&standby, "app")?;
        wait_until("the standby to begin its next start after that", SOON, || {
            reads.rows("checkpoint")?;
            let begins = format!("select 1 from pg_control_checkpoint() where redo_lsn >= '{redo}'");
            Ok(!reads.rows(&begins)?.is_empty())
        })?;
        // The copy would be made anew as soon as the comparison has read a damaged page.
        s.cluster.trine_ok(&["pause", "--reason", "to look at the damage"])?;
        for (table, bytes, at) in [("t", &b"!"[..], 5000), ("zeroed", &[0_u8; 8192][..], 0)] {
            let path = leads.value(&format!("select pg_relation_filepath('public.{table}')"))?;
            let file = s.cluster.node(&standby).data().join(path);
            OpenOptions::new().write(true).open(&file)?.write_all_at(bytes, 8192 * 120 + at)?;
        }
        let ended = s.cluster.database(&standby)?;
        s.cluster.signal(ended, rustix::process::Signal::KILL)?;
        let verdicts = ["t in app (block 120 has a wrong checksum)", "zeroed in app (at least 1 page fewer)"]
            .map(|what| format!("table public.{what} differs on {standby}: its copy is rebuilt"));
        for verdict in &verdicts {
            wait_event(&s.cluster, &[verdict.as_str()], 2 * SOON)?;
        }
        s.cluster.wait_status("the damage to be a problem", SOON, |now| {
            let problem = now.node(&standby).and_then(|node| node.problem.as_ref());
            now.health == "degraded" && problem.is_some_and(|text| text.contains("its copy is damaged"))
        })?;
        let (code, out, err) = text(&s.cluster.trine(&["verify"])?);
        ensure!(code == Some(1) && verdicts.iter().all(|verdict| out.contains(verdict)), "{out} {err}");
        s.cluster.trine_ok(&["resume"])?;
        wait_event(&s.cluster, &[&format!("{standby} needs a whole new copy")], SOON)?;
        ensure!(s.cluster.wait_healthy()?.epoch == status.epoch, "a standby's damage has ended the epoch");
        is_equal(s)
    });
}

#[test]
fn postgres_dumps_of_all_formats_are_restored() {
    scenario("import", &Options::local(), |s| {
        opens_a_shell(s)?;
        let primary = s.cluster.wait_healthy()?.primary.unwrap();
        let dir = &s.cluster.node(&primary).dir;
        let sql = s.cluster.sql(&primary, "app")?;
        sql.rows("create table public.t as select i, 'it''s;' as t from generate_series(1, 1000) i")?;
        sql.rows("alter table public.t owner to app")?;
        let password = SecretsFile::read(dir)?.superuser_password;
        for format in ["p", "c", "t", "d"] {
            let file = s.cluster.dir().join(format!("dump.{format}"));
            let mut c = Command::new("pg_dump");
            c.arg("-h")
                .arg(dir.join("run/db"))
                .args(["-p", "6500", "-U", "trine", "-t", "public.t", "-F", format, "-f"]);
            let said = c.arg(&file).arg("app").env("PGPASSWORD", &password).output()?;
            ensure!(said.status.success(), "{}", String::from_utf8_lossy(&said.stderr));
            sql.rows("drop table public.t")?;
            let said = s.cluster.trine_ok(&["import", file.to_str().context("a path")?])?;
            ensure!(said.contains("was restored"), "{said}");
            ensure!(sql.rows("select count(*)::text from public.t")? == [["1000"]], "{format}");
        }
        sql.rows(r#"create database "a=b" owner app"#)?;
        s.cluster.trine_ok(&[
            "import",
            &s.cluster.dir().join("dump.c").to_string_lossy(),
            "--database",
            "a=b",
        ])?;
        ensure!(s.cluster.sql(&primary, "a=b")?.value("select count(*)::text from public.t")? == "1000");
        is_equal(s)?;
        let file = s.cluster.dir().join("wrong.sql");
        fs::write(&file, "select 1;\n\ncreate table public.t (i int);\n")?;
        let (code, _, err) = text(&s.cluster.trine(&["import", file.to_str().context("a path")?])?);
        ensure!(
            code == Some(1) && err.contains("line 3:") && err.contains("already exists"),
            "{code:?} {err}"
        );
        Ok(())
    });
}
