//! The HTTP API: status, events and requests. Contains the server and the client.
//!
//! | request | allowed for |
//! |---|---|
//! | `GET /`, `/assets/…` | everybody; the files of the web console contain no data |
//! | health checks: `GET /primary`, … | everybody; also on a port of their own ([`HealthServer`]) |
//! | `GET /patroni`, `/cluster`, `/history` | this machine; others with the token |
//! | `GET /metrics` | this machine; others with the token; with `metrics.public`, everybody |
//! | `GET /v1/history?series=A,B&step=1&since=MS` | this machine; others with the token |
//! | `GET /v1/history/series`; names the series | this machine; others with the token |
//! | `GET /v1/status` | this machine; others with the token |
//! | `GET /v1/events?after=N&since=MS&wait=1` | this machine; others with the token |
//! | `GET /v1/stream` | this machine; others with the token. Sends the status and the events as they happen |
//! | `GET /v1/availability?month=2026-12` | this machine; others with the token |
//! | `GET /v1/drills`, `GET /v1/drills/ID` | this machine; others with the token |
//! | `POST /v1/cancel`, `POST /v1/write-alone` | callers with the token |
//! | `POST /v1/drills` | callers with the token. Stores a drill that the caller has run |
//! | `GET /v1/endpoints` | callers with the token, because the answer contains passwords |
//! | `GET /v1/doctor` | callers with the token, because it queries the databases and names tables |
//! | `POST /v1/notify/test?target=NAME` | callers with the token |
//! | `GET /v1/backups?since=MS` | callers with the token, because it sends requests to the store |
//! | `GET /v1/backups/plan?time=MS`, `?position=…`, `?backup=…` | the same. Says what a restore would read |
//! | `POST /v1/backup` | callers with the token. This node makes a base backup |
//! | `POST /v1/replicas` | callers with the token or the replica token. A read replica reports |
//! | `GET /v1/replicas/token` | callers with the token |
//! | `POST /v1/request` | callers with the token |
//! | `POST /v1/preview` | callers with the token. Says what a request would do |
//! | `POST /v1/login` `{"token"}` or `{"code"}` | everybody; starts a session of the console |
//! | `POST /v1/login-link` `{"for": NODE}` | callers with the token. Makes a link that logs in once |
//! | `POST /v1/logout`, `GET /v1/session` | everybody |
//!
//! A session counts as the token. For everything that a caller on this machine may not do without the token,
//! the request must also come from the console's own page.
//!
//! All answers are JSON, except the stream, the files, and those to health checks and with metrics. A refused
//! request gets `{"code": "failed|wrong_use|unsafe|unauthorized", "message": "…"}`. The [`HealthServer`] also
//! serves `/metrics`, but accepts no token.

mod access;
mod answers;
mod client;
mod control;
pub mod drill;
#[doc(hidden)]
pub mod fuzzing;
mod health;
mod health_server;
mod http_server;
mod json;
mod permission;
mod request_monitor;
mod routes;
mod scrape;
mod server;
mod server_config;
mod server_state;
mod stream;
mod tls;
mod unread_answers;

pub use access::replica_token;
pub use client::{Client, ClientError, api_url};
pub use control::Control;
pub use health::{HealthView, NodeHealth, PatroniDocument, ServingRole, StandbyHealth, check_health};
pub use health_server::HealthServer;
pub use json::backups::{
    BackupCatalog, BackupList, BackupView, HoldView, RecoveryWindowView, RestorePointView, RestorePreview,
    RestoreQuery, RestoreSummary, TestRestoreView,
};
pub use json::drill_status::{DrillState, DrillStatus, DrillStepStatus, FinishedDrill};
pub use json::events::{EventView, Events};
pub use json::findings::{ClusterFinding, FindingSeverity, Findings};
pub use json::metrics::{MetricsHistory, MetricsText};
pub use json::notifications::{NotificationTest, TargetAnswer};
pub use json::preview::{Preview, PreviewCheck};
pub use json::replicas::{
    AutoscalingStatus, ReplicaInstructions, ReplicaReport, ReplicaState, ReplicaStatus, ReplicaToken,
};
pub use json::requests::{Accepted, ApiError, ErrorCode, LossEstimate, Request};
pub use json::settings::SettingsView;
pub use json::status::{
    Endpoints, Health, NodeRole, NodeState, NodeStatus, ProgressStatus, RequestState, RequestStatus,
    Sessions, SessionsFrom, Status, SyncStatus, VerificationStatus,
};
pub use json::store::{BackupRequest, BackupStatus, StoreStatus};
pub use json::troubles::TroubleView;
pub use json::uris::Uris;
pub use request_monitor::{RequestMonitor, RequestProgress};
pub use server::{ApiServer, tls_unless_loopback};
pub use server_config::ServerConfig;
pub use trine_availability::{
    AvailabilityDay, AvailabilityOutage, AvailabilityReport, AvailabilitySummary, InvalidMonth, Month,
};
