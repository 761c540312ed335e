//! The fuzz target of `fuzz/` for this crate: the bytes that arrive at the ports of the API and of health
//! checks. Panics if a result is wrong.

use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;

use async_trait::async_trait;
use tokio::runtime::Builder;
use trine_platform::fuzzing::stream_of;
use trine_platform::{BootClock, PendingConnections};
use trine_protocol::{Actor, NodeName};

use crate::{
    Accepted, ApiError, ApiServer, AvailabilityReport, BackupCatalog, Control, DrillStatus, EventView,
    Findings, HealthServer, HealthView, MetricsHistory, MetricsText, Month, NodeHealth, NotificationTest,
    PatroniDocument, Preview, Request, RestorePreview, RestoreQuery, ServerConfig, Status, TokenRecord,
    TokenRole, TokenView, Uris,
};

const TOKEN: &str = "token";
const VIEWER_TOKEN: &str = "trine_viewer";

/// An agent that panics if a caller without the right permission reaches it.
struct PermissionCheck {
    /// Whether the input contains the token.
    has_token: bool,
    has_viewer_token: bool,
    is_local: bool,
}

impl PermissionCheck {
    fn require_token<T>(&self) -> Result<T, ApiError> {
        assert!(self.has_token, "nothing is done for a stranger");
        Err(ApiError::failed("it was asked for"))
    }

    fn require_viewer<T>(&self) -> Result<T, ApiError> {
        if self.has_viewer_token { Err(ApiError::failed("it was asked for")) } else { self.require_token() }
    }

    fn require_read_access(&self) {
        assert!(self.has_token || self.has_viewer_token || self.is_local, "nothing is shown to a stranger");
    }
}

impl NodeHealth for PermissionCheck {
    fn health(&self) -> HealthView {
        HealthView::default()
    }

    fn patroni(&self, _document: PatroniDocument) -> serde_json::Value {
        self.require_read_access();
        serde_json::Value::Null
    }
}

#[async_trait]
impl Control for PermissionCheck {
    async fn status(&self) -> Result<Status, ApiError> {
        self.require_read_access();
        Err(ApiError::failed("it was asked for"))
    }

    async fn events(&self, _after: u64, _since_ms: u64, limit: usize) -> Result<Vec<EventView>, ApiError> {
        self.require_read_access();
        assert!((1..=500).contains(&limit));
        Ok(Vec::new())
    }

    async fn new_events(&self, _after: u64) {
        self.require_read_access();
    }

    async fn uris(&self) -> Result<Uris, ApiError> {
        self.require_token()
    }

    async fn examine(&self) -> Result<Findings, ApiError> {
        self.require_viewer()
    }

    async fn drills(&self) -> Result<Vec<DrillStatus>, ApiError> {
        self.require_read_access();
        Ok(Vec::new())
    }

    async fn backups(&self, _since_ms: u64) -> Result<BackupCatalog, ApiError> {
        self.require_viewer()
    }

    async fn preview_restore(&self, _target: RestoreQuery) -> Result<RestorePreview, ApiError> {
        self.require_viewer()
    }

    async fn preview(&self, _request: Request) -> Result<Preview, ApiError> {
        self.require_token()
    }

    async fn test_notifications(&self, _target: Option<String>) -> Result<NotificationTest, ApiError> {
        self.require_token()
    }

    async fn availability(&self, _month: Option<Month>) -> Result<AvailabilityReport, ApiError> {
        self.require_read_access();
        Ok(AvailabilityReport::default())
    }

    async fn request(&self, _request: Request, _actor: Actor) -> Result<Accepted, ApiError> {
        self.require_token()
    }

    fn named_tokens(&self) -> Vec<TokenRecord> {
        let view =
            TokenView { name: "v".to_owned(), role: TokenRole::Viewer, created_ms: 0, expires_ms: None };
        vec![TokenRecord::new(view, VIEWER_TOKEN)]
    }

    fn metrics(&self, _accept: &str) -> MetricsText {
        self.require_read_access();
        MetricsText { content_type: "text/plain", text: String::new() }
    }

    fn history(&self, series: &[String], _step_s: u64, _since_ms: u64) -> Result<MetricsHistory, ApiError> {
        self.require_read_access();
        assert!(series.len() <= 32);
        Ok(MetricsHistory::default())
    }

    fn history_series(&self) -> Vec<String> {
        self.require_read_access();
        Vec::new()
    }
}

fn config(node: NodeName) -> ServerConfig {
    ServerConfig {
        token: TOKEN.to_owned(),
        tls: None,
        cluster: "fuzz".to_owned(),
        cluster_id: "fuzz".to_owned(),
        node,
        host_names: Vec::new(),
        clock: Arc::new(BootClock),
    }
}

/// What the routes of a server share whose agent has nothing to say.
#[cfg(test)]
pub(crate) fn server_state() -> Arc<crate::server_state::ServerState> {
    let control = Arc::new(PermissionCheck { has_token: true, has_viewer_token: true, is_local: true });
    Arc::new(crate::server_state::ServerState::new(control, &config("n1".parse().unwrap())))
}

/// Sends the bytes to both ports: once from this machine, and once from another machine.
pub fn api(bytes: &[u8]) {
    let [has_token, has_viewer_token] =
        [TOKEN, VIEWER_TOKEN].map(|token| bytes.windows(token.len()).any(|part| part == token.as_bytes()));
    let Ok(runtime) = Builder::new_current_thread().enable_time().build() else { return };
    let Ok(node) = "n1".parse::<NodeName>() else { return };
    for address in [Ipv4Addr::LOCALHOST, Ipv4Addr::new(10, 0, 0, 9)] {
        let is_local = address.is_loopback();
        let api = Arc::new(PermissionCheck { has_token, has_viewer_token, is_local });
        let api = ApiServer::new(api, config(node.clone()));
        // The health port knows no token.
        let health = Arc::new(PermissionCheck { has_token: false, has_viewer_token: false, is_local });
        let health = HealthServer::new(health, IpAddr::V4(Ipv4Addr::new(10, 0, 0, 1)));
        for server in [api.http, health.http] {
            let pending = Arc::new(PendingConnections::default().add(IpAddr::V4(address), 1));
            let _ = runtime.block_on(server.serve_connection(stream_of(bytes), (address, 1).into(), pending));
        }
    }
}
