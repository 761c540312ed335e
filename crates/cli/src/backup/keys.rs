//! `trine store`: the file with the keys of a store.

use std::fs;
use std::os::unix::fs::{MetadataExt, lchown};
use std::path::Path;

use trine_config::load_store_keys;
use trine_store::Keyring;

use crate::args::KeyFileArgs;
use crate::create::{create_file, io_failure, rename_durably};
use crate::failure::CliResult;
use crate::print;

/// `trine store create-key`.
pub(crate) fn create_key(args: &KeyFileArgs) -> CliResult {
    create_file(&args.file, &Keyring::generate()?.to_file(), 0o600)?;
    print::line(format!(
        "Created {}. Without this file, no backup can be restored.\nNext: keep a copy outside the cluster, \
         and copy the file to store.key in each\nnode's directory, with mode 0600.",
        args.file.display()
    ));
    Ok(())
}

/// `trine store rotate-key`.
pub(crate) fn rotate_key(args: &KeyFileArgs) -> CliResult {
    let mut keys = load_store_keys(&args.file)?;
    keys.rotate()?;
    replace_key_file(&args.file, &keys)?;
    print::line(format!(
        "Added the key {} to {}.\nNext: replace your copy outside the cluster first, then the file on \
         each node.",
        keys.current_id(),
        args.file.display()
    ));
    Ok(())
}

/// The file has the old or the new keys at any moment. It keeps its owner, who may be the agent's user.
pub(super) fn replace_key_file(file: &Path, keys: &Keyring) -> CliResult {
    let fresh = file.with_extension(format!("new-{}", keys.current_id()));
    create_file(&fresh, &keys.to_file(), 0o600)?;
    let replace = || {
        let old = fs::metadata(file)?;
        if fs::metadata(&fresh)?.uid() != old.uid() {
            lchown(&fresh, Some(old.uid()), Some(old.gid()))?;
        }
        rename_durably(&fresh, file)
    };
    replace().inspect_err(|_| drop(fs::remove_file(&fresh))).map_err(|e| io_failure("write", file, &e))
}
