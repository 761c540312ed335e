//! Who may use which route, and what ends with a token.

use std::collections::BTreeSet;

use serde_json::{Value, json};
use tokio::io::AsyncReadExt;
use tokio::time::timeout;
use trine_api::{Client, Request, TokenRecord, TokenRole, TokenView, replica_token};
use trine_platform::Clock;

use super::{MINUTE, Node, PAGE, read_until, session_of, status_of};
use crate::server::{SOON, TOKEN};
use Rights::{Admin, Anybody, Local, Operator, Viewer};

#[derive(Clone, Copy, Debug, PartialEq, PartialOrd)]
enum Rights {
    Anybody,
    /// A viewer, or a caller on the node's machine.
    Local,
    Viewer,
    Operator,
    Admin,
}

const ROUTES: &[(&str, Rights)] = &[
    ("GET /", Anybody),
    ("GET /healthz", Anybody),
    ("GET /primary", Anybody),
    ("GET /v1/session", Anybody),
    ("POST /v1/login", Anybody),
    ("GET /cluster", Local),
    ("GET /history", Local),
    ("GET /metrics", Local),
    ("GET /patroni", Local),
    ("GET /v1/availability", Local),
    ("GET /v1/drills", Local),
    ("GET /v1/drills/{id}", Local),
    ("GET /v1/events", Local),
    ("GET /v1/history", Local),
    ("GET /v1/history/series", Local),
    ("GET /v1/openapi.json", Local),
    ("GET /v1/rollout", Local),
    ("GET /v1/status", Local),
    ("GET /v1/stream", Local),
    ("GET /v1/upgrade", Local),
    ("GET /v1/activity", Viewer),
    ("GET /v1/applications", Viewer),
    ("GET /v1/backups", Viewer),
    ("GET /v1/backups/plan", Viewer),
    ("GET /v1/doctor", Viewer),
    ("GET /v1/settings", Viewer),
    ("GET /v1/specification", Viewer),
    ("GET /v1/moves", Viewer),
    ("GET /v1/switchover/moves", Viewer),
    ("POST /v1/login-link", Viewer),
    ("POST /v1/activity/end", Operator),
    ("POST /v1/backup", Operator),
    ("POST /v1/backups/hold", Operator),
    ("POST /v1/restart", Operator),
    ("POST /v1/cancel", Operator),
    ("POST /v1/rebuild", Operator),
    ("POST /v1/drill-rows", Operator),
    ("POST /v1/drills", Operator),
    ("POST /v1/notify/test", Operator),
    ("POST /v1/preview", Operator),
    ("POST /v1/request", Operator),
    ("POST /v1/restraints", Operator),
    ("POST /v1/switchover", Operator),
    ("POST /v1/switchover/plan", Operator),
    ("GET /v1/endpoints", Admin),
    ("GET /v1/logs", Admin),
    ("POST /v1/backups/delete", Admin),
    ("POST /v1/backups/release", Admin),
    ("GET /v1/replicas/token", Admin),
    ("GET /v1/tokens", Admin),
    ("POST /v1/applications", Admin),
    ("POST /v1/applications/grant", Admin),
    ("POST /v1/members", Admin),
    ("POST /v1/replicas", Admin),
    ("POST /v1/specification", Admin),
    ("POST /v1/tokens", Admin),
    ("POST /v1/secrets", Admin),
    ("POST /v1/site", Admin),
    ("GET /v1/certificates", Admin),
    ("POST /v1/certificates", Admin),
    ("POST /v1/upgrade", Admin),
    ("POST /v1/write-alone", Admin),
    // The last one, because it ends the sessions.
    ("POST /v1/logout", Anybody),
];

