//! Compares `docs/commands.md` with the help of the commands, and `docs/metrics.md` with the table of
//! metrics.

mod metrics;

use std::fmt::Write as _;
use std::path::Path;
use std::process::Command;
use std::{env, fs};

/// The command that writes the pages anew.
const WRITE: &str = "TRINE_WRITE_TEXTS=1 cargo test -p trine --test it texts";

/// The beginning of `docs/commands.md`. The command follows.
const COMMANDS: &str = "\
# Commands

The help of each command, as `--help` shows it.

A test makes this page from the command line, and fails if a text has changed since. Do not edit the page:
write it anew with this command.
";

/// Adds the help of a command and of its subcommands to the page `docs/commands.md`.
fn add_help(page: &mut String, command: &str) {
    let mut trine = Command::new(env!("CARGO_BIN_EXE_trine"));
    let output = trine.args(command.split(' ').skip(1)).arg("--help").env("COLUMNS", "100").output().unwrap();
    assert!(output.status.success(), "{command}: {}", String::from_utf8_lossy(&output.stderr));
    let help = String::from_utf8(output.stdout).unwrap();
    writeln!(page, "\n## {command}\n").unwrap();
    for line in help.trim_end().lines() {
        writeln!(page, "{}", format!("    {line}").trim_end()).unwrap();
    }
    let listed = help.lines().skip_while(|line| *line != "Commands:").skip(1).take_while(|l| !l.is_empty());
    // The further lines of a description begin with more spaces: they have no name.
    let names = listed.filter_map(|line| line.trim_end().strip_prefix("  ")?.split(' ').next());
    for name in names.filter(|name| !["", "help"].contains(name)) {
        add_help(page, &format!("{command} {name}"));
    }
}

/// Compares a page with its file, or writes the file.
fn check(file: &str, new: &str) {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..").join(file);
    if env::var_os("TRINE_WRITE_TEXTS").is_some() {
        return fs::write(path, new).unwrap();
    }
    let old = fs::read_to_string(path).unwrap_or_default();
    let gone = old.lines().filter(|line| !new.contains(line)).map(|line| format!("- {line}"));
    let added = new.lines().filter(|line| !old.contains(line)).map(|line| format!("+ {line}"));
    let changed: Vec<String> = gone.chain(added).take(20).collect();
    assert!(
        old == new,
        "{file} lacks changes of the sources:\n{}\nTo write it anew:\n{WRITE}",
        changed.join("\n")
    );
}

#[test]
fn the_page_of_commands_has_the_help_of_each_command() {
    let mut page = format!("{COMMANDS}\n    {WRITE}\n");
    add_help(&mut page, "trine");
    check("docs/commands.md", &page);
}

#[test]
fn the_page_of_metrics_has_the_table_of_metrics() {
    check("docs/metrics.md", &metrics::page());
}
