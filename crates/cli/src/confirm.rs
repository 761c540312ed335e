//! The question before a command that clients will notice or that can lose data.

use std::io::{self, IsTerminal, Write};

use trine_api::Status;

use crate::failure::{CliResult, Failure};

/// Asks a person to type the cluster's name. `consequence` says what the command does, as a sentence without
/// its full stop.
pub(crate) fn confirm(status: &Status, consequence: &str) -> CliResult {
    let refuse =
        |why: String| Err(Failure::not_safe(why).hint("nothing was changed; --yes skips this question"));
    if !io::stdin().is_terminal() {
        return refuse(format!("{consequence}, so this needs a confirmation in a terminal"));
    }
    let mut stderr = io::stderr();
    let question = format!("{consequence}. Type the cluster's name ({}) to continue: ", status.cluster);
    let _ = write!(stderr, "{}", crate::print::inline(&question));
    let _ = stderr.flush();
    let mut answer = String::new();
    if io::stdin().read_line(&mut answer).is_err() || answer.trim() != status.cluster {
        return refuse("not confirmed".to_owned());
    }
    Ok(())
}
