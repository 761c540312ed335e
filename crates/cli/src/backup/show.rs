//! `trine backup show`.

use serde_json::json;
use trine_agent::CatalogView;
use trine_store::{Catalog, RestorePoint, RestoreTarget, StoreError};

use super::list::describe_point;
use super::open::open;
use crate::args::ShowBackupArgs;
use crate::failure::{CliResult, Failure};
use crate::{local_time, print};

pub(super) async fn show(args: &ShowBackupArgs) -> CliResult {
    let store = open(&args.store).await?;
    let catalog = Catalog::read_with_sizes(&store).await?;
    let backup = catalog.backups.iter().rfind(|backup| backup.is_called(&args.name)).ok_or_else(|| {
        Failure::from(StoreError::NoSuchBackup(args.name.clone()))
            .hint("`trine backup list` shows the backups")
    })?;
    let holds: Vec<_> = catalog.holds().filter(|hold| hold.keeps(&backup.id)).collect();
    let view = CatalogView(&catalog);
    if args.store.json {
        let mut value = json!(view.backup(backup));
        if let Some(fields) = value.as_object_mut() {
            fields.insert("chain".to_owned(), json!(backup.chain));
            fields.insert(
                "holds".to_owned(),
                holds.into_iter().map(|hold| json!(CatalogView::hold(hold))).collect(),
            );
        }
        print::json(&value);
        return Ok(());
    }
    let row = |label: &str, value: &str| print::line(format!("{label:<9} {value}"));
    row("backup", &backup.id.to_string());
    backup.name.iter().for_each(|name| row("name", name));
    row("kind", CatalogView::kind(backup));
    if !backup.is_full() {
        row("chain", &backup.chain.to_string());
    }
    row("node", &backup.node);
    row("began", &local_time::with_zone(backup.started_ms));
    row(
        "ended",
        &describe_point(
            &view.point(RestorePoint { position: backup.end, time_ms: Some(backup.finished_ms) }),
        ),
    );
    row("size", &format!("{}, {} stored", print::bytes(backup.size), print::bytes(backup.stored_bytes)));
    backup.flaw().iter().for_each(|damage| row("damage", damage));
    let verified = catalog.verification(backup);
    let verified = verified.map(|v| format!("{}, by {}", local_time::with_zone(v.time_ms), v.version));
    row("verified", verified.as_deref().unwrap_or("never"));
    holds.iter().for_each(|hold| row("hold", &hold.name));
    match catalog.plan(&RestoreTarget::Backup(args.name.clone())).await {
        Ok(_) => row("restore", &format!("trine restore --to name:{} …", args.name)),
        Err(_) if catalog.is_broken(backup) => row("restore", "not possible: `trine backup list` says why"),
        Err(StoreError::OutsideWindows) => {
            row("restore", "not possible: the store lacks the backup's transaction log")
        }
        Err(error) => return Err(error.into()),
    }
    Ok(())
}
