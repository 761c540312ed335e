//! Collects and prints the problems.

use std::path::Path;

use serde::Serialize;
use trine_config::typed::shorten;

use crate::failure::{CliResult, Exit, Failure};
use crate::print::{self, Colors};

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum CheckSeverity {
    Error,
    Warning,
}

#[derive(PartialEq, Serialize)]
#[serde(rename = "Problem")]
struct CheckProblem {
    severity: CheckSeverity,
    line: Option<usize>,
    message: String,
    hint: Option<String>,
    #[serde(skip)]
    exit: Exit,
}

#[derive(Default)]
pub(super) struct Report(Vec<CheckProblem>);

impl Report {
    pub(super) fn add(&mut self, severity: CheckSeverity, line: Option<usize>, failure: Failure) {
        let Failure { exit, message, hint } = failure;
        let problem = CheckProblem { severity, line, message: shorten(&message), hint, exit };
        // Several checks can meet one cause, such as a missing user.
        if !self.0.contains(&problem) {
            self.0.push(problem);
        }
    }

    /// Adds an error of the machine.
    pub(super) fn error(&mut self, failure: impl Into<Failure>) {
        self.add(CheckSeverity::Error, None, Failure { exit: Exit::Failed, ..failure.into() });
    }

    pub(super) fn warn(&mut self, failure: impl Into<Failure>) {
        self.add(CheckSeverity::Warning, None, failure.into());
    }

    /// Returns the value, or adds the error.
    pub(super) fn ok<T>(&mut self, result: Result<T, impl Into<Failure>>) -> Option<T> {
        result.map_err(|error| self.error(error)).ok()
    }

    /// Prints all problems. Fails if one of them is an error.
    pub(super) fn finish(mut self, file: &Path, json: bool) -> CliResult {
        self.0.sort_by_key(|p| (p.severity, p.line.unwrap_or(usize::MAX)));
        let errors: Vec<Exit> =
            self.0.iter().filter(|p| p.severity == CheckSeverity::Error).map(|p| p.exit).collect();
        let (file, colors) = (file.display().to_string(), Colors::stdout());
        if json {
            print::json(&serde_json::json!({ "file": file, "ok": errors.is_empty(), "problems": self.0 }));
        } else {
            for problem in &self.0 {
                let word = match problem.severity {
                    CheckSeverity::Error => colors.bad("error"),
                    CheckSeverity::Warning => colors.warning("warning"),
                };
                let place = problem.line.map(|line| format!("{file}:{line}: ")).unwrap_or_default();
                print::line(format!("{word}: {place}{}", problem.message));
                problem.hint.iter().for_each(|hint| print::line(format!("  hint: {hint}")));
            }
            if errors.is_empty() {
                print::line(format!("{}: no errors in {file} or on this machine", colors.good("ok")));
            }
        }
        let Some(&exit) = errors.first() else { return Ok(()) };
        let plural = if errors.len() == 1 { "" } else { "s" };
        Err(Failure {
            exit,
            ..Failure::failed(format!("the check has found {} error{plural}", errors.len()))
        })
    }
}
