//! A copy from the store is like its original: it has the tablespaces, the extensions and the settings.

use std::fs;
use std::path::Path;
use std::process::Command;

use anyhow::{Context as _, Result, ensure};
use trine_tests::cluster::{DATABASE_PORT, HEALTHY_WITHIN};
use trine_tests::solo::{SoloGroup, solo_scenario};
use trine_tests::sql::Sql;
use trine_tests::{Cluster, Options, namespace, postgres, wait_until};

use super::expect;

const POSTGRES_18: &str = "/var/cache/trine-postgresql-18";

fn session(group: &SoloGroup, name: &str) -> Result<Sql> {
    group.wait_serving(name)?;
    Sql::open(&group.dir(name).join("node"), DATABASE_PORT, "app")
}

fn verify_deep(group: &SoloGroup) -> Result<std::process::Output> {
    let mut command = group.machines.command();
    command.args(["backup", "verify", "--deep", "--config"]).arg(group.dir("n1").join("node/trine.toml"));
    Ok(command.output()?)
}

/// Creates a tablespace with a table of the same name.
fn add_tablespace(sql: &Sql, disk: &Path, name: &str) -> Result<()> {
    let folder = disk.join(name);
    fs::create_dir_all(&folder)?;
    postgres::chown_to_postgres(&folder)?;
    sql.rows(&format!("create tablespace {name} location '{}'", folder.display()))?;
    sql.rows(&format!("create table {name} tablespace {name} as select generate_series(1, 100) i")).map(drop)
}

fn check_copy(sql: &Sql, archive_command: &str) -> Result<()> {
    for (query, wanted) in [
        ("select count(*) from early join late using (i)", "100"),
        ("select to_tsvector('running cats') @@ to_tsquery('cat')", "t"),
        ("select current_setting('max_connections') || current_setting('shop.name')", "140it's"),
        ("select setting from pg_file_settings where name = 'archive_command'", archive_command),
    ] {
        let found = sql.value(query)?;
        ensure!(found == wanted, "{query}: {found}");
    }
    sql.rows("select write_record(); delete from early; delete from late; checkpoint").map(drop)
}

#[test]
fn each_kind_of_copy_has_the_tablespaces_extensions_and_settings() {
    let options = Options::network()
        .set(&format!("engine.bin_dir={POSTGRES_18}/bin"))
        .set("engine.parameters.shop.name=it's")
        .set("engine.hba=['local all reporting reject']")
        .set("endpoint.tls=require");
    solo_scenario("like-original", options, |group| {
        let (disk, library) = (group.machines.dir().join("disk"), group.machines.dir().join("own_log.so"));
        let source = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/scenarios/restore/own_log.c");
        // PostgreSQL was built with an older libc, which had this header.
        fs::write(library.with_file_name("xlocale.h"), "")?;
        let mut compiler = Command::new("cc");
        compiler.arg(format!("-I{POSTGRES_18}/include/server")).arg("-I").arg(group.machines.dir());
        namespace::run(compiler.args(["-shared", "-fPIC", source, "-o"]).arg(&library))?;
        let library = library.display();
        let preload = ["--set", &format!("engine.parameters.shared_preload_libraries={library}")];
        let mut first = group.start_with("n1", &preload)?;
        let sql = session(group, "n1")?;
        add_tablespace(&sql, &disk, "early")?;
        group.trine("n1", &["backup"])?;

        // No base backup has the rest.
        sql.rows("alter system set archive_command = 'true'")?;
        sql.rows("create database hasty")?;
        sql.rows("alter database hasty set transaction_timeout = '20ms'")?;
        sql.rows(&format!("create function write_record() returns void language c as '{library}'"))?;
        sql.rows("select write_record()")?;
        add_tablespace(&sql, &disk, "gone")?;
        sql.rows("drop table gone").and_then(|_| sql.rows("drop tablespace gone"))?;
        add_tablespace(&sql, &disk, "late")?;
        // The agent has just looked at the settings, and the stop is over before its next regular look.
        sql.rows("checkpoint")?;
        let published = || group.store.objects_with("/access/").map(|objects| objects.len());
        let before = published()?;
        sql.rows("alter system set max_connections = 130")?;
        wait_until("the settings in the store", HEALTHY_WITHIN, || Ok(published()? > before))?;
        sql.rows("alter system set max_connections = 140")?;
        group.stop(&mut first)?;
        let changes = || namespace::run(Command::new("find").arg(&disk).args(["-printf", "%p %C@\n"]));
        let untouched = changes()?;

        expect(&verify_deep(group)?, 0, "")?;
        let (clone, restored) =
            (Cluster::create_single("clone", &Options::local())?, Cluster::create("new", &Options::local())?);
        for (command, new) in [("clone", clone), ("restore", restored)] {
            let done = group.store.trine(&new, &[command, "--dir", &new.dir().to_string_lossy()])?;
            expect(&done, 0, "drops        archive_command").with_context(|| new.describe())?;
            let config = fs::read_to_string(new.config("n1"))?;
            ensure!(config.contains("reporting reject") && config.contains("tls = \"require\""), "{config}");
            check_copy(&new.sql("n1", "app")?, "")?;
        }

        let mut second = group.start_with("n2", &preload)?;
        let sql = session(group, "n2")?;
        check_copy(&sql, "true")?;
        let place = sql.value("select pg_tablespace_location(max(oid)) from pg_tablespace")?;
        ensure!(Path::new(&place).starts_with(group.dir("n2").join("node/spaces")), "{place}");
        ensure!(changes()? == untouched, "a copy has changed the original's tablespaces");
        group.stop(&mut second)
    });
}

