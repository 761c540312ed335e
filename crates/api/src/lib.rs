//! The HTTP API: status, events and requests. Contains the server and the client.
//!
//! `routes/mod.rs` lists the routes. The signature of a handler says who may call it, what it reads
//! and what it answers, and the OpenAPI description is derived from these signatures: see `docs/api.md`.
//!
//! The [`HealthServer`] serves the health checks and `/metrics` on a port of their own, and accepts no token.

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
mod inputs;
mod json;
mod openapi;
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

pub use access::{Logout, TOKEN_PREFIX, TokenRecord, replica_token};
pub use answers::RESPONSE_TIMEOUT;
pub use client::{Client, ClientError};
pub use control::Control;
pub use health::{HealthView, NodeHealth, PatroniDocument, PlatformView, ServingRole, StandbyHealth};
pub use health_server::HealthServer;
pub use json::activity::{Activity, EndSessionRequest, NodeActivity};
pub use json::applications::{ApplicationAnswer, ApplicationOutcome, ApplicationRequest, GrantRequest};
pub use json::backups::{
    BackupCatalog, BackupList, BackupView, HoldRequest, HoldView, NamedObject, RecoveryWindowView,
    RestorePointView, RestorePreview, RestoreQuery, RestoreSummary, TestRestoreView,
};
pub use json::drill_report::{DrillReport, DrillSessionCounts, DrillStepResult, VerifiedRows};
pub use json::drill_status::{DrillState, DrillStatus, DrillStepStatus, FinishedDrill};
pub use json::events::{EventView, Events};
pub use json::findings::{ClusterFinding, FindingSeverity, Findings};
pub use json::logs::{LogKind, LogLines, LogQuery};
pub use json::members::{MemberChange, MembersAnswer, MembersRequest};
pub use json::metrics::{MetricsHistory, MetricsText};
pub use json::notifications::{NotificationTest, TargetAnswer};
pub use json::preview::{Preview, PreviewCheck};
pub use json::replicas::{
    AutoscalingStatus, ReplicaInstructions, ReplicaReport, ReplicaState, ReplicaStatus, ReplicaToken,
};
pub use json::requests::{Accepted, ApiError, ErrorCode, LossEstimate, Request};
pub use json::resources::{NodeResources, Usage};
pub use json::restraints::{Restraint, RestraintRequest};
pub use json::rollout::{RestartRequest, RolloutStatus};
pub use json::rotation::{
    CertificateRotation, CertificateView, ClusterCertificates, NodeTlsFiles, Rotated, SecretKind,
    SecretRotation,
};
pub use json::settings::{DatabaseSettingsView, SettingsView};
pub use json::site::{SiteAction, SiteAnswer, SiteRequest, SiteStatus};
pub use json::specification::{
    RevisionView, SettingChange, SettingSource, SettingView, SettingsPlan, SettingsRequest, SpecificationView,
};
pub use json::status::{
    Endpoints, Health, NodeRole, NodeState, NodeStatus, ProgressStatus, RequestState, RequestStatus,
    Sessions, SessionsFrom, Status, SyncStatus, VerificationStatus,
};
pub use json::store::{BackupRequest, BackupStatus, StoreStatus};
pub use json::switchover::{
    EndedSessions, MoveTotals, RebuildRequest, SessionAtRisk, SessionForecast, SessionMoves, SwitchoverPlan,
    SwitchoverRequest,
};
pub use json::tokens::{ChangedToken, TokenList, TokenRequest, TokenRole, TokenView};
pub use json::troubles::{ClusterVerdict, Tone, TroubleView};
pub use json::upgrade::{
    NodeVersions, ProgramVersions, UPGRADE_STEPS, UpgradeAction, UpgradeOrder, UpgradePlan, UpgradeRequest,
    UpgradeStage, UpgradeStatus,
};
pub use json::uris::{ClientAccess, Uris, percent_encode};
pub use request_monitor::{RequestMonitor, RequestProgress};
pub use server::{ApiServer, tls_unless_loopback};
pub use server_config::ServerConfig;
pub use trine_availability::{
    AvailabilityDay, AvailabilityOutage, AvailabilityReport, AvailabilitySummary, InvalidMonth, Month,
};
pub use trine_config::{SettingEffect, api_url};
