//! Each copy and a restore make the same of a statement, and no statement ends all of them.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Result, ensure};
use trine_tests::cluster::TestDatabase;
use trine_tests::mariadb::{NodeSession, code, connect, text_rows};
use trine_tests::scenario::wait_event;
use trine_tests::store::{TestStore, store_status, wait_restorable};
use trine_tests::{Cluster, Options, checks, on_both, scenario, scenario_on, wait_until};

use crate::backups::semisync::restore;

const SOON: Duration = Duration::from_secs(90);
const UNSAFE_STATEMENT: u16 = 1674;

on_both!(
    ddl_is_refused_or_has_one_result,
    an_error_of_the_appliers_is_named_and_backed_up,
    standbys_that_are_stuck_give_up_their_log,
    ddl_is_seen_in_batches_routines_and_computed_texts
);

/// Runs statements in one session of the writer endpoint. Returns the error that has ended them.
fn as_app(cluster: &Cluster, statements: &str) -> Result<Option<u16>> {
    let statements = statements.to_owned();
    cluster.as_client(async move |dsn| {
        let mut session = connect(&dsn, SOON).await?;
        for statement in statements.split("; ") {
            if let Err(error) = text_rows(&mut session, statement).await {
                return code(&error).map(Some).ok_or(error);
            }
        }
        Ok(None)
    })
}

/// The definition and the rows of each table of `app`.
fn content(session: &NodeSession) -> Result<BTreeMap<String, Vec<Vec<String>>>> {
    let read = |table: String| {
        let [definition, rows] =
            ["show create table", "select * from"].map(|verb| session.rows(&format!("{verb} app.{table}")));
        Ok((table, [definition?, rows?].concat()))
    };
    session.rows("show tables from app")?.into_iter().flatten().map(read).collect()
}

/// Waits until all nodes have what the primary has, and checks that a restore has it, too.
fn all_are_equal(cluster: &Cluster, store: &TestStore, database: TestDatabase) -> Result<()> {
    let expected = content(&NodeSession::of(cluster, &cluster.primary()?)?)?;
    for node in cluster.nodes() {
        wait_until("an equal copy", SOON, || {
            Ok(content(&NodeSession::of(cluster, &node.name)?)? == expected)
        })?;
    }
    cluster.wait_healthy()?;
    wait_restorable(cluster)?;
    let (_restored, session) = restore(store, cluster, "latest", &Options::network().with(database))?;
    ensure!(content(&session)? == expected, "the restore differs");
    Ok(())
}

fn ddl_is_refused_or_has_one_result(database: TestDatabase) {
    let store = TestStore::create(&format!("ddl-{database:?}")).unwrap();
    scenario_on(database, "ddl", store.options(Options::local()), |s| {
        let (cluster, is_mariadb) = (&s.cluster, database == TestDatabase::Mariadb);
        wait_restorable(cluster)?;
        let columns: String = (0..60).map(|n| format!(", c{n} varchar(60)")).collect();
        let wide = format!("set innodb_strict_mode = 0; create table app.wide (id int primary key{columns})");
        let mut accepted = vec![
            "create table u (id int primary key, d date, t text)",
            "insert into u values (1, '2021-01-03', 'a')",
            "alter table u add stamp datetime(6) default now(6)",
            "alter table u add session int default (connection_id())",
            "alter table u add pub char(36); update u set pub = uuid()",
            "alter table u alter pub set default (uuid())",
            "set time_zone = '+05:00', lc_time_names = 'de_DE'; \
             alter table u add day text default (dayname(d))",
            "set default_storage_engine = InnoDB; create table same (id int primary key)",
            "set default_storage_engine = MyISAM; create table named (id int primary key) engine = InnoDB",
            "set div_precision_increment = 9; alter table u add plain int default 1",
            "set sql_mode = ''; create table lax (id int primary key, d date default '0000-00-00')",
        ];
        let mut refused = vec![
            "alter table u add a char(36) not null default (uuid())",
            "alter table u add a double default (rand())",
            "alter table u add a text default (user())",
            "alter table u add a datetime(6) default (sysdate(6))",
            "set default_storage_engine = MyISAM; create table a (id int)",
            "set div_precision_increment = 9; alter table u add a text as (id / 3) stored",
            "set default_week_format = 3; alter table u add a int default (week(d))",
            "set innodb_ft_enable_stopword = 0; create fulltext index a on u (t)",
            "set innodb_ft_enable_stopword = 0; optimize table u",
        ];
        if is_mariadb {
            accepted.push(&wide);
            refused.extend([
                "set statement default_storage_engine = Aria for create table a (id int)",
                "set @x = 5; alter table u add a int default (@x)",
                "set old_mode = ''; create table a (t text) charset utf8",
                "set innodb_compression_default = 1; create table a (id int)",
                "execute immediate 'alter table u add a text default sys_guid()'",
            ]);
        } else {
            // On MySQL, these settings need a privilege.
            let session = NodeSession::of(cluster, &cluster.primary()?)?;
            let more = "set sql_generate_invisible_primary_key = 1; \
                create table app.keyless (a int, key (a)); \
                /*!80400 set restrict_fk_on_non_standard_key = 0 */; \
                create table app.child (a int references app.keyless (a))";
            wide.split("; ")
                .chain(more.split("; "))
                .try_for_each(|statement| session.rows(statement).map(drop))?;
            // Before 8.0.34, no default can have this function.
            if session.value("select 0 /*!80034 + 1 */")? == "0" {
                refused.retain(|statement| !statement.contains("user()"));
            }
        }
        for (all, expected) in [(accepted, None), (refused, Some(UNSAFE_STATEMENT))] {
            for statements in all {
                let error = as_app(cluster, statements)?;
                ensure!(error == expected, "{statements}: {error:?}");
            }
        }
        cluster.trine_ok(&["switchover"])?;
        let strict =
            NodeSession::of(cluster, &cluster.primary()?)?.value("select @@innodb_strict_mode + 0")?;
        ensure!(strict == "1", "the new primary checks no tables");
        all_are_equal(cluster, &store, database)?;
        checks::not_rebuilt(cluster)
    });
}

