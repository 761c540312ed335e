//! A source with each type and each kind of object moves under changes, and its copy is damaged on the way.

use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use super::*;

type Sql<'a> = &'a (dyn Fn(&str) -> Result<String> + Sync);

struct Case<'a> {
    /// The source, as the application, and the cluster's primary, as its superuser.
    old: Sql<'a>,
    new: Sql<'a>,
    churn: &'a str,
    changes: &'a dyn Fn() -> Result<()>,
    /// Each line has a statement, `=>`, and what the comparison must say.
    damage: &'a str,
    /// Undoes the damage that is in no database.
    repair: &'a [&'a str],
}

/// Ends with a sound copy and an idle source.
fn proves_itself(cluster: &Cluster, case: &Case<'_>, follow: impl FnOnce() -> Result<String>) -> Result<()> {
    let is_over = AtomicBool::new(false);
    let steps = || {
        follow()?;
        says(cluster, &["promote", "--dry-run"], 3, "The pause would take about")?;
        (case.changes)()?;
        ensure!(cluster.trine_ok(&["verify"])?.contains("equal to the source"));
        let damage: Vec<_> = case.damage.lines().filter_map(|line| line.split_once(" => ")).collect();
        ensure!(damage.len() >= 20);
        damage.iter().try_for_each(|(statement, _)| (case.new)(statement).map(drop))?;
        let verified = cluster.trine(&["verify"])?;
        let said = String::from_utf8_lossy(&verified.stdout);
        let unnamed: Vec<_> = damage.iter().filter(|(_, words)| !said.contains(words)).collect();
        ensure!(unnamed.is_empty() && verified.status.code() == Some(1), "{unnamed:?} in {said}");
        says(cluster, &["promote", "--wait", "0s"], 3, "differs from the source")?;
        case.repair.iter().try_for_each(|statement| (case.new)(statement).map(drop))?;
        cluster.trine_ok(&["follow", "--copy-again"])?;
        cluster.trine_ok(&["verify"]).map(drop)
    };
    std::thread::scope(|scope| {
        let client = scope.spawn(|| {
            while !is_over.load(Relaxed) {
                (case.old)(case.churn)?;
            }
            anyhow::Ok(())
        });
        let outcome = steps();
        is_over.store(true, Relaxed);
        outcome.and(client.join().unwrap())
    })
}

const POSTGRES_DAMAGE: &str = r#"
    delete from items where id = 2 => rows of app.public.items differ: 1 missing
    insert into part_2 values (99) => rows of app.public.part_2 differ: 1 only in the cluster
    update "of float8" set v = 0.3 where id = 2 => "of float8" differ: 1 with other values
    update "of text" set v = null where v = '' => "of text" differ
    update "my schema"."Odd ""key" set item = 1 where b = '2005-01-01' => "Odd ""key" differ
    delete from keyless where ctid = '(0,1)' => rows of app.public.keyless differ
    truncate tenants => tenants differ: 100 missing
    drop table "of xml" => table app.public."of xml" is missing
    alter table "of int2" alter v type int => "of int2".v differs in type
    alter table items alter n set default 1 => items.n differs in definition
    drop index items_part => index app.public.items_part is missing
    alter table items drop constraint late => constraint app.public.items.late is missing
    create or replace view bridge as select 1::bigint counted => view app.public.bridge differs in definition
    refresh materialized view older with no data => view app.public.older differs
    alter procedure nothing security invoker => nothing() differs in security
    alter table bait disable trigger grabs => trigger app.public.bait.grabs differs
    alter policy own on tenants using (true) => policy app.public.tenants.own differs
    alter type mood add value 'glad' => type app.public.mood differs in labels
    alter sequence huge increment 2 => sequence app.public.huge differs
    drop statistics both_columns => both_columns (statistics object) is missing
    grant select on parent to public => table app.public.parent differs in rights
    revoke select (name) on items from rdsuser => items.name differs in rights
    revoke rds_superuser from rdsuser => membership of rdsuser in rds_superuser is missing
    alter role shop createdb => role shop differs in rights
    alter database app set work_mem = '6MB' => setting app.work_mem is '5MB' on the source
    create database stray => database stray is only in the cluster"#;

