//! Tests MySQL's protocol between scripted clients and databases.

mod boundary;
pub(crate) mod raw_client;
mod tls;

use std::sync::atomic::Ordering::SeqCst;
use std::time::Duration;

use trine_endpoint::{EndpointLimits, Route, Target, WireProtocol};
use trine_protocol::Epoch;

use crate::common::{Database, Peer, Setup, TestEnv, node, show};

fn setup() -> Setup {
    Setup { wire: WireProtocol::MySql, ..Setup::default() }
}

fn n2(epoch: u64) -> Route {
    Route::remote(Epoch(epoch), "n2".parse().unwrap())
}

pub(crate) fn packet(sequence: u8, body: &[u8]) -> Vec<u8> {
    let [a, b, c, _] = u32::try_from(body.len()).unwrap().to_le_bytes();
    [&[a, b, c, sequence], body].concat()
}

/// The capabilities that an endpoint without TLS passes on: all except MariaDB's and those that hide packets.
const READABLE: u32 = !(1 << 11 | 1 << 25 | 1 << 26);

/// A greeting that an endpoint without TLS does not change.
pub(crate) fn greeting() -> Vec<u8> {
    greeting_with(READABLE)
}

fn greeting_with(offers: u32) -> Vec<u8> {
    let [a, b, c, d] = offers.to_le_bytes();
    let middle = [a, b, 0x2d, 2, 0, c, d, 0x15];
    packet(0, &[b"\x0a8.4.0\0\x01\0\0\0scramble\0", &middle[..], &[0; 10], b"more\0"].concat())
}

pub(crate) fn response(more: u32) -> Vec<u8> {
    packet(1, &[&(1u32 | 1 << 9 | 1 << 15 | more).to_le_bytes()[..], &[0; 28], b"app\0"].concat())
}

pub(crate) fn ok(sequence: u8, status: u8) -> Vec<u8> {
    packet(sequence, &[0, 0, 0, status, 0, 0, 0])
}

pub(crate) fn query(sql: &str) -> Vec<u8> {
    packet(0, format!("\x03{sql}").as_bytes())
}

/// The endpoint's own statement before a request for the log. The client has no query attributes.
fn end_semi_sync() -> Vec<u8> {
    query("SET @rpl_semi_sync_slave=0, @rpl_semi_sync_replica=0")
}

/// Checks that `bytes` is one ERR packet with this sequence number, error code and SQLSTATE. Returns its
/// text.
fn error(bytes: &[u8], sequence: u8, code: u16, state: &str) -> String {
    let body = &bytes[4..];
    assert_eq!(
        bytes[..4],
        [&u32::try_from(body.len()).unwrap().to_le_bytes()[..3], &[sequence]].concat(),
        "{}",
        show(bytes)
    );
    let head = [&[0xff], &code.to_le_bytes()[..], state.as_bytes()].concat();
    assert!(body.starts_with(&head), "{}", show(bytes));
    String::from_utf8(body[head.len()..].to_vec()).unwrap()
}

impl Peer {
    /// The beginning of a login may arrive before the endpoint has the name, but never all of it.
    async fn expect_no_packet(&mut self) {
        let got = self.rest().await;
        assert!(got.first().is_none_or(|length| got.len() < 4 + usize::from(*length)), "{}", show(&got));
    }

    async fn expect_error(&mut self, sequence: u8) -> String {
        error(&self.rest().await, sequence, 1927, "#08S01")
    }
}

/// Creates a session that is logged in and idle. Returns the client's end and the database's end.
pub(crate) async fn session(env: &TestEnv, database: &Database) -> (Peer, Peer) {
    session_with(env, database, 0).await
}

/// Like [`session`], for a client with further capabilities.
async fn session_with(env: &TestEnv, database: &Database, capabilities: u32) -> (Peer, Peer) {
    let (mut client, mut server) = (env.connect().await, database.accept().await);
    server.send(&greeting()).await;
    client.expect(&greeting()).await;
    client.send(&response(capabilities)).await;
    server.expect(&response(capabilities)).await;
    server.send(&ok(2, 2)).await;
    client.expect(&ok(2, 2)).await;
    (client, server)
}

/// Sends a query, and its answer.
async fn ask(client: &mut Peer, server: &mut Peer, sql: &str, status: u8) {
    client.send(&query(sql)).await;
    server.expect(&query(sql)).await;
    server.send(&ok(1, status)).await;
    client.expect(&ok(1, status)).await;
}

