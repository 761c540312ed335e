//! The agent's side of the API: it answers queries and accepts operator requests.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use trine_api::{
    Accepted, Activity, ApiError, ApplicationOutcome, ApplicationRequest, AvailabilityReport, BackupCatalog,
    BackupRequest, BackupStatus, CertificateRotation, ChangedToken, ClusterCertificates, Control,
    DatabaseSettingsView, DrillStatus, EndSessionRequest, EventView, Findings, FinishedDrill, GrantRequest,
    HoldRequest, HoldView, LogLines, LogQuery, Logout, MembersAnswer, MembersRequest, MetricsHistory,
    MetricsText, Month, MoveTotals, NotificationTest, Preview, RebuildRequest, ReplicaInstructions,
    ReplicaReport, Request, RestartRequest, RestorePreview, RestoreQuery, RestraintRequest, RolloutStatus,
    Rotated, SecretRotation, SessionMoves, SettingsPlan, SettingsRequest, SiteAction, SiteAnswer,
    SiteRequest, SpecificationView, Status, SwitchoverPlan, SwitchoverRequest, TokenRecord, TokenRequest,
    UpgradePlan, UpgradeRequest, UpgradeStatus, Uris,
};
use trine_config::{EngineKind, MemberConfig};
use trine_drill::ActingControl;
use trine_metrics::ExpositionFormat;
use trine_platform::HostPort;
use trine_protocol::{
    Actor, Applications, Change, DrillRows, DrillRowsRequest, Epoch, EventKind, Evidence, OperatorRequest,
};

use super::data_loss::Consent;
use super::requests::submit;
use super::status::{event_view, status, status_source};
use super::{data_loss, doctor, drill, preview, requests};
use crate::features::events::events_after;
use crate::features::{
    alarms, applications, availability, drills, endpoints, logs, members, notifications, replicas, rotation,
    settings, site, store, upgrade, verify,
};
use crate::runtime::node::Node;
use crate::shared::{accepted, check_member, joined_state, propose, with_tls};

/// How long a test login at the database may take. Without an answer in this time, no refusal is reported.
const LOGIN_TIMEOUT: Duration = Duration::from_millis(500);

/// The agent as the API sees it.
#[derive(Debug)]
pub(crate) struct NodeControl(pub(crate) Arc<Node>);

#[async_trait]
impl Control for NodeControl {
    async fn status(&self) -> Result<Status, ApiError> {
        Ok(status(&self.0))
    }

    async fn events(&self, after: u64, since_ms: u64, limit: usize) -> Result<Vec<EventView>, ApiError> {
        let found = events_after(&self.0.events, after, since_ms, limit).await;
        Ok(found.map_err(|e| ApiError::failed(e.to_string()))?.iter().map(event_view).collect())
    }

    async fn specification(&self) -> Result<SpecificationView, ApiError> {
        settings::show(&self.0.settings).await
    }

    async fn change_settings(
        &self,
        request: SettingsRequest,
        actor: Actor,
    ) -> Result<SettingsPlan, ApiError> {
        settings::change(&self.0.settings, actor, request).await
    }

    async fn rollout(&self, revision: u64) -> Result<RolloutStatus, ApiError> {
        crate::shared::rollout_progress(&self.0, revision).await
    }

    async fn restart(&self, request: RestartRequest, actor: Actor) -> Result<RolloutStatus, ApiError> {
        let state = joined_state(&self.0)?;
        if state.has_successor() && request.node.as_ref().is_none_or(|node| state.primary() == Some(node)) {
            requests::prepare_switchover(&self.0, &state, None).await?;
        }
        settings::order_restart(&self.0, request.node, actor).await
    }

    async fn logs(&self, query: LogQuery) -> Result<LogLines, ApiError> {
        logs::read_log(&self.0, query).await
    }

    async fn add_hold(&self, request: HoldRequest) -> Result<HoldView, ApiError> {
        store::add_hold(&self.0, request).await
    }

    async fn remove_hold(&self, name: String) -> Result<(), ApiError> {
        store::remove_hold(&self.0, &name).await
    }

    async fn delete_backup(&self, name: String) -> Result<(), ApiError> {
        store::delete_backup(&self.0, &name).await
    }

    async fn new_events(&self, after: u64) {
        let _ = self.0.consensus.state().wait_for(|s| s.last_event > after).await;
    }

