//! An agent without a cluster, for the fuzz target and for the tests of the API and of its clients.

#![expect(clippy::unwrap_used, reason = "only tests run this")]

use std::sync::Arc;

use async_trait::async_trait;
use parking_lot::Mutex;
use serde_json::{from_value, json};
use tokio::sync::watch;
use trine_platform::{BootClock, BoxFuture};
use trine_protocol::{Actor, Applications, DrillRows, DrillRowsRequest, Records};

use crate::*;

type Outcome<T> = Result<T, ApiError>;
type OnRequest = dyn Fn(Request, Actor, &mut Status) -> Outcome<Accepted> + Send + Sync;

/// The cluster's token in [`server_config`].
pub const TOKEN: &str = "the-token-of-these-tests";

/// The settings of n1's server.
#[must_use]
pub fn server_config() -> ServerConfig {
    ServerConfig {
        token: TOKEN.into(),
        tls: None,
        cluster: "demo".into(),
        cluster_id: "demo".into(),
        node: "n1".parse().unwrap(),
        host_names: Vec::new(),
        clock: Arc::new(BootClock),
    }
}

/// The status of a healthy cluster, whose primary is n1.
#[must_use]
pub fn healthy_status() -> Status {
    let node = |name: &str, role: &str, pid: u32| {
        json!({"name": name, "zone": name, "address": "127.0.0.1", "role": role, "state": "running",
            "agent_pid": 1, "guard_pid": 2, "database_pid": pid, "database_port": 6500, "data_dir": "/d",
            "data_epoch": 4, "position": "0/4000000", "lag_bytes": 0, "lag_seconds": 0.0,
            "sync": role == "standby", "writable": role == "primary"})
    };
    from_value(json!({
        "cluster": "demo", "engine": "postgres", "epoch": 4, "primary": "n1", "health": "healthy",
        "paused": null, "writable": true, "leader": "n1", "last_event": 2,
        "sync": {"standbys": ["n2", "n3"], "acks": 1}, "endpoints": {"writer": [], "reader": [], "api": []},
        "nodes": [node("n1", "primary", 11), node("n2", "standby", 12), node("n3", "standby", 13)],
    }))
    .unwrap()
}

/// Gives fixed answers, except where a test sets a field.
pub struct FakeAgent {
    /// Without a leader, the node is no primary and its metrics are public.
    pub status: Mutex<Status>,
    /// Whether the agent gives no status, and lets nobody wait for events.
    pub is_mute: bool,
    /// The number of the latest event.
    pub events: watch::Sender<u64>,
    /// The requests so far, with their senders.
    pub requests: Mutex<Vec<(Request, Actor)>>,
    /// Answers a request. By default, the answer names the sender.
    pub on_request: Box<OnRequest>,
    /// Answers `trine doctor`.
    pub on_examine: Box<dyn Fn() -> Outcome<Findings> + Send + Sync>,
    /// Is told which role a call needs at least. `None`: a caller on this machine needs no token.
    pub on_call: Box<dyn Fn(Option<TokenRole>) + Send + Sync>,
    /// The least size of the metrics, in bytes.
    pub metrics_size: usize,
    /// The cluster's token after a rotation.
    pub token: Mutex<Option<String>>,
    /// The named tokens.
    pub named: Mutex<Vec<TokenRecord>>,
    /// The records that consensus has. `None`: the node reaches no majority.
    pub decided: Mutex<Option<Arc<Mutex<Records>>>>,
    /// The records that the node has.
    pub known: Mutex<Records>,
}

impl Default for FakeAgent {
    fn default() -> Self {
        Self {
            status: Mutex::new(healthy_status()),
            is_mute: false,
            events: watch::Sender::new(2),
            requests: Mutex::default(),
            on_request: Box::new(|_, actor, _| Ok(Accepted { message: actor.name, ..Accepted::default() })),
            on_examine: Box::new(|| Ok(Findings::default())),
            on_call: Box::new(|_| ()),
            metrics_size: 0,
            token: Mutex::default(),
            named: Mutex::default(),
            decided: Mutex::new(Some(Arc::default())),
            known: Mutex::default(),
        }
    }
}

impl FakeAgent {
    fn answer<T>(&self, needed: Option<TokenRole>, answer: T) -> Outcome<T> {
        (self.on_call)(needed);
        Ok(answer)
    }
}

impl NodeHealth for FakeAgent {
    fn health(&self) -> HealthView {
        let role = if self.status.lock().leader.is_some() { ServingRole::Primary } else { ServingRole::None };
        HealthView { role, is_alive: true, ..HealthView::default() }
    }

