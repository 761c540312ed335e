//! Tests for the help, the completions and the manual pages.

use std::fs;
use std::process::Command;

fn trine(args: &[&str]) -> String {
    let output = Command::new(env!("CARGO_BIN_EXE_trine")).args(args).env("COLUMNS", "80").output().unwrap();
    assert!(output.status.success(), "{args:?}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap()
}

#[test]
fn the_commands_are_in_groups() {
    let help = trine(&["--help"]);
    assert_eq!(help, trine(&["help"]));
    assert!(help.contains("Watch:\n  status ") && help.contains("Operate:\n  switchover "), "{help}");
    assert!(!help.contains("guard"), "the guard is not for people");
}

#[test]
fn each_command_has_a_page_and_a_help_that_fits_the_terminal() {
    let dir = tempfile::tempdir().unwrap();
    trine(&["man", "--out", dir.path().to_str().unwrap()]);
    let mut commands = vec!["trine".to_owned()];
    while let Some(command) = commands.pop() {
        fs::remove_file(dir.path().join(command.replace(' ', "-") + ".1")).unwrap();
        let help = trine(&["help"].into_iter().chain(command.split(' ').skip(1)).collect::<Vec<_>>());
        assert_eq!(help.lines().find(|line| line.chars().count() > 80), None, "{command}");
        let listed = help.lines().skip_while(|line| *line != "Commands:").take_while(|l| !l.is_empty());
        let names = listed.filter_map(|line| line.strip_prefix("  ")?.split(' ').next());
        commands.extend(names.filter(|n| !["", "help"].contains(n)).map(|name| format!("{command} {name}")));
    }
    assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 0, "a page has no command in the help");
}

#[test]
fn bash_completes_commands_but_no_hidden_ones() {
    let script = r#"source <("$0" completions bash); COMP_WORDS=(trine clo) COMP_CWORD=1
        _trine trine clo trine; echo "${COMPREPLY[@]}""#;
    let output = Command::new("bash").args(["-c", script, env!("CARGO_BIN_EXE_trine")]).output().unwrap();
    assert_eq!(String::from_utf8_lossy(&output.stdout), "clone\n");
}