    async fn rotate_secret(&self, request: SecretRotation, actor: Actor) -> Result<Rotated, ApiError> {
        rotation::rotate_secret(&self.0.rotation, request, actor).await
    }

    async fn certificates(&self) -> Result<ClusterCertificates, ApiError> {
        rotation::list_certificates(&self.0.rotation).await
    }

    async fn rotate_certificates(
        &self,
        request: CertificateRotation,
        actor: Actor,
    ) -> Result<Rotated, ApiError> {
        rotation::rotate_certificates(&self.0.rotation, request, actor).await
    }

    async fn change_members(&self, request: MembersRequest, actor: Actor) -> Result<MembersAnswer, ApiError> {
        members::change(&self.0, actor, request).await
    }

    async fn upgrade_status(&self) -> Result<UpgradeStatus, ApiError> {
        upgrade::status(&self.0).await
    }

    async fn upgrade(&self, request: UpgradeRequest, actor: Actor) -> Result<UpgradePlan, ApiError> {
        upgrade::request(&self.0, request, actor).await
    }

    async fn uris(&self) -> Result<Uris, ApiError> {
        let config = &self.0.config();
        let state = self.0.state();
        let mut members: Vec<&MemberConfig> = config.members.iter().collect();
        // The shortest path comes first: the primary's own endpoint for writers, the standbys' endpoints for
        // readers.
        members.sort_by_key(|m| Some(&m.name) != state.primary());
        let at = |port: u16, members: &[&MemberConfig]| -> Vec<HostPort> {
            members.iter().map(|m| m.socket_address(port)).collect()
        };
        let writer = at(config.ports.writer, &members);
        members.reverse();
        let reader = at(config.ports.reader, &members);
        let instance = at(config.ports.instance, &config.members.iter().collect::<Vec<_>>());
        let password = &self.0.rotation.secrets().app_password;
        if let Some(volume) = &config.volume {
            let uris = |of: &[HostPort]| volume.database.uris(of, "app", password);
            let instances = instance.chunks(1).flat_map(uris).collect();
            return Ok(with_tls(&self.0, Uris { instances, ..Uris::new(uris(&writer), uris(&reader)) }));
        }
        let text = |of: &[HostPort]| -> Vec<String> { of.iter().map(ToString::to_string).collect() };
        let uris_of = |writer: &[HostPort], reader: &[HostPort]| {
            let (writer, reader) = (text(writer), text(reader));
            match config.engine.kind {
                EngineKind::MariaDb | EngineKind::MySql => {
                    Uris::mysql(&writer, &reader, "app", password, "app")
                }
                EngineKind::Postgres | EngineKind::Volume => {
                    Uris::postgres(&writer, &reader, "app", password, "app")
                }
            }
        };
        let uris = uris_of(&writer, &reader);
        // Each of these URIs names one node, because each instance endpoint leads to another database.
        let instances = instance.chunks(1).map(|node| uris_of(node, node).writer).collect();
        // A database that does not answer has not refused the login.
        let refusal = tokio::time::timeout(LOGIN_TIMEOUT, self.0.failover.diagnostics.client_login_error())
            .await
            .ok()
            .flatten();
        Ok(with_tls(&self.0, Uris { instances, refusal, ..uris }))
    }

    fn health_port(&self) -> Option<u16> {
        Some(self.0.config().ports.health).filter(|port| *port != 0)
    }

    async fn applications(&self) -> Result<Applications, ApiError> {
        applications::list(&self.0.applications).await
    }

    async fn change_applications(
        &self,
        request: ApplicationRequest,
        actor: Actor,
    ) -> Result<ApplicationOutcome, ApiError> {
        applications::change(&self.0.applications, request, actor).await
    }

    async fn grant(&self, request: GrantRequest, actor: Actor) -> Result<ApplicationOutcome, ApiError> {
        applications::grant(&self.0.applications, request, actor).await
    }

    async fn change_site(&self, request: SiteRequest, actor: Actor) -> Result<SiteAnswer, ApiError> {
        if request.action == SiteAction::Promote && request.accept_data_loss {
            return super::forced_promotion::force(&self.0, &request, actor).await;
        }
        site::change(&self.0, &status_source(&self.0), &request, actor).await.map(Into::into)
    }