    fn patroni(&self, document: PatroniDocument) -> serde_json::Value {
        (self.on_call)(None);
        json!({"document": format!("{document:?}")})
    }
}

/// Methods that refuse every call, in the form to which `async_trait` expands the others.
macro_rules! refuse {
    ($($name:ident($($argument:ty),*) -> $answer:ty;)*) => {$(
        fn $name<'a: 'b, 'b>(&'a self, $(_: $argument),*) -> BoxFuture<'b, Outcome<$answer>> {
            Box::pin(async { Err(ApiError::wrong_use("this node is not a member of a cluster")) })
        }
    )*};
}

#[async_trait]
impl Control for FakeAgent {
    refuse! {
        specification() -> SpecificationView;
        change_settings(SettingsRequest, Actor) -> SettingsPlan;
        rollout(u64) -> RolloutStatus;
        restart(crate::RestartRequest, Actor) -> RolloutStatus;
        logs(crate::LogQuery) -> crate::LogLines;
        add_hold(crate::HoldRequest) -> crate::HoldView;
        remove_hold(String) -> ();
        delete_backup(String) -> ();
        rotate_secret(SecretRotation, Actor) -> Rotated;
        certificates() -> ClusterCertificates;
        rotate_certificates(CertificateRotation, Actor) -> Rotated;
        upgrade(UpgradeRequest, Actor) -> UpgradePlan;
        applications() -> Applications;
        change_applications(ApplicationRequest, Actor) -> ApplicationOutcome;
        grant(GrantRequest, Actor) -> ApplicationOutcome;
        activity() -> Activity;
        change_site(SiteRequest, Actor) -> SiteAnswer;
        end_session(EndSessionRequest, Actor) -> ();
        drill_rows(DrillRowsRequest) -> DrillRows;
        record_drill(FinishedDrill, Actor) -> String;
        start_backup(BackupRequest) -> BackupStatus;
        change_members(MembersRequest, Actor) -> MembersAnswer;
        report_replica(ReplicaReport) -> ReplicaInstructions;
        switchover(SwitchoverRequest, Actor) -> Accepted;
        rebuild(RebuildRequest, Actor) -> Accepted;
        plan_switchover(SwitchoverRequest) -> SwitchoverPlan;
        switchover_moves(u64) -> SessionMoves;
        move_totals() -> MoveTotals;
        cancel(Actor) -> Accepted;
        restrain(RestraintRequest, Actor) -> Accepted;
        write_alone(Actor) -> Accepted;
        change_token(TokenRequest, Actor) -> ChangedToken;
    }

    async fn status(&self) -> Outcome<Status> {
        (self.on_call)(None);
        let status = Status { last_event: *self.events.borrow(), ..self.status.lock().clone() };
        if self.is_mute { Err(ApiError::failed("it was asked for")) } else { Ok(status) }
    }

    async fn events(&self, after: u64, _since_ms: u64, limit: usize) -> Outcome<Vec<EventView>> {
        assert!((1..=500).contains(&limit));
        let event = |number| EventView {
            number,
            time: "2026-01-01T00:00:00Z".into(),
            kind: "failover".into(),
            epoch: 4,
            node: "n1".parse().ok(),
            proposer: "n3".parse().ok(),
            actor: None,
            text: "n1 is primary in epoch 4".into(),
            evidence: json!({"sealed voters": "3"}),
        };
        let numbers = (1..=*self.events.borrow()).filter(|number| *number > after);
        self.answer(None, numbers.take(limit).map(event).collect())
    }

    async fn new_events(&self, after: u64) {
        (self.on_call)(None);
        let _ = self.events.subscribe().wait_for(|last| self.is_mute || *last > after).await;
    }

    async fn upgrade_status(&self) -> Outcome<UpgradeStatus> {
        Ok(UpgradeStatus::default())
    }

    async fn uris(&self) -> Outcome<Uris> {
        let mut uris = Uris::new(vec!["postgresql://w".into()], vec!["postgresql://r".into()]);
        uris.instances = vec!["postgresql://n1".into(), "postgresql://n2".into()];
        self.answer(Some(TokenRole::Admin), uris)
    }

    async fn examine(&self) -> Outcome<Findings> {
        self.answer(Some(TokenRole::Viewer), (self.on_examine)()?)
    }

