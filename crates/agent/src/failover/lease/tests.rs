use std::collections::BTreeSet;
use std::sync::mpsc::TryRecvError;
use std::sync::{Arc, mpsc};
use std::time::Duration;

use rustix::io::Errno;
use tokio::runtime::Builder;
use tokio::time::sleep;
use trine_endpoint::Permit;
use trine_platform::{LostWork, RelayThreads};
use trine_protocol::{AlarmKind, Epoch, Grant, Moment};

use super::disk_probe::run_disk_probe;
use super::fence::{fence, run_fencing};
use super::holder::run_lease_renewal;
use super::*;
use crate::runtime::report::own_report;
use crate::shared::FenceReason;
use crate::testing::{FakeDisk, TestNode, name, wait_for, wait_until};

#[tokio::test(start_paused = true)]
async fn the_database_is_killed_at_the_end_of_the_lease_and_not_before() {
    let t = TestNode::new("n1").await;
    t.lead(5).await;
    tokio::spawn(run_fencing(t.node.failover.clone()));
    let until = t.node.serving.lease_until().unwrap() + Duration::from_millis(300);
    sleep(Duration::from_secs(59)).await;
    t.node.serving.extend(Epoch(5), until);
    t.engine.called("kill").await;
    let now = t.node.clock.now();
    assert!(now >= until && now.since(until) < Duration::from_millis(5), "{now:?}, not {until:?}");
    assert!(!t.node.serving.valid());
}

#[tokio::test(start_paused = true)]
async fn the_lease_is_released_only_after_the_end_of_the_database() {
    let t = TestNode::new("n1").await;
    t.lead(5).await;
    let grant = t.node.failover.voter.renew(&name("n1"), Epoch(5), Duration::from_secs(50)).await;
    assert_eq!(grant.unwrap(), Grant::Granted);
    t.engine.hold("kill");
    fence(&t.node.failover, Epoch(5), FenceReason::Disk, "a test");
    assert!(!t.node.serving.valid(), "clients get nothing from now on");
    sleep(Duration::from_secs(10)).await;
    assert!(t.node.failover.voter.lease_left() > Duration::from_secs(39));
    t.engine.end();
    let ended = t.node.clock.now();
    wait_until(|| t.node.failover.voter.lease_left().is_zero()).await;
    assert!(t.node.clock.now().since(ended) < Duration::from_secs(1));
}

#[tokio::test(start_paused = true)]
async fn a_lease_needs_the_grants_of_a_majority() {
    let t = TestNode::new("n1").await;
    t.lead(5).await;
    tokio::spawn(run_lease_renewal(t.node.failover.clone()));
    sleep(Duration::from_secs(5)).await;
    assert_eq!(*t.node.failover.lease.borrow(), None, "only this node has granted it");

    t.lead(6).await;
    t.consensus.edit(|state| state.electorate = BTreeSet::from([name("n1")]));
    let first = t.node.clock.now() + Duration::from_millis(100);
    t.node.serving.begin(Epoch(6), first);
    let renewed = |lease: &Option<(Epoch, Moment)>| lease.is_some_and(|(_, until)| until > first);
    let (epoch, until) = wait_for(t.node.failover.lease.subscribe(), renewed).await.unwrap();
    assert_eq!(epoch, Epoch(6));
    assert_eq!((t.engine.deadline(), t.node.serving.lease_until()), (Some(until), Some(until)));
}

/// The other tasks of an agent share a runtime. Here, that runtime has one thread, and this test keeps it
/// busy until the lease has been renewed.
#[test]
fn a_task_that_does_not_yield_delays_no_renewal() {
    let heartbeat = Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
    let control = Builder::new_current_thread().enable_all().build().unwrap();
    control.block_on(async {
        let t = TestNode::new("n1").await;
        t.lead(5).await;
        t.consensus.edit(|state| state.electorate = BTreeSet::from([name("n1")]));
        let mut tasks = JoinSet::new();
        start_lease_tasks(&t.node.failover, &t.disk, false, heartbeat.handle(), &mut tasks);
        let (began, mut renewals) = (t.node.clock.now(), BTreeSet::new());
        while renewals.len() < 3 {
            renewals.extend(*t.node.failover.lease.borrow());
            assert!(t.node.clock.now().since(began) < Duration::from_secs(60), "renewed: {renewals:?}");
            std::thread::yield_now();
        }
        tasks.shutdown().await;
    });
}

