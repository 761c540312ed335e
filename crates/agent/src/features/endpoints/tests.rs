use std::sync::Arc;
use std::time::Duration;

use tokio::io::AsyncReadExt;
use tokio::time::{Instant, sleep};
use trine_endpoint::{Destination, Dialer, EndpointKind, Route, Target};
use trine_engine_core::{ProcessState, Role};
use trine_protocol::{Epoch, Position};

use super::Context;
use super::dial::NodeDialer;
use super::routes::{is_relieved_of_readers, run_router};
use super::serve::{SessionPreface, SourceEndpoint, serve};
use super::strong_reads::await_commits;
use crate::failover::reconciler::run_reconciler;
use crate::failover::run_inspector;
use crate::runtime::report::{own_report, run_reporter};
use crate::shared::ClusterView;
use crate::testing::{POSITION, TestNode, finish, name, wait_for};

#[tokio::test(start_paused = true)]
async fn the_writer_leads_to_the_primary_only_while_its_epoch_is_open() {
    let t = TestNode::new("n1").await;
    tokio::spawn(run_router(t.node.endpoints.clone()));
    let route = || t.node.endpoints.routes.writer.subscribe();
    let holds = |route: Route| matches!(route.destination, Destination::Hold { .. });
    t.consensus.begin_epoch(5);
    t.consensus.elect("n2", POSITION);
    assert!(holds(wait_for(route(), |r| r.epoch == Epoch(5)).await));
    t.consensus.open();
    wait_for(route(), |r| *r == Route::remote(Epoch(5), name("n2"))).await;
    t.node.failover.voter.promise(Epoch(6)).await.unwrap();
    assert!(holds(wait_for(route(), |r| r.epoch == Epoch(6)).await));
}

#[tokio::test(start_paused = true)]
async fn a_forwarded_session_is_accepted_only_in_the_epoch_that_this_node_leads() {
    let t = TestNode::new("n1").await;
    t.lead(5).await;
    assert_eq!(forward(&t.node.endpoints, 4).await, b'-');
    assert_eq!(forward(&t.node.endpoints, 5).await, b'+');
    assert_eq!(forward(&t.node.endpoints, 6).await, b'-');
    sleep(Duration::from_secs(60)).await;
    assert_eq!(forward(&t.node.endpoints, 5).await, b'-', "the lease is over");
}

/// Forwards a session as the writer endpoint of another node does, and returns the first byte of the answer.
async fn forward(node: &Arc<Context>, epoch: u64) -> u8 {
    let (mut near, far) = tokio::io::duplex(64);
    let (node, preface) = (
        node.clone(),
        SessionPreface {
            endpoint: SourceEndpoint::Writer,
            epoch: Epoch(epoch),
            listens: false,
            is_ahead: false,
            origin: Default::default(),
        },
    );
    tokio::spawn(async move { serve(&node, &name("n2"), preface, Box::new(far)).await });
    finish(near.read_u8()).await.unwrap()
}

/// Creates the node n1, which follows n2 in epoch 5.
async fn standby() -> TestNode {
    let t = TestNode::new("n1").await;
    t.consensus.begin_epoch(5);
    t.consensus.elect("n2", POSITION);
    t.consensus.open();
    t.engine.change(|seen| {
        (seen.process, seen.role, seen.streaming) = (ProcessState::Running, Some(Role::Standby), true);
    });
    t.node.inspect().await;
    t.node.failover.update_reconciler(|r| r.following = Some(Epoch(5)));
    t
}

#[tokio::test(start_paused = true)]
async fn the_instance_endpoint_leads_to_its_own_node_in_either_role() {
    let t = standby().await;
    tokio::spawn(run_router(t.node.endpoints.clone()));
    let route = || t.node.endpoints.routes.instance.subscribe();
    wait_for(route(), |r| *r == Route::local(Epoch(5))).await;
    t.lead(6).await;
    wait_for(route(), |r| *r == Route::local(Epoch(6)).with_generation(6)).await;
    t.node.serving.end();
    wait_for(route(), |r| matches!(r.destination, Destination::Hold { .. })).await;
}

