//! Tests of the client: its rights, its choice among the nodes, and HTTPS.

use std::fs;
use std::time::Duration;

use tokio::net::TcpListener;
use tokio::time::timeout;
use trine_api::{Client, ClientError, ErrorCode, Request, api_url};
use trine_protocol::{Actor, ActorRole};
use trine_transport::Authority;

use crate::server::{SOON, TOKEN, client, raw, serve};

fn code_of(e: &ClientError) -> Option<ErrorCode> {
    match e {
        ClientError::Refused(r) => Some(r.code),
        _ => None,
    }
}

#[tokio::test]
async fn reading_is_open_on_the_machine_and_changes_need_the_token() {
    let server = serve(Some("n1"), None).await;
    let url = [api_url(server.at)];
    let open = client(&url, None);
    assert_eq!(open.status().await.unwrap().cluster, "demo");
    assert_eq!(open.events(0, false).await.unwrap().len(), 2);
    assert_eq!(code_of(&open.uris().await.unwrap_err()), Some(ErrorCode::Unauthorized));
    assert_eq!(code_of(&open.request(&Request::Resume).await.unwrap_err()), Some(ErrorCode::Unauthorized));
    let tested = open.test_notifications(None).await;
    assert_eq!(code_of(&tested.unwrap_err()), Some(ErrorCode::Unauthorized));
    for wrong in ["", "the-token-of-these-test", "the-token-of-these-testX", "the-token-of-these-tests2"] {
        let e = client(&url, Some(wrong)).request(&Request::Resume).await.unwrap_err();
        assert_eq!(code_of(&e), Some(ErrorCode::Unauthorized), "{wrong}");
        assert!(e.to_string().contains("token"), "{e}");
    }
    let known = client(&url, Some(TOKEN));
    assert_eq!(known.uris().await.unwrap().writer, "postgresql://w");
    assert_eq!(known.request(&Request::Resume).await.unwrap().request, Some(7));
    let tested = known.test_notifications(Some("Zoë & co")).await.unwrap();
    assert_eq!(tested.targets[0].name, "Zoë & co");
    let actor = |name: &str| {
        Some(Actor { name: name.to_owned(), role: ActorRole::Operator, from: [127, 0, 0, 1].into() })
    };
    let last = || server.agent.requests.lock().pop().map(|(_, actor)| actor);
    assert_eq!(last(), actor("an operator"));
    known.clone().with_user(Some("Zoë".to_owned())).request(&Request::Resume).await.unwrap();
    assert_eq!(last(), actor("Zoë"));
    let refused = known.request(&Request::Failover { to: None }).await.unwrap_err();
    assert_eq!(code_of(&refused), Some(ErrorCode::Unsafe));
    assert_eq!(refused.to_string(), "that could lose a commit");
}

#[tokio::test]
async fn events_are_waited_for() {
    let server = serve(Some("n1"), None).await;
    let client = client(&[api_url(server.at)], None);
    let waiting = tokio::spawn(async move { client.events(2, true).await });
    // The client must see the third event, whether it already waits or not.
    server.agent.events.send_replace(3);
    let events = timeout(SOON, waiting).await.unwrap().unwrap().unwrap();
    assert_eq!(events.iter().map(|e| e.number).collect::<Vec<_>>(), [3]);
}

#[tokio::test]
async fn another_node_answers_for_one_that_is_gone_or_frozen() {
    let alone = serve(None, None).await;
    let server = serve(Some("n1"), None).await;
    // Like a stopped process, this listener accepts connections but never answers.
    let frozen = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let gone = {
        let closed = TcpListener::bind("127.0.0.1:0").await.unwrap();
        closed.local_addr().unwrap()
    };
    let urls = [gone, frozen.local_addr().unwrap(), alone.at, server.at].map(api_url);
    let all = client(&urls, Some(TOKEN));
    let status = timeout(Duration::from_secs(3), all.status()).await.unwrap().unwrap();
    assert!(status.leader.is_some(), "a node that is cut off was believed");
    assert!(client(&urls[2..3], None).status().await.unwrap().leader.is_none());
    let behind = serve(Some("n2"), None).await;
    let status = client(&[behind.at, server.at].map(api_url), None).status().await.unwrap();
    assert_eq!(status.epoch, 4, "a node that has missed an epoch was believed");
    let nobody = client(&urls[..1], None).status().await.unwrap_err();
    assert!(nobody.to_string().contains(&urls[0]), "{nobody}");
    // If a node can't reach the others, the client sends the request to the next node.
    let e =
        client(&urls[2..], Some(TOKEN)).request(&Request::Pause { reason: "x".into() }).await.unwrap_err();
    assert_eq!(e.to_string(), "no leader");
    let switchover = Request::Switchover { to: None };
    assert_eq!(client(&urls[2..], Some(TOKEN)).request(&switchover).await.unwrap().request, Some(8));
    // A request that may have been accepted is not sent again.
    let rebuild = Request::Rebuild { node: "n3".parse().unwrap() };
    let e = client(&urls[2..], Some(TOKEN)).request(&rebuild).await.unwrap_err();
    assert_eq!(code_of(&e), Some(ErrorCode::Unknown));
    let e = client(&urls[2..3], Some(TOKEN)).request(&switchover).await.unwrap_err();
    assert_eq!(code_of(&e), Some(ErrorCode::NoMajority));
    let first = client(&urls[..1], Some(TOKEN)).request(&Request::Resume).await.unwrap_err();
    assert!(matches!(first, ClientError::NoResponse { .. }), "{first}");
}