    async fn drills(&self) -> Outcome<Vec<DrillStatus>> {
        let drill = |id: &str| DrillStatus {
            id: id.to_owned(),
            started_ms: 7,
            state: DrillState::Running,
            steps: Vec::new(),
            report: None,
            problem: None,
            actor: None,
        };
        self.answer(None, vec![drill("n1-1"), drill("n2-1")])
    }

    async fn backups(&self, _since_ms: u64) -> Outcome<BackupCatalog> {
        self.answer(Some(TokenRole::Viewer), BackupCatalog::default())
    }

    async fn preview_restore(&self, _: RestoreQuery) -> Outcome<RestorePreview> {
        self.answer(Some(TokenRole::Viewer), RestorePreview::default())
    }

    async fn preview(&self, request: Request) -> Outcome<Preview> {
        self.answer(
            Some(TokenRole::Operator),
            Preview { title: format!("{request:?}"), ..Preview::default() },
        )
    }

    async fn test_notifications(&self, target: Option<String>) -> Outcome<NotificationTest> {
        let answer = |name: &str, error: Option<&str>| TargetAnswer {
            name: name.into(),
            error: error.map(Into::into),
        };
        let targets = match target {
            Some(name) => vec![answer(&name, None)],
            None => vec![answer("oncall", None), answer("chat", Some("https://a.example answers 500"))],
        };
        self.answer(Some(TokenRole::Operator), NotificationTest { node: "n1".parse().unwrap(), targets })
    }

    async fn availability(&self, month: Option<Month>) -> Outcome<AvailabilityReport> {
        let month = month.map_or_else(|| "2026-12".to_owned(), |month| month.to_string());
        let report = json!({
            "summary": {"month": month, "up_minutes": 40_000, "down_minutes": 1, "unknown_minutes": 7,
                "percent": 99.9975, "seconds_without_writes": 61, "planned_seconds": 2},
            "days": [{"date": "2026-12-03", "down_minutes": 1, "unknown_minutes": 7,
                "seconds_without_writes": 61}],
            "outages": [{"from_ms": 1_796_306_531_000_u64, "to_ms": 1_796_306_592_000_u64, "planned": false,
                "events": [1]}],
        });
        self.answer(None, from_value(report).unwrap())
    }

    async fn request(&self, request: Request, actor: Actor) -> Outcome<Accepted> {
        (self.on_call)(Some(TokenRole::Operator));
        self.requests.lock().push((request.clone(), actor.clone()));
        (self.on_request)(request, actor, &mut self.status.lock())
    }

    fn metrics(&self, accept: &str) -> MetricsText {
        (self.on_call)(None);
        let text = format!("{:1$}", format!("for {accept}\n"), self.metrics_size);
        MetricsText { content_type: "text/x-test", text }
    }

    fn are_metrics_public(&self) -> bool {
        self.status.lock().leader.is_none()
    }

    fn history(&self, series: &[String], step_s: u64, since_ms: u64) -> Outcome<MetricsHistory> {
        assert!(series.len() <= 32);
        let series = series.iter().map(|name| (name.clone(), vec![Some(0.1), None])).collect();
        self.answer(None, MetricsHistory { step_ms: step_s.saturating_mul(1000), from_ms: since_ms, series })
    }

    fn history_series(&self) -> Vec<String> {
        (self.on_call)(None);
        Vec::new()
    }

    fn cluster_token(&self) -> Option<String> {
        self.token.lock().clone()
    }

    fn named_tokens(&self) -> Vec<TokenRecord> {
        self.named.lock().clone()
    }

    fn has_logged_out(&self, login: &str) -> bool {
        Logout::is_in(&self.known.lock(), login)
    }

    async fn log_out(&self, logout: Logout) -> Outcome<()> {
        self.catch_up().await?;
        let mut known = self.known.lock();
        let edit = logout.edit(&known, 0).map_err(ApiError::failed)?.unwrap_or_default();
        known.extend(edit.records.into_iter().filter_map(|(key, value)| Some((key, value?))));
        self.decided.lock().as_ref().unwrap().lock().clone_from(&known);
        Ok(())
    }

    async fn catch_up(&self) -> Outcome<()> {
        let decided = self.decided.lock().clone().ok_or(ApiError::no_majority("too few voters"))?;
        self.known.lock().clone_from(&decided.lock());
        Ok(())
    }

    fn health_port(&self) -> Option<u16> {
        None
    }

    fn database_settings(&self) -> DatabaseSettingsView {
        DatabaseSettingsView::default()
    }

    fn record_deed(&self, _: Actor, _text: String) {}

    fn count_request(&self, _path: &str, _code: u16) {}
}
