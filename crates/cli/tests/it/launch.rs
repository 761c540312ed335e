//! Runs the tests of `trine user-data` and of the scripts that it starts.

use std::process::Command;

#[test]
#[ignore = "needs Python and jq: make test runs it"]
fn the_user_data_and_its_scripts_pass_their_tests() {
    let tests = concat!(env!("CARGO_MANIFEST_DIR"), "/../../contrib/launch/tests/test_launch.py");
    let mut python = Command::new("python3");
    let output = python.args(["-B", tests]).env("TRINE_BIN", env!("CARGO_BIN_EXE_trine")).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}
