//! `trine store gc`: one round of expiry, or its preview.

use serde_json::json;
use trine_platform::{BootClock, Clock};
use trine_store::{BackupFate, ExpiryPlan, Manifest, RetentionPeriod};

use super::open::{configured_store, open_url};
use crate::args::GcArgs;
use crate::failure::{CliResult, Failure};
use crate::place::Place;
use crate::{local_time, print};

const FULL_HINT: &str = "if the store is full, use --now, with a lower store.retention_days if necessary";

pub(super) async fn gc(args: &GcArgs) -> CliResult {
    let (cluster_id, config) = configured_store(args.config.as_deref(), args.dir.as_deref())?;
    let (url, cluster) =
        (args.url.as_ref().unwrap_or(&config.url), args.cluster.as_ref().unwrap_or(&cluster_id));
    let store = open_url(url, &config.key_file, Some(cluster)).await?;
    if !args.dry_run {
        store.check_clock(BootClock.wall_ms()).await?;
    }
    // The backups are those of the leading site, too.
    let own = Place::here(args.config.as_deref(), args.dir.as_deref())?.config()?.cluster_id;
    let leader = store.newest_site_claim(None).await?.filter(|newest| !newest.claim.is_of(&own));
    let policy = &leader.map_or(config.retention, |leader| leader.access.retention_with(config.retention));
    let now_ms = BootClock.wall_ms();
    let urgent = || ExpiryPlan::urgent(&store, policy, now_ms);
    let plan = if args.now { urgent().await? } else { ExpiryPlan::new(&store, policy, now_ms).await? };
    let (mut objects, mut bytes, joined) = (plan.deleted_objects(), plan.deleted_bytes, plan.joined_pieces());
    let (backups, hold) = (plan.backups.clone(), plan.hold.clone());
    if !args.json {
        print_backups(&plan);
    }
    if !args.dry_run {
        let done = plan.carry_out().await.map_err(|error| Failure::from(error).hint(FULL_HINT))?;
        if args.now && done.has_moved {
            let rest = urgent().await?;
            bytes += rest.deleted_bytes;
            objects += rest.carry_out().await?.deleted;
        }
    }
    let summary = json!({
        "dry_run": args.dry_run,
        "backups": backups.iter().map(backup_json).collect::<Vec<_>>(),
        "hold": hold.map(|hold| hold.name),
        "deleted_objects": objects,
        "freed_bytes": bytes,
        "joined_pieces": joined,
    });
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