#[tokio::test]
async fn https_is_checked_against_the_clusters_ca() {
    let dir = tempfile::tempdir().unwrap();
    let path = |name: &str| dir.path().join(name);
    let authority = Authority::create("c1").unwrap();
    let other = Authority::create("c2").unwrap();
    let (cert, key) = authority.issue(&"n1".parse().unwrap(), &["127.0.0.1".parse().unwrap()]).unwrap();
    for (name, text) in
        [("ca", authority.to_pem().0), ("other", other.to_pem().0), ("cert", cert), ("key", key)]
    {
        fs::write(path(name), text).unwrap();
    }
    assert!(
        trine_api::tls_unless_loopback("127.0.0.1".parse().unwrap(), &path("cert"), &path("key"))
            .unwrap()
            .is_none()
    );
    let tls =
        trine_api::tls_unless_loopback("10.0.0.1".parse().unwrap(), &path("cert"), &path("key")).unwrap();
    let server = serve(Some("n1"), tls).await;
    let url = [format!("https://{}", server.at)];
    let client = Client::new(&url, Some(TOKEN.into()), Some(&path("ca"))).unwrap();
    assert_eq!(client.status().await.unwrap().cluster, "demo");
    let wrong = Client::new(&url, Some(TOKEN.into()), Some(&path("other"))).unwrap().status().await;
    assert!(matches!(wrong, Err(ClientError::NoResponse { .. })), "{wrong:?}");
    assert!(matches!(Client::new(&url, None, None), Err(ClientError::NoCa { .. })));
    // The error says which of the two protocols is right.
    let plain_url = [format!("http://{}", server.at)];
    for error in [
        Client::new(&plain_url, Some(TOKEN.into()), None).unwrap().status().await.unwrap_err(),
        Client::new(&plain_url, Some(TOKEN.into()), None)
            .unwrap()
            .request(&Request::Resume)
            .await
            .unwrap_err(),
    ] {
        assert!(
            matches!(&error, ClientError::NoResponse { tried } if tried[0].contains("use https://")),
            "{error}"
        );
    }
    let plain = serve(Some("n1"), None).await;
    let url = [format!("https://{}", plain.at)];
    let error = Client::new(&url, Some(TOKEN.into()), Some(&path("ca"))).unwrap().status().await.unwrap_err();
    assert!(
        matches!(&error, ClientError::NoResponse { tried } if tried[0].contains("use http://")),
        "{error}"
    );
    // Plain HTTP on the port for HTTPS gets no answer, and does not harm the server.
    raw(server.at, "GET / HTTP/1.1\r\n\r\n").await;
    assert!(client.status().await.is_ok());
}

#[test]
fn addresses_are_checked() {
    for wrong in [
        "",
        "10.0.0.1:6400",
        "ftp://10.0.0.1",
        "http://",
        "http://10.0.0.1/x",
        "http://u@10.0.0.1",
        "http://a b",
    ] {
        assert!(Client::new(&[wrong.to_owned()], None, None).is_err(), "{wrong}");
    }
    assert!(Client::new(&[], None, None).is_err());
    let client = Client::new(&["http://[::1]:6400/".to_owned()], None, None).unwrap();
    assert_eq!(client.urls().collect::<Vec<_>>(), ["http://[::1]:6400"]);
}

#[tokio::test]
async fn a_dry_run_that_does_not_exist_changes_nothing() {
    let server = serve(Some("n1"), None).await;
    for (path, body) in [
        ("request", r#"{"do":"resume","dry_run":true}"#),
        ("request?dry_run=true", r#"{"do":"resume"}"#),
        ("cancel", r#"{"dry_run":true}"#),
        ("write-alone", r#"{"dry_run":true}"#),
    ] {
        let head = format!("POST /v1/{path} HTTP/1.1\r\nHost: localhost\r\nAuthorization: Bearer {TOKEN}");
        let text = format!("{head}\r\nContent-Length: {}\r\nConnection: close\r\n\r\n{body}", body.len());
        let answer = raw(server.at, &text).await;
        assert!(answer.starts_with("HTTP/1.1 400") && answer.contains("no dry_run"), "{path}: {answer}");
    }
    assert!(server.agent.requests.lock().is_empty());
}
