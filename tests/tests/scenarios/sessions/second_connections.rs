//! A switchover's pause does not deadlock with a transaction whose client needs a second connection.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};
use std::thread;
use std::time::Duration;

use anyhow::ensure;
use trine_tests::cluster::TestDatabase;
use trine_tests::{Options, on_both, scenario, wait_until};

use super::client::{LONG, Session, WRITER};
use super::{NODES, create_tables, switch_over};

on_both!(no_request_is_cut_off);

#[test]
fn postgres_cuts_no_request_off() {
    no_request_is_cut_off(TestDatabase::Postgres);
}

fn no_request_is_cut_off(database: TestDatabase) {
    scenario(&format!("second-{database:?}"), &Options::local().with(database), |s| {
        let (cluster, is_over, commits) = (&s.cluster, AtomicBool::new(false), AtomicUsize::new(0));
        let mut counter = create_tables(cluster)?;
        // The second connection goes through the same node or another one, and is kept or opened for each
        // use.
        let work = |(first, second, is_kept): (&str, &str, bool)| {
            let (mut main, mut kept) =
                (Session::open(cluster, first, WRITER)?, Session::open(cluster, second, WRITER)?);
            while !is_over.load(Relaxed) {
                main.run("begin")?;
                main.run("insert into moves (driver) values ('second')")?;
                thread::sleep(Duration::from_millis(100));
                if !is_kept {
                    kept = Session::open(cluster, second, WRITER)?;
                }
                kept.run("select 1")?;
                main.run("commit")?;
                commits.fetch_add(1, Relaxed);
            }
            anyhow::Ok(())
        };
        thread::scope(|scope| {
            let workers = [("n1", "n1", true), ("n2", "n3", true), ("n3", "n3", false)];
            let workers = workers.map(|of| scope.spawn(move || work(of)));
            let switched = wait_until("commits", LONG, || Ok(commits.load(Relaxed) > 10))
                .and_then(|()| NODES.iter().try_for_each(|_| switch_over(cluster).map(drop)));
            is_over.store(true, Relaxed);
            workers.into_iter().try_for_each(|worker| worker.join().unwrap()).and(switched)
        })?;
        ensure!(counter.run("select count(*) from moves")? == commits.load(Relaxed).to_string());
        let has_stalled = |node: &&str| cluster.node(node).agent_log().contains("the pause is interrupted");
        ensure!(NODES.iter().any(has_stalled), "no pause has met such a transaction");
        Ok(())
    });
}