#[tokio::test(start_paused = true)]
async fn a_session_may_not_outlive_the_role_of_its_database() {
    let t = standby().await;
    let dialer = NodeDialer { node: t.node.endpoints.clone(), kind: EndpointKind::Instance };
    let permit = async |epoch| dialer.dial(&Target::Local, Epoch(epoch)).await.unwrap().permit.unwrap();
    let as_standby = permit(5).await;
    assert!(as_standby.valid());
    t.lead(6).await;
    assert!(!as_standby.valid(), "the database takes writes now");
    let as_primary = permit(6).await;
    assert!(as_primary.valid());
    t.node.serving.end();
    assert!(!as_primary.valid());
    assert!(dialer.dial(&Target::Local, Epoch(6)).await.is_err(), "the node is fenced");
}

/// On a node that is cut off, only the time goes on.
#[tokio::test(start_paused = true)]
async fn readers_leave_a_standby_that_no_longer_streams_also_when_no_report_arrives() {
    let t = standby().await;
    tokio::spawn(run_reconciler(t.node.failover.clone(), t.engine.clone()));
    tokio::spawn(run_inspector(t.node.failover.clone()));
    tokio::spawn(run_reporter(t.node.clone()));
    tokio::spawn(run_router(t.node.endpoints.clone()));
    let is_local = |r: &Route| r.destination == Destination::To(vec![Target::Local]);
    wait_for(t.node.endpoints.routes.reader.subscribe(), is_local).await;
    t.engine.change(|seen| seen.streaming = false);
    wait_for(t.node.endpoints.routes.reader.subscribe(), |r| !is_local(r)).await;
}

#[tokio::test(start_paused = true)]
async fn a_standby_in_an_avoided_zone_gets_readers_only_while_there_is_no_other() {
    let t = standby().await;
    tokio::spawn(run_router(t.node.endpoints.clone()));
    let route = || t.node.endpoints.routes.reader.subscribe();
    t.consensus.edit(|state| state.restraints.avoided = [(t.node.config().me.zone.clone(), u64::MAX)].into());
    wait_for(route(), |r| r.spare == [Target::Local]).await;
    assert!(!is_relieved_of_readers(&t.node, &t.node.endpoints.routes, &name("n1")));

    let (reports, at) = ([(name("n3"), own_report(&t.node))].into(), Some(t.node.clock.now()));
    t.node.cluster_view.send_replace(ClusterView { from: None, reports, at });
    let both = Destination::To(vec![Target::Local, Target::Remote(name("n3"))]);
    wait_for(route(), |r| r.destination == both).await;
    assert_eq!(
        ["n1", "n3"].map(|n| is_relieved_of_readers(&t.node, &t.node.endpoints.routes, &name(n))),
        [true, false]
    );
}

/// Waits at the primary n1 for the standby n2, which does not answer. Returns whether it has all commits.
async fn awaits_n2(t: &TestNode, connected: Instant) -> (bool, Duration) {
    let (began, n2) = (Instant::now(), Target::Remote(name("n2")));
    let waited = await_commits(&t.node.endpoints, &n2, connected, Duration::from_millis(300)).await;
    (waited.is_ok(), began.elapsed())
}

#[tokio::test(start_paused = true)]
async fn a_standbys_position_counts_only_for_older_connections_and_in_its_epoch() {
    let t = TestNode::new("n1").await;
    t.lead(5).await;
    let (asked, moment) = (Instant::now(), Duration::from_millis(1));
    for (epoch, connected, counts) in
        [(5, asked - moment, true), (5, asked, false), (4, asked - moment, false)]
    {
        let shown = Position { epoch: Epoch(epoch), offset: u64::MAX };
        t.node.endpoints.routes.strong.shown.lock().insert(name("n2"), (asked, shown));
        assert_eq!(awaits_n2(&t, connected).await.0, counts, "{epoch}");
    }
}

#[tokio::test(start_paused = true)]
async fn only_the_first_reader_waits_long_for_a_standby_that_is_behind() {
    let t = TestNode::new("n1").await;
    t.lead(5).await;
    let [first, second] = [awaits_n2(&t, Instant::now()).await, awaits_n2(&t, Instant::now()).await];
    assert!(!first.0 && first.1 >= Duration::from_millis(300), "{first:?}");
    assert!(!second.0 && second.1 < Duration::from_millis(100), "{second:?}");
}
