//! Tests how an endpoint finds a client's address: from the connection, or from a PROXY header.

use std::io::{self, Write};
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Mutex};

use tokio::io::AsyncReadExt;
use tracing_subscriber::EnvFilter;
use trine_endpoint::{EndpointLimits, Route, Target, WireProtocol};
use trine_protocol::Epoch;

use crate::common::{Setup, TestEnv, logged_in, startup, within};
use crate::mysql::{greeting, response};

async fn behind(proxies: &str, wire: WireProtocol) -> TestEnv {
    let limits = EndpointLimits { proxies: vec![proxies.parse().unwrap()], ..Setup::default().limits };
    Setup { limits, wire, ..Setup::default() }.run(Route::local(Epoch(1))).await
}

fn version_1(source: &str) -> Vec<u8> {
    let family = if source.contains(':') { "TCP6" } else { "TCP4" };
    format!("PROXY {family} {source} {source} 51234 6432\r\n").into_bytes()
}

/// A header of version 2, with an extension after the addresses, as load balancers send it.
fn version_2(command: u8, source: IpAddr) -> Vec<u8> {
    let (family, address) = match source {
        IpAddr::V4(a) => (0x11, a.octets().to_vec()),
        IpAddr::V6(a) => (0x21, a.octets().to_vec()),
    };
    let rest = [&address[..], &address, &[200, 34, 25, 32], &[0xea, 0, 3, 1, b'v', b'x']].concat();
    let length = u16::try_from(rest.len()).unwrap().to_be_bytes();
    [b"\r\n\r\n\0\r\nQUIT\n", &[0x20 | command, family][..], &length, &rest].concat()
}

/// Waits until there is exactly one session from each of these addresses, and no other session.
async fn from(env: &TestEnv, addresses: &[&str]) {
    let wanted = addresses.iter().map(|a| (a.parse().unwrap(), 1)).collect();
    within(async {
        while env.endpoint.clients() != wanted {
            tokio::task::yield_now().await;
        }
    })
    .await;
}

#[tokio::test]
async fn the_address_that_a_proxy_says_is_the_clients() {
    let env = behind("127.0.0.0/8", WireProtocol::Postgres).await;
    let db = env.database(Target::Local).await;
    let mut sessions = Vec::new();
    for header in [
        version_1("10.1.2.3"),
        version_1("fd00::3"),
        version_2(1, [10, 1, 2, 4].into()),
        version_2(1, "fd00::4".parse().unwrap()),
        // The proxy's own connection. The session counts for the proxy's address.
        version_2(0, [10, 1, 2, 5].into()),
    ] {
        let mut client = env.connect().await;
        client.send(&[header, startup()].concat()).await;
        let mut server = db.begin().await;
        server.send(&logged_in()).await;
        client.expect(&logged_in()).await;
        sessions.push((client, server));
    }
    from(&env, &["10.1.2.3", "fd00::3", "10.1.2.4", "fd00::4", "127.0.0.1"]).await;
    drop(sessions);
    from(&env, &[]).await;
    let mut client = env.connect().await;
    client.send(&[b"PROXY UNKNOWN\r\n", &startup()[..]].concat()).await;
    let _server = db.begin().await;
    from(&env, &["127.0.0.1"]).await;
}

#[tokio::test]
async fn the_header_comes_first_whoever_speaks_first_after_it() {
    let env = behind("127.0.0.1/32", WireProtocol::MySql).await;
    let db = env.database(Target::Local).await;
    let mut client = env.connect().await;
    client.send(&version_1("10.1.2.3")).await;
    let mut server = db.accept().await;
    server.send(&greeting()).await;
    client.expect(&greeting()).await;
    client.send(&response(0)).await;
    server.expect(&response(0)).await;
    from(&env, &["10.1.2.3"]).await;

    let env = behind("127.0.0.1/32", WireProtocol::Raw).await;
    let db = env.database(Target::Local).await;
    let mut client = env.connect().await;
    client.send(&[version_2(1, [10, 1, 2, 3].into()), b"PING\r\n".to_vec()].concat()).await;
    let mut server = db.accept().await;
    server.expect(b"PING\r\n").await;
    from(&env, &["10.1.2.3"]).await;
}

