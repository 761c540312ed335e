//! Tests MySQL clients for which the endpoint provides TLS.

use std::time::Duration;

use rustls::pki_types::ServerName;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio_rustls::client::TlsStream;
use trine_endpoint::{EndpointLimits, Route, Target, WireProtocol};
use trine_protocol::Epoch;

use super::{READABLE, error, greeting_with, n2, ok, packet, query, response, setup};
use crate::common::{Database, Peer, Setup, TestEnv, node, show, within};
use crate::startup::{certificate, connector};

const SSL: u32 = 1 << 11;

fn request() -> Vec<u8> {
    packet(1, &[&(1u32 | 1 << 9 | 1 << 15 | SSL).to_le_bytes()[..], &[0; 28]].concat())
}

/// What the database's agent gets from a client with TLS.
fn marked() -> Vec<u8> {
    let mut packet = response(0);
    packet[trine_protocol::ClientOrigin::MYSQL_MARK] = 1;
    packet
}

async fn greeted(env: &TestEnv, db: &Database) -> (Peer, Peer) {
    let (mut client, mut server) = (env.connect().await, db.accept().await);
    greet(&mut client, &mut server).await;
    (client, server)
}

async fn greet(client: &mut Peer, server: &mut Peer) {
    server.send(&greeting_with(READABLE)).await;
    client.expect(&greeting_with(READABLE | SSL)).await;
}

async fn encrypted(mut client: Peer, roots: rustls::RootCertStore) -> TlsStream<TcpStream> {
    client.send(&request()).await;
    within(connector(roots, None).connect(ServerName::try_from("n1").unwrap(), client.0)).await.unwrap()
}

async fn expect(client: &mut TlsStream<TcpStream>, bytes: &[u8]) {
    let mut got = vec![0; bytes.len()];
    within(client.read_exact(&mut got)).await.unwrap();
    assert_eq!(show(&got), show(bytes));
}

/// The client's sequence numbers are higher by one, because the client has sent one more packet.
fn encrypted_response() -> Vec<u8> {
    let mut said = response(SSL);
    said[3] = 2;
    said
}

async fn env(limits: EndpointLimits) -> (TestEnv, rustls::RootCertStore) {
    let (tls, roots) = certificate();
    (Setup { tls: Some(tls), limits, ..setup() }.run(Route::local(Epoch(1))).await, roots)
}

#[tokio::test]
async fn the_database_sees_a_session_without_tls() {
    let (env, roots) = env(setup().limits).await;
    let db = env.database(Target::Local).await;
    let (client, mut server) = greeted(&env, &db).await;
    let mut client = encrypted(client, roots).await;
    client.write_all(&encrypted_response()).await.unwrap();
    server.expect(&marked()).await;
    server.send(&packet(2, b"\xfeplugin\0scramble")).await;
    expect(&mut client, &packet(3, b"\xfeplugin\0scramble")).await;
    client.write_all(&packet(4, b"reply")).await.unwrap();
    server.expect(&packet(3, b"reply")).await;
    server.send(&ok(4, 2)).await;
    expect(&mut client, &ok(5, 2)).await;
    // From here on, the sequence numbers are the same on both sides.
    for _ in 0..2 {
        client.write_all(&query("select")).await.unwrap();
        server.expect(&query("select")).await;
        server.send(&ok(1, 2)).await;
        expect(&mut client, &ok(1, 2)).await;
    }
    env.routes.send_replace(Route::local(Epoch(1)).draining(true));
    env.busy(0).await;
    env.routes.send_replace(n2(2));
    let mut rest = vec![];
    within(client.read_to_end(&mut rest)).await.unwrap();
    assert_eq!(rest, b"");
}

#[tokio::test]
async fn a_raw_endpoint_reads_only_the_login() {
    let (tls, roots) = certificate();
    let limits = EndpointLimits { begins_as: WireProtocol::MySql, require_tls: true, ..setup().limits };
    let raw = Setup { wire: WireProtocol::Raw, tls: Some(tls), limits, ..setup() };
    let env = raw.run(Route::local(Epoch(1))).await;
    let db = env.database(Target::Local).await;
    let (mut client, mut server) = greeted(&env, &db).await;
    client.send(&response(0)).await;
    server.expect_gone().await;

    let (client, mut server) = greeted(&env, &db).await;
    let mut client = encrypted(client, roots).await;
    client.write_all(&encrypted_response()).await.unwrap();
    server.expect(&marked()).await;
    server.send(&ok(2, 2)).await;
    expect(&mut client, &ok(3, 2)).await;
    client.write_all(b"no packet").await.unwrap();
    server.expect(b"no packet").await;
    server.send(b"nor this").await;
    expect(&mut client, b"nor this").await;
}

/// The endpoint lowers the sequence numbers during the login. So number 1 would begin a command.
#[tokio::test]
async fn no_command_can_pass_as_a_part_of_the_login() {
    let (env, roots) = env(setup().limits).await;
    let db = env.database(Target::Local).await;
    let (client, mut server) = greeted(&env, &db).await;
    let mut client = encrypted(client, roots).await;
    client.write_all(&[encrypted_response(), packet(1, b"\x11trine\0\0")].concat()).await.unwrap();
    server.expect(&marked()).await;
    server.send(&ok(2, 2)).await;
    server.expect_gone().await;
}

#[tokio::test]
async fn a_client_may_do_without() {
    let (env, _) = env(setup().limits).await;
    let db = env.database(Target::Local).await;
    let (mut client, mut server) = greeted(&env, &db).await;
    // It can't claim TLS for itself.
    client.send(&marked()).await;
    server.expect(&response(0)).await;
    server.send(&ok(2, 2)).await;
    client.expect(&ok(2, 2)).await;
}

