//! `trine backup list`, `verify` and `delete`.

use serde_json::json;
use trine_agent::CatalogView;
use trine_api::{RecoveryWindowView, RestorePointView};
use trine_platform::{BootClock, Clock};
use trine_store::{Catalog, RestoreTarget};

use super::open::{Reach, open, present_list, reach};
use crate::args::{DeleteBackupArgs, StoreArgs, StoreOrApiArgs};
use crate::failure::{CliResult, Failure};
use crate::progress::bytes_bar;
use crate::{local_time, print};

/// `trine backup list`.
pub(super) async fn list(args: &StoreOrApiArgs) -> CliResult {
    let list = match reach(args).await? {
        Reach::Direct(store) => CatalogView(&Catalog::read_with_sizes(&store).await?).list(),
        Reach::Api(client) => present_list(&client).await?,
    };
    if args.direct.json {
        print::json(&list);
        return Ok(());
    }
    print::line(format!("{}  {}  {}/", list.cluster, list.engine, list.series));
    print::line(describe_windows(&list.restorable));
    if list.ends_with_gap {
        print::line("     then a gap: the newest state can't be restored");
    }
    let verified = list.backups.iter().find(|backup| list.last_verified.as_ref() == Some(&backup.id));
    if let Some((backup, verification)) =
        verified.and_then(|backup| Some((backup, backup.verified.as_ref()?)))
    {
        let time = local_time::with_zone(verification.time_ms);
        print::line(format!("  last verified {time}, backup {}", backup.id));
    }
    print::line(format!("\n{:<21} {:<19} {:<11} {:>9} {:>9}", "BACKUP", "ENDED", "KIND", "SIZE", "STORED"));
    for backup in &list.backups {
        print::line(format!(
            "{:<21} {:<19} {:<11} {:>9} {:>9}{}",
            backup.name.as_ref().unwrap_or(&backup.id),
            local_time::from_ms(backup.finished_ms),
            backup.kind,
            print::bytes(backup.size_bytes),
            print::bytes(backup.stored_bytes),
            match backup {
                _ if backup.is_broken => " broken",
                _ if backup.has_log => "",
                _ => " no log",
            },
        ));
        backup.damage.iter().for_each(|damage| print::line(format!("  ! {}", print::inline(damage))));
    }
    let (data, log) = (print::bytes(list.data_stored_bytes), print::bytes(list.log_stored_bytes));
    print::line(format!("\nthe store has {data} of base backups, and {log} of transaction log"));
    for hold in &list.holds {
        print::line(format!(
            "the hold {} keeps {}",
            hold.name,
            hold.backup.as_deref().unwrap_or("everything")
        ));
    }
    for end in &list.dead_tails {
        let (epoch, end) = (end.epoch, describe_point(end));
        print::line(format!(
            "epoch {epoch} has a dead tail, which a failover has left behind\n  up to {end}"
        ));
    }
    for error in &list.damaged {
        print::line(print::wrap(&format!("! {error}"), 80, 2).join("\n"));
    }
    Ok(())
}

/// The times that can be restored, one range on each line. Names the gaps by the lines around them.
pub(super) fn describe_windows(windows: &[RecoveryWindowView]) -> String {
    let describe = |window: &RecoveryWindowView| {
        format!(
            "restorable from {}\n             to {}",
            describe_point(&window.from),
            describe_point(&window.to)
        )
    };
    match windows {
        [] => "nothing can be restored".to_owned(),
        _ => windows.iter().map(describe).collect::<Vec<_>>().join("\n     then a gap\n"),
    }
}

pub(super) fn describe_point(RestorePointView { time_ms, position, .. }: &RestorePointView) -> String {
    match time_ms {
        Some(time_ms) => format!("{}, position {position}", local_time::with_zone(*time_ms)),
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
    let store = reach(&args.store).await?;
    if !args.yes {
        let message = format!("once deleted, the backup {} is lost for ever", args.name);
        return Err(Failure::not_safe(message).hint("nothing was changed; confirm with --yes"));
    }
    let deleted = match store {
        Reach::Direct(store) => store.delete_backup(&args.name, BootClock.wall_ms()).await?.id.to_string(),
        Reach::Api(client) => client.delete_backup(args.name.clone()).await?.name,
    };
    if args.store.direct.json {
        print::json(&json!({"deleted": deleted}));
    } else {
        print::line(format!("deleted the backup {}", args.name));
    }
    Ok(())
}
