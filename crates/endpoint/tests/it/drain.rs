//! Tests the pause of a switchover.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};

use tokio::io::{AsyncReadExt, AsyncWriteExt, duplex};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use trine_endpoint::{Conn, ForwardedSession, Route, Target, WireProtocol};
use trine_platform::BoxStream;
use trine_protocol::Epoch;

use crate::common::{Setup, complete, logged_in, permit, query, ready, startup, within};
use crate::mysql::{self, greeting, response};

#[tokio::test]
async fn sessions_stop_between_transactions_and_go_on_after() {
    let env = Setup::default().run(Route::local(Epoch(1))).await;
    let db = env.database(Target::Local).await;
    let (mut idle, mut idle_db) = env.session(&db).await;
    let (mut busy, mut busy_db) = env.session(&db).await;
    busy.send(&query("begin")).await;
    busy_db.expect(&query("begin")).await;
    busy_db.send(&ready(b'T')).await;
    busy.expect(&ready(b'T')).await;
    env.busy(2).await;

    env.routes.send_replace(Route::local(Epoch(1)).draining(true));
    env.busy(1).await;
    idle.send(&query("late")).await;
    let mut new = env.client().await;
    env.until(|c| c.held == 1).await;
    // The open transaction continues to its end. Then this session is paused, too.
    busy.send(&query("commit")).await;
    busy_db.expect(&query("commit")).await;
    let done = [complete("COMMIT"), ready(b'I')].concat();
    busy_db.send(&done).await;
    busy.expect(&done).await;
    env.busy(0).await;
    busy.send(&query("late too")).await;

    // Sending the same pause again changes nothing.
    env.routes.send_replace(Route::local(Epoch(1)).draining(true));
    idle_db.expect_nothing();
    busy_db.expect_nothing();

    env.routes.send_replace(Route::local(Epoch(1)));
    idle_db.expect(&query("late")).await;
    busy_db.expect(&query("late too")).await;
    let mut new_db = db.begin().await;
    new_db.send(&logged_in()).await;
    new.expect(&logged_in()).await;
    env.busy(3).await;
}

#[tokio::test]
async fn a_paused_session_ends_with_the_switchover_before_it_is_read() {
    let env = Setup::default().run(Route::local(Epoch(1))).await;
    let db = env.database(Target::Local).await;
    let (mut client, mut server) = env.session(&db).await;
    env.routes.send_replace(Route::local(Epoch(1)).draining(true));
    env.busy(0).await;
    client.send(&query("insert")).await;
    env.routes.send_replace(Route::remote(Epoch(2), "n2".parse().unwrap()));
    let text = client.expect_fatal("57P01").await;
    // The request was never forwarded, so its outcome is known: it had no effect.
    assert!(!text.contains("A request had not been answered"), "{text}");
    server.expect_gone().await;
}

/// In an unknown protocol, the end of a transaction can't be detected. A session counts as at rest when its
/// client has received an answer and sends nothing.
#[tokio::test]
async fn sessions_of_a_protocol_that_is_not_known_come_to_rest() {
    let env = Setup { wire: WireProtocol::Raw, ..Setup::default() }.run(Route::local(Epoch(1))).await;
    let db = env.database(Target::Local).await;
    let (mut idle, mut idle_db) = (env.connect().await, db.accept().await);
    let (mut asks, mut asks_db) = (env.connect().await, db.accept().await);
    let (mut never, mut never_db) = (env.connect().await, db.accept().await);
    idle.send(b"ask").await;
    idle_db.expect(b"ask").await;
    idle_db.send(b"answer").await;
    idle.expect(b"answer").await;
    asks.send(b"slow").await;
    asks_db.expect(b"slow").await;
    env.busy(3).await;
    env.routes.send_replace(Route::local(Epoch(1)).draining(true));
    // This session never rests: its client sends the next request as soon as it has an answer.
    let talking = tokio::spawn(async move {
        let mut words = 0;
        loop {
            never.send(b"word").await;
            words += 1;
            tokio::select! {
                () = never_db.expect(b"word") => {}
                () = tokio::time::sleep(std::time::Duration::from_secs(10)) => return (never, never_db,
                words),
            }
            never_db.send(b"back").await;
            never.expect(b"back").await;
        }
    });
    // Only the session without an answer is still waited for.
    env.busy(1).await;
    asks_db.send(b"at last").await;
    asks.expect(b"at last").await;
    env.busy(0).await;
    idle.send(b"late").await;
    idle_db.expect_nothing();
    env.routes.send_replace(Route::local(Epoch(1)));
    idle_db.expect(b"late").await;
    env.busy(3).await;
    talking.abort();
}