fn ddl_is_seen_in_batches_routines_and_computed_texts(database: TestDatabase) {
    const ADD: &str = "alter table u add pub char(36) default (uuid())";
    scenario_on(database, "migrations", Options::local(), |s| {
        // Only a semicolon with a space ends a command.
        let padded = |bytes: usize| format!("replace u (id, t) values (2, '{}');{ADD}", "x".repeat(bytes));
        let helper = "create procedure add_column(d text) begin \
                      set @q = concat('alter table u add ', d);prepare s from @q;execute s;end";
        let accepted = [
            "create table u (id int primary key, t mediumtext); insert into u values (1, '')".to_owned(),
            format!("{helper}; call add_column('plain int default 1')"),
            format!("create procedure post(d text) update u set t = d; call post('{ADD}')"),
            "set @s = 'alter table u add a char(36)'; prepare s from @s; execute s".into(),
            "update u set a = uuid();alter table u modify a char(36) default (uuid())".into(),
            "set default_storage_engine = innodb;create table same (id int primary key)".into(),
        ];
        let mut refused = vec![
            "do 0;set default_storage_engine = MyISAM;create table a (id int)".to_owned(),
            "set @s = 'create table a (id int)', default_storage_engine = MyISAM; prepare s from @s".into(),
            padded(0),
            padded(20_000),
        ];
        if database == TestDatabase::Mariadb {
            refused.extend([
                format!("create procedure p() begin if 1 then {ADD};end if;end"),
                format!("begin not atomic if 1 then {ADD};end if;end"),
                format!("set @s = if(1, '{ADD}', 'do 0'); prepare s from @s"),
                format!("set @s = if(1, '{ADD}', 'do 0');prepare s from @s;execute s"),
                "set @d = 'uuid()'; execute immediate concat('alter table u add b uuid default ', @d)".into(),
                "call add_column('pub uuid default uuid()')".into(),
            ]);
        }
        for (all, expected) in [(&accepted[..], None), (&refused, Some(UNSAFE_STATEMENT))] {
            for statements in all {
                let error = as_app(&s.cluster, statements)?;
                ensure!(error == expected, "{statements:.99}: {error:?}");
            }
        }
        ensure!(as_app(&s.cluster, &padded(200_000).replace("(2,", "(3,")).ok() != Some(None));
        ensure!(as_app(&s.cluster, "select pub from u")? == Some(1054), "the column was added");
        let found = s.cluster.as_client(async |dsn| {
            let mut session = connect(&dsn, SOON).await?;
            text_rows(&mut session, "set @s = 'select found_rows()'").await?;
            text_rows(&mut session, "select sql_calc_found_rows 1 from information_schema.engines limit 1")
                .await?;
            text_rows(&mut session, "prepare s from @s").await?;
            text_rows(&mut session, "execute s").await
        })?;
        ensure!(found[0][0].as_ref().is_some_and(|count| count != "0" && count != "1"), "{found:?}");
        checks::not_rebuilt(&s.cluster)
    });
}

