//! `trine restore`: makes the first copy of a new cluster from the store.

use std::fs;
use std::os::unix::fs::DirBuilderExt;
use std::path::Path;
use std::sync::Arc;

use indicatif::ProgressBar;
use serde_json::json;
use trine_agent::{Config, SECRETS_FILE, Secrets};
use trine_engine::{Engine, OffsetUnit};
use trine_platform::BootClock;
use trine_protocol::Position;
use trine_store::{Catalog, RestorePlan, RestoreTarget, Store, StoreError};

use super::hold::RestoreHold;
use super::list::{describe_point, describe_windows, point_json};
use super::open::open_url;
use super::volume;
use crate::args::RestoreArgs;
use crate::create::io_failure;
use crate::failure::{CliResult, Failure, error_chain};
use crate::progress::{bytes_bar, transactions_bar};
use crate::{daemon, local, local_time, print};

/// The folder in which the copy is made, in the node's folder. An interrupted restore leaves it behind, and
/// the next restore removes it.
const SCRATCH: &str = "data.restore";

/// `trine restore`.
pub(crate) async fn restore(args: &RestoreArgs) -> CliResult {
    let store = open_url(&args.from, &args.key_file, args.cluster.as_deref()).await?;
    let catalog = Catalog::read(&store).await?;
    catalog.damaged.iter().for_each(|error| print::note(format!("! {}", error_chain(error))));
    let unit = OffsetUnit::of_store(store.descriptor());
    let plan = plan(&catalog, &args.to, unit).await?;
    let summary = json!({
        "series": store.descriptor().series,
        "point": point_json(plan.point, unit),
        "backup": plan.backup.id,
        "backup_bytes": plan.backup.size,
        "log_bytes": log_bytes(&plan),
        "log_transactions": plan.log.transactions,
    });
    let text = describe_plan(&store, &args.to, &plan);
    if args.dry_run && !args.json {
        print::line(text);
        return Ok(());
    }
    print::note(text);
    match (&args.dir, &args.config) {
        _ if args.dry_run => {}
        (Some(dir), _) => {
            let engine = store.descriptor().engine.clone();
            let set = volume::local_settings(store.descriptor(), args)?;
            let fill = async |config: &Config| {
                match &args.password_file {
                    Some(file) => volume::set_password(config, file)?,
                    None => volume::note_password(store.descriptor()),
                }
                restore_into(config, &store, catalog, plan).await
            };
            return local::up_with_data(dir, engine, &set, args.json, fill).await;
        }
        (None, Some(path)) => {
            restore_into(&Config::load(path)?, &store, catalog, plan).await?;
            volume::note_password(store.descriptor());
            print::note("restored; start the agents now: the other nodes clone this copy");
        }
        (None, None) => {}
    }
    if args.json {
        print::json(&summary);
    }
    Ok(())
}

pub(super) async fn plan(
    catalog: &Catalog,
    target: &RestoreTarget,
    unit: OffsetUnit,
) -> CliResult<RestorePlan> {
    let other_key = catalog.damaged.iter().find(|error| matches!(error, StoreError::WrongKey { .. }));
    // The numbers of transactions jump at the beginning of an epoch. No state has a number within the jump.
    let planned = catalog.plan(target).await.and_then(|plan| {
        if unit.is_valid(plan.point.position) { Ok(plan) } else { Err(StoreError::OutsideWindows) }
    });
    planned.map_err(|error| match error {
        StoreError::OutsideWindows | StoreError::NothingRestorable if other_key.is_some() => {
            Failure::failed("the key file does not open all base backups")
                .hint("use the cluster's newest store.key")
        }
        StoreError::OutsideWindows => {
            let what = match target {
                RestoreTarget::Latest => "the newest log has no base backup".to_owned(),
                RestoreTarget::Time(time_ms) => {
                    format!("{} can't be restored", local_time::with_zone(*time_ms))
                }
                RestoreTarget::Offset(_) => "this position can't be restored".to_owned(),
                RestoreTarget::Backup(name) => {
                    format!("the store lacks the log that the backup {name} needs")
                }
            };
            Failure::not_safe(format!("{what}\n{}", describe_windows(&catalog.windows(), unit)))
                .hint("nothing was changed; choose one of these times or positions with --to")
        }
        StoreError::NoSuchBackup(_) => Failure::from(error).hint("`trine backup list` shows the backups"),
        StoreError::AmbiguousTime(first, last) => {
            let prefix = if unit == OffsetUnit::Bytes { "" } else { "position:" };
            let place = |offset| prefix.to_owned() + &unit.format(Position { offset, ..Position::default() });
            let hint =
                format!("use --to {} for the first time, or --to {} for the last", place(first), place(last));
            Failure::not_safe(error.to_string()).hint(hint)
        }
        other => other.into(),
    })
}

fn describe_plan(store: &Store, target: &RestoreTarget, plan: &RestorePlan) -> String {
    let mut lines = vec![format!("restore of {}", store.descriptor().cluster)];
    lines.extend(
        store.descriptor().preset.iter().map(|name| format!("  preset       {}", name.escape_debug())),
    );
    if let RestoreTarget::Time(time_ms) = target {
        lines.push(format!("  asked for    {}", local_time::with_zone(*time_ms)));
    }
    lines.push(format!(
        "  restores     {}",
        describe_point(plan.point, OffsetUnit::of_store(store.descriptor()))
    ));
    lines.push(format!("  base backup  {}, {}", plan.backup.id, print::bytes(plan.backup.size)));
    let log = plan.log.transactions.map(|count| format!("{count} transactions"));
    lines.push(format!("  log          {}", log.or(log_bytes(plan).map(print::bytes)).unwrap_or_default()));
    lines.join("\n")
}

