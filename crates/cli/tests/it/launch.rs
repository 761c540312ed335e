//! Runs the tests of `trine user-data` and of the scripts that it starts.

use std::process::Command;

fn python_tests() -> Command {
    let tests = concat!(env!("CARGO_MANIFEST_DIR"), "/../../contrib/launch/tests/test_launch.py");
    let mut python = Command::new("python3");
    python.args(["-B", tests]).env("TRINE_BIN", env!("CARGO_BIN_EXE_trine"));
    python
}

#[test]
#[ignore = "needs Python and jq: make test runs it"]
fn the_user_data_and_its_scripts_pass_their_tests() {
    let output = python_tests().output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}

mod slow {
    #[test]
    #[ignore = "make test-all runs it"]
    fn cloud_init_accepts_the_user_data() {
        let mut python = super::python_tests();
        python.arg("Launch.test_cloud_init_accepts_each_role").env("WITH_CLOUD_INIT", "1");
        let said = String::from_utf8(python.output().unwrap().stderr).unwrap();
        assert!(said.ends_with("\nOK\n"), "{said}");
    }
}
