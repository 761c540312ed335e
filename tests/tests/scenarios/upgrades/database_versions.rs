//! One short life of a cluster, which every round runs on each version of a database that people run.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use trine_tests::cluster::TestDatabase;
use trine_tests::mariadb::NodeSession;
use trine_tests::store::{TestStore, wait_restorable};
use trine_tests::{Cluster, Options, checks, scenario};

use crate::sessions::client::{Session, WRITER};

/// The number in the name of the version that the test was given, such as `8.4`.
fn given_version() -> Option<String> {
    Some(std::env::var("TRINE_TEST_VERSION").ok()?.split_once('-')?.1.to_owned())
}

/// Otherwise each version of the list could be the machine's own server.
fn check_version(cluster: &Cluster) -> Result<()> {
    let rows = checks::select(cluster, &cluster.writers()?, "select version()", Duration::from_secs(30))?;
    let said = rows[0][0].as_deref().context("no version")?.trim_start_matches("PostgreSQL ");
    ensure!(given_version().is_none_or(|given| said.starts_with(&given)), "another version runs: {said}");
    Ok(())
}

/// Settings that every server and tool must have, or it can't make or read a copy.
fn unusual(options: Options) -> Options {
    options.set("engine.parameters.collation_server=utf8mb4_bin").set("engine.parameters.innodb_page_size=8k")
}

fn fails_over_and_is_restored(database: TestDatabase, name: &str) {
    let mut options = Options::network().with(database);
    if database != TestDatabase::Postgres {
        options = unusual(options);
    }
    if database == TestDatabase::Mysql && given_version().as_deref() == Some("8.4") {
        // A clone needs the plugins of its source.
        options = options.set("engine.parameters.mysql_native_password=ON");
    }
    let store = TestStore::create(name).unwrap();
    scenario(name, &store.options(options.clone()), |s| {
        let cluster = &s.cluster;
        check_version(cluster)?;
        let writer = s.light_writer()?;
        wait_restorable(cluster)?;

        let (epoch, lost) = (cluster.status()?.epoch, cluster.primary()?);
        cluster.kill_node(&lost)?;
        cluster.wait_new_primary(epoch)?;
        writer.wait_acked(50)?;
        cluster.start_node(&lost)?;
        // MySQL can't cut off what nobody has acknowledged.
        if database != TestDatabase::Mysql {
            checks::not_rebuilt(cluster)?;
        }
        cluster.wait_healthy()?;

        cluster.trine_ok(&["backup"])?;
        // These rows are only in the log.
        writer.wait_acked(50)?;
        if database != TestDatabase::Postgres {
            for node in cluster.nodes() {
                let session = NodeSession::of(cluster, &node.name)?;
                session.rows("use app")?;
                ensure!(session.value("select @@collation_database")? == "utf8mb4_bin");
                session.rows("flush local binary logs")?;
            }
            writer.wait_acked(50)?;
            let said = String::from_utf8(cluster.trine(&["doctor"])?.stdout)?;
            ensure!(!said.contains("SET GLOBAL"), "{said}");
        }
        let written = writer.stop()?;
        let time = wait_restorable(cluster)?;

        let new = Cluster::create("restored", &options)?;
        new.init(&options)?;
        store.json(cluster, &["restore", "--to", &time, "--config", &new.config("n1").to_string_lossy()])?;
        new.nodes().iter().try_for_each(|node| new.start_node(&node.name))?;
        new.wait_healthy().with_context(|| new.describe())?;
        check_version(&new)?;
        checks::nothing_lost(&new, &[written])
    });
}

#[test]
fn postgres_lives() {
    fails_over_and_is_restored(TestDatabase::Postgres, "life-postgres");
}

#[test]
fn mariadb_lives() {
    fails_over_and_is_restored(TestDatabase::Mariadb, "life-mariadb");
}

#[test]
fn mysql_lives() {
    fails_over_and_is_restored(TestDatabase::Mysql, "life-mysql");
}

#[test]
fn mysql_refuses_a_delete_that_would_stop_both_standbys_and_is_mended_after_one() {
    scenario("cascade", &Options::network().with(TestDatabase::Mysql), |s| {
        let (cluster, writer) = (&s.cluster, s.light_writer()?);
        let (mut client, standbys) = (Session::open(cluster, "n2", WRITER)?, cluster.status()?.standbys());
        client.run(
            "create table p (id int primary key); create table c (id int primary key, p int, \
             foreign key (p) references p (id) on delete cascade); create table d like p; \
             insert into p values (4); insert into c values (5, 4); insert into d values (4)",
        )?;
        client.run("delete c, d from p join c on c.p = p.id join d on d.id = p.id where p.id = 0")?;
        let delete = "delete a, b from app.p a join app.c b on b.p = a.id where a.id = 4";
        let answer = client.run(delete);
        ensure!(format!("{answer:?}").contains("one table at a time"), "{answer:?}");

        NodeSession::of(cluster, &cluster.primary()?)?.rows(&format!("use app; {delete}"))?;
        cluster.wait_status("two stopped standbys", Duration::from_secs(90), |status| {
            standbys.iter().all(|node| format!("{:?}", status.node(node)).contains("find record"))
        })?;
        cluster.trine_ok(&["node", "rebuild", &standbys[0], "--force"])?;
        // The other one may have begun its rebuild by itself.
        cluster.trine(&["node", "rebuild", &standbys[1]])?;
        writer.wait_acked(20)?;
        cluster.wait_healthy()?;
        cluster.trine_ok(&["verify"]).map(drop)
    });
}
