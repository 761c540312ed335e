//! Sources whose writes have not ended, that have lost their data, or whose clients need a table.

use super::*;

const PROMOTE: [&str; 3] = ["promote", "--wait", "0s"];

#[test]
fn a_stream_takes_no_earlier_shutdown_for_the_last_and_mends_its_indexes() -> Result<()> {
    with_source(&Options::network(), |cluster, folder| {
        let admin = plain_postgres(cluster, folder)?;
        let root = |sql: &str| value(cluster, &admin, sql);
        // The index is sorted by bytes, and claims the order of English.
        let locale = root(
            "select attname::text from pg_attribute \
            where attrelid = 'pg_collation'::regclass and attname in ('colliculocale', 'colllocale')",
        )?;
        root(&format!(
            "create collation odd from \"C\"; create table words (w text collate odd primary key); \
            insert into words values ('B'), ('a'), ('C'), ('d'); update pg_collation set collprovider = 'i', \
            {locale} = 'en', collcollate = null, collctype = null where collname = 'odd'"
        ))?;
        cluster.follow(&Options::network(), &[&admin])?;
        let streaming = "select count(*) from pg_stat_replication where replay_lsn is not null";
        let all_stream = || {
            cluster
                .wait_site("is_well", true)
                .and_then(|_| wait_until("the nodes", SOON, || Ok(root(streaming)? == "3")))
        };
        all_stream()?;
        let start_with = |lines: &str| {
            fs::write(folder.join("data/pg_hba.conf"), lines)?;
            start_postgres(cluster, folder)?;
            wait_until("the source", SOON, || root("select").map(|_| true))
        };
        stop_postgres(folder)?;
        start_with(&format!("host all all {HOST}/32 scram-sha-256\n"))?;
        root("create table late ()")?;
        says(cluster, &["status", "--json"], 0, "no pg_hba.conf entry")?;
        says(cluster, &PROMOTE, 3, "still runs")?;
        stop_postgres(folder)?;
        says(cluster, &PROMOTE, 3, "has run after the last shutdown")?;
        start_with("host all,replication all all scram-sha-256\n")?;
        all_stream()?;
        stop_postgres(folder)?;
        cluster.trine_ok(&["promote", "--wait", "60s"])?;
        cluster.wait_site("stage", ())?;
        let new = cluster.sql(&cluster.primary()?, "postgres")?;
        new.rows("table late; grant select on words to app; alter role app set enable_sort = off")?;
        let writer = cluster.endpoints()?.writer.replace("/app?", "/postgres?");
        ensure!(value(cluster, &writer, "table words order by w")? == "aBCd");
        start_postgres(cluster, folder)?;
        raises_the_alarm(cluster)
    })
}

#[test]
fn subscriptions_need_a_sign_that_a_superuser_has_stopped_and_give_no_rights() -> Result<()> {
    with_source(&Options::network(), |cluster, folder| {
        let admin = plain_postgres(cluster, folder)?;
        let root = |sql: &str| value(cluster, &admin, sql);
        root("drop database app")?;
        root(
            "alter role shop nologin; create schema authorization shop; set role shop; \
            create function grab() returns bool language plpgsql as $$ begin alter role shop superuser; \
            return true; exception when others then return true; end $$; \
            create table t (id serial primary key check (grab())); insert into t default values",
        )?;
        cluster.follow(&Options::network(), &[&admin, "--logical"])?;
        cluster.wait_site("is_well", true)?;
        root("set role shop; insert into t default values")?;
        says(cluster, &PROMOTE, 3, "postgres can still write")?;
        root("alter database postgres set default_transaction_read_only = on")?;
        cluster.trine_ok(&["promote"])?;
        let new = cluster.sql(&cluster.primary()?, "postgres")?;
        let query = "select concat(count(*), nextval('shop.t_id_seq'), bool_or(rolsuper)) from shop.t, \
            pg_roles where rolname = 'shop'";
        ensure!(new.value(query)? == "23f");
        Ok(())
    })
}