#[tokio::test]
async fn a_forwarded_session_obeys_permit_and_cancel() {
    for by_cancel in [true, false] {
        let (mut near, far) = duplex(1024);
        let (backend, mut db) = duplex(1024);
        let lease = Arc::new(AtomicBool::new(true));
        let cancel = CancellationToken::new();
        let (far, backend): (BoxStream, BoxStream) = (Box::new(far), Box::new(backend));
        let session = ForwardedSession::new(WireProtocol::Raw, Some(permit(&lease)), cancel.clone());
        let task = tokio::spawn(session.relay(far, backend));
        near.write_all(b"ask").await.unwrap();
        let mut got = [0; 3];
        within(db.read_exact(&mut got)).await.unwrap();
        db.write_all(b"yes").await.unwrap();
        within(near.read_exact(&mut got)).await.unwrap();
        assert_eq!(&got, b"yes");
        if by_cancel {
            cancel.cancel();
        } else {
            lease.store(false, SeqCst);
        }
        db.write_all(b"no!").await.unwrap();
        let mut rest = vec![];
        within(near.read_to_end(&mut rest)).await.unwrap();
        assert_eq!(rest, b"");
        within(task).await.unwrap();
    }
}

#[tokio::test]
async fn a_forwarded_session_of_mysqls_can_be_paused_too() {
    let (mut near, far) = duplex(1024);
    let (backend, mut db) = duplex(1024);
    let (drain, drained) = watch::channel(false);
    let mut served = ForwardedSession::new(WireProtocol::MySql, None, CancellationToken::new());
    served.drain = Some(drained);
    let mut busy = served.busy.watch();
    let (far, backend): (BoxStream, BoxStream) = (Box::new(far), Box::new(backend));
    tokio::spawn(served.relay(Conn::from(far), Conn::from(backend)));
    // The client logs in and begins a transaction.
    let exchange =
        [(greeting(), response(0)), (mysql::ok(2, 2), mysql::query("begin")), (mysql::ok(1, 3), vec![])];
    for (down, up) in exchange {
        let mut got = vec![0; down.len()];
        db.write_all(&down).await.unwrap();
        within(near.read_exact(&mut got)).await.unwrap();
        let mut got = vec![0; up.len()];
        near.write_all(&up).await.unwrap();
        within(db.read_exact(&mut got)).await.unwrap();
    }
    drain.send_replace(true);
    near.write_all(&mysql::query("commit")).await.unwrap();
    let mut got = vec![0; mysql::query("commit").len()];
    within(db.read_exact(&mut got)).await.unwrap();
    assert_eq!(*busy.borrow(), 1);
    db.write_all(&mysql::ok(1, 2)).await.unwrap();
    within(busy.wait_for(|n| *n == 0)).await.unwrap();
}

#[tokio::test]
async fn a_forwarded_session_can_be_paused_on_the_primarys_node() {
    let (mut near, far) = duplex(1024);
    let (backend, mut db) = duplex(1024);
    let (drain, drained) = watch::channel(false);
    let mut served = ForwardedSession::new(WireProtocol::Postgres, None, CancellationToken::new());
    served.drain = Some(drained);
    let mut busy = served.busy.watch();
    let (far, backend): (BoxStream, BoxStream) = (Box::new(far), Box::new(backend));
    tokio::spawn(served.relay(Conn::from(far), Conn::from(backend)));
    near.write_all(&startup()).await.unwrap();
    let mut got = vec![0; startup().len()];
    within(db.read_exact(&mut got)).await.unwrap();
    db.write_all(&logged_in()).await.unwrap();
    let mut got = vec![0; logged_in().len()];
    within(near.read_exact(&mut got)).await.unwrap();
    assert_eq!(*busy.borrow(), 1);
    drain.send_replace(true);
    within(busy.wait_for(|n| *n == 0)).await.unwrap();
    near.write_all(&query("late")).await.unwrap();
    drain.send_replace(false);
    let mut got = vec![0; query("late").len()];
    within(db.read_exact(&mut got)).await.unwrap();
    assert_eq!(*busy.borrow(), 1);
}

#[tokio::test]
async fn a_closing_endpoint_ends_a_busy_session_only_after_a_lull() {
    let env = Setup::default().run(Route::local(Epoch(1))).await;
    let (mut client, mut server) = env.session(&env.database(Target::Local).await).await;
    let asked = tokio::time::Instant::now();
    client.send(&query("select")).await;
    server.expect(&query("select")).await;
    server.send(&ready(b'I')).await;
    client.expect(&ready(b'I')).await;
    let ended = async {
        client.expect_fatal("57P01").await;
        asked.elapsed()
    };
    // A slow machine only makes this longer.
    assert!(tokio::join!(env.endpoint.close(), ended).1.as_millis() >= 100);
    assert_eq!(env.endpoint.closed_and_left(), (1, 0));
}
