//! Tests for requests with a simulated API: the messages, and the exit codes.

mod finding;

use std::net::SocketAddr;
use std::process::{Command, Output, Stdio};
use std::sync::Arc;

use tokio_util::sync::{CancellationToken, DropGuard};
use trine_api::fuzzing::fake::{FakeAgent, TOKEN, healthy_status as status, server_config};
use trine_api::{
    Accepted, ApiError, ApiServer, ClusterFinding, Findings, LossEstimate, NodeRole, Request, RequestState,
    RequestStatus, Status, Uris, VerificationStatus, api_url,
};
use trine_platform::{Network, RelayThreads, TcpNetwork};

/// A simulated cluster. It does each request at once, unless a test sets something else.
#[derive(Default)]
struct FakeCluster {
    /// The result of every request.
    outcome: Option<(RequestState, &'static str)>,
    refuse: Option<ApiError>,
    /// The result of a comparison of the copies.
    seen: Option<VerificationStatus>,
    /// The findings of the databases.
    found: Vec<ClusterFinding>,
    /// No primary can be elected.
    stuck: bool,
}

impl FakeCluster {
    fn into_agent(self) -> FakeAgent {
        let examined = vec!["n1".parse().unwrap(), "n2".parse().unwrap()];
        let found = self
            .refuse
            .clone()
            .map_or(Ok(Findings { findings: self.found.clone(), examined, verdict: None }), Err);
        FakeAgent {
            on_examine: Box::new(move || found.clone()),
            on_request: Box::new(move |request, _, status| self.answer(request, status)),
            ..FakeAgent::default()
        }
    }

    fn answer(&self, request: Request, status: &mut Status) -> Result<Accepted, ApiError> {
        if let Some(refused) = &self.refuse {
            return Err(refused.clone());
        }
        if let Request::AcceptDataLoss { confirm: false, .. } = request {
            let estimate = LossEstimate {
                node: "n3".parse().unwrap(),
                position: "0/3000000".into(),
                furthest_known: Some("0/4000000".into()),
                lost_bytes: Some(16_777_216),
                lost_transactions: None,
                lost_seconds: None,
                store_position: None,
                can_catch_up: false,
                text: "n1 and n2 do not answer".into(),
            };
            return Ok(Accepted { estimate: Some(estimate), ..Accepted::default() });
        }
        match request {
            _ if self.stuck => {
                status.primary = None;
                status.writable = false;
                status.nodes.iter_mut().for_each(|node| node.writable = false);
                status.alarms = vec!["no primary can be elected safely: n1 and n2 are missing".into()];
            }
            Request::Pause { reason } => status.paused = Some(reason),
            Request::Resume => status.paused = None,
            Request::Switchover { to }
            | Request::Failover { to }
            | Request::AcceptDataLoss { node: to, .. } => {
                status.epoch += 1;
                status.primary = Some(to.unwrap_or_else(|| "n2".parse().unwrap()));
                for node in &mut status.nodes {
                    node.data_epoch = Some(status.epoch);
                    node.writable = status.primary.as_ref() == Some(&node.name);
                }
            }
            Request::Verify => {
                let seen = self.seen.clone();
                status
                    .nodes
                    .iter_mut()
                    .filter(|n| n.role == NodeRole::Primary)
                    .for_each(|n| n.verification = seen.clone());
            }
            Request::Rebuild { .. }
            | Request::Replace { .. }
            | Request::EndDatabase { .. }
            | Request::Acknowledge { .. }
            | Request::StartDrill { .. } => {}
        }
        let Some((state, message)) = self.outcome else { return Ok(Accepted::default()) };
        status.requests =
            vec![RequestStatus { number: 9, what: "it".into(), state, message: message.to_owned() }];
        Ok(Accepted { request: Some(9), ..Accepted::default() })
    }
}

/// The API of the simulated cluster. It runs until this value is dropped.
struct Api {
    at: SocketAddr,
    cluster: Arc<FakeAgent>,
    _runtime: tokio::runtime::Runtime,
    _stop: DropGuard,
}

impl Api {
    fn of(cluster: FakeCluster) -> Self {
        let runtime =
            tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
        let stop = CancellationToken::new();
        let cluster = Arc::new(cluster.into_agent());
        let server = ApiServer::new(cluster.clone(), server_config());
        let listener = runtime.block_on(TcpNetwork.listen("127.0.0.1:0".parse().unwrap())).unwrap();
        let at = listener.local_addr().unwrap();
        runtime.spawn(server.run(listener, RelayThreads::inline(), stop.clone()));
        Self { at, cluster, _runtime: runtime, _stop: stop.drop_guard() }
    }

