//! Puts the reports of all parts together, and sends them to the controller.

mod problems;
mod reporter;
#[cfg(test)]
mod tests;
mod view_history;

pub(crate) use problems::problem_findings;
pub(crate) use reporter::{own_report, run_reporter};
