//! Tests the first bytes of a connection.

use std::sync::Arc;
use std::time::Duration;

use rustls::pki_types::ServerName;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio_rustls::TlsConnector;
use trine_endpoint::{Endpoint, EndpointKind, EndpointLimits, Route, Target, WireProtocol};
use trine_platform::{BootClock, Network, RelayThreads, TcpNetwork, tls_provider};
use trine_protocol::Epoch;

use crate::common::{Setup, logged_in, msg, packet, startup, within};

const SSL: u32 = 80_877_103;
const GSS: u32 = 80_877_104;

#[tokio::test]
async fn encryption_is_declined_where_there_is_none() {
    let env = Setup::default().run(Route::local(Epoch(1))).await;
    let db = env.database(Target::Local).await;
    let mut client = env.connect().await;
    client.send(&packet(GSS, b"")).await;
    client.expect(b"N").await;
    client.send(&packet(SSL, b"")).await;
    client.expect(b"N").await;
    client.send(&startup()).await;
    let mut server = db.begin().await;
    server.send(&logged_in()).await;
    client.expect(&logged_in()).await;
}

#[tokio::test]
async fn garbage_is_closed_and_counted() {
    let env = Setup::default().run(Route::local(Epoch(1))).await;
    let garbage: [&[u8]; 9] = [
        b"GET / HTTP/1.1\r\n\r\n",
        &[0; 16],
        &[255; 16],
        // A TLS handshake, although the endpoint has no certificate.
        &[22, 3, 1, 2, 0, 1, 0, 1, 252],
        // A startup packet of a gigabyte.
        &[0x40, 0, 0, 0, 0, 3, 0, 0],
        &packet(196_608, &[]),
        &packet(131_072, b"protocol two\0"),
        &packet(80_877_102, b"1"),
        &[packet(SSL, b""), packet(SSL, b"")].concat(),
    ];
    for (i, bytes) in garbage.iter().enumerate() {
        let mut client = env.connect().await;
        client.send(bytes).await;
        env.until(|c| c.bad_startups == i as u64 + 1 && c.starting == 0).await;
        if i < 8 {
            client.expect_gone().await;
        }
    }
    // A client that sends nothing and disconnects, like a health check, is not an error.
    drop(env.connect().await);
    env.until(|c| c.accepted == 10 && c.starting == 0).await;
    let s = env.snapshot();
    assert_eq!((s.bad_startups, s.open), (9, 0));
}

#[tokio::test]
async fn a_client_has_to_say_what_it_wants_in_time() {
    let limits = EndpointLimits { startup_timeout: Duration::from_millis(30), ..Setup::default().limits };
    let env = Setup { limits, ..Setup::default() }.run(Route::local(Epoch(1))).await;
    let mut client = env.connect().await;
    client.send(&startup()[..20]).await;
    client.expect_gone().await;
    // The connection closes a moment before it is counted.
    env.until(|c| c.bad_startups == 1).await;
}

#[tokio::test]
async fn one_connection_too_many_is_told_the_limit() {
    let limits = EndpointLimits { max_connections: 2, ..Setup::default().limits };
    let env = Setup { limits, ..Setup::default() }.run(Route::local(Epoch(1))).await;
    let db = env.database(Target::Local).await;
    let (a, _sa) = env.session(&db).await;
    let _b = env.session(&db).await;
    let text = env.client().await.expect_fatal("53300").await;
    let want = "Mtrine: too many connections on this endpoint (limit 2; raise endpoint.max_connections)\0";
    assert!(text.contains(want), "{text}");
    assert_eq!(env.snapshot().refused, 1);
    drop((a, _sa));
    env.until(|c| c.open == 1).await;
    env.session(&db).await;
}

#[tokio::test]
async fn a_new_limit_counts_for_new_connections_and_ends_no_session() {
    let env = Setup::default().run(Route::local(Epoch(1))).await;
    let db = env.database(Target::Local).await;
    let _open = [env.session(&db).await, env.session(&db).await];
    env.endpoint.set_limits(EndpointLimits { max_connections: 1, ..Setup::default().limits });
    assert!(env.client().await.expect_fatal("53300").await.contains("limit 1;"));
    env.endpoint.set_limits(EndpointLimits { max_logins_per_address: 1, ..Setup::default().limits });
    let _third = env.session(&db).await;
    assert_eq!(env.snapshot().open, 3);
}

