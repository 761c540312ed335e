//! Databases that run and take no new session, and what a power cut leaves in the way of a start.

use std::fs;
use std::time::Duration;

use anyhow::{Result, ensure};
use rustix::process::Signal;
use trine_tests::cluster::TestDatabase;
use trine_tests::scenario::wait_event;
use trine_tests::torture::user_faults::{refuse_logins, socket};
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

/// A standby's database gets a fault while its agent is away. The next agent restarts it, and keeps the copy.
fn is_judged_by_the_next_agent(
    cluster: &Cluster,
    cause: &str,
    fault: impl FnOnce(&str) -> Result<()>,
) -> Result<()> {
    let before = cluster.wait_healthy()?;
    let standby = &before.standbys()[0];
    let (agent, known) = (cluster.agent(standby)?, cluster.events()?.len());
    cluster.signal(agent, Signal::STOP)?;
    fault(standby)?;
    cluster.signal(agent, Signal::KILL)?;
    cluster.start_node(standby)?;
    wait_event(cluster, &[&format!("{standby}: its database is restarted"), cause], SOON * 4)?;
    ensure!(cluster.wait_healthy()?.epoch == before.epoch, "a failover");
    ensure!(!cluster.events()?.iter().skip(known).any(|e| e.to_string().contains("fresh copy")), "a rebuild");
    Ok(())
}

#[test]
fn postgres_is_judged_by_the_next_agent() {
    scenario("next-agent", &Options::local(), |s| {
        let (cluster, _writer) = (&s.cluster, s.light_writer()?);
        is_judged_by_the_next_agent(cluster, "No such file", |node| {
            Ok(fs::remove_file(socket(cluster, node))?)
        })?;
        is_judged_by_the_next_agent(cluster, "shared memory", |node| refuse_logins(cluster, node))
    });
}

#[test]
fn mariadb_and_mysql_are_judged_by_the_next_agent() {
    for database in [TestDatabase::Mariadb, TestDatabase::Mysql] {
        scenario("m-next-agent", &Options::local().with(database), |s| {
            is_judged_by_the_next_agent(&s.cluster, "no new session: ", |node| {
                refuse_logins(&s.cluster, node)
            })
        });
    }
}

#[test]
fn a_frozen_database_is_judged_by_the_next_agent() {
    scenario("next-agent-frozen", &Options::local(), |s| {
        let freeze = |node: &str| s.cluster.signal(s.cluster.postmaster(node)?, Signal::STOP);
        is_judged_by_the_next_agent(&s.cluster, "makes no progress", freeze)
    });
}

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
