//! New copies and base backups of tables of other engines than InnoDB.

use std::time::Duration;

use anyhow::ensure;
use trine_tests::cluster::TestDatabase;
use trine_tests::mariadb::NodeSession;
use trine_tests::store::{TestStore, wait_restorable};
use trine_tests::{Options, checks, on_both, scenario_on, wait_until};

use crate::backups::semisync::restore;

on_both!(a_new_copy_has_the_rows_of_every_engine, a_restore_has_the_rows_of_every_engine);

fn a_new_copy_has_the_rows_of_every_engine(database: TestDatabase) {
    let options = Options::local().set("engine.parameters.innodb_page_size=8k");
    scenario_on(database, "engines", options, |s| {
        let cluster = &s.cluster;
        let primary = NodeSession::of(cluster, &cluster.primary()?)?;
        let engines = ["MyISAM", "CSV", if database == TestDatabase::Mysql { "ARCHIVE" } else { "Aria" }];
        // Without a key, a row that comes both in the copy and in the log is there twice.
        for engine in engines {
            primary.rows(&format!("create table app.`ä {engine}` (i int not null) engine = {engine}"))?;
            primary.rows(&format!("insert into app.`ä {engine}` values (0)"))?;
        }
        primary.rows("create table app.merged (i int not null) engine = MERGE union = (app.`ä MyISAM`)")?;
        let standby = cluster.status()?.standbys().remove(0);
        let rebuilt = std::thread::scope(|scope| {
            let rebuild = scope.spawn(|| cluster.trine(&["node", "rebuild", &standby]));
            while !rebuild.is_finished() {
                primary.rows("insert into app.`ä MyISAM` values (1)")?;
                std::thread::sleep(Duration::from_millis(10));
            }
            rebuild.join().unwrap()
        })?;
        let said = String::from_utf8_lossy(&rebuilt.stderr);
        ensure!(rebuilt.status.success() && !said.contains("agent's connection"), "{said}");
        let copy = NodeSession::of(cluster, &standby)?;
        for table in engines.map(|engine| format!("`ä {engine}`")).into_iter().chain(["merged".into()]) {
            let count = format!("select count(*) from app.{table}");
            wait_until(&format!("all rows of {table}"), Duration::from_secs(30), || {
                Ok(copy.value(&count)? == primary.value(&count)?)
            })?;
        }
        checks::not_rebuilt(cluster)
    });
}

fn a_restore_has_the_rows_of_every_engine(database: TestDatabase) {
    let store = TestStore::create(&format!("engines-{database:?}")).unwrap();
    scenario_on(database, "engines-backup", store.options(Options::local()), |s| {
        let cluster = &s.cluster;
        wait_restorable(cluster)?;
        let primary = NodeSession::of(cluster, &cluster.primary()?)?;
        let engines =
            ["MyISAM", "CSV", "InnoDB", if database == TestDatabase::Mysql { "ARCHIVE" } else { "Aria" }];
        // Without a key, a row that comes both in the backup and in the log is there twice.
        for engine in engines {
            primary.rows(&format!("create table app.of_{engine} (i int not null) engine = {engine}"))?;
        }
        let insert =
            |engine: &&str| primary.rows(&format!("insert into app.of_{engine} values (1)")).map(drop);
        engines.iter().try_for_each(insert)?;
        std::thread::scope(|scope| {
            let backup = scope.spawn(|| cluster.trine_ok(&["backup"]));
            while !backup.is_finished() {
                engines.iter().try_for_each(insert)?;
                std::thread::sleep(Duration::from_millis(20));
            }
            backup.join().unwrap()
        })?;
        cluster.wait_healthy()?;
        wait_restorable(cluster)?;
        let (_restored, copy) = restore(&store, cluster, "latest", &Options::network().with(database))?;
        for count in engines.map(|engine| format!("select count(*) from app.of_{engine}")) {
            let (found, expected) = (copy.value(&count)?, primary.value(&count)?);
            ensure!(found == expected, "{count}: {found}, not {expected}");
        }
        checks::not_rebuilt(cluster)
    });
}
