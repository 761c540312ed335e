//! The packages, as an operator uses them. The steps are shell commands, so they are in `tests/package/`.

use std::path::Path;
use std::process::Command;

use trine_tests::cluster::{test_root, trine_binary};
use trine_tests::machine_lock::lock_machine;

fn run(script: &str) {
    let _lock = lock_machine().unwrap();
    let mut bash = Command::new("bash");
    bash.arg(Path::new(env!("CARGO_MANIFEST_DIR")).join("package").join(script));
    bash.env("TRINE_BIN", trine_binary().unwrap()).env("TRINE_TEST_DIR", test_root());
    assert!(bash.status().unwrap().success(), "{script} has failed");
}

#[test]
fn three_machines_follow_the_manual_and_keep_their_data_through_upgrade_and_removal() {
    run("three-machines.sh");
}

#[test]
fn the_rpm_and_the_tarball_have_the_files_of_the_deb_and_the_image_runs_a_cluster() {
    run("formats.sh");
}
