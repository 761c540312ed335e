//! `trine store gc`: one round of expiry, or its preview.

use std::time::Duration;

use serde_json::json;
use trine_platform::{BootClock, Clock};
use trine_store::{BackupFate, ExpiryPlan, Manifest, RetentionPeriod};

use super::open::{configured_store, open_url};
use crate::args::GcArgs;
use crate::failure::CliResult;
use crate::{local_time, print};

pub(super) async fn gc(args: &GcArgs) -> CliResult {
    let (cluster_id, config) = configured_store(args.config.as_deref(), args.dir.as_deref())?;
    let (url, cluster) =
        (args.url.as_ref().unwrap_or(&config.url), args.cluster.as_ref().unwrap_or(&cluster_id));
    let store = open_url(url, &config.key_file, Some(cluster)).await?;
    if !args.dry_run {
        store.probe().await?.check_clock(BootClock.wall_ms(), Duration::ZERO)?;
    }
    let plan = ExpiryPlan::new(&store, &config.retention, BootClock.wall_ms()).await?;
    let (objects, bytes, joined) = (plan.deleted_objects(), plan.deleted_bytes, plan.joined_pieces());
    let summary = json!({
        "dry_run": args.dry_run,
        "backups": plan.backups.iter().map(backup_json).collect::<Vec<_>>(),
        "hold": plan.hold.as_ref().map(|hold| &hold.name),
        "deleted_objects": objects,
        "freed_bytes": bytes,
        "joined_pieces": joined,
    });
    if !args.json {
        print_backups(&plan);
    }
    if !args.dry_run {
        plan.carry_out().await?;
    }
    let bytes = print::bytes(bytes);
    match (args.json, args.dry_run) {
        (true, _) => print::json(&summary),
        (false, true) => {
            print::line(format!("\nwould delete {objects} objects ({bytes}), and join {joined} pieces"))
        }
        (false, false) => {
            print::line(format!("\ndeleted {objects} objects ({bytes}), and joined {joined} pieces"))
        }
    }
    Ok(())
}

fn backup_json((backup, fate): &(Manifest, BackupFate)) -> serde_json::Value {
    json!({"id": backup.id, "name": backup.name, "fate": words(*fate).0})
}

fn print_backups(plan: &ExpiryPlan) {
    print::line(format!("{:<21} {:<19} FATE", "BACKUP", "ENDED"));
    for (backup, fate) in &plan.backups {
        let name = backup.name.clone().unwrap_or_else(|| backup.id.to_string());
        print::line(format!("{name:<21} {:<19} {}", local_time::from_ms(backup.finished_ms), words(*fate).1));
    }
    if let Some(hold) = &plan.hold {
        print::line(format!("! the hold {} keeps everything", hold.name));
    }
}

/// The word for programs, and the words for people.
fn words(fate: BackupFate) -> (&'static str, &'static str) {
    match fate {
        BackupFate::Recent => ("recent", "stays: within retention_days"),
        BackupFate::Named => ("named", "stays: has a name"),
        BackupFate::Held => ("held", "stays: has a hold"),
        BackupFate::Verified => ("verified", "stays: last verified"),
        BackupFate::Periodic(RetentionPeriod::Day) => ("daily", "stays: daily"),
        BackupFate::Periodic(RetentionPeriod::Week) => ("weekly", "stays: weekly"),
        BackupFate::Periodic(RetentionPeriod::Month) => ("monthly", "stays: monthly"),
        BackupFate::Expires => ("expires", "expires now"),
        BackupFate::Expired => ("expired", "has expired, is deleted later"),
        BackupFate::Deleted => ("deleted", "is deleted now"),
    }
}