#[test]
fn a_difference_that_no_endpoint_sees_is_found_and_repaired() {
    let (database, store) = (TestDatabase::Mariadb, TestStore::create("hidden-ddl").unwrap());
    scenario_on(database, "hidden-ddl", store.options(Options::local()), |s| {
        let (cluster, primary) = (&s.cluster, s.cluster.primary()?);
        wait_restorable(cluster)?;
        let hidden = "create table u (id int primary key); insert into u values (1); \
                      execute immediate replace('alter table u add pub uuid default ?()', '?', 'uuid')";
        ensure!(as_app(cluster, hidden)?.is_none());
        let value = || NodeSession::of(cluster, &cluster.primary()?)?.value("select pub from app.u");
        let seen = value()?;
        let _ = cluster.trine(&["switchover"])?;
        ensure!(value()? == seen, "a switchover has changed the value");
        wait_event(cluster, &["differs from the primary's since DDL", "app.u"], SOON)?;
        ensure!(cluster.primary()? == primary);
        all_are_equal(cluster, &store, database)
    });
}

#[test]
fn a_standby_that_lags_holds_up_no_switchover_to_the_other() {
    scenario_on(TestDatabase::Mariadb, "ddl-lag", Options::local(), |s| {
        let (cluster, standbys) = (&s.cluster, s.cluster.wait_healthy()?.standbys());
        let (late, current) = (&standbys[0], &standbys[1]);
        ensure!(as_app(cluster, "create table held (id int primary key)")?.is_none());
        let reader = NodeSession::of(cluster, late)?;
        wait_until("the standby to have the table", SOON, || {
            Ok(reader.rows("lock tables app.held read").is_ok())
        })?;
        ensure!(as_app(cluster, "insert into held values (1)")?.is_none());
        wait_until("a long lag", SOON, || {
            let status: serde_json::Value = serde_json::from_str(&cluster.trine_ok(&["status", "--json"])?)?;
            let mut nodes = status["nodes"].as_array().into_iter().flatten();
            Ok(nodes.any(|node| node["name"] == **late && node["lag_seconds"].as_f64() > Some(7.0)))
        })?;
        ensure!(as_app(cluster, "alter table held add a int")?.is_none());
        wait_until("a refusal that names the lag", SOON, || {
            let said = cluster.trine(&["switchover", "--to", late, "--timeout", "1"])?;
            Ok(String::from_utf8_lossy(&said.stderr).contains("lags too far behind"))
        })?;
        cluster.trine_ok(&["switchover", "--to", current])?;
        ensure!(cluster.primary()? == *current);
        drop(reader);
        checks::not_rebuilt(cluster)
    });
}

fn an_error_of_the_appliers_is_named_and_backed_up(database: TestDatabase) {
    let store = TestStore::create(&format!("applier-{database:?}")).unwrap();
    scenario_on(database, "applier", store.options(Options::local()), |s| {
        let cluster = &s.cluster;
        wait_restorable(cluster)?;
        let session = NodeSession::of(cluster, &cluster.primary()?)?;
        for statement in
            ["set sql_log_bin = 0", "create table app.unlogged (a int primary key)", "set sql_log_bin = 1"]
        {
            session.rows(statement)?;
        }
        let first_backup = store_status(cluster)?["last_backup_ms"].as_u64();
        // The answer may wait for a new copy.
        let _ = session.rows("insert into app.unlogged values (1)");
        wait_event(cluster, &["can't apply the primary's transaction log", "unlogged"], SOON)?;
        wait_until("a new base backup", SOON, || {
            Ok(store_status(cluster)?["last_backup_ms"].as_u64() > first_backup)
        })?;
        all_are_equal(cluster, &store, database)?;
        let windows = store.json(cluster, &["backup", "list"])?["restorable"].as_array().map(Vec::len);
        ensure!(windows == Some(2), "the statement is no gap: {windows:?}");
        ensure!(!cluster.events()?.iter().any(|event| event.to_string().contains("rewound")));
        Ok(())
    });
}