#[tokio::test]
async fn an_authentication_can_end_in_an_error() {
    let (env, roots) = env(setup().limits).await;
    let db = env.database(Target::Local).await;
    let (mut greeted_only, _server) = greeted(&env, &db).await;
    let (client, mut server) = greeted(&env, &db).await;
    let mut client = encrypted(client, roots).await;
    client.write_all(&encrypted_response()).await.unwrap();
    server.expect(&marked()).await;
    env.routes.send_replace(n2(2));
    error(&greeted_only.rest().await, 2, 1927, "terminating connection");
    let mut rest = vec![];
    within(client.read_to_end(&mut rest)).await.unwrap();
    error(&rest, 3, 1927, "#08S01terminating connection");
}

/// A client whose TLS handshake is cut off reports an error of TLS, and people look at the certificates.
#[tokio::test]
async fn a_session_that_ends_in_the_tls_handshake_ends_with_the_reason() {
    let limits = EndpointLimits { termination_timeout: Duration::from_secs(20), ..setup().limits };
    let (env, roots) = env(limits).await;
    let db = env.database(Target::Local).await;
    let (client, mut server) = greeted(&env, &db).await;
    let mut client = encrypted(client, roots).await;
    env.routes.send_replace(n2(2));
    server.expect_gone().await;
    client.write_all(&encrypted_response()).await.unwrap();
    let mut rest = vec![];
    within(client.read_to_end(&mut rest)).await.unwrap();
    error(&rest, 3, 1927, "#08S01terminating connection");
}

/// MySQL greets one client more than `max_connections`, and refuses this client after the authentication.
#[tokio::test]
async fn a_full_database_says_so_after_the_greeting_too() {
    let (env, roots) = env(setup().limits).await;
    let db = env.database(Target::Local).await;
    let (client, mut server) = greeted(&env, &db).await;
    let mut client = encrypted(client, roots).await;
    client.write_all(&encrypted_response()).await.unwrap();
    server.expect(&marked()).await;
    let no = |sequence| packet(sequence, b"\xff\x10\x04#08004Too many connections");
    server.send(&[packet(2, &[1, 3]), no(3)].concat()).await;
    drop(server);
    let mut rest = vec![];
    within(client.read_to_end(&mut rest)).await.unwrap();
    assert_eq!(show(&rest), show(&[packet(3, &[1, 3]), no(4)].concat()));
}

#[tokio::test]
async fn a_connection_that_has_heard_nothing_yet_is_led_on() {
    let (env, _) = env(setup().limits).await;
    let db = env.database(Target::Local).await;
    let mut client = env.connect().await;
    drop(db.accept().await);
    let mut server = db.accept().await;
    server.send(&packet(0, b"\xff\x1d\x04Server shutdown in progress")).await;
    drop(server);
    let mut server = db.accept().await;
    let other = env.database(node("n2")).await;
    env.routes.send_replace(n2(2));
    server.expect_gone().await;
    let mut server = other.accept().await;
    greet(&mut client, &mut server).await;
    // A client that has received a greeting is not connected to another database, because it would get a
    // second greeting.
    drop(server);
    client.send(&response(0)).await;
    assert_eq!(client.rest().await, b"");

    let mut refused = env.connect().await;
    let mut server = other.accept().await;
    let no = packet(0, b"\xff\x10\x04Too many connections");
    server.send(&no).await;
    assert_eq!(refused.rest().await, no);
}

#[tokio::test]
async fn stopping_ends_a_login() {
    let (env, _) = env(setup().limits).await;
    let db = env.database(Target::Local).await;
    let (mut client, _silent) = (env.connect().await, db.accept().await);
    env.shutdown.cancel();
    // The database has accepted the connection, but the session may not know that yet. It refuses the
    // client then, with another code and text.
    let packet = client.rest().await;
    let said = error(&packet, 0, if packet[5..7] == 1053_u16.to_le_bytes() { 1053 } else { 1927 }, "");
    assert!(said.contains("trine is being stopped on this node"), "{said}");
    env.running.await.unwrap();
}

#[tokio::test]
async fn a_client_has_to_respond_in_time_and_in_its_protocol() {
    let limits = EndpointLimits { startup_timeout: Duration::from_millis(100), ..setup().limits };
    let (env, _) = env(limits).await;
    let db = env.database(Target::Local).await;
    // The client sends nothing, half a request, a request that is too long, or a request without TLS after
    // it.
    let mut longer = request();
    longer[0] += 1;
    for (i, said) in
        [&[][..], &request()[..9], &longer, &[&request()[..], &[7; 40]].concat()].iter().enumerate()
    {
        let (mut client, mut server) = greeted(&env, &db).await;
        client.send(said).await;
        server.expect_gone().await;
        env.until(|c| c.bad_startups == i as u64 + 1).await;
    }
    // A client that disconnects, like a health check, is not an error.
    drop(greeted(&env, &db).await);
    env.until(|c| c.open == 0).await;
    assert_eq!(env.snapshot().bad_startups, 4);
}

#[tokio::test]
async fn only_encrypted_clients_come_in_where_it_is_required() {
    let (env, roots) = env(EndpointLimits { require_tls: true, ..setup().limits }).await;
    let db = env.database(Target::Local).await;
    let (mut client, _server) = greeted(&env, &db).await;
    client.send(&response(0)).await;
    let said = client.rest().await;
    assert!(
        said.get(3..7) == Some(&[2, 0xff, 0x15, 0x04]) && show(&said).contains("encrypted"),
        "{}",
        show(&said)
    );
    let (client, mut server) = greeted(&env, &db).await;
    let mut client = encrypted(client, roots).await;
    client.write_all(&encrypted_response()).await.unwrap();
    server.expect(&marked()).await;
}