#[tokio::test]
async fn connections_that_say_nothing_keep_nobody_out() {
    let env = Setup::default().run(Route::local(Epoch(1))).await;
    let db = env.database(Target::Local).await;
    let mut silent = Vec::new();
    for _ in 0..300 {
        silent.push(env.connect().await);
    }
    env.session(&db).await;
}

#[tokio::test]
async fn a_client_has_to_log_in_in_time() {
    let limits = EndpointLimits { login_timeout: Duration::from_millis(300), ..Setup::default().limits };
    let env = Setup { limits, ..Setup::default() }.run(Route::local(Epoch(1))).await;
    let db = env.database(Target::Local).await;
    let (mut known, mut server) = env.session(&db).await;
    let (mut client, _asks) = (env.client().await, db.begin().await);
    let text = client.expect_fatal("57P01").await;
    assert!(text.contains("did not log in"), "{text}");
    server.send(b"Z\0\0\0\x05I").await;
    known.expect(b"Z\0\0\0\x05I").await;
}

#[tokio::test]
async fn the_clients_of_one_address_take_turns_to_log_in_after_a_failover() {
    let limits = EndpointLimits { max_logins_per_address: 2, ..Setup::default().limits };
    let env = Setup { limits, ..Setup::default() }.run(Route::hold(Epoch(1), "x")).await;
    let db = env.database(Target::Local).await;
    let (mut clients, mut servers) = (Vec::new(), Vec::new());
    for _ in 0..6 {
        clients.push(env.client().await);
    }
    env.until(|c| c.open == 6).await;
    env.routes.send_replace(Route::local(Epoch(2)));
    for _ in 0..3 {
        let logins = [db.begin().await, db.begin().await];
        env.busy(servers.len() + 2).await;
        for mut server in logins {
            server.send(&logged_in()).await;
            servers.push(server);
        }
    }
    for client in &mut clients {
        client.expect(&logged_in()).await;
    }
}

#[tokio::test]
async fn a_silent_client_loses_its_turn_to_one_that_waits() {
    let login_timeout = Duration::from_secs(3);
    let limits = EndpointLimits { max_logins_per_address: 1, login_timeout, ..Setup::default().limits };
    let env = Setup { limits, ..Setup::default() }.run(Route::local(Epoch(1))).await;
    let db = env.database(Target::Local).await;
    // Without eviction, the third client would have to wait for two login timeouts.
    let _clients = [env.client().await, env.client().await, env.client().await];
    let _servers = [db.begin().await, db.begin().await, db.begin().await];
}

#[tokio::test]
async fn a_client_that_gets_no_turn_is_told_why() {
    let login_timeout = Duration::from_millis(30);
    let limits = EndpointLimits { max_logins_per_address: 0, login_timeout, ..Setup::default().limits };
    let env = Setup { limits, ..Setup::default() }.run(Route::local(Epoch(1))).await;
    let text = env.client().await.expect_fatal("53300").await;
    assert!(text.contains("from this address"), "{text}");
}

#[tokio::test]
async fn unfinished_tls_handshakes_make_room() {
    let limits = EndpointLimits { require_tls: true, max_connections: 10, ..Setup::default().limits };
    let setup = Setup { tls: Some(certificate().0), limits, wire: WireProtocol::Raw, ..Setup::default() };
    let env = setup.run(Route::local(Epoch(1))).await;
    let mut silent = Vec::new();
    for _ in 0..260 {
        silent.push(env.connect().await);
    }
    env.until(|c| c.refused > 0).await;
}

/// In an unknown protocol, a client may be silent for any time, unless another client needs its place.
#[tokio::test]
async fn a_client_that_has_said_nothing_makes_room() {
    let limits = EndpointLimits {
        login_timeout: Duration::from_millis(60),
        max_connections: 1,
        ..Setup::default().limits
    };
    let env = Setup { limits, wire: WireProtocol::Raw, ..Setup::default() }.run(Route::local(Epoch(1))).await;
    let db = env.database(Target::Local).await;
    let (mut silent, _first) = (env.connect().await, db.accept().await);
    let _second = within(async {
        loop {
            let client = env.connect().await;
            // As long as there is no room, the endpoint closes this connection at once.
            if let Ok(server) = tokio::time::timeout(Duration::from_millis(50), db.accept()).await {
                break (client, server);
            }
        }
    })
    .await;
    silent.expect_gone().await;
}

