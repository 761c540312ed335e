//! Adds and removes holds, and deletes named backups, for people who have only the API.

use trine_api::{ApiError, HoldRequest, HoldView};
use trine_platform::error_chain;
use trine_store::{Catalog, HoldScope, NewHold, RestoreTarget, StoreError};

use super::CatalogView;
use super::queries::open_store;
use crate::shared::Core;

pub(crate) async fn add_hold(node: &Core, request: HoldRequest) -> Result<HoldView, ApiError> {
    let (HoldRequest { name, backup, time_ms, expires_ms }, created_ms) = (request, node.clock.wall_ms());
    let target = match (backup, time_ms) {
        (Some(_), Some(_)) => return Err(ApiError::wrong_use("name only one of backup and time_ms")),
        (backup, time_ms) => backup.map(RestoreTarget::Backup).or(time_ms.map(RestoreTarget::Time)),
    };
    if expires_ms.is_some_and(|end| end <= created_ms) {
        return Err(ApiError::wrong_use("this hold would have ended already: choose a time in the future"));
    }
    let store = open_store(node)?;
    let scope = match target {
        None => HoldScope::Everything,
        Some(target) => {
            let catalog = Catalog::read(&store).await.map_err(refusal)?;
            HoldScope::of(&catalog.plan(&target).await.map_err(refusal)?)
        }
    };
    let hold = store.add_hold(NewHold { name, created_ms, expires_ms, scope }).await.map_err(refusal)?;
    Ok(CatalogView::hold(&hold))
}

pub(crate) async fn remove_hold(node: &Core, name: &str) -> Result<(), ApiError> {
    open_store(node)?.remove_hold(name).await.map_err(refusal)
}

pub(crate) async fn delete_backup(node: &Core, name: &str) -> Result<(), ApiError> {
    open_store(node)?.delete_backup(name, node.clock.wall_ms()).await.map(drop).map_err(refusal)
}

fn refusal(error: StoreError) -> ApiError {
    use StoreError::{Held, HoldExists, InvalidHoldName, NoSuchBackup, NoSuchHold, NotNamed};
    let message = error_chain(&error);
    match error {
        NoSuchBackup(_) | NotNamed(_) | NoSuchHold(_) | HoldExists(_) | InvalidHoldName(_) => {
            ApiError::wrong_use(message)
        }
        Held { .. } => ApiError::not_safe(message),
        _ => ApiError::failed(message),
    }
}
