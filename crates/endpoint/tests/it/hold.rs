//! Tests connections while there is no primary.

use std::sync::atomic::Ordering::SeqCst;
use std::time::Duration;

use trine_endpoint::{EndpointLimits, Route, Target, WireProtocol};
use trine_metrics::{Instrument, Reading};
use trine_protocol::Epoch;

use crate::common::{Setup, complete, logged_in, msg, node, query, ready};

#[tokio::test]
async fn a_connection_is_held_and_then_served() {
    let env = Setup::default().run(Route::hold(Epoch(1), "no primary yet")).await;
    let db = env.database(Target::Local).await;
    let mut client = env.client().await;
    env.until(|c| c.held == 1).await;
    // What the client sends in the meantime is not lost.
    client.send(&query("select 1")).await;
    env.routes.send_replace(Route::local(Epoch(2)));
    let mut server = db.begin().await;
    server.expect(&query("select 1")).await;
    server.send(&logged_in()).await;
    client.expect(&logged_in()).await;
    let answer = [complete("SELECT 1"), ready(b'I')].concat();
    server.send(&answer).await;
    client.expect(&answer).await;
    let s = env.snapshot();
    assert_eq!((s.held, s.open), (0, 1));
    let Reading::Histogram(held) = env.endpoint.counters().hold_times.reading() else { panic!("no times") };
    assert_eq!(held.count, 1);
}

#[tokio::test]
async fn a_dial_may_take_longer_under_load() {
    #[derive(Debug)]
    struct Strained;
    impl trine_platform::Clock for Strained {
        fn now(&self) -> trine_protocol::Moment {
            trine_platform::BootClock.now()
        }
        fn wall(&self) -> Duration {
            trine_platform::BootClock.wall()
        }
        fn patient(&self, usual: Duration) -> Duration {
            usual * 16
        }
    }
    let limit = Duration::from_millis(1);
    let limits = EndpointLimits { hold_timeout: limit, dial_timeout: limit, ..Setup::default().limits };
    let env = Setup { limits, clock: std::sync::Arc::new(Strained), ..Setup::default() }
        .run(Route::local(Epoch(4)))
        .await;
    env.dialer.is_slow.send_replace(true);
    let text = env.client().await.expect_fatal("57P03").await;
    assert!(text.contains("no answer within 16 ms"), "{text}");
}

#[tokio::test]
async fn the_hold_limit_ends_in_a_clear_error() {
    let limits = EndpointLimits { hold_timeout: Duration::from_millis(50), ..Setup::default().limits };
    let env = Setup { limits, ..Setup::default() }
        .run(Route::hold(Epoch(4), "2 of 3 voters can't be reached"))
        .await;
    let text = env.client().await.expect_fatal("57P03").await;
    assert!(text.contains("2 of 3 voters can't be reached") && text.contains("writer endpoint"), "{text}");
    assert_eq!(env.snapshot().hold_expired, 1);

    // The error names the primary that can't be reached, and the reason.
    env.routes.send_replace(Route::remote(Epoch(4), "n2".parse().unwrap()));
    let text = env.client().await.expect_fatal("57P03").await;
    assert!(text.contains("n2 can't be reached: nobody there"), "{text}");
}

#[tokio::test]
async fn a_raw_client_is_held_too() {
    let env = Setup { wire: WireProtocol::Raw, ..Setup::default() }.run(Route::hold(Epoch(1), "x")).await;
    let db = env.database(Target::Local).await;
    let mut client = env.connect().await;
    client.send(b"hello").await;
    env.until(|c| c.held == 1).await;
    env.routes.send_replace(Route::local(Epoch(1)));
    let mut server = db.accept().await;
    server.expect(b"hello").await;
    server.send(b"you").await;
    client.expect(b"you").await;
}

#[tokio::test]
async fn a_crowd_that_was_held_dials_in_turns() {
    let env = Setup { wire: WireProtocol::Raw, ..Setup::default() }.run(Route::hold(Epoch(1), "x")).await;
    let (db, mut clients) = (env.database(Target::Local).await, Vec::new());
    for _ in 0..60 {
        clients.push(env.connect().await);
    }
    env.until(|c| c.held == 60).await;
    env.dialer.is_slow.send_replace(true);
    env.routes.send_replace(Route::local(Epoch(1)));
    env.until(|_| env.dialer.is_slow.receiver_count() >= 32).await;
    tokio::time::sleep(Duration::from_millis(50)).await;
    assert_eq!(env.dialer.is_slow.receiver_count(), 32);
    // A session that is connected has no turn any more.
    env.dialer.is_slow.send_replace(false);
    let mut servers = Vec::new();
    for _ in &clients {
        servers.push(db.accept().await);
    }
}

#[tokio::test]
async fn a_client_that_leaves_while_held_is_noticed() {
    let env = Setup::default().run(Route::hold(Epoch(1), "x")).await;
    let client = env.client().await;
    env.until(|c| c.held == 1).await;
    drop(client);
    env.until(|c| c.held == 0 && c.open == 0).await;
}

#[tokio::test]
async fn a_failed_dial_is_tried_again_on_the_newest_route() {
    let env = Setup::default().run(Route::remote(Epoch(1), "n2".parse().unwrap())).await;
    let mut client = env.client().await;
    env.until(|c| c.failed_dials > 1).await;
    let db = env.database(node("n3")).await;
    env.routes.send_replace(Route::remote(Epoch(2), "n3".parse().unwrap()));
    let mut server = db.begin().await;
    server.send(&logged_in()).await;
    client.expect(&logged_in()).await;
}

#[tokio::test]
async fn a_connection_that_has_heard_nothing_yet_is_led_on() {
    let env = Setup::default().run(Route::local(Epoch(1))).await;
    let db = env.database(Target::Local).await;
    let mut client = env.client().await;
    // The database closes the connection without a message, as after a fence.
    drop(db.begin().await);
    // The database is not ready. Its error is not forwarded to the client either.
    let mut server = db.begin().await;
    server.send(&msg(b'E', b"SFATAL\0VFATAL\0C57P03\0Mthe database system is shutting down\0\0")).await;
    drop(server);
    // The route changes before the database has sent any bytes.
    let mut server = db.begin().await;
    let other = env.database(node("n2")).await;
    env.routes.send_replace(Route::remote(Epoch(2), "n2".parse().unwrap()));
    server.expect_gone().await;
    let mut server = other.begin().await;
    server.send(&logged_in()).await;
    client.expect(&logged_in()).await;
}

#[tokio::test]
async fn a_local_primary_without_a_lease_is_not_used() {
    let env = Setup::default().run(Route::local(Epoch(1))).await;
    let db = env.database(Target::Local).await;
    env.dialer.permit.store(false, SeqCst);
    let mut client = env.client().await;
    env.until(|c| c.failed_dials > 1).await;
    drop(db);
    let db = env.database(Target::Local).await;
    env.dialer.permit.store(true, SeqCst);
    let mut server = db.begin().await;
    server.send(&logged_in()).await;
    client.expect(&logged_in()).await;
}