/// The steps of docs/emergencies.md. One standby is restarted, so MariaDB's agent sets its log aside.
fn standbys_that_are_stuck_give_up_their_log(database: TestDatabase) {
    scenario_on(database, "stuck", Options::local(), |s| {
        let (cluster, status, lost) = (&s.cluster, s.cluster.wait_healthy()?, s.cluster.primary()?);
        let session = NodeSession::of(cluster, &lost)?;
        let setup = "create table app.good (a int primary key); insert into app.good values (1); \
                     set sql_log_bin = 0; create table app.unlogged (a int primary key); set sql_log_bin = 1";
        setup.split("; ").try_for_each(|statement| session.rows(statement).map(drop))?;
        // No new copy may be complete before the primary is lost.
        cluster.trine_ok(&["pause", "--reason", "a test"])?;
        // A standby that fails at once may never acknowledge. So the appliers wait until the commit is done.
        let mut locks = Vec::new();
        for standby in status.standbys() {
            let local = NodeSession::of(cluster, &standby)?;
            wait_until("the row", SOON, || Ok(local.value("select a from app.good")? == "1"))?;
            local.rows("lock tables app.good read")?;
            locks.push(local);
        }
        let fatal = "begin; insert into app.good values (2); insert into app.unlogged values (1); commit";
        fatal.split("; ").try_for_each(|statement| session.rows(statement).map(drop))?;
        // A voter saves its floor once a second. After two changes, the floor is past that commit.
        let floor = || std::fs::read(cluster.node(&status.standbys()[1]).dir.join("state/floor.json")).ok();
        for row in [3, 4] {
            let before = floor();
            session.rows(&format!("insert into app.good values ({row})"))?;
            wait_until("a higher floor", SOON, || Ok(floor() != before))?;
        }
        locks.iter().try_for_each(|local| local.rows("unlock tables").map(drop))?;
        for standby in status.standbys() {
            wait_event(
                cluster,
                &[&format!("{standby}: it can't apply the primary's transaction log")],
                SOON,
            )?;
        }
        cluster.kill_node(&lost)?;
        cluster.kill_node(&status.standbys()[0])?;
        cluster.start_node(&status.standbys()[0])?;
        wait_until("a resume", SOON, || cluster.trine_ok(&["resume"]).map(|_| true))?;
        wait_until("the advice", SOON, || {
            let said = cluster.trine(&["failover", "--accept-data-loss"])?.stderr;
            Ok(String::from_utf8(said)?.contains("emergencies.md"))
        })?;
        for standby in status.standbys() {
            let node = cluster.node(&standby);
            wait_until("the reset", SOON, || {
                let session = NodeSession::of(cluster, &standby)?;
                session.rows("stop replica").and(session.rows("reset replica all")).map(|_| true)
            })?;
            let _ = std::fs::rename(node.data().join(".trine-received"), node.dir.join("saved"));
        }
        cluster.wait_status("the election to stop at the floor", SOON, |now| {
            now.primary.is_none() && now.alarms.iter().any(|alarm| alarm.contains("a disk has lost them"))
        })?;
        wait_until("the loss to be accepted", SOON, || {
            cluster.trine_ok(&["failover", "--accept-data-loss", "--yes"]).map(|_| true)
        })?;
        cluster.wait_new_primary(status.epoch)?;
        ensure!(NodeSession::of(cluster, &cluster.primary()?)?.value("select a from app.good")? == "1");
        // The steps are for a primary whose disk is gone. Its copy could follow, and keep the unlogged table.
        std::fs::remove_dir_all(cluster.node(&lost).data())?;
        cluster.start_node(&lost)?;
        cluster.wait_healthy().map(drop)
    });
}

#[test]
fn postgres_does_without_the_database_of_the_agent() {
    // A repair takes several logins and a new database. The primary counts as silent meanwhile, and a starved
    // machine needs more time for this than the usual limit.
    scenario("no-postgres", &Options { strain: Some("4"), ..Options::local() }, |s| {
        let (cluster, writer) = (&s.cluster, s.writer()?);
        for damage in [
            "drop database postgres with (force)",
            "alter database postgres allow_connections false",
            "alter database postgres set session_preload_libraries = 'missing'",
            "revoke connect on database postgres from public, trine_replication",
        ] {
            let status = cluster.wait_healthy()?;
            let session = cluster.sql(&cluster.primary()?, "app")?;
            session.rows(damage)?;
            session
                .rows("select pg_terminate_backend(pid) from pg_stat_activity where datname = 'postgres'")?;
            for node in cluster.nodes() {
                let usable =
                    "select has_database_privilege('trine_replication', 'postgres', 'connect')::text";
                wait_until(damage, SOON, || {
                    Ok(cluster.sql(&node.name, "postgres")?.value(usable)? == "true")
                })?;
            }
            ensure!(cluster.wait_healthy()?.epoch == status.epoch, "{damage}: a failover");
        }
        let (status, lost) = (cluster.wait_healthy()?, cluster.primary()?);
        cluster.kill_node(&lost)?;
        cluster.wait_new_primary(status.epoch)?;
        cluster.start_node(&lost)?;
        cluster.sql(&cluster.primary()?, "app")?.rows("create database another")?;
        writer.wait_acked(50)?;
        cluster.wait_healthy().and_then(|_| checks::not_rebuilt(cluster))
    });
}
