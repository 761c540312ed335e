//! Ships the log to the store, and makes base backups.
//!
//! The primary knows the log, so it coordinates: in each interval it sends an order to all nodes
//! (`coordinator.rs`). The order names one node as the shipper, a standby if possible (`takeover.rs`). This
//! node ships the log from its own files (`shipper.rs`), and makes the base backups (`schedule.rs`). All
//! nodes keep their log until the store has it, so any of them can go on. The shipper also checks that the
//! store loses nothing (`audit.rs`).
//!
//! Nothing here is in consensus, and nothing needs a fence: two shippers write the same bytes, and the store
//! never restores what a stale primary has written. No commit and no failover waits for these tasks.
//! Only a group of one waits for them (`admission.rs`).
//!
//! A node that needs a new copy reads the store, too (`fetch.rs`).

mod access;
mod admission;
mod audit;
mod backup;
mod catalog_view;
mod clone_progress;
mod connection;
mod coordinator;
mod fetch;
mod holds;
mod joining;
mod namesakes;
mod queries;
mod replay_gap;
mod report;
mod resume;
mod schedule;
mod shipment;
mod shipper;
mod stored_time;
mod suspects;
mod takeover;
mod verifier;
mod verify_folder;

use std::sync::Arc;
use std::time::Duration;

use tokio::time::sleep;
use trine_config::StoreConfig;
use trine_engine_core::BackupSource;
use trine_platform::RelayThreads;
use trine_protocol::ClusterState;

use crate::shared::{Core, with_each_value};

pub(crate) use access::publish_last_settings;
pub(crate) use admission::ship_rest;
pub(crate) use backup::move_log_on;
pub use catalog_view::CatalogView;
pub(crate) use clone_progress::{clone_finding, run_clone_monitor};
pub use connection::used_series;
pub(crate) use coordinator::{next_sample, ship_last_log};
pub(crate) use fetch::{BackupFolder, FetchError, plan_latest, store_threads};
pub(crate) use holds::{add_hold, delete_backup, remove_hold};
pub use namesakes::REPLACEMENT_INTERVAL;
pub(crate) use queries::{list_backups, preview_restore};
pub(crate) use replay_gap::{back_up_after_gap, report_replay_error, report_replay_gap};
pub(crate) use report::{claim_finding, claim_problem, expiry_finding, store_finding, waiting_answers};
pub(crate) use schedule::request_backup;
pub(crate) use shipper::accept_order;
pub(crate) use suspects::mark_backups;
pub use verifier::VERIFIER_VERSION;
pub use verify_folder::VerifyFolder;

/// The pause before the tasks start again after a defect.
const RESTART_PAUSE: Duration = Duration::from_secs(5);

/// What each task for the store needs.
struct Context {
    node: Arc<Core>,
    /// The store's address and its key file change only with a restart.
    started_with: StoreConfig,
    source: Arc<dyn BackupSource>,
}

impl Context {
    /// The settings in force.
    fn config(&self) -> StoreConfig {
        self.node.config().store.as_ref().unwrap_or(&self.started_with).clone()
    }
}

/// Runs the tasks for the store on `threads`, apart from the tasks with real-time priority. Never returns.
pub(crate) async fn run_store(node: Arc<Core>, threads: RelayThreads) {
    let Some((config, source)) = node.config().store.clone().zip(node.store.source.clone()) else {
        return std::future::pending().await;
    };
    let (dir, blocking) = (node.config().data_home(), node.host.blocking());
    let _ =
        threads.run(async move { blocking.run(move || BackupFolder::remove_abandoned(&dir)).await }).await;
    let _ = node.store.threads.set(threads.clone());
    let context = Arc::new(Context { node, started_with: config, source });
    loop {
        let cx = context.clone();
        let tasks = async move {
            tokio::join!(
                connection::keep_open(&cx),
                coordinator::coordinate(&cx),
                shipper::ship(&cx),
                shipper::keep_log(&cx),
                schedule::make_backups(&cx),
                audit::watch(&cx),
                joining::join_pieces(&cx),
                namesakes::watch(&cx),
                namesakes::watch_claims(&cx),
                with_each_value(
                    cx.node.configs.subscribe(),
                    |config| config.store.as_ref()?.verify_every,
                    |_| verifier::verify_backups(&cx)
                ),
                admission::admit_clients(&cx),
            );
        };
        if let Err(error) = threads.run(Box::pin(tasks)).await {
            tracing::error!(%error, "internal error: the tasks for the store start again");
        }
        sleep(RESTART_PAUSE).await;
    }
}

/// The name of the cluster's folder in the store. A reformed consensus group may use the number of an epoch
/// again, so it begins a series of its own. Sites share one.
pub(crate) fn series_name(state: &ClusterState) -> String {
    if let Some(series) = state.site().and_then(|site| site.series) {
        return series;
    }
    match state.generation {
        0 => state.cluster_id.clone(),
        generation => format!("{}.{generation}-{}", state.cluster_id, state.group),
    }
}
