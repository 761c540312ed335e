//! Gives the errors of a restore their exit codes and hints.

use trine_engine_core::OffsetUnit;
use trine_protocol::Position;
use trine_restore::RestoreError;
use trine_store::{BackupFetchError, Catalog, RestoreTarget, StoreError};

use crate::backup::list::describe_windows;
use crate::create::io_failure;
use crate::failure::{Failure, error_chain};
use crate::{daemon, local_time, print};

impl From<RestoreError> for Failure {
    fn from(error: RestoreError) -> Self {
        let message = error_chain(&error);
        match error {
            RestoreError::Store(error) => error.into(),
            RestoreError::Fetch(error) => error.into(),
            RestoreError::Config(error) => error.into(),
            RestoreError::Switch(error) => error.into(),
            RestoreError::Engine(error) => daemon::failure(error),
            RestoreError::File(action, path, error) => io_failure(action, &path, &error),
            RestoreError::NoPlan(catalog, target, error) => explain_no_plan(&catalog, &target, *error),
            RestoreError::Unfinished(folder, target, cause) => {
                // A relative time means another time in each run.
                let same = match target {
                    RestoreTarget::Time(time_ms) => format!(" with --to {}", local_time::with_zone(time_ms)),
                    _ => String::new(),
                };
                let path = folder.display();
                Self::from(*cause).add_hint(format!(
                    "to go on with what is fetched, run the command again{same}; to give up, remove {path}"
                ))
            }
            RestoreError::Clone(_) | RestoreError::Replay(..) | RestoreError::Interrupted => {
                Self::failed(message)
            }
            RestoreError::Unsupported(..) => Self::wrong_use(message),
            RestoreError::CloneHold(error) => Self::failed(message).hint(match error {
                StoreError::NoSuchBackup(_) => "the backup has expired: use `trine restore`, or another --to",
                _ => "without the right to write, add --without-hold",
            }),
            RestoreError::FileLimit(..) => {
                Self::failed(message).hint("raise the limit (ulimit -Hn), or use `trine restore`")
            }
            RestoreError::OtherUser(..) => Self::wrong_use(message)
                .hint("run the command as this user: the agent must own the new files"),
            RestoreError::MountedClone(_) => Self::not_safe(message)
                .hint("wait until `trine clone status` shows all data, and restart the clone"),
            RestoreError::StillRuns(..) => {
                Self::not_safe(message).hint("nothing was changed; stop its agent first")
            }
            RestoreError::JoinedAnother(_) => Self::not_safe(message)
                .hint("look at `trine status` on the other nodes before you run the command again"),
            RestoreError::MoreLog => Self::not_safe(message).hint(
                "stop the agents on all nodes, and run the command again: it goes on with what is fetched",
            ),
        }
    }
}

impl From<BackupFetchError> for Failure {
    fn from(error: BackupFetchError) -> Self {
        match error {
            BackupFetchError::Store(error) => error.into(),
            BackupFetchError::Damaged(..) => Self::failed(error_chain(&error)),
            BackupFetchError::NoSpace { dir, free, needed } => {
                let (needed, free) = (print::bytes(needed), print::bytes(free));
                Self::failed(format!("the restore needs {needed}, but {} has {free} free", dir.display()))
                    .hint("free some space, or use a directory on another disk")
            }
        }
    }
}

fn explain_no_plan(catalog: &Catalog, target: &RestoreTarget, error: StoreError) -> Failure {
    let unit = OffsetUnit::of_store(catalog.descriptor());
    let other_key = catalog.damaged.iter().find(|error| matches!(error, StoreError::WrongKey { .. }));
    let prefix = if unit == OffsetUnit::Bytes { "" } else { "position:" };
    let place = |offset| prefix.to_owned() + &unit.format(Position { offset, ..Position::default() });
    match error {
        StoreError::OutsideWindows | StoreError::NothingRestorable if other_key.is_some() => {
            Failure::failed("the key file does not open all base backups")
                .hint("use the cluster's newest store.key")
        }
        StoreError::OutsideWindows => {
            let what = match target {
                RestoreTarget::Latest => "the newest transaction log has no base backup".to_owned(),
                RestoreTarget::Time(time_ms) => {
                    format!("{} can't be restored", local_time::with_zone(*time_ms))
                }
                RestoreTarget::Offset(_) => "this position can't be restored".to_owned(),
                RestoreTarget::Backup(name) => {
                    format!("the store lacks the transaction log that the backup {name} needs")
                }
            };
            Failure::not_safe(format!(
                "{what}\n{}",
                describe_windows(&trine_agent::CatalogView(catalog).list().restorable)
            ))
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
    }
}