/// The size of the log. `None`: the log counts transactions, whose size is unknown.
pub(super) fn log_bytes(plan: &RestorePlan) -> Option<u64> {
    plan.log.transactions.is_none().then(|| plan.log.to - plan.log.from)
}

/// The progress bar for the log, in the log's own unit.
pub(super) fn log_bar(plan: &RestorePlan) -> ProgressBar {
    plan.log.transactions.map_or_else(|| bytes_bar("log", log_bytes(plan)), transactions_bar)
}

/// Makes the restored data the first copy of the seed node of a new cluster.
async fn restore_into(config: &Config, store: &Store, catalog: Catalog, plan: RestorePlan) -> CliResult {
    if config.copy_dir().exists() {
        let message = format!("{} exists, and a restore overwrites nothing", config.copy_dir().display());
        return Err(Failure::not_safe(message).hint("use the first node of a new cluster"));
    }
    daemon::check_new_seed(config)?;
    let (found, wanted) = (&store.descriptor().engine, config.engine.kind.as_str());
    if found != wanted {
        return Err(Failure::wrong_use(format!("the backups are of {found}, but this node runs {wanted}")));
    }
    volume::check_database(store.descriptor(), config)?;
    check_space(&config.dir, plan.backup.size + log_bytes(&plan).unwrap_or(0))?;
    let secrets = Secrets::load(&config.dir.join(SECRETS_FILE))?;
    let engine = trine_agent::engine(config, &secrets, Arc::new(BootClock)).map_err(daemon::failure)?;
    let scratch = config.dir.join(SCRATCH);
    let hold = RestoreHold::take(store, &plan).await;
    let restored = tokio::select! {
        restored = make_copy(&*engine, store, catalog, plan, &scratch) => restored,
        _ = tokio::signal::ctrl_c() => Err(Failure::failed("interrupted").hint("run the command again")),
    };
    hold.release(store).await;
    if restored.is_err() {
        let _ = fs::remove_dir_all(&scratch);
    }
    restored
}

async fn make_copy(
    engine: &dyn Engine,
    store: &Store,
    mut catalog: Catalog,
    mut plan: RestorePlan,
    scratch: &Path,
) -> CliResult {
    let source = engine.enable_backups();
    let source =
        source.ok_or_else(|| Failure::wrong_use(format!("this version can't restore {}", engine.kind())))?;
    while let Err(error) = fetch_files(store, &plan, scratch).await? {
        // An older base backup leads to the same state, with more log.
        catalog.backups.retain(|backup| backup.id != plan.backup.id);
        let damage = format!("the base backup {}: {}", plan.backup.id, error_chain(&error));
        let older = catalog.plan(&RestoreTarget::Offset(plan.point.position.offset)).await.ok();
        plan = older
            .filter(|_| catalog.contains(plan.point.position))
            .ok_or_else(|| Failure::failed(&damage))?;
        print::note(format!("! {damage}\n  using the older base backup {}", plan.backup.id));
    }
    let bar = log_bar(&plan);
    let progress = |bytes| {
        bar.inc(bytes);
        if Some(bar.position()) >= bar.length() {
            bar.finish_and_clear();
            print::note("replaying the log");
        }
    };
    let failed = |error: trine_engine::EngineError| Failure::with_cause("can't restore", &error);
    source.recover(scratch, plan.log, &progress).await.map_err(failed)?;
    engine.adopt(scratch).await.map(drop).map_err(failed)
}

/// Writes the files of the base backup into a new folder. The inner error says that the backup is damaged.
pub(super) async fn fetch_files(
    store: &Store,
    plan: &RestorePlan,
    scratch: &Path,
) -> CliResult<Result<(), StoreError>> {
    if scratch.exists() {
        fs::remove_dir_all(scratch).map_err(|e| io_failure("remove", scratch, &e))?;
    }
    fs::DirBuilder::new().mode(0o700).create(scratch).map_err(|e| io_failure("create", scratch, &e))?;
    let bar = bytes_bar("base backup", Some(plan.backup.size));
    match store.read_backup(&plan.backup, Some(scratch), &|bytes| bar.inc(bytes)).await {
        Err(error) if !error.is_damage() => Err(error.into()),
        read => Ok(read),
    }
}

/// Refuses a restore that can't fit, before it takes hours. `needed` is in bytes.
pub(super) fn check_space(dir: &Path, needed: u64) -> CliResult {
    let free = rustix::fs::statvfs(dir).map_or(u64::MAX, |fs| fs.f_bavail.saturating_mul(fs.f_frsize));
    if free >= needed {
        return Ok(());
    }
    let (needed, free) = (print::bytes(needed), print::bytes(free));
    Err(Failure::failed(format!("the restore needs {needed}, but {} has {free} free", dir.display()))
        .hint("free some space, or use a folder on another disk"))
}
