//! The file with the keys of a store, and a power cut.

use std::fs;
use std::process::Command;

use anyhow::{Result, ensure};
use trine_tests::DiskKind;
use trine_tests::cluster::{test_root, trine_binary};
use trine_tests::disks::MountedDisk;
use trine_tests::machine_lock::lock_machine;
use trine_tests::namespace::run;

/// With the old file back, nobody could read what was stored under the new key.
#[test]
fn a_new_key_survives_a_power_cut() -> Result<()> {
    let _lock = lock_machine()?;
    let folder =
        tempfile::Builder::new().prefix(&format!("{}-", std::process::id())).tempdir_in(test_root())?;
    let disk = MountedDisk::mount(DiskKind::Ext4, folder.path())?;
    let file = disk.at().join("store.key");
    for command in ["create-key", "rotate-key"] {
        run(Command::new(trine_binary()?).args(["store", command, "store.key"]).current_dir(disk.at()))?;
        let keys = fs::read(&file)?;
        disk.cut_power(|| Ok(()))?;
        ensure!(fs::read(&file)? == keys, "the power cut has undone {command}");
    }
    Ok(())
}