    async fn activity(&self) -> Result<Activity, ApiError> {
        applications::activity(&self.0.applications).await
    }

    async fn end_session(&self, request: EndSessionRequest, actor: Actor) -> Result<(), ApiError> {
        applications::end_session(&self.0.applications, request, actor).await
    }

    async fn examine(&self) -> Result<Findings, ApiError> {
        doctor::examine_cluster(&self.0).await
    }

    async fn drills(&self) -> Result<Vec<DrillStatus>, ApiError> {
        Ok(drills::all_drills(&self.0.drills).await)
    }

    async fn drill_rows(&self, request: DrillRowsRequest) -> Result<DrillRows, ApiError> {
        drills::drill_rows(&self.0, &request).await
    }

    async fn record_drill(&self, drill: FinishedDrill, actor: Actor) -> Result<String, ApiError> {
        drills::record_drill(&self.0.drills, drill, actor).await
    }

    async fn preview(&self, request: Request) -> Result<Preview, ApiError> {
        preview::preview(&self.0, &request, false).await
    }

    async fn switchover(&self, request: SwitchoverRequest, actor: Actor) -> Result<Accepted, ApiError> {
        match request.force {
            true => requests::force_switchover(&self.0, actor, request.to).await,
            false => self.request(Request::Switchover { to: request.to }, actor).await,
        }
    }

    async fn rebuild(&self, request: RebuildRequest, actor: Actor) -> Result<Accepted, ApiError> {
        requests::rebuild(&self.0, Some(actor), &request.node, request.force).await
    }

    async fn plan_switchover(&self, request: SwitchoverRequest) -> Result<SwitchoverPlan, ApiError> {
        let asked = Request::Switchover { to: request.to.clone() };
        let preview = preview::preview(&self.0, &asked, request.force).await?;
        Ok(SwitchoverPlan {
            preview,
            sessions: endpoints::forecast(&self.0.endpoints, request.to.as_ref()).await,
        })
    }

    async fn switchover_moves(&self, epoch: u64) -> Result<SessionMoves, ApiError> {
        let moves = endpoints::of_switchover(&self.0.endpoints, Epoch(epoch)).await;
        moves.ok_or_else(|| ApiError::wrong_use(format!("no node remembers a switchover in epoch {epoch}")))
    }

    async fn move_totals(&self) -> Result<MoveTotals, ApiError> {
        Ok(endpoints::totals(&self.0.endpoints).await)
    }

    async fn test_notifications(&self, target: Option<String>) -> Result<NotificationTest, ApiError> {
        notifications::test(&self.0.notifications, target).await
    }

    async fn start_backup(&self, request: BackupRequest) -> Result<BackupStatus, ApiError> {
        store::request_backup(&self.0, request)
    }

    async fn backups(&self, since_ms: u64) -> Result<BackupCatalog, ApiError> {
        store::list_backups(&self.0, since_ms).await
    }

    async fn preview_restore(&self, target: RestoreQuery) -> Result<RestorePreview, ApiError> {
        store::preview_restore(&self.0, target).await
    }

    async fn report_replica(&self, report: ReplicaReport) -> Result<ReplicaInstructions, ApiError> {
        replicas::answer_report(&self.0.replicas, report).await
    }

    async fn availability(&self, month: Option<Month>) -> Result<AvailabilityReport, ApiError> {
        availability::report(&self.0.availability, month).await
    }

