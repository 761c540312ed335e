//! Databases that run and take no new session, and what a power cut leaves in the way of a start.

use std::fs;
use std::time::Duration;

use anyhow::{Result, ensure};
use rustix::process::Signal;
use trine_tests::cluster::TestDatabase;
use trine_tests::scenario::wait_event;
use trine_tests::torture::user_faults::refuse_logins;
use trine_tests::{Cluster, Options, scenario};

const SOON: Duration = Duration::from_secs(40);

fn is_replaced(cluster: &Cluster, cause: &str, fault: impl FnOnce(&str) -> Result<()>) -> Result<()> {
    let (epoch, primary) = (cluster.wait_healthy()?.epoch, cluster.primary()?);
    fault(&primary)?;
    wait_event(cluster, &[&format!("{primary} reports"), "takes no new session", cause], SOON)?;
    cluster.wait_new_primary(epoch)?;
    cluster.wait_healthy().map(drop)
}

fn mends_itself(name: &str, database: TestDatabase, cause: &str, left: &[&str]) {
    scenario(name, &Options::local().with(database), |s| {
        let cluster = &s.cluster;
        is_replaced(cluster, cause, |primary| refuse_logins(cluster, primary))?;
        let standby = &cluster.wait_healthy()?.standbys()[0];
        refuse_logins(cluster, standby)?;
        wait_event(cluster, &[&format!("{standby}: its database is restarted"), cause], SOON)?;
        cluster.wait_healthy()?;
        cluster.kill_node(standby)?;
        left.iter().try_for_each(|file| fs::write(cluster.node(standby).dir.join(file), ""))?;
        let copies = || -> Result<usize> {
            Ok(cluster.events()?.iter().filter(|event| event.to_string().contains("fresh copy")).count())
        };
        let before = copies()?;
        cluster.start_node(standby)?;
        s.writer()?.wait_acked(10)?;
        cluster.wait_healthy()?;
        ensure!(copies()? == before, "the node was rebuilt");
        Ok(())
    });
}

#[test]
fn postgres_mends_itself() {
    mends_itself("logins", TestDatabase::Postgres, "shared memory", &["data/postmaster.pid"]);
}

mod soak {
    use super::*;

    #[test]
    fn mariadb_mends_itself() {
        mends_itself("m-logins", TestDatabase::Mariadb, "No such file", &["run/db/mysqld.pid"]);
    }

    #[test]
    fn mysql_mends_itself() {
        mends_itself("y-logins", TestDatabase::Mysql, "No such file", &["run/db/mysqld.sock.lock"]);
    }

    #[test]
    fn damage_of_the_clients_database_ends_the_lead() {
        scenario("logins-app", &Options::local(), |s| {
            let cluster = &s.cluster;
            let (epoch, primary) = (cluster.wait_healthy()?.epoch, cluster.primary()?);
            let file = cluster.sql(&primary, "app")?.value("select pg_relation_filepath('pg_class')")?;
            let map = cluster.node(&primary).data().join(file).with_file_name("pg_filenode.map");
            let intact = fs::read(&map)?;
            fs::write(&map, "")?;
            wait_event(cluster, &["takes no new session", "pg_filenode.map"], SOON)?;
            fs::write(&map, intact)?;
            cluster.wait_new_primary(epoch).map(drop)
        });
    }

    #[test]
    fn a_client_that_spoils_logins_causes_no_failover() {
        scenario("logins-locks", &Options::local(), |s| {
            let epoch = s.cluster.wait_healthy()?.epoch;
            let client = s.cluster.sql(&s.cluster.primary()?, "app")?;
            let outlast_checks = || (0..4).try_for_each(|_| client.rows("select pg_sleep(4)").map(drop));
            client.rows("set role app; select pg_advisory_unlock_all()")?;
            client.rows("alter database app set local_preload_libraries = 'missing'")?;
            outlast_checks()?;
            client.rows("alter database app reset all")?;
            let locked = client.rows("select count(pg_advisory_lock(i)) from generate_series(1, 1000000) i");
            ensure!(format!("{locked:?}").contains("out of shared memory"), "{locked:?}");
            outlast_checks()?;
            drop(client);
            ensure!(s.cluster.wait_healthy()?.epoch == epoch);
            Ok(())
        });
    }

    #[test]
    fn a_frozen_postmaster_is_replaced() {
        scenario("logins-hang", &Options::local(), |s| {
            let freeze = |primary: &str| s.cluster.signal(s.cluster.postmaster(primary)?, Signal::STOP);
            is_replaced(&s.cluster, "accept the agent's connection", freeze)
        });
    }
}
