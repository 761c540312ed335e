//! `trine restore`: makes the first copy of a new cluster from the store, or sets a cluster back.

mod clone;
mod estimate;
mod event;
mod in_place;
mod job;
mod machines;
mod nodes;

use std::path::{Path, PathBuf};
use std::sync::Arc;

use indicatif::ProgressBar;
use serde_json::Value;
use trine_agent::{CatalogView, NodeLock, install_copy};
use trine_config::{Config, SECRETS_FILE, Secrets};
use trine_engine::OffsetUnit;
use trine_platform::BootClock;
use trine_protocol::Position;
use trine_store::{Catalog, RestorePlan, RestoreTarget, Store, StoreError};

pub(crate) use self::clone::clone;
use self::job::RestoreJob;
use super::list::describe_windows;
use super::open::open_url;
use super::volume;
use crate::args::RestoreArgs;
use crate::create::create_folder;
use crate::failure::{CliResult, Failure};
use crate::progress::{bytes_bar, transactions_bar};
use crate::restore_folder::{RESTORE_FOLDER, RestoreFolder};
use crate::{daemon, local, local_time, print};

/// `trine restore`.
pub(crate) async fn restore(args: &RestoreArgs) -> CliResult {
    if args.in_place {
        return in_place::restore_in_place(args).await;
    }
    let (Some(url), Some(key_file)) = (&args.from, &args.key_file) else {
        return Err(Failure::wrong_use("name the store with --from URL --key-file FILE"));
    };
    if let Some(old) = args.delta.as_ref().filter(|old| !old.is_dir()) {
        return Err(Failure::wrong_use(format!("--delta {}: this is not a folder", old.display())));
    }
    let store = open_url(url, key_file, args.cluster.as_deref()).await?;
    let target = args.to.as_ref().map(|to| event::resolve(to, args.events_in.as_slice())).transpose()?;
    let job = RestoreJob::new(store.clone(), target.unwrap_or(RestoreTarget::Latest)).await?;
    if args.dry_run {
        job.preview(args.json).await;
        return Ok(());
    }
    print::note(job.describe());
    let (summary, old) = (job.summary(Value::Null), args.delta.as_slice());
    if let Some(dir) = &args.dir {
        let set = volume::new_settings(store.descriptor(), &args.set, args.password_file.as_deref())?;
        let fill = async |config: &Config| {
            match &args.password_file {
                Some(file) => volume::set_password(config, file)?,
                None => volume::note_password(store.descriptor()),
            }
            // The folders of the nodes are removed after a failure.
            restore_into(config, job, &config.dir.with_file_name(RESTORE_FOLDER), old).await
        };
        return local::up_with_data(
            dir,
            (store.descriptor().engine.clone(), local::NODES),
            &set,
            args.json,
            fill,
        )
        .await;
    }
    if let Some(out) = &args.out {
        machines::restore_for_machines(args, out, job).await?;
    } else if let Some(path) = &args.config {
        let config = Config::load(path)?;
        restore_into(&config, job, &config.restore_dir(), old).await?;
        volume::note_password(store.descriptor());
        print::note("restored; start the agents now: the other nodes clone this copy");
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
    let prefix = if unit == OffsetUnit::Bytes { "" } else { "position:" };
    let place = |offset| prefix.to_owned() + &unit.format(Position { offset, ..Position::default() });
    CatalogView(catalog).plan(target).await.map_err(|error| match error {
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
            let hint =
                format!("use --to {} for the first time, or --to {} for the last", place(first), place(last));
            Failure::not_safe(error.to_string()).hint(hint)
        }
        StoreError::UnmarkedTime { marked, marked_ms, end } => Failure::not_safe(error.to_string())
            .hint(format!("--to {} has all of its commits: the state in the outage after it", place(end)))
            .add_hint(format!("--to {} is the state of {}", place(marked), local_time::with_zone(marked_ms))),
        other => other.into(),
    })
}

/// The size of the log. `None`: the log counts transactions, whose size is unknown.
pub(super) fn log_bytes(plan: &RestorePlan) -> Option<u64> {
    plan.log.transactions.is_none().then(|| plan.log.to - plan.log.from)
}

/// The progress bar for the log, in the log's own unit.
pub(super) fn log_bar(plan: &RestorePlan) -> ProgressBar {
    plan.log.transactions.map_or_else(|| bytes_bar("log", log_bytes(plan)), transactions_bar)
}

/// Makes the restored data the first copy of the seed node of a new cluster. The restore works in `folder`.
async fn restore_into(config: &Config, job: RestoreJob, folder: &Path, old: &[PathBuf]) -> CliResult {
    if config.copy_dir().exists() {
        let message = format!("{} exists, and a restore overwrites nothing", config.copy_dir().display());
        return Err(Failure::not_safe(message).hint("use the first node of a new cluster, or add --in-place"));
    }
    daemon::check_new_seed(config)?;
    job.check_engine(config)?;
    let _lock = NodeLock::for_restore(config)?;
    // The node's own engine lets the database's user pass through the node's folder.
    let secrets = Secrets::load(&config.dir.join(SECRETS_FILE))?;
    trine_engine::engine(config, &secrets, Arc::new(BootClock)).map_err(daemon::failure)?;
    let folder = RestoreFolder::open(folder)?;
    job.make_room(&folder, 1)?;
    job.make_copy(config, &folder, old).await?;
    install_copy(config, &folder.path)?;
    folder.remove();
    Ok(())
}

/// Gives `folder` the files of the base backup. Fetches only what neither it nor the folders `old` have. The
/// inner error says that the backup is damaged.
pub(super) async fn fetch_files(
    store: &Store,
    plan: &RestorePlan,
    folder: &Path,
    old: &[PathBuf],
) -> CliResult<Result<(), StoreError>> {
    if let Some(damage) = &plan.backup.damage {
        print::note(format!("! the base backup {} has damaged pages: {damage}", plan.backup.id));
    }
    create_folder(folder, 0o700)?;
    let bar = bytes_bar("base backup", Some(plan.backup.size));
    let fetched = store.restore_files(&plan.backup, folder, old, &|bytes| bar.inc(bytes)).await;
    drop(bar);
    match fetched {
        Err(error) if !error.is_damage() => Err(error.into()),
        Ok(reused @ 1..) => {
            let (reused, all) = (print::bytes(reused), print::bytes(plan.backup.size));
            print::note(format!("{reused} of {all} of the base backup were on this machine"));
            Ok(Ok(()))
        }
        fetched => Ok(fetched.map(drop)),
    }
}

/// The free space of a folder's disk, in bytes.
fn free_space(dir: &Path) -> u64 {
    rustix::fs::statvfs(dir).map_or(u64::MAX, |fs| fs.f_bavail.saturating_mul(fs.f_frsize))
}

/// Refuses a restore that can't fit, before it takes hours. `needed` is in bytes.
pub(super) fn check_space(dir: &Path, needed: u64) -> CliResult {
    let free = free_space(dir);
    if free >= needed {
        return Ok(());
    }
    let (needed, free) = (print::bytes(needed), print::bytes(free));
    Err(Failure::failed(format!("the restore needs {needed}, but {} has {free} free", dir.display()))
        .hint("free some space, or use a folder on another disk"))
}
