//! Tests of clients that violate the protocol, and of requests that never end.

use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;
use trine_api::{ClientError, Request, api_url};
use trine_platform::RelayThreads;

use crate::server::{SOON, Stuck, TOKEN, client, get, raw, serve, serve_on};

#[tokio::test]
async fn what_makes_no_sense_is_refused_and_harms_nobody() {
    let server = serve(Some("n1"), None).await;
    let head = format!("Host: x\r\nAuthorization: Bearer {TOKEN}\r\nConnection: close\r\n");
    let post = |body: &str| {
        format!("POST /v1/request HTTP/1.1\r\n{head}Content-Length: {}\r\n\r\n{body}", body.len())
    };
    let unknown = raw(server.at, &post(r#"{"do":"explode"}"#)).await;
    assert!(unknown.starts_with("HTTP/1.1 400") && unknown.contains("wrong_use"), "{unknown}");
    let large = raw(server.at, &post(&"x".repeat(100_000))).await;
    assert!(large.starts_with("HTTP/1.1 413"), "{large}");
    assert!(get(server.at, "x", "/nothing").await.contains(" 404 "));
    assert!(get(server.at, "x", "/v1/request").await.contains(" 405 "));
    let query = format!("GET /v1/events?after=x HTTP/1.1\r\n{head}\r\n");
    assert!(raw(server.at, &query).await.contains(" 400 "));
    for garbage in ["\0\0\0\0\0\0\0\x08", "\u{16}\u{3}\u{1}", "SSH-2.0-x\r\n", &"A".repeat(200_000)] {
        raw(server.at, garbage).await;
    }
    // An incomplete request does not delay other clients.
    let mut half = TcpStream::connect(server.at).await.unwrap();
    half.write_all(b"GET /v1/sta").await.unwrap();
    assert!(client(&[api_url(server.at)], None).status().await.is_ok());
}

/// The clients neither send the announced body nor close their connections.
#[tokio::test]
async fn strangers_do_not_close_the_api() {
    let server = serve(Some("n1"), None).await;
    let head =
        |what: &str, token: &str| format!("{what} HTTP/1.1\r\nHost: x\r\nAuthorization: Bearer {token}\r\n");
    let mut known = TcpStream::connect(server.at).await.unwrap();
    known.write_all(format!("{}\r\n", head("GET /v1/endpoints", TOKEN)).as_bytes()).await.unwrap();
    let mut told = Vec::new();
    while !told.ends_with(b"}\n") {
        assert_ne!(timeout(SOON, known.read_buf(&mut told)).await.unwrap().unwrap(), 0);
    }
    let post = |token: &str| format!("{}Content-Length: 9\r\n\r\n", head("POST /v1/request", token));
    known.write_all(post(TOKEN).as_bytes()).await.unwrap();
    let mut silent = Vec::new();
    for _ in 0..300 {
        silent.push(TcpStream::connect(server.at).await.unwrap());
    }
    assert_eq!(
        client(&[api_url(server.at)], Some(TOKEN)).request(&Request::Resume).await.unwrap().request,
        Some(7)
    );
    // A connection with the token is not closed in favour of others.
    known.write_all(b"\"resume\"!").await.unwrap();
    let mut answer = [0; 12];
    timeout(SOON, known.read_exact(&mut answer)).await.unwrap().unwrap();
    assert_eq!(&answer, b"HTTP/1.1 400");
    // A client without the right token gets the answer before it has sent the body.
    let mut stranger = TcpStream::connect(server.at).await.unwrap();
    stranger.write_all(post("guessed").as_bytes()).await.unwrap();
    timeout(SOON, stranger.read_exact(&mut answer)).await.unwrap().unwrap();
    assert_eq!(&answer, b"HTTP/1.1 401");
}

/// Waits until the first call of `examine` blocks its thread.
async fn wait_blocked(stuck: &Stuck) {
    let blocked = async {
        while stuck.lock().unwrap().is_some() {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    };
    timeout(SOON, blocked).await.unwrap();
}

#[tokio::test]
async fn a_request_that_never_waits_holds_up_only_the_api() {
    let (server, go_on, first) = serve_on(&RelayThreads::start(1).unwrap()).await;
    let client = client(&[api_url(server.at)], Some(TOKEN));
    let asked = tokio::spawn(async move { client.examine().await });
    // This is the server's own thread. If the request blocked it, the test would never get past this line.
    wait_blocked(&first).await;
    go_on.send(()).unwrap();
    timeout(SOON, asked).await.unwrap().unwrap().unwrap();
}

#[tokio::test]
async fn beside_a_request_that_never_ends_others_are_answered_soon() {
    let threads = RelayThreads::start(1).unwrap();
    let (server, go_on, first) = serve_on(&threads).await;
    tokio::spawn(async move { threads.replace_hung_threads("api", Duration::from_millis(100)).await });
    let client = client(&[api_url(server.at)], Some(TOKEN));
    let stuck = client.clone();
    let asked = tokio::spawn(async move { stuck.examine().await });
    let answered = async {
        wait_blocked(&first).await;
        // A request on the old thread gets no answer. A load balancer asks again, too.
        while !matches!(timeout(Duration::from_millis(100), client.status()).await, Ok(Ok(_))) {}
    };
    timeout(SOON, answered).await.unwrap();
    go_on.send(()).unwrap();
    timeout(SOON, asked).await.unwrap().unwrap().unwrap();
}

#[tokio::test]
async fn a_request_that_panics_costs_only_its_own_answer() {
    let (server, go_on, _) = serve_on(&RelayThreads::start(1).unwrap()).await;
    drop(go_on);
    let client = client(&[api_url(server.at)], Some(TOKEN));
    let lost = timeout(SOON, client.examine()).await.unwrap();
    assert!(matches!(lost, Err(ClientError::NoResponse { .. })), "{lost:?}");
    assert_eq!(client.status().await.unwrap().cluster, "demo");
}
