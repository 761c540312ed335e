//! A request that is given up during the pause of a switchover does not run on the next primary.

use std::thread;

use anyhow::{Result, ensure};
use trine_tests::cluster::TestDatabase;
use trine_tests::mariadb::NodeSession;
use trine_tests::sql::SecretsFile;
use trine_tests::{Cluster, Options, on_both, scenario, wait_until};

use super::client::{CancelKey, LONG, Session, WRITER, cancel, has_sleeper, sleep_and_cancel_texts};
use super::{COUNT, create_tables, switch_over};

on_both!(only_the_wanted_request_runs);

#[test]
fn postgres_runs_only_the_wanted_request() {
    only_the_wanted_request_runs(TestDatabase::Postgres);
}

/// Creates a user of MariaDB or MySQL, and logs in.
fn other_user(cluster: &Cluster, name: &str, rights: &str) -> Result<Session> {
    let sql = NodeSession::of(cluster, &cluster.primary()?)?;
    let password = SecretsFile::read(&cluster.node("n1").dir)?.app_password;
    sql.rows(&format!("create user {name} identified by '{password}'"))?;
    sql.rows(&format!("grant {rights} on *.* to {name}"))?;
    Session::open_as(cluster, name, "n3", WRITER)
}

fn only_the_wanted_request_runs(database: TestDatabase) {
    scenario(&format!("cancels-{database:?}"), &Options::local().with(database), |s| {
        let (cluster, (sleep, words)) = (&s.cluster, sleep_and_cancel_texts(&s.cluster));
        let open = |node| Session::open(cluster, node, WRITER);
        let [mut blocker, mut probe, mut gone] = [create_tables(cluster)?, open("n2")?, open("n2")?];
        let [mut near, mut far, mut idle, mut killed] = [open("n2")?, open("n1")?, open("n2")?, open("n2")?];
        let [of_blocker, of_idle, of_killed] = [&blocker, &idle, &killed].map(Session::cancel_key);
        let mut killer = open("n2")?;
        let mut interrupt = |key| match key {
            CancelKey::Mysql(id) => killer.run(&format!("kill query {id}")).map(drop),
            CancelKey::Postgres(_) => cancel(cluster, "n2", WRITER, key),
        };
        let others = match (of_killed, idle.cancel_key()) {
            (CancelKey::Mysql(id), CancelKey::Mysql(spared)) => Some((
                other_user(cluster, "boss", "select, super")?,
                id,
                other_user(cluster, "guest", "select")?,
                spared,
            )),
            _ => None,
        };
        thread::scope(|scope| {
            // The pause lasts while this statement runs.
            scope.spawn(|| blocker.run(sleep));
            wait_until("the statement to run", LONG, || has_sleeper(cluster))?;
            let switchover = scope.spawn(|| switch_over(cluster));
            // On a busy machine, a late answer alone is no sign of the pause.
            let has_paused = || cluster.node("n1").agent_log().contains("(paused)");
            wait_until("the pause", LONG, || Ok(has_paused() && probe.is_left_waiting("select 1")))?;
            interrupt(of_idle)?;
            let waiting = [&mut near, &mut far].map(|one| (one.cancel_key(), scope.spawn(|| one.run(COUNT))));
            let others = others.map(|(boss, id, mut guest, spared)| {
                let denied = scope.spawn(move || guest.run(&format!("kill {spared}")));
                (boss, id, denied, scope.spawn(|| killed.run(COUNT)))
            });
            ensure!(gone.is_left_waiting(&format!("{COUNT} /* {} */", "x".repeat(300_000))), "no pause");
            drop(gone);
            let wanted = scope.spawn(|| idle.run(COUNT));
            for (key, client) in waiting {
                interrupt(key)?;
                let answer = format!("{:?}", client.join().unwrap());
                ensure!(answer.contains(words), "the cancelled statement has given {answer}");
            }
            let mut refusal = None;
            if let Some((mut boss, id, denied, client)) = others {
                boss.run(&format!("kill {id}"))?;
                ensure!(client.join().unwrap().is_err(), "the killed session goes on");
                refusal = Some(denied);
            }
            ensure!(!wanted.is_finished(), "the answers have not come during the pause");
            interrupt(of_blocker)?;
            ensure!(refusal.is_none_or(|guest| format!("{:?}", guest.join().unwrap()).contains("not owner")));
            switchover.join().unwrap().and(wanted.join().unwrap())
        })?;
        for mut session in [near, far] {
            ensure!(session.run("select n from counter")? == "1");
        }
        Ok(())
    });
}
