//! Answers the API's questions about the store: what can be restored, and how. Writes nothing.
//!
//! These functions run on the threads of the API, apart from the tasks with real-time priority.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::timeout;
use trine_api::{ApiError, BackupCatalog, BackupList, RestorePreview, RestoreQuery};
use trine_config::StoreConfig;
use trine_platform::error_chain;
use trine_store::{Catalog, RestorePoint, RestoreTarget, Store, StoreError};

use super::catalog_view::CatalogView;
use crate::shared::{Core, StoreContent, StoreTask};

/// How long a plan may take. A plan for a time reads one or a few pieces of the log.
const PLAN_TIMEOUT: Duration = Duration::from_secs(10);
/// How many plans of a catalog are remembered.
const KEPT_PLANS: usize = 64;

/// The content of the store, if possible from a reading that began at or after `since_ms`.
pub(crate) async fn list_backups(node: &Core, since_ms: u64) -> Result<BackupCatalog, ApiError> {
    Ok(content(node, since_ms).await?.shown.clone())
}

/// What `trine restore --dry-run` says, without its estimate of the time.
pub(crate) async fn preview_restore(node: &Core, query: RestoreQuery) -> Result<RestorePreview, ApiError> {
    let interval_ms = u64::try_from(store_config(node)?.interval.as_millis()).unwrap_or(0);
    let (target, since_ms) = match query {
        RestoreQuery::Latest => (RestoreTarget::Latest, 0),
        RestoreQuery::Backup(name) => (RestoreTarget::Backup(name), 0),
        RestoreQuery::Position(text) => {
            let wrong = || ApiError::wrong_use("this is not a position: write it as `trine status` does");
            (RestoreTarget::Offset(node.engine.offset_unit().parse(&text).ok_or_else(wrong)?), 0)
        }
        RestoreQuery::Time(time_ms) if time_ms > node.clock.wall_ms() => {
            return Err(ApiError::wrong_use("this time is in the future: choose an earlier one"));
        }
        // An earlier reading lacks the log of this time.
        RestoreQuery::Time(time_ms) => (RestoreTarget::Time(time_ms), time_ms + 2 * interval_ms),
    };
    let content = content(node, since_ms).await?;
    let planned = timeout(PLAN_TIMEOUT, async {
        let mut known = content.previews.lock().await;
        if let Some((_, preview)) = known.iter().find(|(other, _)| *other == target) {
            return Ok(preview.clone());
        }
        let preview = preview(&content, &target).await.map_err(failed)?;
        known.push_front((target, preview.clone()));
        known.truncate(KEPT_PLANS);
        Ok(preview)
    });
    planned.await.unwrap_or_else(|_| {
        Err(ApiError::failed(format!("the store has not answered within {} s", PLAN_TIMEOUT.as_secs())))
    })
}

/// The settings of the store, or the refusal for a cluster without one.
pub(super) fn store_config(node: &Core) -> Result<StoreConfig, ApiError> {
    let missing =
        || ApiError::wrong_use("this cluster has no store: set store.url in trine.toml on every node");
    node.config().store.clone().ok_or_else(missing)
}

/// The store, or why it can't be used now.
pub(super) fn open_store(node: &Core) -> Result<Store, ApiError> {
    store_config(node)?;
    // An earlier reading says nothing about a store that is away now.
    if let Some(problem) = node.problems.get(StoreTask::Connection) {
        return Err(ApiError::failed(problem));
    }
    let store = node.store.open.borrow().as_ref().map(|open| open.store.clone());
    store.ok_or_else(|| ApiError::unknown("the store is not open yet"))
}

async fn content(node: &Core, since_ms: u64) -> Result<Arc<StoreContent>, ApiError> {
    let (config, store) = (&store_config(node)?, open_store(node)?);
    let (cluster, series) = (store.descriptor().cluster.clone(), store.descriptor().series.clone());
    let mut shown = BackupCatalog {
        read_ms: node.clock.wall_ms(),
        url: config.url.to_string(),
        key_file: config.key_file.display().to_string(),
        config_file: node.config().file.display().to_string(),
        list: BackupList { cluster, series, ..BackupList::default() },
    };
    let read = async move {
        let catalog = match Catalog::read_with_sizes(&store).await {
            Err(StoreError::NothingRestorable) => None,
            read => Some(read.map_err(failed)?),
        };
        // A directory that is not mounted looks like an empty store.
        store.check_present().await.map_err(failed)?;
        if let Some(catalog) = &catalog {
            shown.list = CatalogView(catalog).list();
        }
        Ok(StoreContent { catalog, shown, ..StoreContent::default() })
    };
    node.store.catalog.get(&node.clock, since_ms, read).await
}

/// A state that can't be restored is an answer. Only a store that fails is an error.
async fn preview(content: &StoreContent, target: &RestoreTarget) -> Result<RestorePreview, StoreError> {
    let none = RestorePreview { read_ms: content.shown.read_ms, ..RestorePreview::default() };
    let Some(catalog) = &content.catalog else {
        return Ok(RestorePreview { problem: Some(StoreError::NothingRestorable.to_string()), ..none });
    };
    let view = CatalogView(catalog);
    let error = match view.plan(target).await {
        Ok(plan) => return Ok(RestorePreview { plan: Some(view.summary(&plan)), ..none }),
        Err(error) => error,
    };
    let [before, after] = match error {
        StoreError::OutsideWindows => neighbours(catalog, target),
        StoreError::AmbiguousTime(first, last) => {
            [first, last].map(|offset| Some(catalog.point(offset, None)))
        }
        StoreError::UnmarkedTime { marked, marked_ms, end } => {
            [Some(catalog.point(marked, Some(marked_ms))), Some(catalog.point(end, None))]
        }
        StoreError::NothingRestorable | StoreError::NoSuchBackup(_) => [None, None],
        _ => return Err(error),
    }
    .map(|point| point.map(|point| view.point(point)));
    Ok(RestorePreview { problem: Some(error.to_string()), before, after, ..none })
}

/// The nearest ends of recovery windows before and after a target that can't be restored.
fn neighbours(catalog: &Catalog, target: &RestoreTarget) -> [Option<RestorePoint>; 2] {
    let begins_later = |from: &RestorePoint| match target {
        RestoreTarget::Latest => false,
        RestoreTarget::Time(time_ms) => from.time_ms >= Some(*time_ms),
        RestoreTarget::Offset(offset) => from.position.offset >= *offset,
        RestoreTarget::Backup(name) => {
            catalog.backups.iter().any(|backup| backup.is_called(name) && from.position >= backup.end)
        }
    };
    let windows = catalog.windows();
    let before = windows.iter().rfind(|window| !begins_later(&window.from)).map(|window| window.to);
    [before, windows.iter().map(|window| window.from).find(begins_later)]
}

fn failed(error: StoreError) -> ApiError {
    ApiError::failed(error_chain(&error))
}