#[tokio::test]
async fn without_a_header_nobody_comes_in() {
    let env = behind("0.0.0.0/0", WireProtocol::Postgres).await;
    // A client that requests encryption sends only 8 bytes, and waits for the answer.
    let wrong: [&[u8]; 6] = [
        &startup()[..8],
        b"PROXX TCP4 ",
        b"PROXY TCP4 10.1.2.3 10.1.2.3 51234\r\n",
        &[b"PROXY UNKNOWN ", &[b'x'; 100][..]].concat(),
        b"\r\n\r\n\0\r\nQUIT\n\x31\x11\0\0",
        b"\r\n\r\n\0\r\nQUIT\n\x21\x11\0\x04\x0a\x01\x02\x03",
    ];
    for (i, bytes) in wrong.iter().enumerate() {
        let mut client = env.connect().await;
        client.send(bytes).await;
        let text = client.expect_fatal("28000").await;
        assert!(text.contains("PROXY") && text.contains("endpoint.proxy_from"), "{text}");
        env.until(|c| c.bad_startups == i as u64 + 1 && c.starting == 0).await;
    }
    // A health check is not an error.
    drop(env.connect().await);
    env.until(|c| c.accepted == 7 && c.starting == 0).await;
    assert_eq!(env.snapshot().bad_startups, 6);
}

#[tokio::test]
async fn who_is_no_proxy_can_not_say_where_it_comes_from() {
    let env = behind("10.0.0.0/8", WireProtocol::Postgres).await;
    let db = env.database(Target::Local).await;
    let _session = env.session(&db).await;
    from(&env, &["127.0.0.1"]).await;
    let mut client = env.connect().await;
    client.send(&[version_1("10.1.2.3"), startup()].concat()).await;
    env.until(|c| c.bad_startups == 1).await;
    assert!(!matches!(within(client.0.read(&mut [0; 8])).await, Ok(n) if n > 0));
}

/// Collects the log.
#[derive(Clone, Default)]
struct Log(Arc<Mutex<Vec<u8>>>);

impl Write for Log {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        self.0.lock().unwrap().write(line)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Log {
    /// Waits for two log lines about `client`, and returns them.
    async fn of(&self, client: SocketAddr) -> Vec<String> {
        within(async {
            loop {
                let log = String::from_utf8(self.0.lock().unwrap().clone()).unwrap();
                let lines =
                    log.lines().filter(|line| line.contains(&format!("client={client} "))).map(str::to_owned);
                let lines: Vec<String> = lines.collect();
                if lines.len() == 2 {
                    return lines;
                }
                tokio::task::yield_now().await;
            }
        })
        .await
    }
}

#[tokio::test]
async fn the_log_tells_whose_session_is_which_of_the_databases() {
    let log = Log::default();
    let sink = log.clone();
    let filter = EnvFilter::new("info,sessions=debug");
    let set =
        tracing_subscriber::fmt().with_env_filter(filter).with_ansi(false).with_writer(move || sink.clone());
    set.try_init().unwrap();

    let env = Setup::default().run(Route::local(Epoch(1))).await;
    let db = env.database(Target::Local).await;
    let (client, server) = env.session(&db).await;
    let address = client.0.local_addr().unwrap();
    drop((client, server));
    let lines = log.of(address).await;
    assert!(lines[0].contains("session begins") && lines[0].contains("backend=7"), "{lines:?}");
    assert!(lines[1].contains("session ends"), "{lines:?}");

    let env = behind("127.0.0.0/8", WireProtocol::MySql).await;
    let db = env.database(Target::Local).await;
    let mut client = env.connect().await;
    // The log also has the sessions of other tests, so none of them may use this address.
    client.send(&version_1("10.9.8.7")).await;
    let mut server = db.accept().await;
    server.send(&greeting()).await;
    client.expect(&greeting()).await;
    client.send(&response(0)).await;
    server.send(&crate::mysql::ok(2, 2)).await;
    client.expect(&crate::mysql::ok(2, 2)).await;
    drop((client, server));
    let lines = log.of("10.9.8.7:51234".parse().unwrap()).await;
    assert!(lines[0].contains("backend=1 ") || lines[0].ends_with("backend=1"), "{lines:?}");
}