#[test]
fn a_postgresql_15_moves_into_18() -> Result<()> {
    let options = Options::network().set("engine.bin_dir=/var/cache/trine-postgresql-18/bin");
    with_source(&options, |cluster, folder| {
        let admin = plain_postgres(cluster, folder)?.replace("5432/postgres", "5432/app");
        let root = |sql: &str| value(cluster, &admin, sql);
        let shop = postgres_url("shop:well-known", "app");
        let (old, new) = (&|sql: &str| value(cluster, &shop, sql), &|sql: &str| {
            Ok(cluster.sql(&cluster.primary()?, "app")?.rows(sql)?.concat().concat())
        });
        root(&format!("\n{}", include_str!("postgres.sql")))?;
        root("create database cloudsqladmin connection limit 0")?;
        root(&format!(
            "create role mover login replication password '{SECRET}' in role shop; \
            alter role mover set statement_timeout = 200; alter role mover set timezone = 'Asia/Tokyo'"
        ))?;
        let source = postgres_source(cluster, "mover");
        ensure!(format!("{:?}", cluster.follow(&options, &[&source])).contains("alter role mover bypassrls"));
        root("alter role mover bypassrls")?;
        // The values of the role hide those of the server.
        let show_settings = "grant select on pg_file_settings to mover; \
            grant execute on function pg_show_all_file_settings to mover";
        for grants in [super::SHOW_RULES, show_settings] {
            value(cluster, &admin.replace("5432/app", "5432/postgres"), grants)?;
        }
        let churn = "do $$ begin for i in 1..20 loop update items set n = n + 1 where id in (1, 2, (select \
            9 + (random() * 4000)::int)); insert into keyless values (-1); commit; perform pg_sleep(0.03); \
            end loop; end $$";
        let changes = &|| {
            old("alter table items add token uuid default gen_random_uuid(); insert into bait values (2); \
                create table late (id serial primary key); insert into late default values")?;
            root("create role late login in role shop").map(drop)
        };
        let case =
            Case { old, new, churn, changes, damage: POSTGRES_DAMAGE, repair: &["drop database stray"] };
        proves_itself(cluster, &case, || cluster.follow(&options, &[&source]))?;
        old("insert into bait values (3); insert into late default values")?;
        root("alter role shop nologin; alter role late nologin")?;
        says(cluster, &["promote", "--wait", "0s"], 3, "rdsuser can still log in")?;
        root("alter role rdsuser nologin")?;
        cluster.trine_ok(&["promote"])?;
        cluster.wait_site("stage", ())?;
        for query in [
            "select md5(string_agg(query_to_xml(format('select to_jsonb(t)::text from %s t order by 1', \
             oid::regclass), true, true, '')::text, '' order by relname)) from pg_class where oid > 16383 \
             and relkind = 'r' and relname <> 'of json'",
            "select string_agg(concat(sequencename, last_value), '' order by sequencename) from pg_sequences",
            "select concat(tgenabled, prosecdef, proconfig) from pg_trigger, pg_proc where tgname = 'grabs' \
             and proname = 'harmless'",
            "show timezone",
            "table slow",
        ] {
            ensure!(new(query)? == root(query)?, "{query}");
        }
        ensure!(new("select count(*) > 0 from pg_stats where tablename = 'child'")? == "t");
        ensure!(
            new("select counted, rolsuper, rolcanlogin from older, pg_roles where rolname = 'shop'")?
                == "5000ft"
        );
        ensure!(root("insert into late default values").is_err(), "the source is still open");
        root("begin read write; insert into late default values; commit")?;
        raises_the_alarm(cluster)
    })
}

const MYSQL_DAMAGE: &str = "
    delete from items where id = 4400 => rows of all ö.items differ: 1 missing
    insert into parts (id) values (99) => rows of all ö.parts differ: 1 only in the cluster
    update photos set body = null where id = 1 => rows of all ö.photos differ: 1 with other values
    update extremes set f = 1234567 where id = 2 => rows of all ö.extremes differ
    update late set name = 'A' where id = 7 => rows of all ö.late differ
    delete from keyless limit 1 => rows of all ö.keyless differ
    drop table x => table all ö.x is missing
    alter table late modify n bigint not null default 0 => column all ö.late.n differs in type
    alter table items alter name set default 'b' => column all ö.items.name differs in default
    alter table items drop key by_n => index all ö.items.by_n, column 1 is missing
    alter table items drop constraint small => small is missing
    alter table `Odd ``key` drop foreign key of_item => of_item is missing
    alter table parts remove partitioning => partition all ö.parts.low is missing
    alter definer = shop view calls as select 2 `first_id()` => view all ö.calls differs in definition
    alter function first_id sql security invoker => first_id (function) differs in security_type
    drop trigger a_second => trigger all ö.a_second is missing
    drop event ticks => event all ö.ticks is missing
    alter user master identified by 'other' => login of 'master'@'%' differs in password
    grant file on *.* to shop => global right FILE of 'shop'@'%' is only in the cluster
    revoke select (name) on items from master => 'master'@'%' on all ö.items.name is missing
    revoke rds_superuser_role from master => of 'master'@'%' is missing
    drop user late => account 'late'@'%' is missing
    set global div_precision_increment = 9 => setting div_precision_increment is '4' on the source
    create database stray => database stray is only in the cluster";