/// The handlers of requests run on relay threads. The lease is renewed every 0.1 s, so in the soak tests the
/// handler spins for 20 s.
#[test]
fn handlers_that_panic_or_spin_stop_no_renewal() {
    let renewals =
        if std::env::var("NEXTEST_PROFILE").is_ok_and(|profile| profile == "soak") { 200 } else { 10 };
    let heartbeat = Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
    let control = Builder::new_current_thread().enable_all().build().unwrap();
    control.block_on(async {
        let t = TestNode::new("n1").await;
        t.lead(5).await;
        t.consensus.edit(|state| state.electorate = BTreeSet::from([name("n1")]));
        let mut tasks = JoinSet::new();
        start_lease_tasks(&t.node.failover, &t.disk, false, heartbeat.handle(), &mut tasks);
        let relays = RelayThreads::start(1).unwrap();
        let panicked: Result<(), _> = relays.run(async { panic!("a defect of a handler") }).await;
        assert!(matches!(panicked, Err(LostWork::Panicked(_))));

        let (begin, begun) = tokio::sync::oneshot::channel();
        let (stop, stopped) = mpsc::channel::<()>();
        let handler = relays.reserve().handle().spawn(async move {
            begin.send(()).unwrap();
            while stopped.try_recv() == Err(TryRecvError::Empty) {
                std::hint::spin_loop();
            }
        });
        begun.await.unwrap();
        let mut lease = *t.node.failover.lease.borrow();
        for _ in 0..renewals {
            lease = wait_for(t.node.failover.lease.subscribe(), |renewed| *renewed > lease).await;
        }
        assert!(!handler.is_finished() && t.node.serving.valid());
        assert!(!t.engine.calls().contains(&"kill"));
        drop(stop);
        handler.await.unwrap();
        tasks.shutdown().await;
    });
}

#[tokio::test(start_paused = true)]
async fn a_standby_reports_a_disk_that_fails_or_hangs() {
    let t = TestNode::new("n2").await;
    let disk = Arc::new(FakeDisk::default());
    disk.fail(&[Errno::IO; 2]);
    let probe = tokio::spawn(run_disk_probe(t.node.failover.clone(), disk, false));
    let is_problem = || own_report(&t.node).problems.iter().any(|p| p.kind == AlarmKind::Disk);
    wait_until(is_problem).await;
    wait_until(|| !is_problem()).await;
    // From now on, no write ends.
    probe.abort();
    wait_until(is_problem).await;
}

#[tokio::test(start_paused = true)]
async fn a_primary_leaves_a_disk_that_fails_but_not_a_full_one() {
    let t = TestNode::new("n1").await;
    t.lead(5).await;
    let disk = Arc::new(FakeDisk::default());
    tokio::spawn(run_disk_probe(t.node.failover.clone(), disk.clone(), false));
    let full = [Errno::NOSPC, Errno::DQUOT, Errno::NOSPC, Errno::MFILE];
    for _ in 0..2 {
        disk.fail(&full);
        disk.fail(&[Errno::IO, Errno::IO]);
    }
    wait_until(|| disk.has_failed()).await;
    sleep(Duration::from_secs(3)).await;
    assert_eq!(t.node.reconciler.borrow().leading, Some(Epoch(5)));

    disk.fail(&[Errno::ROFS; 3]);
    let state = wait_for(t.node.reconciler.subscribe(), |r| r.failed.is_some()).await;
    let (epoch, why) = state.failed.unwrap();
    assert_eq!((epoch, state.leading), (Epoch(5), None));
    assert!(why.contains("its disk has refused 3 small writes"), "{why}");
    assert!(t.engine.calls().contains(&"kill") && !t.node.serving.valid());
}
