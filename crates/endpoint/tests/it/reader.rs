//! Tests the reader endpoint.

use trine_endpoint::{EndpointKind, Route, RoutedReplica, Target};
use trine_protocol::Epoch;

use crate::common::{Setup, msg, node, packet};

fn reader() -> Setup {
    Setup { kind: EndpointKind::Reader, ..Setup::default() }
}

fn route(epoch: u64, to: &[&str]) -> Route {
    Route::to(Epoch(epoch), to.iter().map(|n| node(n)).collect())
}

#[tokio::test]
async fn sessions_are_spread_over_the_standbys() {
    let env = reader().run(route(1, &["n2", "n3"])).await;
    let (n2, n3) = (env.database(node("n2")).await, env.database(node("n3")).await);
    let mut sessions = vec![];
    for _ in 0..3 {
        // Of each two sessions, one goes to each standby.
        let (a, b) = (env.client().await, env.client().await);
        sessions.push((a, b, n2.begin().await, n3.begin().await));
    }
}

#[tokio::test]
async fn the_own_standby_gets_a_third_more_than_the_other() {
    let env = reader().run(Route::to(Epoch(1), vec![node("n2"), Target::Local])).await;
    let (own, other) = (env.database(Target::Local).await, env.database(node("n2")).await);
    let mut sessions = vec![];
    for database in [&own, &own, &other, &own, &other, &own, &other, &own, &own] {
        sessions.push(env.session(database).await);
    }
}

#[tokio::test]
async fn a_late_standby_gets_sessions_only_if_no_other_can_be_reached() {
    let env = reader().run(route(1, &["n2", "n3"]).with_spare(vec![node("n2")])).await;
    let (n2, n3) = (env.database(node("n2")).await, env.database(node("n3")).await);
    let mut sessions = vec![];
    for _ in 0..3 {
        sessions.push(env.session(&n3).await);
    }
    env.dialer.addresses.lock().unwrap().remove(&node("n3"));
    sessions.push(env.session(&n2).await);
}

#[tokio::test]
async fn the_next_standby_is_tried_and_a_session_ends_only_with_its_own() {
    let env = reader().run(route(1, &["n2", "n3"])).await;
    let n3 = env.database(node("n3")).await;
    let (mut a, _sa) = env.session(&n3).await;
    let (mut b, mut sb) = env.session(&n3).await;
    let n2 = env.database(node("n2")).await;
    let (mut c, _sc) = env.session(&n2).await;
    // A failover between other nodes. n3 is still a standby, so its sessions continue.
    env.routes.send_replace(route(2, &["n3"]));
    let text = c.expect_fatal("57P01").await;
    assert!(text.contains("n2 no longer serves reads"), "{text}");
    sb.send(&msg(b'D', b"row")).await;
    b.expect(&msg(b'D', b"row")).await;
    env.routes.send_replace(Route::to(Epoch(2), vec![]));
    a.expect_fatal("57P01").await;
    b.expect_fatal("57P01").await;
}

#[tokio::test]
async fn a_replica_serves_without_a_standby_and_keeps_its_sessions_while_it_drains() {
    let route = |replicas: &[(&str, bool)]| Route {
        replicas: replicas
            .iter()
            .map(|&(name, is_open)| RoutedReplica { name: name.parse().unwrap(), is_open })
            .collect(),
        ..Route::hold(Epoch(1), "no standby")
    };
    let replica = |name: &str| Target::Replica(name.parse().unwrap());
    // r2 is dead.
    let env = reader().run(route(&[("r1", true), ("r2", true)])).await;
    let r1 = env.database(replica("r1")).await;
    let (mut client, mut server) = env.session(&r1).await;
    let r2 = env.database(replica("r2")).await;
    env.routes.send_replace(route(&[("r1", false), ("r2", true)]));
    let mut sessions = vec![];
    for _ in 0..5 {
        sessions.push(env.session(&r2).await);
    }
    server.send(&msg(b'D', b"row")).await;
    client.expect(&msg(b'D', b"row")).await;
    env.routes.send_replace(route(&[("r2", true)]));
    let text = client.expect_fatal("57P01").await;
    assert!(text.contains("replica r1 no longer serves reads"), "{text}");
}

#[tokio::test]
async fn a_cancel_request_reaches_every_candidate() {
    let env = reader().run(Route::to(Epoch(1), vec![Target::Local, node("n2")])).await;
    let (local, n2) = (env.database(Target::Local).await, env.database(node("n2")).await);
    let cancel = packet(80_877_102, &[0, 0, 0, 7, 1, 2, 3, 4]);
    let mut client = env.connect().await;
    client.send(&cancel).await;
    for db in [local, n2] {
        let mut server = db.accept().await;
        server.expect(&cancel).await;
    }
    assert_eq!(client.rest().await, b"");
    assert_eq!(env.snapshot().cancels, 2);
}
