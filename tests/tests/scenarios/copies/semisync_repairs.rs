//! MariaDB and MySQL with their own replication: the repair of a copy that has more than the primary's copy,
//! or that receives nothing any more.

use std::fs;
use std::process::Command;
use std::time::Duration;

use anyhow::{Result, ensure};
use rustix::process::Signal;
use trine_tests::cluster::TestDatabase;
use trine_tests::mariadb::NodeSession;
use trine_tests::sql::SecretsFile;
use trine_tests::torture::user_faults::reset_log;
use trine_tests::{Options, Scenario, WriterOptions, checks, now_ns, on_both, scenario_on, wait_until};

const SOON: Duration = Duration::from_secs(30);

on_both!(
    a_former_primary_gets_back_its_own_commits,
    what_readers_run_costs_a_standby_nothing,
    commits_that_nobody_acknowledged_are_taken_back,
    a_table_that_nobody_acknowledged_is_taken_back,
    rows_and_then_a_table_that_nobody_acknowledged_are_taken_back,
    who_writes_to_a_standby_costs_it_its_copy,
    replication_that_somebody_stops_goes_on,
    what_somebody_does_to_a_primary_that_is_cut_off,
    a_log_that_somebody_resets,
    two_primaries_that_are_lost_before_either_has_a_copy_again,
    both_standbys_that_need_a_copy_while_commits_wait
);

/// Returns how often a node has received a new copy.
pub(crate) fn rebuilt(s: &Scenario, node: &str) -> Result<usize> {
    let told = format!("{node} has a fresh copy");
    let events = s.cluster.events()?;
    Ok(events.iter().filter(|e| e["text"].as_str().is_some_and(|t| t.starts_with(&told))).count())
}

/// Runs `inside`, which cuts the primary off while it works there. Then waits until another node leads, and
/// brings the old primary back.
fn lost_with_a_tail(
    s: &Scenario,
    inside: impl FnOnce(&str, &dyn Fn() -> Result<()>) -> Result<()>,
) -> Result<String> {
    let status = s.cluster.wait_healthy()?;
    let primary = status.primary.clone().unwrap();
    let standbys = status.standbys();
    let others: Vec<&str> = standbys.iter().map(String::as_str).collect();
    let dsn = s.cluster.writer_at(&others)?;
    let before = s.writer_with(WriterOptions { dsn: dsn.clone(), ..Default::default() })?;
    before.wait_acked(50)?;
    // A database that waits for an acknowledgement writes at most two groups of commits to its log. So no
    // other client may commit when `inside` does.
    before.stop()?;
    inside(&primary, &|| {
        s.cluster.query_only(&others);
        s.cluster.switch().cut(&primary)
    })?;
    s.cluster.wait_new_primary(status.epoch)?;
    let writer = s.writer_with(WriterOptions { dsn, first_id: 1_000_000, ..Default::default() })?;
    writer.wait_acked(100)?;
    let back = now_ns();
    s.cluster.switch().heal()?;
    s.cluster.query_only(&[]);
    s.cluster.wait_healthy()?;
    println!("{primary} is back as a standby after {} ms", (now_ns() - back) / 1_000_000);
    writer.wait_acked(50)?;
    Ok(primary)
}

/// Cuts the primary off, and runs statements there, each in a session of its own. The statements wait for an
/// acknowledgement that no standby gives. Returns the primary, and how often it had received a new copy
/// before.
fn lost_with(s: &Scenario, statements: &'static [&'static str]) -> Result<(String, usize)> {
    let mut had = 0;
    let primary = std::thread::scope(|scope| {
        lost_with_a_tail(s, |primary, cut| {
            had = rebuilt(s, primary)?;
            // The sessions are opened before the cut, because the database is ended soon after the cut.
            let local = NodeSession::of(&s.cluster, primary)?;
            let clients: Vec<NodeSession> =
                statements.iter().map(|_| NodeSession::of(&s.cluster, primary)).collect::<Result<_>>()?;
            cut()?;
            for (client, statement) in clients.into_iter().zip(statements) {
                scope.spawn(move || {
                    let done = client.rows(statement);
                    assert!(done.is_err(), "a primary that is cut off has acknowledged: {done:?}");
                });
            }
            // When the database is ended, the statement has been in its log for a long time.
            wait_until("the database to be ended", SOON, || Ok(local.value("select 1").is_err()))
        })
    })?;
    Ok((primary, had))
}

