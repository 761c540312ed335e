//! The help, the manual pages and the completions. All are made from the definition of the arguments.

use std::fmt::Write as _;
use std::path::Path;
use std::process::ExitCode;

use clap::{Command, CommandFactory};
use clap_complete::Shell;

use crate::args::Cli;
use crate::create::io_failure;
use crate::failure::{CliResult, Exit};
use crate::print;

/// The order of `trine --help`. A command that is not named here joins the last group.
const GROUPS: [(&str, &[&str]); 8] = [
    (
        "Set up",
        &["local", "init", "user-data", "check", "adopt", "disk", "agent", "cert", "token", "replica-token"],
    ),
    ("Use the database", &["endpoints", "database", "user", "sql", "examine", "import"]),
    ("Configure", &["settings", "set", "unset", "apply"]),
    (
        "Watch",
        &[
            "status",
            "alarms",
            "events",
            "logs",
            "top",
            "availability",
            "console",
            "doctor",
            "verify",
            "notify",
        ],
    ),
    (
        "Operate",
        &[
            "switchover",
            "failover",
            "restart",
            "node",
            "zone",
            "pause",
            "resume",
            "cancel",
            "rotate",
            "upgrade",
            "drill",
        ],
    ),
    ("Move in, or switch sites", &["promote", "demote", "follow"]),
    ("Back up and restore", &["backup", "restore", "clone", "store"]),
    ("Other", &["completions", "version"]),
];

/// Shows the help, the version, or what is wrong with the arguments.
pub(crate) fn report(error: clap::Error) -> ExitCode {
    let error = with_groups().try_get_matches().err().unwrap_or(error);
    if !error.use_stderr() {
        error.exit();
    }
    // The error quotes what was typed.
    print::note(error.render().to_string().trim_end());
    ExitCode::from(Exit::WrongUse as u8)
}

/// clap has no groups of commands, so their headings are put into the list that it has laid out.
fn with_groups() -> Command {
    let command = Cli::command().mut_subcommands(|sub| {
        let order = GROUPS.iter().flat_map(|(_, names)| *names).position(|name| *name == sub.get_name());
        sub.display_order(order.unwrap_or(usize::MAX))
    });
    let style = *command.get_styles().get_header();
    let mut list = String::new();
    for line in command.clone().help_template("{subcommands}").render_help().to_string().lines() {
        let name = line.strip_prefix("  ").and_then(|rest| rest.split(' ').next());
        if let Some((heading, _)) = GROUPS.iter().find(|(_, names)| names.first().copied() == name) {
            // The gap has a space, because scripts read the list up to the first empty line.
            let _ = writeln!(list, " \n {style}{heading}:{style:#}");
        }
        let _ = writeln!(list, "{line}");
    }
    command.help_template(format!(
        "{{about}}\n\n{{usage-heading}} {{usage}}\n\n{style}Commands:{style:#}\n{list}\n\
         {style}Options:{style:#}\n{{options}}{{after-help}}"
    ))
}

/// `trine completions`.
pub(crate) fn completions(shell: Shell) -> CliResult {
    // The generator would also offer the hidden commands.
    let all = Cli::command();
    let shown = all.get_subcommands().filter(|sub| !sub.is_hide_set()).cloned();
    let mut command = Command::new("trine").version(env!("CARGO_PKG_VERSION")).subcommands(shown);
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut command, "trine", &mut script);
    print::out(&String::from_utf8_lossy(&script));
    Ok(())
}

/// `trine man`.
pub(crate) fn man(out: &Path) -> CliResult {
    let command = Cli::command().version(env!("CARGO_PKG_VERSION"));
    std::fs::create_dir_all(out)
        .and_then(|()| clap_mangen::generate_to(command, out))
        .map_err(|e| io_failure("write into", out, &e))
}