    async fn request(&self, request: Request, person: Actor) -> Result<Accepted, ApiError> {
        if let Some(flaw) = request.flaw() {
            return Err(ApiError::wrong_use(flaw));
        }
        let (node, actor) = (&self.0, Some(person.clone()));
        // With this code, the client asks the next node, which may be the survivor.
        let state = joined_state(node).map_err(|error| match request {
            Request::AcceptDataLoss { .. } => ApiError::no_majority(error.message),
            _ => error,
        })?;
        match request {
            Request::Switchover { to } => {
                submit(node, actor, OperatorRequest::Switchover { to: check_member(&state, to)? }).await
            }
            Request::Failover { to } => {
                let to = check_member(&state, to)?;
                submit(node, actor, OperatorRequest::Failover { to, accept_loss: false }).await
            }
            Request::Rebuild { node: whose } => requests::rebuild(node, actor, &whose, false).await,
            Request::Pause { reason } => {
                propose(node, actor, Change::Pause { reason }).await.map(|_| accepted(None))
            }
            Request::Resume => propose(node, actor, Change::Resume).await.map(|_| accepted(None)),
            Request::Replace { node: whose } => requests::replace_node(node, actor, &state, whose).await,
            Request::Verify => verify::request_verification(&node.verify).await,
            Request::EndDatabase { node: whose } => drill::end_database(node, &whose).await,
            Request::Acknowledge { trouble } => alarms::acknowledge(node, actor, trouble).await,
            Request::StartDrill { primary, node: standby } => {
                let control = Arc::new(Self(node.clone()));
                let database = drills::drill_database(&node.drills, control.clone())?;
                let cluster = Arc::new(ActingControl { control, actor: person.clone() });
                drills::start_drill(&node.drills, person, cluster, database, standby, primary).await
            }
            Request::AcceptDataLoss { node: to, confirm, read_positions, from_store } => {
                let consent = match (confirm, read_positions) {
                    (true, _) => Consent::Failover { from_store },
                    (false, true) => Consent::ReadPositions,
                    (false, false) => Consent::Nothing,
                };
                data_loss::accept(node, actor, to, consent).await
            }
        }
    }

    async fn restrain(&self, request: RestraintRequest, actor: Actor) -> Result<Accepted, ApiError> {
        alarms::restrain(&self.0, actor, request).await
    }

    async fn cancel(&self, actor: Actor) -> Result<Accepted, ApiError> {
        requests::cancel(&self.0, Some(actor)).await
    }

    async fn write_alone(&self, actor: Actor) -> Result<Accepted, ApiError> {
        let change = crate::shared::read_state(&self.0).await?.write_alone().map_err(ApiError::not_safe)?;
        propose(&self.0, Some(actor), change).await.map(|_| accepted(None))
    }

    fn metrics(&self, accept: &str) -> MetricsText {
        let format = ExpositionFormat::from_accept(accept);
        // Prometheus compares this value with the time of the scrape.
        self.0.metrics.time_seconds.set([], self.0.clock.wall().as_secs_f64());
        MetricsText { content_type: format.content_type(), text: self.0.metrics.encode(format) }
    }

    fn cluster_token(&self) -> Option<String> {
        Some(self.0.rotation.secrets().api_token.clone())
    }

    fn named_tokens(&self) -> Vec<TokenRecord> {
        TokenRecord::all_of(&self.0.state().specification.records)
    }

    async fn change_token(&self, request: TokenRequest, actor: Actor) -> Result<ChangedToken, ApiError> {
        rotation::change_token(&self.0, request, actor).await
    }

    fn has_logged_out(&self, login: &str) -> bool {
        Logout::is_in(&self.0.state().specification.records, login)
    }

    async fn log_out(&self, logout: Logout) -> Result<(), ApiError> {
        rotation::log_out(&self.0, &logout).await
    }

    async fn catch_up(&self) -> Result<(), ApiError> {
        crate::shared::read_state(&self.0).await.map(drop)
    }

    fn record_deed(&self, actor: Actor, text: String) {
        let change = Change::RecordEvent { kind: EventKind::Notification, text, evidence: Evidence::new() };
        let node = self.0.clone();
        tokio::spawn(async move { node.propose_as(Some(actor), change).await });
    }

    fn are_metrics_public(&self) -> bool {
        self.0.config().metrics.public
    }

    fn history(&self, series: &[String], step_s: u64, since_ms: u64) -> Result<MetricsHistory, ApiError> {
        let page = self.0.monitoring.history.read(series, step_s, since_ms);
        let page = page.ok_or_else(|| ApiError::wrong_use("the step is in seconds: use 1 or 15"))?;
        Ok(MetricsHistory { step_ms: page.step_ms, from_ms: page.from_ms, series: page.series })
    }

    fn database_settings(&self) -> DatabaseSettingsView {
        DatabaseSettingsView::new(&self.0.config().engine.parameters, &self.0.config().engine.hba)
    }

    fn history_series(&self) -> Vec<String> {
        self.0.monitoring.history.names()
    }

    fn count_request(&self, path: &str, code: u16) {
        self.0.metrics.api_requests.with([path, &code.to_string()]).increment();
    }
}