const REQUESTS: &[(&str, Rights)] = &[
    (r#"{"do":"acknowledge","trouble":"t"}"#, Operator),
    (r#"{"do":"end_database","node":"n2"}"#, Operator),
    (r#"{"do":"failover"}"#, Operator),
    (r#"{"do":"pause","reason":"r"}"#, Operator),
    (r#"{"do":"rebuild","node":"n2"}"#, Operator),
    (r#"{"do":"resume"}"#, Operator),
    (r#"{"do":"start_drill"}"#, Operator),
    (r#"{"do":"switchover"}"#, Operator),
    (r#"{"do":"verify"}"#, Operator),
    (r#"{"do":"accept_data_loss"}"#, Admin),
    (r#"{"do":"replace","node":"n2"}"#, Admin),
];

fn bearer(token: &str) -> String {
    format!("Host: console.example\r\nAuthorization: Bearer {token}\r\n")
}

impl Node {
    /// Creates a token. Returns the headers of a program that has it, and those of a session.
    async fn grant(&self, name: &str, role: TokenRole, seconds: u64) -> [String; 2] {
        let created_ms = self.clock.wall_ms();
        let token = format!("trine_{name}{created_ms}");
        let view =
            TokenView { name: name.into(), role, created_ms, expires_ms: Some(created_ms + seconds * 1000) };
        self.cluster.named.lock().push(TokenRecord::new(view, &token));
        [bearer(&token), self.page(&json!({ "token": token }).to_string()).await]
    }

    async fn page(&self, credential: &str) -> String {
        format!("{PAGE}{}", session_of(&self.log_in(credential).await).unwrap())
    }

    fn revoke(&self, name: &str) {
        self.cluster.named.lock().retain(|record| record.view.name != name);
    }

    async fn json(&self, line: &str, headers: &str, body: &str) -> Value {
        serde_json::from_str(self.ask(line, headers, body).await.split_once("\r\n\r\n").unwrap().1).unwrap()
    }

    async fn link(&self, headers: &str) -> String {
        let link = self.json("POST /v1/login-link", headers, "").await;
        json!({ "code": link["url"].as_str().unwrap().split_once("#login=").unwrap().1 }).to_string()
    }

    /// Reads only the status, because a stream does not end.
    async fn status(&self, line: &str, headers: &str, body: &str) -> u16 {
        status_of(&read_until(&mut self.open(line, headers, body).await, &["\r\n"]).await)
    }
}

#[tokio::test]
async fn the_lists_have_each_route_and_request_with_its_described_role() {
    let node = Node::start("n1", "c1", None).await;
    let description = node.json("GET /v1/openapi.json", &bearer(TOKEN), "").await;
    for (path, methods) in description["paths"].as_object().unwrap() {
        for (method, operation) in methods.as_object().unwrap() {
            let line = format!("{} {path}", method.to_uppercase());
            let role = match ROUTES.iter().find(|(listed, _)| *listed == line).map(|(_, rights)| rights) {
                None if operation["operationId"].as_str().unwrap().starts_with("check-") => None,
                None => panic!("decide who may use {line}, and add it to ROUTES"),
                Some(Anybody) => None,
                Some(Local | Viewer) => Some("viewer"),
                Some(Operator) => Some("operator"),
                Some(Admin) => Some("admin"),
            };
            assert_eq!(operation["x-role"].as_str(), role, "{line}");
        }
    }
    let variants = description["components"]["schemas"]["Request"]["oneOf"].as_array().unwrap();
    let described: BTreeSet<_> = variants.iter().map(|v| v["properties"]["do"]["const"].as_str()).collect();
    assert_eq!(described, REQUESTS.iter().map(|(body, _)| body.split('"').nth(3)).collect());
}

/// The headers of all kinds of callers.
async fn callers(node: &Node) -> Vec<(String, Rights)> {
    let idle = node.session().await;
    node.pass(30 * MINUTE);
    let other = Node::start("n1", "c2", None).await;
    other.pass(30 * MINUTE);
    let (own, foreign) = (node.session().await, other.session().await);
    let elsewhere = "Host: console.example\r\nSec-Fetch-Site: cross-site\r\nOrigin: http://evil.example\r\n";
    let mut all = vec![
        ("Host: console.example\r\n".to_owned(), Anybody),
        ("Host: 127.0.0.1:6400\r\n".to_owned(), Local),
        (bearer(TOKEN), Admin),
        (bearer("wrong"), Anybody),
        (bearer("trine_wrong").replace("console.example", "127.0.0.1"), Anybody),
        (format!("{elsewhere}{own}"), Anybody),
        (format!("Host: evil.example\r\n{own}"), Anybody),
        (format!("Host: console.example\r\n{own}"), Local),
        (format!("{PAGE}{idle}"), Anybody),
        (format!("{PAGE}{foreign}"), Anybody),
        (format!("{PAGE}{own}"), Admin),
    ];
    for (name, role, seconds, rights) in [
        ("viewer", TokenRole::Viewer, 9, Viewer),
        ("operator", TokenRole::Operator, 9, Operator),
        ("admin", TokenRole::Admin, 9, Admin),
        ("expired", TokenRole::Admin, 1, Anybody),
        ("revoked", TokenRole::Admin, 9, Anybody),
    ] {
        let [token, session] = node.grant(name, role, seconds).await;
        let linked = node.page(&node.link(&session).await).await;
        if rights == Viewer {
            all.extend(["admin~", ""].map(|forged| (session.replace("viewer~", forged), Anybody)));
        }
        all.extend([token, session, linked].map(|headers| (headers, rights)));
    }
    node.pass(1);
    node.revoke("revoked");
    // A new token revives nothing of its namesake.
    node.grant("revoked", TokenRole::Admin, 9).await;
    all
}

#[tokio::test]
async fn every_route_knows_its_callers() {
    let node = Node::start("n1", "c1", None).await;
    let (callers, replica) = (callers(&node).await, bearer(&replica_token(TOKEN, "c1")));
    let requests = REQUESTS.iter().flat_map(|&(body, needed)| {
        ["POST /v1/request", "POST /v1/preview"].map(|line| (line, body, needed))
    });
    for (line, body, needed) in requests.chain(ROUTES.iter().map(|&(line, needed)| (line, "", needed))) {
        let line = line.replace("{id}", "n1-1");
        let admitted = node.status(&line, &bearer(TOKEN), body).await;
        // 400: the route has come to its missing arguments.
        assert!(admitted == 200 || body.is_empty() && (admitted == 400 || line.ends_with("n1-1")), "{line}");
        let replica = (replica.clone(), if line == "POST /v1/replicas" { Admin } else { Anybody });
        for (headers, rights) in callers.iter().chain([&replica]) {
            let expected = match *rights {
                _ if line == "POST /v1/login" && headers.contains("evil") => 403,
                rights if rights >= needed => admitted,
                Anybody | Local => 401,
                Viewer | Operator | Admin => 403,
            };
            assert_eq!(node.status(&line, headers, body).await, expected, "{line} {body}\n{headers}");
        }
    }
}

#[tokio::test]
async fn sessions_refusals_and_events_name_the_token() {
    let node = Node::start("n1", "c1", None).await;
    let actor = async |headers: &str| {
        let headers = format!("{headers}Trine-User: token boss\r\n");
        node.json("POST /v1/request", &headers, r#"{"do":"resume"}"#).await["message"].take()
    };
    for headers in node.grant("a.b@c", TokenRole::Operator, 9).await {
        let session = node.json("GET /v1/session", &headers, "").await;
        assert_eq!([&session["name"], &session["role"]], ["a.b@c", "operator"]);
        let refusal = node.json("GET /v1/endpoints", &headers, "").await;
        assert_eq!(
            refusal["message"],
            "this needs the role admin, but the token a.b@c has the role operator"
        );
        assert_eq!(actor(&headers).await, "token a.b@c (token boss)");
    }
    assert_eq!(actor(&bearer(TOKEN)).await, "user token boss");
}

#[tokio::test]
async fn streams_and_links_end_with_their_token() {
    for by_expiry in [true, false] {
        let node = Node::start("n1", "c1", None).await;
        let mut open = Vec::new();
        for headers in node.grant("wall", TokenRole::Viewer, 9).await {
            let mut stream = node.open("GET /v1/stream", &headers, "").await;
            read_until(&mut stream, &["event: status"]).await;
            open.push((stream, node.link(&headers).await));
        }
        if by_expiry {
            node.pass(9)
        } else {
            node.revoke("wall")
        }
        node.cluster.events.send_replace(3);
        for (mut stream, link) in open {
            let mut rest = String::new();
            timeout(SOON, stream.read_to_string(&mut rest)).await.unwrap().unwrap();
            assert!(!rest.contains("event: event"), "{rest}");
            assert_eq!(status_of(&node.log_in(&link).await), 401);
        }
    }
}

#[tokio::test]
async fn a_logout_ends_all_that_follows_from_its_login_and_no_other_login() {
    let node = Node::start("n1", "c1", None).await;
    let (first, other) = (node.session().await, format!("{PAGE}{}", node.session().await));
    let first = format!("{PAGE}{first}");
    let handed_over = node.page(&node.link(&first).await).await;
    let unused = node.link(&handed_over).await;
    let again = node.ask("POST /v1/login", &first, &json!({ "token": TOKEN }).to_string()).await;
    let again = format!("{PAGE}{}", session_of(&again).unwrap());
    assert_eq!(node.status("POST /v1/logout", &again, "").await, 200);
    for ended in [&first, &handed_over, &again] {
        assert_eq!(node.status("GET /v1/status", ended, "").await, 401);
    }
    assert_eq!(status_of(&node.log_in(&unused).await), 401);
    let anew = node.ask("POST /v1/login", &first, &json!({ "token": TOKEN }).to_string()).await;
    for alive in [other, format!("{PAGE}{}", session_of(&anew).unwrap())] {
        assert_eq!(node.status("GET /v1/endpoints", &alive, "").await, 200);
    }
}

#[tokio::test]
async fn a_node_that_may_have_missed_a_logout_lets_a_session_only_look() {
    let (one, two) = (Node::start("n1", "c1", None).await, Node::start("n2", "c1", None).await);
    let session = format!("{PAGE}{}", one.session().await);
    two.reach(None);
    assert_eq!(two.status("POST /v1/logout", &session, "").await, 503);
    assert_eq!(one.status("POST /v1/logout", &session, "").await, 200);
    for (line, needed) in ROUTES.iter().filter(|(_, needed)| *needed > Viewer) {
        assert_eq!(two.status(line, &session, "").await, 503, "{line} {needed:?}");
    }
    assert_eq!(two.status("GET /v1/status", &session, "").await, 200);
    assert_eq!(two.status("GET /v1/endpoints", &bearer(TOKEN), "").await, 200);
    two.reach(Some(&one));
    assert_eq!(two.status("GET /v1/endpoints", &session, "").await, 401);
    let restarted = Node::start("n3", "c1", None).await;
    restarted.reach(Some(&one));
    assert_eq!(restarted.status("GET /v1/status", &session, "").await, 401);
}

#[tokio::test]
async fn a_rotated_token_and_its_replica_token_last_for_their_time() {
    let node = Node::start("n1", "c1", None).await;
    let (session, now_ms) = (format!("{PAGE}{}", node.session().await), node.clock.wall_ms());
    *node.cluster.token.lock() = Some("newer".into());
    node.cluster.named.lock().push(TokenRecord::retired("old", TOKEN, "c1", now_ms, now_ms + 1000));
    let answers = async |token: &str| {
        let report = node.status("POST /v1/replicas", &bearer(&replica_token(token, "c1")), "").await;
        (node.status("GET /v1/endpoints", &bearer(token), "").await, report)
    };
    assert_eq!(node.status("GET /v1/status", &session, "").await, 401);
    assert_eq!([answers(TOKEN).await, answers("newer").await], [(200, 400); 2]);
    node.pass(1);
    assert_eq!([answers(TOKEN).await, answers("newer").await], [(401, 401), (200, 400)]);
    assert!(node.ask("GET /v1/status", &bearer(TOKEN), "").await.contains("the token old has expired"));

    // A client passes over a node that has not heard of its token.
    let behind = Node::start("n2", "c1", None).await;
    let urls = [&behind, &node].map(|node| format!("http://{}", node.at));
    let client = Client::new(&urls, Some("newer".into()), None).unwrap();
    client.uris().await.unwrap();
    client.examine().await.unwrap();
    client.login_link().await.unwrap();
    client.request(&Request::Resume).await.unwrap();
}