/// The primary's disk loses a commit that the standbys have. MySQL takes a flush for done if the file system
/// has become read-only. A receiver usually skips what its own server has written.
fn a_former_primary_gets_back_its_own_commits(database: TestDatabase) {
    scenario_on(database, "own", Options::local(), |s| {
        let (cluster, before, lost) = (&s.cluster, s.cluster.wait_healthy()?, s.cluster.primary()?);
        let on = |node: &str, statement: &str| NodeSession::of(cluster, node)?.rows(statement);
        on(&lost, "create table app.own (i int primary key)")?;
        let (data, earlier) = (cluster.node(&lost).data(), cluster.dir().join("earlier"));
        let server = cluster.database(&lost)?;
        cluster.signal(server, Signal::STOP)?;
        trine_tests::namespace::run(Command::new("cp").arg("-a").arg(&data).arg(&earlier))?;
        cluster.signal(server, Signal::CONT)?;
        on(&lost, "insert into app.own values (1)")?;
        cluster.kill_node(&lost)?;
        cluster.wait_new_primary(before.epoch)?;
        // A standby that is this far behind does not acknowledge at first.
        let next = NodeSession::of(cluster, &cluster.primary()?)?;
        (2..=200).try_for_each(|i| next.rows(&format!("insert into app.own values ({i})")).map(drop))?;
        fs::remove_dir_all(&data)?;
        fs::rename(&earlier, &data)?;
        let had = rebuilt(s, &lost)?;
        cluster.start_node(&lost)?;
        cluster.wait_healthy()?;
        wait_until("the last row", SOON, || Ok(on(&lost, "select max(i) from app.own")? == [["200"]]))?;
        ensure!(on(&lost, "select min(i) from app.own")? == [["1"]], "{lost} lacks its own row");
        ensure!(rebuilt(s, &lost)? == had + usize::from(database == TestDatabase::Mariadb));
        Ok(())
    });
}

/// The old primary has a row in its log that no other node has. MariaDB cuts the row off its log and goes on.
/// MySQL gets a new copy.
fn commits_that_nobody_acknowledged_are_taken_back(database: TestDatabase) {
    scenario_on(database, "tail", Options::network(), |s| {
        let (primary, had) = lost_with(s, &["insert into app.ledger (writer, number) values (99, -1)"])?;
        let there = "select count(*) from app.ledger where number = -1";
        ensure!(
            NodeSession::of(&s.cluster, &primary)?.value(there)? == "0",
            "{primary} has a row that no other node has"
        );
        if database == TestDatabase::Mariadb {
            ensure!(
                rebuilt(s, &primary)? == had,
                "{primary} was rebuilt, where the end of its log could be cut off"
            );
            let kept = s.cluster.node(&primary).dir.join("kept");
            ensure!(kept.read_dir()?.next().is_some(), "what was cut off is kept nowhere");
        }
        Ok(())
    });
}

/// The old primary has a table that no other node has.
fn a_table_that_nobody_acknowledged_is_taken_back(database: TestDatabase) {
    scenario_on(database, "ddl", Options::network(), |s| {
        let (primary, had) = lost_with(s, &["create table app.tail (id int primary key)"])?;
        println!("{primary} was rebuilt {} times", rebuilt(s, &primary)? - had);
        let there = "select count(*) from information_schema.tables where table_schema = 'app' and \
            table_name = 'tail'";
        ensure!(
            NodeSession::of(&s.cluster, &primary)?.value(there)? == "0",
            "{primary} has a table that no other node has"
        );
        Ok(())
    });
}

/// MariaDB refuses to cut off rows that come before a new table. So it starts with all of these changes, and
/// gets a new copy.
fn rows_and_then_a_table_that_nobody_acknowledged_are_taken_back(database: TestDatabase) {
    scenario_on(database, "mixed", Options::network(), |s| {
        let both = &[
            "insert into app.ledger (writer, number) values (99, -1)",
            "create table app.tail (id int primary key)",
        ];
        let (primary, had) = lost_with(s, both)?;
        println!("{primary} was rebuilt {} times", rebuilt(s, &primary)? - had);
        let copy = NodeSession::of(&s.cluster, &primary)?;
        let row = copy.value("select count(*) from app.ledger where number = -1")?;
        let table = copy.value(
            "select count(*) from information_schema.tables where table_schema = 'app' and \
             table_name = 'tail'",
        )?;
        ensure!(
            row == "0" && table == "0",
            "{primary} has what no other node has: {row} rows, {table} tables"
        );
        Ok(())
    });
}