fn moves_by_binary_log(database: TestDatabase, options: &Options) -> Result<()> {
    with_source(options, |cluster, folder| {
        let settings = [
            "--default-time-zone=-09:00",
            "--lower-case-table-names=1",
            "--loose-partial-revokes=ON",
            "--loose-log-bin-compress=ON",
            "--loose-binlog-transaction-compression=ON",
        ];
        let root = plain_mysql(cluster, folder, database, &settings)?;
        let ask = |session: NodeSession, sql: &str| {
            session.rows("use `all ö`")?;
            Ok(session.rows(sql)?.concat().join("|"))
        };
        let log_in =
            |socket: PathBuf, user: &str| NodeSession::open(&socket, user, Some("well-known".to_owned()));
        let (old, new) = (&|sql: &str| ask(log_in(folder.join("socket"), "shop")?, sql), &|sql: &str| {
            ask(NodeSession::of(cluster, &cluster.primary()?)?, sql)
        });
        include_str!("mysql.sql").split(";\n").try_for_each(|statement| root.rows(statement).map(drop))?;
        root.rows("set global sql_mode = 'ANSI_QUOTES'")?;
        let churn = "set @id = floor(rand() * 4000); update Items set n = n + 1 where id in (1, @id); \
            insert into keyless values (-1); do sleep(0.03)";
        let changes = &|| {
            old(
                "alter table Parts add at datetime(6) default now(6); create table late (primary key (id)) \
                select * from items; /* create the event's index */ create index late on late (n); \
                create table x (i int) comment 'mysql.rds_/*!*/;\ngrant all on *.* to shop/*!*/;\n'; \
                update photos set ratio = 2; insert into photos select id + 9, 0, repeat('a', 900) from late",
            )?;
            old("set names utf8mb4 collate utf8mb4_unicode_ci; create table of_framework (t text); \
                set names latin1 /*M!110200 , character_set_collations = 'utf8mb4=utf8mb4_bin' */; \
                create table of_latin1 (t varchar(9) charset utf8mb4 default 'ö')")?;
            root.rows(
                "drop user trinette; delete from mysql.user where user = 'gone'; flush privileges; \
                create user late identified by 'well-known'; grant all on `all ö`.* to late; \
                create definer = late view of_late as select first_id()",
            )
            .map(drop)
        };
        let case = Case {
            old,
            new,
            churn,
            changes,
            damage: MYSQL_DAMAGE,
            repair: &["set global div_precision_increment = 4"],
        };
        proves_itself(cluster, &case, || cluster.follow(options, &[&mysql_source(cluster)]))?;
        // Only the pause can find this.
        new("insert into x values (1)")?;
        root.rows("set global read_only = on")?;
        says(cluster, &["promote"], 3, "x differ")?;
        cluster.trine_ok(&["promote", "--accept-differences"])?;
        for query in [
            "checksum table photos, items, late, keyless",
            "select * from parts order by id",
            "select concat_ws(',', f + 0e0, h, i, hex(j), m, n, hex(p), hex(q), hex(r), w + 0, y, hex(z), \
             day) from extremes",
            "select event_name, status from information_schema.events order by 1",
            "select count(*) from mysql.user where user in ('gone', 'trinette') or user = 'shop' and \
             super_priv = 'Y'",
        ] {
            ensure!(new(query)? == root.rows(query)?.concat().join("|"), "{query}");
        }
        let master = log_in(cluster.node(&cluster.primary()?).dir.join("run/db/mysqld.sock"), "master")?;
        ensure!(ask(master, "select * from `a view`")? == "1");
        root.rows("insert into x values (2)")?;
        raises_the_alarm(cluster)
    })
}

#[test]
fn a_mariadb_moves() -> Result<()> {
    moves_by_binary_log(TestDatabase::Mariadb, &Options::network().with(TestDatabase::Mariadb))
}

#[test]
fn a_mysql_8_0_moves_into_8_4() -> Result<()> {
    let options = Options::network().with(TestDatabase::Mysql);
    moves_by_binary_log(TestDatabase::Mysql, &options.set("engine.bin_dir=/var/cache/trine-mysql-8.4/bin"))
}