#[tokio::test]
async fn it_runs_on_any_network() {
    let (_routes, rx) = tokio::sync::watch::channel(Route::hold(Epoch(1), "x"));
    let listener = TcpNetwork.listen("127.0.0.1:0".parse().unwrap()).await.unwrap();
    let on = listener.local_addr().unwrap();
    let dialer = Arc::<crate::common::TestDialer>::default();
    let limits = EndpointLimits { hold_timeout: Duration::ZERO, ..EndpointLimits::default() };
    let clock = Arc::new(BootClock);
    let endpoint =
        Endpoint::new(EndpointKind::Reader, WireProtocol::Postgres, limits, dialer, rx, clock, None);
    tokio::spawn(async move { endpoint.run(listener, &RelayThreads::inline(), Default::default()).await });
    let mut client = TcpNetwork.connect(on).await.unwrap();
    client.write_all(&startup()).await.unwrap();
    let mut got = [0; 26];
    within(client.read_exact(&mut got)).await.unwrap();
    assert!(got.ends_with(b"C57P03\0"), "{}", got.escape_ascii());
}

pub(crate) fn certificate() -> (Arc<rustls::ServerConfig>, rustls::RootCertStore) {
    let made = rcgen::generate_simple_self_signed(["n1".to_owned()]).unwrap();
    let key = rustls::pki_types::PrivateKeyDer::try_from(made.signing_key.serialize_der()).unwrap();
    let provider = tls_provider();
    let server = rustls::ServerConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_no_client_auth()
        .with_single_cert(vec![made.cert.der().clone()], key)
        .unwrap();
    let mut roots = rustls::RootCertStore::empty();
    roots.add(made.cert.der().clone()).unwrap();
    (Arc::new(server), roots)
}

pub(crate) fn connector(roots: rustls::RootCertStore, alpn: Option<&str>) -> TlsConnector {
    let provider = tls_provider();
    let mut client = rustls::ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_root_certificates(roots)
        .with_no_client_auth();
    client.alpn_protocols = alpn.iter().map(|a| a.as_bytes().to_vec()).collect();
    TlsConnector::from(Arc::new(client))
}

#[tokio::test]
async fn tls_is_the_endpoints_own_and_the_end_is_readable_in_it() {
    let (tls, roots) = certificate();
    let env = Setup { tls: Some(tls), ..Setup::default() }.run(Route::local(Epoch(1))).await;
    let db = env.database(Target::Local).await;
    // TLS on request without ALPN (up to libpq 16), on request with ALPN, and without a request (libpq 17).
    for (ask, alpn) in [(true, None), (true, Some("postgresql")), (false, Some("postgresql"))] {
        let mut client = env.connect().await;
        if ask {
            client.send(&packet(SSL, b"")).await;
            client.expect(b"S").await;
        }
        let name = ServerName::try_from("n1").unwrap();
        let connecting = connector(roots.clone(), alpn).connect(name, client.0);
        let mut client = within(connecting).await.unwrap();
        client.write_all(&startup()).await.unwrap();
        let mut server = db.begin().await;
        server.send(&logged_in()).await;
        let mut got = vec![0; logged_in().len()];
        within(client.read_exact(&mut got)).await.unwrap();
        assert_eq!(got, logged_in());
        // More than any buffer on the way can hold.
        let big = msg(b'd', &vec![7; 3 << 20]);
        let (sent, got) = tokio::join!(server.send(&big), async {
            let mut got = vec![0; big.len()];
            within(client.read_exact(&mut got)).await.unwrap();
            got
        });
        let () = sent;
        assert!(got == big);
        let up = big.clone();
        let (mut from_client, mut to_server) = tokio::io::split(client);
        let sending = tokio::spawn(async move {
            to_server.write_all(&up).await.unwrap();
            to_server.flush().await.unwrap();
            to_server
        });
        server.expect(&big).await;
        let _to_server = sending.await.unwrap();
        let generation = env.routes.borrow().generation + 1;
        env.routes.send_replace(Route::local(Epoch(1)).with_generation(generation));
        let mut rest = vec![];
        within(from_client.read_to_end(&mut rest)).await.unwrap();
        crate::common::fatal(&rest, "57P01");
    }
    // TLS without a request and without ALPN could come from a client of another protocol.
    let client = env.connect().await;
    let name = ServerName::try_from("n1").unwrap();
    if let Ok(mut client) = within(connector(roots, None).connect(name, client.0)).await {
        assert!(!matches!(within(client.read(&mut [0; 8])).await, Ok(n) if n > 0));
    }
    env.until(|c| c.bad_startups == 1).await;
}

