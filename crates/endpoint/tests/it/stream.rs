//! Sends many bytes in pieces of random length, in both directions at once.

use std::time::Duration;

use rand::{RngExt, SeedableRng};
use socket2::SockRef;
use tokio::io::{AsyncReadExt, AsyncWriteExt, copy, sink};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use trine_endpoint::{EndpointLimits, ForwardedSession, Route, Target, WireProtocol};
use trine_platform::{BoxStream, MonitoredStream};
use trine_protocol::Epoch;

use crate::common::{Peer, Setup, TestEnv, logged_in, msg, node, ready, within};
use crate::mysql;

const TOTAL: usize = 6 << 20;
/// The content of MySQL's EOF packet.
const EOF: &[u8] = &[0xfe, 0, 0, 2, 0];

async fn write_in_pieces(mut to: impl tokio::io::AsyncWrite + Unpin, data: &[u8], seed: u64) {
    let mut rng = rand::rngs::StdRng::seed_from_u64(seed);
    let mut left = data;
    while !left.is_empty() {
        let n = rng.random_range(1..=200_000).min(left.len());
        to.write_all(&left[..n]).await.unwrap();
        left = &left[n..];
        tokio::task::yield_now().await;
    }
}

async fn read_in_pieces(mut from: impl tokio::io::AsyncRead + Unpin, len: usize, seed: u64) -> Vec<u8> {
    let mut rng = rand::rngs::StdRng::seed_from_u64(seed);
    let mut got = vec![];
    while got.len() < len {
        let n = rng.random_range(1..=100_000).min(len - got.len());
        let at = got.len();
        got.resize(at + n, 0);
        from.read_exact(&mut got[at..]).await.unwrap();
        tokio::task::yield_now().await;
    }
    got
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_byte_arrives_once_and_in_order() {
    for wire in [WireProtocol::Raw, WireProtocol::Postgres, WireProtocol::MySql] {
        let env = Setup { wire, ..Setup::default() }.run(Route::local(Epoch(1))).await;
        let db = env.database(Target::Local).await;
        let (mut client, mut server) = match wire {
            WireProtocol::Postgres => env.session(&db).await,
            WireProtocol::MySql => mysql::session(&env, &db).await,
            WireProtocol::Raw => (env.connect().await, db.accept().await),
        };
        let mut rng = rand::rngs::StdRng::seed_from_u64(1);
        let (mut up, mut down) = (vec![], vec![]);
        if wire == WireProtocol::MySql {
            client.send(&mysql::query("select")).await;
            server.expect(&mysql::query("select")).await;
            down = [mysql::packet(1, &[1]), mysql::packet(2, b"\x03def"), mysql::packet(3, EOF)].concat();
        }
        let mut sequence = 4_u8;
        while up.len() < TOTAL {
            // Messages of all sizes. The server's last message, added below, makes the session idle.
            for (stream, kind) in [(&mut up, b'd'), (&mut down, b'D')] {
                let len = if rng.random_bool(0.9) {
                    rng.random_range(0..300)
                } else {
                    rng.random_range(0..300_000)
                };
                let mut body = vec![0; len];
                rng.fill(&mut body[..]);
                stream.extend(match (wire, kind) {
                    // COM_STMT_SEND_LONG_DATA has no answer. The server sends rows.
                    (WireProtocol::MySql, b'd') => mysql::packet(0, &[&[0x18; 7], &body[..]].concat()),
                    (WireProtocol::MySql, _) => mysql::packet(sequence, &[&[kind], &body[..]].concat()),
                    _ => msg(kind, &body),
                });
            }
            sequence = sequence.wrapping_add(1);
        }
        down.extend(if wire == WireProtocol::MySql { mysql::packet(sequence, EOF) } else { ready(b'I') });
        let (mut cr, mut cw) = client.0.into_split();
        let (sr, mut sw) = server.0.into_split();
        let ((), (), got_up, got_down) = within(async {
            tokio::join!(
                write_in_pieces(&mut cw, &up, 2),
                write_in_pieces(&mut sw, &down, 3),
                read_in_pieces(sr, up.len(), 4),
                read_in_pieces(&mut cr, down.len(), 5)
            )
        })
        .await;
        assert!(got_up == up && got_down == down, "{wire:?}");
        // Both connections are dropped, so the session ends and its bytes are counted.
        drop((cr, cw, sw));
        env.until(|c| c.open == 0).await;
        let extra = if wire == WireProtocol::Postgres { logged_in().len() } else { 0 };
        let s = env.snapshot();
        assert!(s.bytes_out as usize >= down.len() + extra && s.bytes_in as usize >= up.len());
    }
}

const RESPONSE_TIMEOUT: Duration = Duration::from_secs(1);

/// Creates a session with the database on `target`. Each node ends it if it has waited for a response of the
/// client's machine, or of the other node, for `RESPONSE_TIMEOUT`.
async fn monitored_session(target: Target) -> (TestEnv, Peer, Peer) {
    let limits = EndpointLimits { response_timeout: RESPONSE_TIMEOUT, ..Setup::default().limits };
    let env = Setup { limits, ..Setup::default() }.run(Route::to(Epoch(1), vec![target.clone()])).await;
    let db = env.database(Target::Local).await;
    if target != Target::Local {
        let db_address = env.dialer.addresses.lock().unwrap()[&Target::Local];
        let other_node = env.database(target).await;
        tokio::spawn(async move {
            let from = other_node.accept().await.0;
            let stream: BoxStream = Box::new(MonitoredStream::new(from, RESPONSE_TIMEOUT));
            let backend = TcpStream::connect(db_address).await.unwrap();
            let session = ForwardedSession::new(WireProtocol::Postgres, None, CancellationToken::new());
            session.relay(stream, backend).await;
        });
    }
    let (client, server) = env.session(&db).await;
    (env, client, server)
}

#[tokio::test]
async fn a_client_may_pause_for_longer_than_the_response_timeout() {
    let pause = async |target| {
        let (_env, mut client, mut server) = monitored_session(target).await;
        // The header of a message that is longer than all socket buffers on the way.
        server.send(&[&b"D"[..], &(1_u32 << 30).to_be_bytes()].concat()).await;
        let (piece, mut sent) = (vec![7; 1 << 20], 5);
        // The buffers become full. Then the database waits for the client.
        while let Ok(written) = timeout(4 * RESPONSE_TIMEOUT, server.0.write(&piece)).await {
            sent += written.unwrap() as u64;
        }
        let mut received = (&mut client.0).take(sent);
        assert_eq!(within(copy(&mut received, &mut sink())).await.unwrap(), sent);
    };
    tokio::join!(pause(Target::Local), pause(node("n2")));
}

#[tokio::test]
async fn the_session_of_a_client_whose_machine_is_lost_ends() {
    let lose = async |target| {
        let (_env, client, mut server) = monitored_session(target).await;
        crate::deaf_socket::drop_all_packets(&client.0);
        server.send(&ready(b'I')).await;
        timeout(8 * RESPONSE_TIMEOUT, server.expect_gone()).await.expect("in time");
    };
    tokio::join!(lose(Target::Local), lose(node("n2")));
}

#[tokio::test]
async fn a_blocked_send_outlasts_the_timeout_of_the_printed_uris() {
    const USER_TIMEOUT: Duration = Duration::from_millis(2200);
    let block = async |is_paused: bool| {
        let (env, mut client, mut server) = monitored_session(Target::Local).await;
        SockRef::from(&client.0).set_tcp_user_timeout(Some(USER_TIMEOUT)).unwrap();
        env.routes.send_replace(Route::local(Epoch(1)).draining(is_paused));
        env.busy(usize::from(!is_paused)).await;
        // More than all socket buffers on the way hold. The period is prime, so that disorder shows.
        let request = msg(b'Q', &(1..=251).collect::<Vec<u8>>().repeat(1 << 16));
        let receive = async {
            tokio::time::sleep(2 * USER_TIMEOUT).await;
            env.routes.send_replace(Route::local(Epoch(1)));
            let mut got = vec![0; request.len()];
            within(server.0.read_exact(&mut got)).await.unwrap();
            assert!(got == request);
        };
        tokio::join!(client.send(&request), receive);
    };
    tokio::join!(block(false), block(true));
}