#[tokio::test]
async fn sessions_stop_between_transactions_and_go_on_after() {
    let env = setup().run(Route::local(Epoch(1))).await;
    let db = env.database(Target::Local).await;
    let (mut idle, mut idle_db) = session(&env, &db).await;
    let (mut busy, mut busy_db) = session(&env, &db).await;
    ask(&mut busy, &mut busy_db, "begin", 3).await;
    env.busy(2).await;
    env.routes.send_replace(Route::local(Epoch(1)).draining(true));
    env.busy(1).await;
    idle.send(&query("late")).await;
    ask(&mut busy, &mut busy_db, "insert", 3).await;
    ask(&mut busy, &mut busy_db, "commit", 2).await;
    env.busy(0).await;
    busy.send(&query("late too")).await;
    idle_db.expect_nothing();
    busy_db.expect_nothing();
    env.routes.send_replace(Route::local(Epoch(1)));
    idle_db.expect(&query("late")).await;
    busy_db.expect(&query("late too")).await;
    env.busy(2).await;
}

#[tokio::test]
async fn an_idle_session_is_closed_as_by_a_plain_server() {
    let env = setup().run(Route::local(Epoch(1))).await;
    let db = env.database(Target::Local).await;
    let (mut client, mut server) = session(&env, &db).await;
    ask(&mut client, &mut server, "insert", 2).await;
    env.routes.send_replace(n2(2));
    assert_eq!(client.rest().await, b"");
    server.expect_gone().await;
}

#[tokio::test]
async fn a_session_with_a_request_is_told_that_its_outcome_is_unknown() {
    let rows = [packet(1, &[1]), packet(2, b"\x03def"), packet(3, &[0xfe, 0, 0, 2, 0]), packet(4, b"\x01x")]
        .concat();
    for (answer, sequence) in [(&rows[..0], 1), (&rows[..], 5)] {
        let env = setup().run(Route::local(Epoch(1))).await;
        let db = env.database(Target::Local).await;
        let (mut client, mut server) = session(&env, &db).await;
        client.send(&query("select")).await;
        server.expect(&query("select")).await;
        server.send(answer).await;
        client.expect(answer).await;
        env.routes.send_replace(Route::hold(Epoch(1), "the lease has run out"));
        let text = client.expect_error(sequence).await;
        assert!(
            text.contains("the lease has run out") && text.contains("A request had not been answered"),
            "{text}"
        );
    }
}

#[tokio::test]
async fn an_answer_that_is_kept_back_leaves_its_place_to_the_error() {
    let env = setup().run(Route::local(Epoch(1))).await;
    let db = env.database(Target::Local).await;
    let (mut client, mut server) = session(&env, &db).await;
    client.send(&query("insert")).await;
    server.expect(&query("insert")).await;
    env.dialer.permit.store(false, SeqCst);
    server.send(&[packet(1, &[0, 1, 0, 10, 0, 0, 0]), ok(2, 2)].concat()).await;
    let text = client.expect_error(1).await;
    assert!(text.contains("lease") && text.contains("A request had not been answered"), "{text}");
}

#[tokio::test]
async fn in_the_middle_of_a_packet_the_session_is_just_closed() {
    for cut in 1..ok(1, 2).len() {
        let env = setup().run(Route::local(Epoch(1))).await;
        let db = env.database(Target::Local).await;
        let (mut client, mut server) = session(&env, &db).await;
        client.send(&query("x")).await;
        server.expect(&query("x")).await;
        server.send(&ok(1, 2)[..cut]).await;
        client.expect(&ok(1, 2)[..cut]).await;
        env.routes.send_replace(n2(2));
        assert_eq!(client.rest().await, b"", "{cut}");
    }
}

#[tokio::test]
async fn a_database_that_dies_ends_in_an_error_and_one_that_refuses_does_not() {
    let env = setup().run(n2(1)).await;
    let db = env.database(node("n2")).await;
    let (mut client, mut server) = session(&env, &db).await;
    client.send(&query("select")).await;
    server.expect(&query("select")).await;
    drop(server);
    let text = client.expect_error(1).await;
    assert!(text.contains("the database on n2 closed the connection"), "{text}");

    let (mut client, mut server) = session(&env, &db).await;
    client.send(&packet(0, &[1])).await;
    server.expect(&packet(0, &[1])).await;
    drop(server);
    assert_eq!(client.rest().await, b"");

    // If a server refuses a client instead of greeting it, the client gets the error, unless the server is
    // shutting down.
    for no in [packet(0, b"\xff\x10\x04Too many connections"), packet(0, b"\xff\x6a\x04Host is not allowed")]
    {
        let mut client = env.connect().await;
        let mut server = db.accept().await;
        server.send(&no).await;
        drop(server);
        assert_eq!(client.rest().await, no);
    }
}

