//! `trine backup list`, `verify` and `delete`.

use serde_json::json;
use trine_agent::CatalogView;
use trine_engine_core::OffsetUnit;
use trine_platform::{BootClock, Clock};
use trine_store::{Catalog, RecoveryWindow, RestorePoint, RestoreTarget};

use super::open::open;
use crate::args::{DeleteBackupArgs, StoreArgs};
use crate::failure::{CliResult, Failure, error_chain};
use crate::progress::bytes_bar;
use crate::{local_time, print};

/// `trine backup list`.
pub(super) async fn list(args: &StoreArgs) -> CliResult {
    let store = open(args).await?;
    let catalog = Catalog::read_with_sizes(&store).await?;
    if args.json {
        print::json(&CatalogView(&catalog).list());
        return Ok(());
    }
    let (descriptor, windows) = (store.descriptor(), catalog.windows());
    let unit = OffsetUnit::of_store(descriptor);
    print::line(format!("{}  {}  {}/", descriptor.cluster, descriptor.engine, descriptor.series));
    print::line(describe_windows(&windows, unit));
    if !windows.is_empty() && catalog.plan(&RestoreTarget::Latest).await.is_err() {
        print::line("     then a gap: the newest state can't be restored");
    }
    if let Some((backup, verification)) = catalog.last_verified() {
        let time = local_time::with_zone(verification.time_ms);
        print::line(format!("  last verified {time}, backup {}", backup.id));
    }
    print::line(format!("\n{:<21} {:<19} {:<11} {:>9} {:>9}", "BACKUP", "ENDED", "KIND", "SIZE", "STORED"));
    for backup in &catalog.backups {
        print::line(format!(
            "{:<21} {:<19} {:<11} {:>9} {:>9}{}",
            backup.name.clone().unwrap_or_else(|| backup.id.to_string()),
            local_time::from_ms(backup.finished_ms),
            CatalogView::kind(backup),
            print::bytes(backup.size),
            print::bytes(backup.stored_bytes),
            match backup {
                _ if catalog.is_broken(backup) => " broken",
                _ if catalog.is_restorable(backup) => "",
                _ => " no log",
            },
        ));
        backup.flaw().iter().for_each(|damage| print::line(format!("  ! {}", print::inline(damage))));
    }
    let (data, log) = (print::bytes(catalog.data_stored_bytes), print::bytes(catalog.log_stored_bytes));
    print::line(format!("\nthe store has {data} of base backups, and {log} of transaction log"));
    for hold in catalog.holds() {
        let kept = hold.backup.as_ref().map_or("everything".to_owned(), ToString::to_string);
        print::line(format!("the hold {} keeps {kept}", hold.name));
    }
    for end in catalog.dead_tails() {
        let (epoch, end) = (end.position.epoch, describe_point(end, unit));
        print::line(format!(
            "epoch {epoch} has a dead tail, which a failover has left behind\n  up to {end}"
        ));
    }
    for error in &catalog.damaged {
        print::line(print::wrap(&format!("! {}", error_chain(error)), 80, 2).join("\n"));
    }
    Ok(())
}

/// The times that can be restored, one range on each line. Names the gaps by the lines around them.
pub(super) fn describe_windows(windows: &[RecoveryWindow], unit: OffsetUnit) -> String {
    let describe = |window: &RecoveryWindow| {
        format!(
            "restorable from {}\n             to {}",
            describe_point(window.from, unit),
            describe_point(window.to, unit)
        )
    };
    match windows {
        [] => "nothing can be restored".to_owned(),
        _ => windows.iter().map(describe).collect::<Vec<_>>().join("\n     then a gap\n"),
    }
}

pub(super) fn describe_point(point: RestorePoint, unit: OffsetUnit) -> String {
    let position = unit.format(point.position);
    match point.time_ms {
        Some(time_ms) => format!("{}, position {position}", local_time::with_zone(time_ms)),
        None => format!("position {position}"),
    }
}

/// `trine backup verify`.
pub(super) async fn verify(args: &StoreArgs) -> CliResult {
    let catalog = Catalog::read(&open(args).await?).await?;
    let bar = bytes_bar("checking", Some(catalog.verify_bytes()));
    let mut report = catalog.verify_and_note(&|bytes| bar.inc(bytes)).await;
    drop(bar);
    if catalog.plan(&RestoreTarget::Latest).await.is_err() {
        report
            .problems
            .push("the newest transaction log has no base backup, so it can't be restored".to_owned());
    }
    if args.json {
        print::json(&report);
    } else {
        report.problems.iter().for_each(|problem| print::line(print::inline(&format!("! {problem}"))));
        let log = print::bytes(report.intact_log_bytes);
        print::line(format!("intact: {} base backups, {log} of transaction log", report.intact_backups));
    }
    if report.problems.is_empty() {
        return Ok(());
    }
    Err(Failure::failed("the store has problems").hint(
        "if the newest state is affected, the agents make a new base backup within 2 min; `trine backup \
         --full` makes one now",
    ))
}

/// `trine backup delete`.
pub(super) async fn delete(args: &DeleteBackupArgs) -> CliResult {
    let store = open(&args.store).await?;
    if !args.yes {
        let message = format!("a deleted backup of {} is lost for ever", store.descriptor().cluster);
        return Err(Failure::not_safe(message).hint("nothing was changed; confirm with --yes"));
    }
    let deleted = store.delete_backup(&args.name, BootClock.wall_ms()).await?;
    if args.store.json {
        print::json(&json!({"deleted": deleted.id}));
    } else {
        print::line(format!("deleted the backup {}", args.name));
    }
    Ok(())
}