    fn trine(&self, args: &[&str]) -> Output {
        let mut c = Command::new(env!("CARGO_BIN_EXE_trine"));
        c.args(args)
            .arg("--api")
            .arg(api_url(self.at))
            .env("TRINE_TOKEN", TOKEN)
            .stdin(Stdio::null())
            .output()
            .unwrap()
    }

    /// Runs the command, and returns its exit code, stdout and stderr.
    fn says(&self, args: &[&str]) -> (Option<i32>, String, String) {
        let o = self.trine(args);
        let text = |b: &[u8]| String::from_utf8_lossy(b).into_owned();
        (o.status.code(), text(&o.stdout), text(&o.stderr))
    }

    fn requests(&self) -> Vec<Request> {
        self.cluster.requests.lock().iter().map(|(request, _)| request.clone()).collect()
    }
}

#[test]
fn what_is_shown() {
    let api = Api::of(FakeCluster::default());
    let (code, out, err) = api.says(&["status"]);
    assert_eq!((code, err.as_str()), (Some(0), ""));
    for word in ["demo", "healthy", "epoch 4", "primary n1", "1 of n2, n3", "0/4000000"] {
        assert!(out.contains(word), "{word:?} is missing in:\n{out}");
    }
    let (_, json, _) = api.says(&["status", "--json"]);
    assert_eq!(serde_json::from_str::<Status>(&json).unwrap(), status());
    assert_eq!(json.lines().count(), 1);
    let (_, json, _) = api.says(&["events", "--json"]);
    let events: serde_json::Value = serde_json::from_str(&json).unwrap();
    assert_eq!(events.pointer("/events/0/number"), Some(&serde_json::json!(1)));
    let (_, text, _) = api.says(&["events"]);
    assert!(text.contains("n1 is primary") && text.contains("sealed voters: 3"), "{text}");
    let (_, json, _) = api.says(&["endpoints", "--json"]);
    let timeouts = format!("?connect_timeout=30&{}", Uris::LIBPQ_SILENCE);
    let uris = |query: &str| {
        let [w, r, n1, n2] = ["w", "r", "n1", "n2"].map(|host| format!(r#""postgresql://{host}{query}""#));
        format!(r#""writer":{w},"reader":{r},"instances":[{n1},{n2}]"#)
    };
    assert_eq!(json.trim(), format!(r#"{{{},"libpq":{{{}}}}}"#, uris(""), uris(&timeouts)));
    let (_, text, _) = api.says(&["endpoints"]);
    let lines = ["writer    postgresql://w", "reader    postgresql://r", "instance  postgresql://n1"];
    assert_eq!(
        text,
        format!("{}{timeouts}\n          postgresql://n2{timeouts}\n", lines.join(&format!("{timeouts}\n")))
    );
}

#[test]
fn the_console_is_opened_with_a_link() {
    let api = Api::of(FakeCluster::default());
    let (code, out, err) = api.says(&["console"]);
    let start = format!("{}/#login=n1.", api_url(api.at));
    assert!(code == Some(0) && out.starts_with(&start) && out.lines().count() == 1, "{out}{err}");
    let (_, json, _) = api.says(&["console", "--json"]);
    let link: serde_json::Value = serde_json::from_str(&json).unwrap();
    assert!(link["url"].as_str().unwrap().starts_with(&start), "{link}");
}

#[test]
fn what_is_asked_for_is_waited_for() {
    let api = Api::of(FakeCluster { outcome: Some((RequestState::Done, "")), ..FakeCluster::default() });
    let (code, out, _) = api.says(&["switchover"]);
    assert_eq!((code, out.trim()), (Some(0), "n2 is the primary of epoch 5"));
    let (code, out, _) = api.says(&["failover", "--to", "n3", "--json"]);
    let json: serde_json::Value = serde_json::from_str(&out).unwrap();
    assert_eq!((code, json.get("primary")), (Some(0), Some(&serde_json::json!("n3"))));
    let (code, ..) = api.says(&["pause", "--reason", "new disks"]);
    assert_eq!((code, api.cluster.status.lock().paused.as_deref()), (Some(0), Some("new disks")));
    assert_eq!(api.says(&["resume"]).0, Some(0));
    assert_eq!(api.says(&["node", "rebuild", "n2"]).0, Some(0));
    let (code, _, err) = api.says(&["switchover", "--to", "n9"]);
    assert_eq!(code, Some(2));
    assert!(err.contains("n9") && err.contains("n1, n2, n3"), "{err}");
    let asked = api.requests().len();
    let (code, out, _) = api.says(&["switchover", "--to", "n3"]);
    assert_eq!(code, Some(0));
    assert!(out.contains("already"), "{out}");
    assert_eq!(api.requests().len(), asked, "it is the primary already");
}

#[test]
fn alarms_are_shown_and_acknowledged() {
    let api = Api::of(FakeCluster::default());
    let (code, out, _) = api.says(&["alarms"]);
    assert_eq!((code, out.trim()), (Some(0), "no alarms, and nothing is being investigated"));
    let (code, out, _) = api.says(&["alarms", "--json"]);
    assert_eq!((code, out.trim()), (Some(0), r#"{"troubles":[]}"#));
    let (code, out, _) = api.says(&["alarms", "acknowledge", "standby-lost/n2"]);
    assert_eq!((code, out.trim()), (Some(0), "standby-lost/n2 is acknowledged"));
    assert_eq!(api.requests(), [Request::Acknowledge { trouble: "standby-lost/n2".to_owned() }]);
}

#[test]
fn a_test_of_notifications_shows_each_answer() {
    let api = Api::of(FakeCluster::default());
    let (code, out, err) = api.says(&["notify", "test", "a name/?%"]);
    assert_eq!((code, out.as_str(), err.as_str()), (Some(0), "a name/?%: accepted\n", ""));
    let (code, out, err) = api.says(&["notify", "test"]);
    assert_eq!((code, out.as_str()), (Some(1), "oncall: accepted\nchat: https://a.example answers 500\n"));
    assert!(err.contains("chat did not accept the test of n1") && err.contains("hint: correct"), "{err}");
    let (code, out, _) = api.says(&["notify", "test", "--json"]);
    let json: serde_json::Value = serde_json::from_str(&out).unwrap();
    assert_eq!((code, json.pointer("/targets/0/name")), (Some(1), Some(&serde_json::json!("oncall"))));
}

#[test]
fn refusals_are_reported_with_their_exit_code() {
    for (refused, code) in [
        (ApiError::failed("no majority"), 1),
        (ApiError::unknown("it may have been taken"), 1),
        (ApiError::wrong_use("no such thing"), 2),
        (ApiError::not_safe("n2 lags"), 3),
        (ApiError::no_majority("nobody else answers"), 3),
    ] {
        let api = Api::of(FakeCluster { refuse: Some(refused.clone()), ..FakeCluster::default() });
        let (got, out, err) = api.says(&["switchover"]);
        assert_eq!((got, out.as_str()), (Some(code), ""), "{err}");
        assert!(err.contains(&refused.message), "{err}");
    }
    let outcome = Some((RequestState::Failed, "n2 is 5 MB behind"));
    let api = Api::of(FakeCluster { outcome, ..FakeCluster::default() });
    let (got, _, err) = api.says(&["switchover"]);
    assert_eq!(got, Some(1));
    assert!(err.contains("n2 is 5 MB behind"), "{err}");
    let outcome = Some((RequestState::Pending, "draining n1"));
    let api = Api::of(FakeCluster { outcome, ..FakeCluster::default() });
    let (got, _, err) = api.says(&["switchover", "--timeout", "1"]);
    assert_eq!(got, Some(1));
    assert!(err.contains("1 s") && err.contains("draining n1"), "{err}");
    let api = Api::of(FakeCluster { stuck: true, ..FakeCluster::default() });
    let (got, _, err) = api.says(&["failover"]);
    assert_eq!(got, Some(3));
    assert!(err.contains("n1 and n2 are missing") && err.contains("--accept-data-loss"), "{err}");
}

#[test]
fn what_a_comparison_has_found() {
    let seen = VerificationStatus {
        paced: false,
        number: 1,
        done_bytes: 2_600_000,
        total_bytes: 2_600_000,
        copies: 3,
        ..VerificationStatus::default()
    };
    let says = |seen: &VerificationStatus| {
        let (code, out, err) =
            Api::of(FakeCluster { seen: Some(seen.clone()), ..FakeCluster::default() }).says(&["verify"]);
        (code, out, err)
    };
    let (code, out, _) = says(&seen);
    assert_eq!((code, out.trim()), (Some(0), "3 copies of 2.6 MB are equal"));
    let repaired = VerificationStatus { differences: vec!["a differed on n2".into()], ..seen.clone() };
    let (code, out, _) = says(&repaired);
    assert_eq!((code, out.trim()), (Some(0), "a differed on n2\n3 copies of 2.6 MB are equal again"));
    let (code, out, err) = says(&VerificationStatus { unrepaired: 1, ..repaired });
    assert_eq!((code, out.trim()), (Some(1), "a differed on n2"));
    assert!(err.contains("1 differences are not repaired"), "{err}");
    let (code, out, err) =
        says(&VerificationStatus { problem: Some("the volume is closed".into()), ..seen.clone() });
    assert_eq!((code, out.as_str()), (Some(1), ""));
    assert!(err.contains("the volume is closed"), "{err}");
    let left_out = vec!["table app.log: it is large".to_owned()];
    let (code, out, _) = says(&VerificationStatus { left_out, ..seen.clone() });
    assert_eq!((code, out.lines().next()), (Some(0), Some("table app.log: it is large")));
    let problems = [("n1".parse().unwrap(), "its copy differs".to_owned())].into();
    let (_, _, err) = says(&VerificationStatus { unrepaired: 1, problems, ..seen.clone() });
    assert!(err.contains("`trine doctor` says what to do"), "{err}");
    let (_, out, _) = says(&VerificationStatus { copies: 1, ..seen });
    assert!(out.contains("no other copy"), "{out}");
}

#[test]
fn findings_are_no_failure() {
    let found: Vec<ClusterFinding> = serde_json::from_value(serde_json::json!([{
        "severity": "warning", "what": "tables without a primary key", "nodes": ["n1"], "places": ["app.t"],
        "more": 0,
        "why": "a standby lags", "remedy": "add one",
    }]))
    .unwrap();
    let api = Api::of(FakeCluster { found: found.clone(), ..FakeCluster::default() });
    let (code, out, err) = api.says(&["doctor"]);
    assert_eq!((code, err.as_str()), (Some(0), ""));
    assert!(out.starts_with("warning  tables without a primary key on n1\n         app.t\n"), "{out}");
    assert!(out.ends_with("1 warning; examined n1, n2\n"), "{out}");
    let (_, json, _) = api.says(&["doctor", "--json"]);
    assert_eq!(serde_json::from_str::<Findings>(&json).unwrap().findings, found);
    let (code, out, _) = Api::of(FakeCluster::default()).says(&["doctor"]);
    assert_eq!((code, out.trim()), (Some(0), "nothing found; examined n1, n2"));
    let refuse = Some(ApiError::failed("no node's database could be examined"));
    let (code, out, err) = Api::of(FakeCluster { refuse, ..FakeCluster::default() }).says(&["doctor"]);
    assert_eq!((code, out.as_str()), (Some(1), ""));
    assert!(err.contains("could be examined"), "{err}");
}

#[test]
fn data_loss_needs_a_word() {
    let api = Api::of(FakeCluster::default());
    let (code, _, err) = api.says(&["failover", "--accept-data-loss"]);
    assert_eq!(code, Some(3));
    for word in ["n3", "0/3000000", "0/4000000", "17 MB", "--yes"] {
        assert!(err.contains(word), "{word:?} is missing in:\n{err}");
    }
    assert_eq!(
        api.requests(),
        [Request::AcceptDataLoss { node: None, confirm: false, read_positions: false, from_store: false }],
        "it went on without a word"
    );
    let (code, out, _) = api.says(&["failover", "--accept-data-loss", "--yes"]);
    assert_eq!((code, out.trim()), (Some(0), "n3 is the primary of epoch 5"));
    // The request must name exactly the node that the estimate was about.
    let last = api.requests().pop().unwrap();
    assert_eq!(
        last,
        Request::AcceptDataLoss {
            node: Some("n3".parse().unwrap()),
            confirm: true,
            read_positions: false,
            from_store: false
        }
    );
}

#[test]
fn the_availability_is_shown_with_the_events_of_each_outage() {
    let api = Api::of(FakeCluster::default());
    let (code, out, err) = api.says(&["availability", "--month", "2026-12"]);
    assert_eq!((code, err.as_str()), (Some(0), ""));
    for part in ["2026-12: 99.997 %", "40000 up, 1 down, 7 unknown", "61 s without writes", "n1 is primary"] {
        assert!(out.contains(part), "{part:?} is missing in:\n{out}");
    }
    let (_, json, _) = api.says(&["availability", "--json"]);
    assert!(json.starts_with(r#"{"summary":{"month":"2026-12","up_minutes":40000"#), "{json}");
    let (code, _, err) = api.says(&["availability", "--month", "12/2026"]);
    assert!(code == Some(2) && err.contains("write it as 2026-12"), "{err}");
}

#[test]
fn a_token_is_needed_and_explained() {
    let api = Api::of(FakeCluster::default());
    let url = api_url(api.at);
    let run = |token: Option<&str>, args: &[&str]| {
        let mut c = Command::new(env!("CARGO_BIN_EXE_trine"));
        c.args(args).args(["--api", &url]).env_remove("TRINE_TOKEN");
        if let Some(token) = token {
            c.env("TRINE_TOKEN", token);
        }
        let o = c.output().unwrap();
        (o.status.code(), String::from_utf8_lossy(&o.stderr).into_owned())
    };
    assert_eq!(run(None, &["status"]).0, Some(0), "reading is open on this machine");
    for token in [None, Some("wrong-token-wrong-token")] {
        let (code, err) = run(token, &["switchover"]);
        assert_eq!(code, Some(1));
        assert!(err.contains("token"), "{err}");
    }
    assert!(api.requests().is_empty());
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("token");
    std::fs::write(&file, format!("{TOKEN}\n")).unwrap();
    assert_eq!(run(None, &["switchover", "--token-file", file.to_str().unwrap()]).0, Some(0));
}

#[test]
fn values_are_read_as_people_type_them() {
    let api = Api::of(FakeCluster::default());
    let (code, _, err) = api.says(&["switchover", "--to", "N3", "--timeout", "2Min"]);
    assert_eq!(code, Some(0), "{err}");
    assert_eq!(api.requests(), [Request::Switchover { to: "n3".parse().ok() }]);
}

#[test]
fn quoted_text_stays_text() {
    let text = "a\x1b[2J\u{9b}\u{202e}\nforged";
    let paused = Status { paused: Some(text.into()), ..status() };
    let outcome = Some((RequestState::Failed, text));
    let api = Api::of(FakeCluster { outcome, ..FakeCluster::default() });
    *api.cluster.status.lock() = paused.clone();
    let json = api.says(&["status", "--json"]).1;
    assert_eq!(serde_json::from_str::<Status>(&json).unwrap(), paused);
    for shown in [json, api.says(&["status"]).1, api.says(&["switchover"]).2] {
        assert!(shown.contains(r"a\u001b[2J\u009b\u202e") && !shown.contains("\nforged"), "{shown:?}");
    }
}