#[test]
fn a_mariadb_that_returns_empty_leaves_the_cluster_its_copy() -> Result<()> {
    let options = Options::network().with(TestDatabase::Mariadb);
    with_source(&options, |cluster, folder| {
        let root = plain_mysql(cluster, folder, TestDatabase::Mariadb, &[])?;
        let url = mysql_source(cluster);
        for (change, words) in [
            ("revoke trigger on *.* from mover", "needs the privilege TRIGGER"),
            ("grant trigger on *.* to mover; set global gtid_slave_pos = '1-1-1'", "it is a replica"),
        ] {
            root.rows(change)?;
            let examined = cluster.command().args(["examine", &url]).output()?;
            ensure!(String::from_utf8_lossy(&examined.stdout).contains(words), "{examined:?}");
            ensure!(format!("{:?}", cluster.follow(&options, &[&url])).contains(words));
        }
        root.rows("set global gtid_slave_pos = ''; create table app.t (i int primary key)")?;
        // A lock for the snapshot would wait for this.
        root.rows("begin; insert into app.t values (1)")?;
        cluster.follow(&options, &[&url])?;
        cluster.wait_site("is_well", true)?;
        // The log lacks these values, so the copy is made again.
        root.rows("commit; alter table app.t add token uuid default uuid()")?;
        cluster.trine_ok(&["verify"])?;
        root.rows("set sql_log_bin = 0; drop database app; reset master; set global read_only = on")?;
        wait_until("the problem", SOON, || {
            Ok(cluster.wait_site("is_well", false)?["problem"].to_string().contains("keeps its copy"))
        })?;
        says(cluster, &PROMOTE, 3, "keeps its copy")?;
        cluster.trine_ok(&["promote", "--accept-data-loss", "--yes"])?;
        ensure!(value(cluster, &cluster.writers()?, "select i from t")? == "1");
        Ok(())
    })
}

#[test]
fn an_idle_superuser_of_mariadb_can_not_write_after_the_promotion() -> Result<()> {
    let options = Options::network().with(TestDatabase::Mariadb);
    with_source(&options, |cluster, folder| {
        let root = plain_mysql(cluster, folder, TestDatabase::Mariadb, &[])?;
        root.rows("create table app.t (i serial primary key); grant all on *.* to shop")?;
        let write =
            || value(cluster, &format!("mysql://shop:well-known@{HOST}:3306/app"), "insert t values ()");
        write()?;
        cluster.follow(&options, &[&mysql_source(cluster)])?;
        cluster.wait_site("is_well", true)?;
        root.rows("set global read_only = on")?;
        says(cluster, &PROMOTE, 3, "read_only does not stop shop")?;
        root.rows("grant super on *.* to mover")?;
        cluster.trine_ok(&["promote", "--wait", "60s"])?;
        ensure!(format!("{:?}", write()).contains("READ ONLY transaction"));
        Ok(())
    })
}

fn gives_way(database: TestDatabase) -> Result<()> {
    let options = Options::network().with(database);
    with_source(&options, |cluster, folder| {
        let root = plain_mysql(cluster, folder, database, &[])?;
        root.rows(
            "use app; create table small (i int primary key, f float); insert into small values (1, 1); \
            create table big (i serial primary key, f float, t text); \
            insert into big (t) values (repeat('x', 999))",
        )?;
        (0..16).try_for_each(|_| root.rows("insert into big (t) select t from big").map(drop))?;
        root.rows("analyze table big; set lock_wait_timeout = 8")?;
        cluster.follow(&options, &[&mysql_source(cluster)])?;
        let new = wait_for("the primary", SOON, || NodeSession::of(cluster, &cluster.primary()?).map(Some))?;
        // The lock keeps the copy within the large table. Taken sooner, it would hold up the schema.
        wait_until("the first row", SOON, || Ok(!new.rows("select i from app.small")?.is_empty()))?;
        new.rows("lock table app.big write")?;
        let reader = "select id from information_schema.processlist where command = 'Execute' and time > 1";
        let id = wait_for("the reader", SOON, || Ok(root.rows(reader)?.pop()))?;
        root.rows("alter table small add later int")?;
        ensure!(root.rows(reader)?.pop() == Some(id), "a copied table has ended the copy");
        root.rows("alter table big add later int")?;
        says(cluster, &["status", "--json"], 0, "app.big: a client of the source needs an exclusive lock")?;
        new.rows("unlock tables")?;
        says(cluster, &["verify"], 0, "equal to the source")
    })
}

#[test]
fn the_copy_of_a_mariadb_freezes_no_table() -> Result<()> {
    gives_way(TestDatabase::Mariadb)
}

#[test]
fn the_copy_of_a_mysql_freezes_no_table() -> Result<()> {
    gives_way(TestDatabase::Mysql)
}
