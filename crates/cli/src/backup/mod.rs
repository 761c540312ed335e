//! `trine backup`, `trine restore` and `trine store`.
//!
//! Only a new backup needs the cluster. All other commands read the store themselves, so that they work when
//! all nodes are lost.

mod create;
mod keys;
mod list;
mod open;
mod restore;
mod verify_deep;

use crate::args::{BackupArgs, BackupCommand};
use crate::failure::CliResult;

pub(crate) use keys::{create_key, rotate_key};
pub(crate) use restore::restore;

/// `trine backup` and its subcommands.
pub(crate) async fn backup(args: &BackupArgs) -> CliResult {
    match &args.command {
        None => create::create(args).await,
        Some(BackupCommand::List(args)) => list::list(args).await,
        Some(BackupCommand::Verify(args)) if args.deep => verify_deep::verify_deep(args).await,
        Some(BackupCommand::Verify(args)) => list::verify(&args.store).await,
        Some(BackupCommand::Delete(args)) => list::delete(args).await,
    }
}