#[tokio::test]
async fn an_authentication_can_end_in_an_error() {
    let env = setup().run(Route::local(Epoch(1))).await;
    let db = env.database(Target::Local).await;
    let (mut greeted, mut greeted_db) = (env.connect().await, db.accept().await);
    greeted_db.send(&greeting()).await;
    greeted.expect(&greeting()).await;
    let (mut known, mut known_db) = (env.connect().await, db.accept().await);
    known_db.send(&greeting()).await;
    known.expect(&greeting()).await;
    known.send(&response(0)).await;
    known_db.expect(&response(0)).await;
    env.routes.send_replace(n2(2));
    assert!(error(&greeted.rest().await, 2, 1927, "terminating").contains("epoch 2"));
    known.expect_error(2).await;
}

#[tokio::test]
async fn a_connection_that_has_heard_nothing_yet_is_led_on() {
    let env = setup().run(Route::hold(Epoch(1), "no primary yet")).await;
    let db = env.database(Target::Local).await;
    let mut client = env.connect().await;
    env.until(|c| c.held == 1).await;
    env.routes.send_replace(Route::local(Epoch(1)));
    // The database first closes the connection without a message. Then it says that it is shutting down.
    drop(db.accept().await);
    let mut server = db.accept().await;
    server.send(&packet(0, b"\xff\x1d\x04Server shutdown in progress")).await;
    drop(server);
    // The route changes before the database has sent any bytes.
    let mut server = db.accept().await;
    let other = env.database(node("n2")).await;
    env.routes.send_replace(n2(2));
    server.expect_gone().await;
    let mut server = other.accept().await;
    server.send(&greeting()).await;
    client.expect(&greeting()).await;
}

#[tokio::test]
async fn a_client_without_a_database_gets_an_error_in_place_of_the_greeting() {
    let limits = EndpointLimits {
        hold_timeout: Duration::from_millis(50),
        max_connections: 1,
        ..Setup::default().limits
    };
    let env = Setup { limits, ..setup() }.run(Route::hold(Epoch(4), "2 of 3 voters can't be reached")).await;
    let text = error(&env.connect().await.rest().await, 0, 1053, "trine: ");
    assert!(text.contains("2 of 3 voters can't be reached") && text.contains("writer endpoint"), "{text}");

    env.until(|c| c.open == 0).await;
    env.routes.send_replace(Route::local(Epoch(4)));
    let db = env.database(Target::Local).await;
    let (_client, _server) = session(&env, &db).await;
    let text = error(&env.connect().await.rest().await, 0, 1040, "trine: too many connections");
    assert!(text.contains("limit 1"), "{text}");
}

/// The endpoint does not follow the binary log. It forwards the bytes unchanged, and ends the session by
/// closing its connection.
#[tokio::test]
async fn the_log_is_passed_on() {
    let env = setup().run(Route::local(Epoch(1))).await;
    let db = env.database(Target::Local).await;
    let (mut client, mut server) = session(&env, &db).await;
    client.send(&packet(0, &[0x12])).await;
    server.expect(&end_semi_sync()).await;
    server.send(&ok(1, 2)).await;
    server.expect(&packet(0, &[0x12])).await;
    server.send(b"events and so on").await;
    client.expect(b"events and so on").await;
    env.routes.send_replace(Route::local(Epoch(1)).draining(true));
    env.busy(0).await;
    env.routes.send_replace(n2(2));
    assert_eq!(client.rest().await, b"");
}

fn is_logged_on_standby() -> Vec<u8> {
    query(
        "SET SESSION sql_warnings = @@session.sql_warnings + 2 * (@@session.sql_log_bin AND \
         @@global.init_connect LIKE 'call trine.begin_session()%')",
    )
}

