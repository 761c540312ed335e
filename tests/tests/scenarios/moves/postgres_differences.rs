//! What no subscription brings along, although it decides what a statement does.

use super::*;

/// Each has a database of the source, a statement, and what the comparison must say.
const CASES: [(&str, &str, &str); 7] = [
    (
        "app",
        "create table staging (i int primary key); create function clear() returns void language sql \
        security definer as 'truncate public.staging'",
        "function app.public.clear() runs as a superuser",
    ),
    (
        "app",
        "create extension pg_stat_statements; grant execute on function pg_stat_statements_reset to shop",
        "app has what can't be copied: function public.pg_stat_statements_reset(oid, oid, bigint)",
    ),
    (
        "app",
        "revoke usage on schema information_schema from public",
        "revoked USAGE on schema information_schema for public is missing",
    ),
    (
        "app",
        "create function pg_catalog.own() returns int language sql as 'select 1'",
        "pg_catalog.own() (function) is missing",
    ),
    (
        "app",
        "create table docs (i int primary key, stored tsvector, computed tsvector generated always as \
        (to_tsvector('english', 'added')) stored); insert into docs values (1)",
        "app.public.docs differ: 1 with other values, such as in computed",
    ),
    ("template1", "create table seed as select 1 i", "template1.public.seed has rows"),
    ("template1", "create extension citext", "extension template1.citext is missing"),
];

#[test]
fn what_would_behave_differently_is_a_difference() -> Result<()> {
    let options = Options::network().set("engine.bin_dir=/var/cache/trine-postgresql-18/bin");
    with_source(&options, |cluster, folder| {
        let admin = plain_postgres(cluster, folder)?;
        let root = |database: &str, sql: &str| {
            value(cluster, &admin.replace("5432/postgres", &format!("5432/{database}")), sql)
        };
        CASES.iter().try_for_each(|(database, statement, _)| root(database, statement).map(drop))?;
        let file = folder.join("data/postgresql.conf");
        fs::write(&file, fs::read_to_string(&file)? + &format!("app.key = '{SECRET}'\napp.rate = 0.5\n"))?;
        root("app", "select pg_reload_conf()")?;
        root("app", "create table logs (i int primary key); alter table logs replica identity nothing")?;
        root("app", "create table odd (j json)")?;
        let examined = cluster.command().args(["examine", "--logical", &admin]).output()?;
        let said = String::from_utf8_lossy(&examined.stdout);
        let mend = "alter table public.logs replica identity default;";
        ensure!(said.contains(mend) && said.contains("alter role postgres superuser;"), "{said}");
        ensure!(said.contains("app.public.odd has no") && !said.contains("alter table public.odd"), "{said}");
        root("app", &format!("{mend} drop table odd"))?;
        cluster.follow(&options, &[&admin])?;
        says(cluster, &["verify"], 1, "app.public.docs.stored has lexemes of the old version")?;
        root("app", "revoke connect on database app from public")?;
        root("app", &format!("alter role all set app.token = '{SECRET}'"))?;
        let verify = || anyhow::Ok(String::from_utf8_lossy(&cluster.trine(&["verify"])?.stdout).into_owned());
        let said = verify()?;
        let others = [
            "the setting app.key has another value",
            "app to public is only in the cluster",
            "app.token is missing",
        ];
        let unnamed: Vec<_> =
            CASES.iter().map(|case| case.2).chain(others).filter(|words| !said.contains(*words)).collect();
        ensure!(unnamed.is_empty() && !said.contains(SECRET), "{unnamed:?} in {said}");
        says(cluster, &["promote", "--wait", "0s"], 3, "differs from the source")?;
        let new = cluster.sql(&cluster.primary()?, "app")?;
        ensure!(new.value("show app.rate")? == "0.5");
        new.rows("alter role postgres superuser")?;
        let said = verify()?;
        ensure!(!said.contains("runs as a superuser") && !said.contains("role postgres differs"), "{said}");
        Ok(())
    })
}