#[tokio::test]
async fn the_clusters_own_accounts_can_not_be_used() {
    let env = Setup::default().run(Route::local(Epoch(1))).await;
    let db = env.database(Target::Local).await;
    for body in [
        "user\0trine\0\0",
        "user\0trine_admin\0\0",
        "database\0user\0user\0trine_replication\0replication\0true\0\0",
        "user\0trine\0user\0app\0\0",
        "user\0app\0user\0trine\0\0",
    ] {
        let mut client = env.connect().await;
        client.send(&packet(196_608, body.as_bytes())).await;
        let text = client.expect_fatal("28000").await;
        assert!(text.contains("trine sql"), "{text}");
    }
    // These accounts are not reserved. Their startup packets are the first that the database receives.
    for body in ["user\0trine2\0database\0trine\0\0", "database\0user\0trine\0x\0user\0app\0\0"] {
        let mut client = env.connect().await;
        client.send(&packet(196_608, body.as_bytes())).await;
        db.accept().await.expect(&packet(196_608, body.as_bytes())).await;
    }
}

#[tokio::test]
async fn only_encrypted_clients_come_in_where_it_is_required() {
    let (tls, roots) = certificate();
    let limits = EndpointLimits { require_tls: true, ..Setup::default().limits };
    let env = Setup { tls: Some(tls.clone()), limits: limits.clone(), ..Setup::default() }
        .run(Route::local(Epoch(1)))
        .await;
    let db = env.database(Target::Local).await;
    let text = env.client().await.expect_fatal("28000").await;
    assert!(text.contains("encrypted"), "{text}");
    let mut client = env.connect().await;
    client.send(&packet(SSL, b"")).await;
    client.expect(b"S").await;
    let name = ServerName::try_from("n1").unwrap();
    let mut client = within(connector(roots.clone(), None).connect(name.clone(), client.0)).await.unwrap();
    client.write_all(&startup()).await.unwrap();
    db.begin().await;

    // In an unknown protocol there is no request for TLS, so the client begins with the handshake.
    let env = Setup { tls: Some(tls), limits, wire: WireProtocol::Raw, ..Setup::default() }
        .run(Route::local(Epoch(1)))
        .await;
    let db = env.database(Target::Local).await;
    let mut plain = env.connect().await;
    plain.send(b"PING\r\n").await;
    env.until(|c| c.bad_startups == 1).await;
    let mut client = within(connector(roots, None).connect(name, env.connect().await.0)).await.unwrap();
    client.write_all(b"PING\r\n").await.unwrap();
    db.accept().await.expect(b"PING\r\n").await;
}

#[tokio::test]
async fn a_client_of_any_protocol_may_begin_with_tls_where_it_is_offered() {
    let (tls, roots) = certificate();
    let env = Setup { tls: Some(tls), wire: WireProtocol::Raw, ..Setup::default() }
        .run(Route::local(Epoch(1)))
        .await;
    let db = env.database(Target::Local).await;
    let mut plain = env.connect().await;
    let mut server = db.accept().await;
    // The server may send the first bytes.
    server.send(b"hello").await;
    plain.expect(b"hello").await;
    plain.send(b"\x16\x03 is no handshake any more").await;
    server.expect(b"\x16\x03 is no handshake any more").await;

    // The client begins with TLS before it is connected to a database, and after.
    for late in [false, true] {
        let client = env.connect().await;
        let _given_up = if late { Some(db.accept().await) } else { None };
        let name = ServerName::try_from("n1").unwrap();
        let encrypted = within(connector(roots.clone(), None).connect(name, client.0)).await.unwrap();
        let (mut from_client, mut to_server) = tokio::io::split(encrypted);
        to_server.write_all(b"PING\r\n").await.unwrap();
        // The endpoint drops a connection to the database that it opened before the handshake.
        let mut server = loop {
            let server = db.accept().await;
            let mut first = [0; 1];
            if within(server.0.peek(&mut first)).await.is_ok_and(|n| n == 1) {
                break server;
            }
        };
        server.expect(b"PING\r\n").await;
        server.send(b"PONG\r\n").await;
        let mut answer = [0; 6];
        within(from_client.read_exact(&mut answer)).await.unwrap();
        assert_eq!(&answer, b"PONG\r\n");
    }
}