/// A session whose `init_connect` has run, and that has said so to the endpoint.
async fn reader_session(env: &TestEnv, database: &Database) -> (Peer, Peer) {
    let (mut client, mut server) = session(env, database).await;
    client.send(&query("first")).await;
    for command in [is_logged_on_standby(), query("first")] {
        server.expect(&command).await;
        server.send(&ok(1, 2)).await;
    }
    client.expect(&ok(1, 2)).await;
    (client, server)
}

#[tokio::test]
async fn a_command_behind_a_reset_waits_until_the_standby_has_stopped_logging() {
    let env = Setup { kind: trine_endpoint::EndpointKind::Reader, ..setup() }.run(n2(1)).await;
    let db = env.database(node("n2")).await;
    let (mut client, mut server) = reader_session(&env, &db).await;
    let (reset, call) = (packet(0, b"\x1f"), query("call trine.begin_session()"));
    let (is_logged, analyze) = (packet(1, b"\xff\xcf\x04#42000"), query("analyze table t"));
    let pipeline = [reset.clone(), analyze.clone()].concat();
    client.send(&pipeline.repeat(2)).await;
    for (command, answer) in [
        (&reset, ok(1, 2)),
        (&is_logged_on_standby(), is_logged),
        (&call, ok(1, 2)),
        (&[analyze, reset.clone()].concat(), ok(1, 2).repeat(2)),
        (&call, packet(1, b"\xff\x5a\x05#42000")),
    ] {
        server.expect(command).await;
        server.expect_nothing();
        server.send(&answer).await;
    }
    client.expect(&ok(1, 2).repeat(3)).await;
    assert!(error(&client.rest().await, 1, 1045, "#28000").contains("binlog"));
    server.expect_gone().await;
}

#[tokio::test]
async fn the_sessions_of_a_dump_share_a_standby_or_fail() {
    let both = Route::to(Epoch(1), vec![node("n2"), node("n3")]);
    let env = Setup { kind: trine_endpoint::EndpointKind::Reader, ..setup() }.run(both).await;
    let n3 = env.database(node("n3")).await;
    let (mut early, mut early_db) = reader_session(&env, &n3).await;
    let n2 = env.database(node("n2")).await;
    let (mut leader, mut leader_db) = reader_session(&env, &n2).await;
    ask(&mut leader, &mut leader_db, "FLUSH NO_WRITE_TO_BINLOG TABLES WITH READ LOCK", 2).await;
    let (join, mut workers) = ("START TRANSACTION /*!40108 WITH CONSISTENT SNAPSHOT */", Vec::new());
    for _ in 0..4 {
        let (mut worker, mut worker_db) = reader_session(&env, &n2).await;
        ask(&mut worker, &mut worker_db, join, 3).await;
        workers.push((worker, worker_db));
    }
    early.send(&query(join)).await;
    assert!(error(&early.rest().await, 1, 1045, "#28000").contains("dump"));
    early_db.rest().await;
    ask(&mut leader, &mut leader_db, "unlock tables", 2).await;
    session(&env, &n3).await;
}

#[tokio::test]
async fn the_clusters_own_accounts_can_not_be_used() {
    let env = setup().run(Route::local(Epoch(1))).await;
    let db = env.database(Target::Local).await;
    for name in ["trine", "trine_admin", "trine_replication", "'trine'"] {
        let (mut client, mut server) = (env.connect().await, db.accept().await);
        server.send(&greeting()).await;
        client.expect(&greeting()).await;
        let login = [&(1u32 | 1 << 9 | 1 << 15).to_le_bytes()[..], &[0; 28], name.as_bytes(), b"\0"].concat();
        client.send(&packet(1, &login)).await;
        let text = error(&client.rest().await, 2, 1045, "#28000");
        assert!(text.contains("trine sql"), "{text}");
        server.expect_no_packet().await;

        let (mut client, mut server) = session(&env, &db).await;
        client.send(&packet(0, format!("\x11{name}\0\0").as_bytes())).await;
        error(&client.rest().await, 1, 1045, "#28000");
        server.expect_gone().await;
    }
    // Before version 4.1, the account comes after five bytes.
    let (mut client, mut server) = (env.connect().await, db.accept().await);
    server.send(&greeting()).await;
    client.expect(&greeting()).await;
    client.send(&packet(1, b"\x01\x80\0\0\x01trine\0\0")).await;
    server.expect_gone().await;

    let (mut client, mut server) = session(&env, &db).await;
    client.send(&packet(0, b"\x11other\0\0")).await;
    server.expect(&packet(0, b"\x11other\0\0")).await;
}
