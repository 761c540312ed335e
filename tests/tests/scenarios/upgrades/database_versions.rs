//! One short life of a cluster on each version of a database that people run, beside the machine's own.
//! `scripts/test-tier.sh` installs these versions.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use trine_tests::cluster::TestDatabase;
use trine_tests::mariadb::NodeSession;
use trine_tests::store::{TestStore, wait_restorable};
use trine_tests::{Cluster, Options, checks, scenario};

use crate::sessions::client::{Session, WRITER};

fn check_version(cluster: &Cluster, version: &str) -> Result<()> {
    let rows = checks::select(cluster, &cluster.writers()?, "select version()", Duration::from_secs(30))?;
    ensure!(rows[0][0].as_ref().is_some_and(|said| said.starts_with(version)), "not {version}: {rows:?}");
    Ok(())
}

/// Settings that every server and tool must have, or it can't make or read a copy.
fn unusual(options: Options) -> Options {
    options.set("engine.parameters.collation_server=utf8mb4_bin").set("engine.parameters.innodb_page_size=8k")
}

fn fails_over_and_is_restored(database: TestDatabase, name: &str, version: &str) {
    let folder = if database == TestDatabase::Mysql { "quick" } else { "bin" };
    let programs = format!("engine.bin_dir=/var/cache/trine-{name}/{folder}");
    let mut options = Options::network().with(database).set(&programs);
    if database != TestDatabase::Postgres {
        options = unusual(options);
    }
    if name == "mysql-8.4" {
        // A clone needs the plugins of its source.
        options = options.set("engine.parameters.mysql_native_password=ON");
    }
    let name = &name.replace('.', "");
    let store = TestStore::create(name).unwrap();
    scenario(name, &store.options(options.clone()), |s| {
        let cluster = &s.cluster;
        check_version(cluster, version)?;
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
        check_version(&new, version)?;
        checks::nothing_lost(&new, &[written])
    });
}

#[test]
fn postgres_18() {
    fails_over_and_is_restored(TestDatabase::Postgres, "postgresql-18", "PostgreSQL 18.");
}

#[test]
fn postgres_19() {
    fails_over_and_is_restored(TestDatabase::Postgres, "postgresql-19", "PostgreSQL 19");
}

#[test]
fn mariadb_11() {
    fails_over_and_is_restored(TestDatabase::Mariadb, "mariadb-11", "11.");
}

#[test]
fn mysql_8_4() {
    fails_over_and_is_restored(TestDatabase::Mysql, "mysql-8.4", "8.4.");
}

#[test]
fn postgres_17() {
    fails_over_and_is_restored(TestDatabase::Postgres, "postgresql-17", "PostgreSQL 17.");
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

#[test]
fn mysql_8_0() {
    fails_over_and_is_restored(TestDatabase::Mysql, "mysql-8.0", "8.0.");
}