/// Creates a table on a standby, as a superuser.
fn write_to(s: &Scenario, standby: &str) -> Result<()> {
    let local = NodeSession::of(&s.cluster, standby)?;
    if s.cluster.test_database() == TestDatabase::Mysql {
        local.rows("set global super_read_only = OFF")?;
    }
    local.rows("create table app.errant (id int primary key)").map(drop)
}

/// A superuser writes to a standby. The standby then acknowledges nothing and serves no readers until it has
/// a new copy.
fn who_writes_to_a_standby_costs_it_its_copy(database: TestDatabase) {
    scenario_on(database, "errant", Options::local(), |s| {
        let writer = s.writer()?;
        writer.wait_acked(50)?;
        let status = s.cluster.wait_healthy()?;
        let standby = status.standbys()[0].clone();
        let had = rebuilt(s, &standby)?;
        write_to(s, &standby)?;
        wait_until("the standby to be made anew", Duration::from_secs(60), || {
            Ok(rebuilt(s, &standby)? > had)
        })?;
        let now = s.cluster.wait_healthy()?;
        ensure!(now.epoch == status.epoch, "a standby's fault ended epoch {}", status.epoch);
        let there = NodeSession::of(&s.cluster, &standby)?.value(
            "select count(*) from information_schema.tables \
            where table_schema = 'app' and table_name = 'errant'",
        )?;
        ensure!(there == "0", "{standby} has a table that no other node has");
        writer.wait_acked(50)
    });
}

/// Only the replication is stopped, but on both standbys. Commits wait until the agents have started it
/// again.
fn replication_that_somebody_stops_goes_on(database: TestDatabase) {
    scenario_on(database, "stopped", Options::local(), |s| {
        let writer = s.writer()?;
        writer.wait_acked(50)?;
        let status = s.cluster.wait_healthy()?;
        let stop = if database == TestDatabase::Mysql { "stop replica" } else { "stop slave" };
        for which in ["io_thread", "sql_thread", ""] {
            for standby in status.standbys() {
                NodeSession::of(&s.cluster, &standby)?.rows(&format!("{stop} {which}"))?;
            }
            writer.wait_acked(100)?;
            s.cluster.wait_healthy()?;
        }
        let now = s.cluster.wait_healthy()?;
        ensure!(now.epoch == status.epoch, "replication that was stopped ended epoch {}", status.epoch);
        Ok(())
    });
}

/// The commits of a primary that is cut off wait. Then somebody shuts the database down cleanly, switches
/// semi-synchronous replication off, or ends the statements. The database answers these commits with OK,
/// although no other node has them. No client receives the answers, because the agent has closed its endpoint
/// before.
fn what_somebody_does_to_a_primary_that_is_cut_off(database: TestDatabase) {
    scenario_on(database, "by-hand", Options::network(), |s| {
        let mut there = 0;
        let mut hears = None;
        lost_with_a_tail(s, |primary, cut| {
            let own = s.cluster.node_namespace(primary);
            let dsn = s.cluster.writer_at(&[primary])?;
            let patient = WriterOptions { dsn, clients: 4, ..Default::default() };
            let inside = s.writer_in(own, patient)?;
            inside.wait_acked(50)?;
            let local = NodeSession::of(&s.cluster, primary)?;
            let ended = s.cluster.database(primary)?;
            cut()?;
            // Waits until the primary no longer serves clients.
            wait_until("the primary to close its endpoint, or its database to end", SOON, || {
                there = inside.progress().acked;
                let open = checks::select_in(
                    own,
                    &s.cluster.writer_at(&[primary])?,
                    "select 1",
                    Duration::from_millis(300),
                );
                Ok(open.is_err())
            })?;
            let off = if database == TestDatabase::Mysql {
                "rpl_semi_sync_source_enabled"
            } else {
                "rpl_semi_sync_master_enabled"
            };
            let _ = local.rows(&format!("set global {off} = OFF"));
            let _ = s.cluster.signal(ended, rustix::process::Signal::TERM);
            hears = Some(inside);
            Ok(())
        })?;
        let inside = hears.expect("a writer");
        println!("acknowledged inside before {there}, at the end {}", inside.progress().acked);
        Ok(())
    });
}

