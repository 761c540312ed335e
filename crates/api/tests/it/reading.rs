//! Tests of what callers read, and from where.

use std::net::SocketAddr;

use trine_api::api_url;

use crate::server::{TOKEN, client, get, raw, serve, serve_health};

#[tokio::test]
async fn a_page_under_another_name_reads_nothing() {
    let server = serve(Some("n1"), None).await;
    let ask = async |host: &str| get(server.at, host, "/v1/status").await;
    assert!(ask("127.0.0.1:6400").await.starts_with("HTTP/1.1 200"));
    assert!(ask("localhost:6400").await.starts_with("HTTP/1.1 200"));
    assert!(ask("[::1]").await.starts_with("HTTP/1.1 200"));
    assert!(ask("evil.example").await.starts_with("HTTP/1.1 401"));
}

#[tokio::test]
async fn metrics_are_text_and_their_history_is_json() {
    let (server, public) = (serve(Some("n1"), None).await, serve(None, None).await);
    let (health, public_health) = (serve_health(Some("n1")).await, serve_health(None).await);
    let ask = async |at: SocketAddr, host: &str, path: &str| {
        let head = format!("Host: {host}\r\nAccept: text/y\r\nConnection: close\r\n");
        raw(at, &format!("GET {path} HTTP/1.1\r\n{head}\r\n")).await
    };
    for (port, public_port, refused) in [(&server, &public, "401"), (&health, &public_health, "403")] {
        let text = ask(port.at, "localhost", "/metrics").await;
        assert!(text.contains("content-type: text/x-test\r\n"), "{text}");
        assert!(text.ends_with("\r\n\r\nfor text/y\n"), "{text}");
        let text = ask(port.at, "evil.example", "/metrics").await;
        assert!(text.starts_with(&format!("HTTP/1.1 {refused}")), "{text}");
        assert!(ask(public_port.at, "evil.example", "/metrics").await.starts_with("HTTP/1.1 200"));
    }
    // The token must not cross the network without encryption, so the health port does not accept it.
    let head = format!("Host: evil.example\r\nAuthorization: Bearer {TOKEN}\r\nConnection: close\r\n");
    let text = raw(health.at, &format!("GET /metrics HTTP/1.1\r\n{head}\r\n")).await;
    assert!(text.starts_with("HTTP/1.1 403"), "{text}");

    let history = "/v1/history?series=a%7Bx%3D%221%2C2%22%7D,b&since=7000";
    let text = ask(server.at, "localhost", history).await;
    let expected = r#"{"step_ms":1000,"from_ms":7000,"series":{"a{x=\"1,2\"}":[0.1,null],"b":[0.1,null]}}"#;
    assert!(text.ends_with(&format!("{expected}\n")), "{text}");
    assert!(ask(public.at, "evil.example", history).await.starts_with("HTTP/1.1 401"));
    let many = format!("/v1/history?series={}", "a,".repeat(33));
    assert!(ask(server.at, "localhost", &many).await.starts_with("HTTP/1.1 400"));
}

#[tokio::test]
async fn the_availability_is_that_of_one_month() {
    let server = serve(Some("n1"), None).await;
    let client = client(&[api_url(server.at)], None);
    for (month, answered) in [(None, "2026-12"), (Some("2026-11".parse().unwrap()), "2026-11")] {
        assert_eq!(client.availability(month).await.unwrap().summary.month, answered);
    }
    for (query, host, status) in
        [("?month=2026-13", "localhost", "400"), ("?moon=1", "localhost", "400"), ("", "evil.example", "401")]
    {
        let text = get(server.at, host, &format!("/v1/availability{query}")).await;
        assert!(text.starts_with(&format!("HTTP/1.1 {status}")), "{query}: {text}");
    }
}

#[tokio::test]
async fn a_drill_is_found_by_its_name() {
    let server = serve(Some("n1"), None).await;
    let ask = async |path: &str, host: &str| get(server.at, host, path).await;
    let all = client(&[api_url(server.at)], None).drills().await.unwrap();
    assert_eq!(all.iter().map(|d| d.id.as_str()).collect::<Vec<_>>(), ["n1-1", "n2-1"]);
    let one = ask("/v1/drills/n2-1", "localhost").await;
    assert!(one.starts_with("HTTP/1.1 200") && one.contains(r#"{"id":"n2-1""#), "{one}");
    for missing in ["/v1/drills/n2-2", "/v1/drills/%FF"] {
        assert!(ask(missing, "localhost").await.starts_with("HTTP/1.1 404"), "{missing}");
    }
    for path in ["/v1/drills", "/v1/drills/n2-1"] {
        assert!(ask(path, "evil.example").await.starts_with("HTTP/1.1 401"), "{path}");
    }
}