#[test]
fn a_restore_into_own_files_keeps_the_rules_for_clients() {
    let options =
        Options::network().set("engine.hba=['local all reporting reject']").set("endpoint.tls=require");
    solo_scenario("own-files", options, |group| {
        let mut original = group.start("n1")?;
        group.wait_serving("n1")?;
        group.trine("n1", &["backup"])?;
        group.stop(&mut original)?;
        Cluster::create("new", &Options::network())?.watched(|new| {
            new.init(&Options::network())?;
            let done =
                group.store.trine(new, &["restore", "--config", &new.config("n1").to_string_lossy()])?;
            expect(&done, 0, "keeps        engine.hba")?;
            ["n1", "n2", "n3"].iter().try_for_each(|node| new.start_node(node).map(drop))?;
            new.wait_healthy()?;
            let rejects = "select count(*) from pg_hba_file_rules where user_name = '{reporting}'";
            let plain = format!("postgresql://app:x@{}:6432/app?sslmode=disable", new.node("n3").address);
            wait_until("the rules on another node", HEALTHY_WITHIN, || {
                let said =
                    format!("{:?}", trine_tests::checks::select(new, &plain, "select 1", HEALTHY_WITHIN));
                let stored = fs::read_to_string(new.node("n3").dir.join("state/specification.json"))?;
                ensure!(said.contains("only encrypted") && stored.contains("require"), "{said}");
                Ok(new.sql("n3", "app")?.value(rejects)? == "1")
            })
        })
    });
}

#[test]
fn a_test_restore_tells_an_expression_that_fails_from_a_wrong_index() {
    solo_scenario("expressions", Options::network(), |group| {
        let mut instance = group.start("n1")?;
        let sql = session(group, "n1")?;
        let function = |name: &str, result: &str| {
            sql.rows(&format!(
                "create or replace function {name}(int) returns int immutable language plpgsql \
                 as 'begin return {result}; end'"
            ))
        };
        function("f", "$1").and_then(|_| function("g", "$1"))?;
        sql.rows("create table t as select generate_series(1, 100) i")?;
        sql.rows("create index by_f on t (f(i)); create index by_g on t (g(i))")?;
        function("g", "not_in_the_path($1)")?;
        group.trine("n1", &["backup"])?;
        let passed = verify_deep(group)?;
        let said = String::from_utf8_lossy(&passed.stdout);
        ensure!(said.contains("order of the index public.by_g") && !said.contains("by_f"), "{passed:?}");

        function("f", "-$1")?;
        group.stop(&mut instance)?;
        expect(&verify_deep(group)?, 1, "the index public.by_f in app fails its check").map(drop)
    });
}