/// Clients of both standbys run statements that a database logs although it is read-only. Their sessions are
/// not logged, so these sessions must not write after one of the two standbys has become the primary.
fn what_readers_run_costs_a_standby_nothing(database: TestDatabase) {
    scenario_on(database, "readers", Options::local(), |s| {
        let writer = s.writer()?;
        writer.wait_acked(50)?;
        let status = s.cluster.wait_healthy()?;
        let standbys = status.standbys();
        let had: Vec<usize> = standbys.iter().map(|n| rebuilt(s, n)).collect::<Result<_>>()?;
        let client = |node: &String| {
            let dir = &s.cluster.node(node).dir;
            let reader = NodeSession::open(
                &dir.join("run/db/mysqld.sock"),
                "app",
                Some(SecretsFile::read(dir)?.app_password),
            )?;
            reader.rows("use app")?;
            anyhow::Ok(reader)
        };
        let readers: Vec<NodeSession> = standbys.iter().map(client).collect::<Result<_>>()?;
        for reader in &readers {
            reader.rows("create temporary table mine (id int)")?;
            for statement in ["analyze table mine", "optimize table mine", "repair table mine"] {
                reader.rows(statement)?;
            }
            is_interrupted(reader, "repair table ledger")?;
            let statistics =
                if database == TestDatabase::Mysql { "update histogram on id" } else { "persistent for all" };
            is_interrupted(reader, &format!("analyze table ledger {statistics}"))?;
        }
        writer.wait_acked(100)?;
        s.cluster.trine_ok(&["switchover", "--to", &standbys[0]])?;
        let made = readers[0].rows("create table app.unlogged (id int primary key)");
        ensure!(made.is_err(), "a session that is not logged writes to the primary");
        client(&standbys[0])?.rows("create table app.logged (id int primary key)")?;
        s.cluster.wait_healthy()?;
        let now: Vec<usize> = standbys.iter().map(|n| rebuilt(s, n)).collect::<Result<_>>()?;
        ensure!(now == had, "what readers run cost a standby its copy: {had:?}, {now:?}");
        writer.wait_acked(50)
    });
}

/// MariaDB lists a client that runs a procedure under the name of the procedure's definer.
#[test]
fn a_reader_with_the_agents_name_does_not_outlive_the_promotion() {
    scenario_on(TestDatabase::Mariadb, "disguised", Options::local(), |s| {
        let standby = s.cluster.wait_healthy()?.standbys()[0].clone();
        let dir = &s.cluster.node(&standby).dir;
        let (socket, password) = (dir.join("run/db/mysqld.sock"), SecretsFile::read(dir)?.app_password);
        let open = || NodeSession::open(&socket, "app", Some(password.clone()));
        let mut readers = Vec::new();
        for _ in 0..4 {
            let reader = open()?;
            reader.rows("use app")?;
            let spin = "while @@global.read_only do call trine.begin_session(); end while";
            readers.push(std::thread::spawn(move || reader.rows(spin).is_ok()));
        }
        let observer = NodeSession::of(&s.cluster, &standby)?;
        wait_until("a reader to have the agent's name", SOON, || {
            let disguised =
                "select id from information_schema.processlist where user = 'trine' and db = 'trine'";
            Ok(!observer.rows(disguised)?.is_empty())
        })?;
        s.cluster.trine_ok(&["switchover", "--to", &standby])?;
        let survivors = readers.into_iter().filter_map(|reader| reader.join().ok()).filter(|ok| *ok).count();
        ensure!(survivors == 0, "{survivors} sessions that are not logged can write to the primary");
        s.cluster.wait_healthy().map(drop)
    });
}

/// Runs a statement on a standby, which the agent interrupts if it is in a deadlock with the applier.
fn is_interrupted(reader: &NodeSession, statement: &str) -> Result<bool> {
    match reader.rows(statement) {
        Err(error) if format!("{error:#}").contains("interrupted") => Ok(true),
        rows => Ok(rows?.concat().concat().contains("interrupted")),
    }
}

