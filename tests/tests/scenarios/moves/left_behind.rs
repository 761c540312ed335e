//! What a move of MariaDB or MySQL leaves behind is named, and the source's clients come to no harm.

use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use super::*;

#[test]
fn a_mariadb_names_what_stays_behind_and_who_writes_through_a_role() -> Result<()> {
    let options = Options::network().with(TestDatabase::Mariadb);
    with_source(&options, |cluster, folder| {
        let root = plain_mysql(cluster, folder, TestDatabase::Mariadb, &[])?;
        root.rows(
            "create table app.t (i int primary key); create table mysql.mine (i int primary key); \
            create procedure sys.mine() do 0; create table app.gone (i int); \
            grant select on app.gone to shop; drop table app.gone; \
            create role strong, team; grant all on *.* to strong; grant strong to team; grant team to shop",
        )?;
        let url = mysql_source(cluster);
        let examined = cluster.command().args(["examine", &url]).output()?;
        let said = String::from_utf8_lossy(&examined.stdout);
        ensure!(said.contains("table mysql.mine") && !said.contains("autocommit"), "{said}");
        cluster.follow(&options, &[&url])?;
        root.rows("set global max_sort_length = 2048")?;
        for words in [
            "table mysql.mine is missing",
            "procedure sys.mine is missing",
            "on app.gone is missing",
            "setting max_sort_length",
        ] {
            says(cluster, &["verify"], 1, words)?;
        }
        root.rows(
            "drop table mysql.mine; drop procedure sys.mine; revoke select on app.gone from shop; \
            set global max_sort_length = default",
        )?;
        says(cluster, &["verify"], 0, "equal to the source")?;
        let session = NodeSession::open(&folder.join("socket"), "shop", Some("well-known".to_owned()))?;
        session.rows("set role team")?;
        root.rows("set global read_only = on")?;
        says(cluster, &["promote", "--wait", "0s"], 3, "shop has a session")?;
        root.rows("revoke team from shop; create procedure app.adds() insert into app.t values (1)")?;
        says(cluster, &["promote", "--wait", "0s"], 3, "in routines of a superuser, such as app.adds")?;
        drop(session);
        let is_old = root.rows("show variables like 'transaction_read_only'")?.is_empty();
        let setting = if is_old { "tx_read_only" } else { "transaction_read_only" };
        says(cluster, &["promote", "--wait", "0s"], 3, &format!("set the global {setting} there"))
    })
}

#[test]
fn a_busy_mysql_is_copied_once_and_fails_no_transaction() -> Result<()> {
    let options = Options::network().with(TestDatabase::Mysql);
    with_source(&options, |cluster, folder| {
        // With this delay, some transaction is nearly always between the log and its commit.
        let slow = ["--binlog-group-commit-sync-delay=20000"];
        let root = plain_mysql(cluster, folder, TestDatabase::Mysql, &slow)?;
        root.rows("create table app.a (i int); create table app.b (i serial primary key)")?;
        let is_over = AtomicBool::new(false);
        let write = || -> Result<()> {
            let client = NodeSession::open(&folder.join("socket"), "root", None)?;
            while !is_over.load(Relaxed) {
                client
                    .rows("begin; insert app.b values (); do sleep(0.01); insert app.a values (1); commit")?;
            }
            Ok(())
        };
        let steps = || -> Result<()> {
            cluster.follow(&options, &[&mysql_source(cluster)])?;
            cluster.wait_site("is_well", true)?;
            root.rows("create table app.c (primary key (i)) engine = InnoDB charset latin1 select 1 i")
                .map(drop)
        };
        std::thread::scope(|scope| {
            let clients: Vec<_> = (0..4).map(|_| scope.spawn(write)).collect();
            let outcome = steps();
            is_over.store(true, Relaxed);
            clients.into_iter().try_for_each(|client| client.join().unwrap()).and(outcome)
        })?;
        says(cluster, &["verify"], 0, "equal to the source")?;
        let log = fs::read_to_string(cluster.node(&cluster.primary()?).dir.join("log/move.log"))?;
        ensure!(log.matches("copy begins").count() == 1 && !log.contains("not complete"), "{log}");
        Ok(())
    })
}
