//! `trine backup`, `trine restore`, `trine clone` and `trine store`.
//!
//! Only a new backup needs the cluster. All other commands can read the store themselves, so that they work
//! when all nodes are lost.

mod check;
mod copy;
mod create;
mod gc;
mod hold;
mod init;
mod keys;
mod list;
mod open;
mod restore;
mod show;
mod verify_deep;
mod volume;

use crate::args::{BackupArgs, BackupCommand, HoldCommand, StoreCommand};
use crate::failure::CliResult;

pub(crate) use open::{only_series, open_all};
pub(crate) use restore::inherit::with_original;
pub(crate) use restore::{clone, restore};
pub(crate) use volume::with_preset;

/// `trine backup` and its subcommands.
pub(crate) async fn backup(args: &BackupArgs) -> CliResult {
    match &args.command {
        None => create::create(&args.create).await,
        Some(BackupCommand::Create(args)) => create::create(args).await,
        Some(BackupCommand::List(args)) => list::list(args).await,
        Some(BackupCommand::Show(args)) => show::show(args).await,
        Some(BackupCommand::Verify(args)) if args.deep => verify_deep::verify_deep(args).await,
        Some(BackupCommand::Verify(args)) => list::verify(&args.store).await,
        Some(BackupCommand::Delete(args)) => list::delete(args).await,
    }
}

/// The subcommands of `trine store`.
pub(crate) async fn store(command: &StoreCommand) -> CliResult {
    match command {
        StoreCommand::Init(args) => init::init(args).await,
        StoreCommand::Check(args) => check::check(args).await,
        StoreCommand::Copy(args) => copy::copy(args).await,
        StoreCommand::Gc(args) => gc::gc(args).await,
        StoreCommand::Hold(HoldCommand::Add(args)) => hold::add(args).await,
        StoreCommand::Hold(HoldCommand::List(args)) => hold::list(args).await,
        StoreCommand::Hold(HoldCommand::Remove(args)) => hold::remove(args).await,
        StoreCommand::CreateKey(args) => keys::create_key(args),
        StoreCommand::RotateKey(args) => keys::rotate_key(args),
    }
}
