//! The state and the helpers that several parts of the agent share.

mod catalog_cache;
mod client_tls;
mod cluster_view;
mod core;
mod database;
mod disk_state;
mod floor;
mod host;
mod investigation;
mod latencies;
mod live_setting;
mod log_witness;
mod operation_state;
mod own_proof;
mod paths;
mod problems;
mod published;
mod reconciler_state;
mod report_store;
mod requests;
mod revisions;
mod route_table;
mod saved;
mod serving;
mod site_state;
mod store_claim;
mod store_state;
mod strain;
mod survivor_state;
mod task_metrics;
mod ticks;
mod voter;
mod watchers;

pub(crate) use self::core::{Core, deref_to_core};
pub(crate) use catalog_cache::StoreContent;
pub(crate) use client_tls::with_tls;
pub(crate) use cluster_view::{ClusterView, ComparisonReport, FullReport, MAX_REPORT_AGE, StatusSource};
pub(crate) use database::{
    database_state, database_state_from, has_readable_copy, is_readable, is_steady, lag_seconds,
    may_serve_reads, primary_permit, time_since_streaming,
};
pub(crate) use disk_state::{DiskState, KnownDisks};
pub use host::Host;
pub(crate) use investigation::Investigation;
pub(crate) use latencies::Latencies;
pub(crate) use live_setting::with_each_value;
pub(crate) use log_witness::LogWitness;
pub(crate) use operation_state::OperationProgress;
pub(crate) use own_proof::ProofRecord;
pub(crate) use paths::{PathKind, PathTable};
pub(crate) use problems::{ProblemSource, StoreTask};
pub(crate) use published::Published;
pub(crate) use reconciler_state::{ReconcilerState, Work};
pub(crate) use report_store::{MAX_REPORT_GAP, ReportStore};
pub(crate) use requests::{
    SwitchoverObstacles, accepted, check_change, check_member, check_replaceable, describe_warning, disrupt,
    joined_state, permit, propose, read_state,
};
pub(crate) use revisions::{revise, rollout_progress, rollout_status};
pub(crate) use route_table::{HandOverNotice, RouteTable, Waiter, is_strong};
pub(crate) use saved::Saved;
pub(crate) use serving::Serving;
pub(crate) use site_state::SiteState;
pub use store_claim::StoreClaim;
pub(crate) use store_state::{
    Audit, BackupSurvey, LogId, OpenStore, ShipAnswer, ShipOrder, ShipOutcome, ShipProgress, Shipping,
    StoreState,
};
pub(crate) use strain::Strain;
pub(crate) use survivor_state::SurvivorTask;
pub(crate) use task_metrics::{FenceReason, TaskMetrics};
pub(crate) use ticks::Ticks;
pub(crate) use voter::LocalVoter;
pub(crate) use watchers::keep_running;