/// About one of a hundred such statements gets between two workers of MariaDB's applier.
#[test]
fn a_repair_on_a_standby_does_not_stop_the_applier() {
    scenario_on(TestDatabase::Mariadb, "repairs", Options::local(), |s| {
        let load = WriterOptions { clients: 8, pace_ms: 0, dsn: s.cluster.writers()?, ..Default::default() };
        s.writer_with(load)?.wait_acked(200)?;
        let dir = &s.cluster.node(&s.cluster.wait_healthy()?.standbys()[0]).dir;
        let password = SecretsFile::read(dir)?.app_password;
        let reader = NodeSession::open(&dir.join("run/db/mysqld.sock"), "app", Some(password))?;
        for _ in 0..3000 {
            if is_interrupted(&reader, "repair table app.ledger")? {
                break;
            }
        }
        Ok(())
    });
}

/// A primary's log is reset under load. The new log begins with GTIDs that the standbys already know, and
/// skip.
fn a_log_that_somebody_resets(database: TestDatabase) {
    scenario_on(database, "reset", Options::local(), |s| {
        let status = s.cluster.wait_healthy()?;
        let load = WriterOptions { clients: 8, pace_ms: 0, dsn: s.cluster.writers()?, ..Default::default() };
        let writer = s.writer_with(load)?;
        writer.wait_acked(500)?;
        reset_log(&s.cluster, &status.primary.clone().unwrap())?;
        s.cluster.wait_new_primary(status.epoch)?;
        writer.wait_acked(100)?;
        s.cluster.wait_healthy().map(drop)
    });
}

/// The second primary is lost while the first one still waits for its new copy. One good copy is left, and
/// nobody acknowledges its commits. It must be possible to copy this one anyway. Otherwise, the cluster would
/// stay closed until a person intervenes.
fn two_primaries_that_are_lost_before_either_has_a_copy_again(database: TestDatabase) {
    scenario_on(database, "two-tails", Options::network(), |s| {
        s.cluster.wait_healthy()?;
        // Only one client writes. Behind two commits that wait for an acknowledgement, the new table would
        // not get into the log.
        let writer = s.writer_with(WriterOptions {
            clients: 1,
            dsn: s.cluster.balanced_writer()?,
            ..Default::default()
        })?;
        writer.wait_acked(50)?;
        s.cluster.trine_ok(&["pause", "--reason", "both are to be lost first"])?;
        for _ in 0..2 {
            let status = s.cluster.wait_status("a primary", SOON, |s| s.primary.is_some())?;
            let primary = status.primary.clone().unwrap();
            let others: Vec<&str> =
                status.nodes.iter().map(|n| n.name.as_str()).filter(|n| *n != primary).collect();
            let (client, local) =
                (NodeSession::of(&s.cluster, &primary)?, NodeSession::of(&s.cluster, &primary)?);
            s.cluster.query_only(&others);
            s.cluster.switch().cut(&primary)?;
            std::thread::scope(|scope| {
                // Neither MariaDB nor MySQL can cut a new table off the end of its log.
                let statement = format!("create table app.tail_{primary} (id int primary key)");
                scope.spawn(move || {
                    assert!(client.rows(&statement).is_err(), "a primary that is cut off has acknowledged")
                });
                wait_until("the database to be ended", SOON, || Ok(local.value("select 1").is_err()))
            })?;
            s.cluster
                .wait_status("the next primary", SOON, |s| s.epoch > status.epoch && s.primary.is_some())?;
            s.cluster.switch().heal()?;
            s.cluster.query_only(&[]);
            s.cluster.wait_status("the old primary to wait for a new copy", SOON, |s| {
                s.node(&primary).is_some_and(|n| n.role == "standby" && n.state == "rejoining")
            })?;
        }
        s.cluster.trine_ok(&["resume"])?;
        s.cluster.wait_healthy()?;
        writer.wait_acked(50)
    });
}

/// The primary is open, but no standby can acknowledge: neither standby has a good copy, and no copy can be
/// made while commits wait.
fn both_standbys_that_need_a_copy_while_commits_wait(database: TestDatabase) {
    scenario_on(database, "both-errant", Options::local(), |s| {
        let writer = s.writer()?;
        writer.wait_acked(50)?;
        let status = s.cluster.wait_healthy()?;
        for standby in status.standbys() {
            write_to(s, &standby)?;
        }
        for standby in status.standbys() {
            wait_until("the standby to be made anew", Duration::from_secs(90), || {
                Ok(rebuilt(s, &standby)? > 1)
            })?;
        }
        let now = s.cluster.wait_healthy()?;
        ensure!(now.primary == status.primary, "{:?} leads, whose copy was not good", now.primary);
        writer.wait_acked(50)
    });
}
