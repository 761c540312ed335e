//! Finds the mistakes in a trine.toml, and their lines.

use std::path::Path;

use toml::de::{DeTable, DeValue};
use trine_config::{Config, ConfigError};

use super::report::{CheckSeverity, Report};
use crate::failure::Failure;

const MAX_MISTAKES: usize = 20;
/// How many bytes are parsed again at most, so that a large file of nonsense is refused quickly.
const MAX_REPEATED: usize = 256 << 10;

/// The agent's parser stops at the first mistake, so this leaves that line out and asks again. `None`: the
/// file makes no sense without a wrong line.
pub(super) fn parse(path: &Path, text: &str, report: &mut Report) -> Option<Config> {
    let mut lines: Vec<&str> = text.split_inclusive('\n').collect();
    for round in 0..=MAX_MISTAKES.min(MAX_REPEATED / text.len().max(1)) {
        let (number, message) = match Config::parse(path, &lines.concat()) {
            Ok(config) => return Some(config),
            Err(ConfigError::Syntax { line, message, .. }) => (line, message),
            Err(ConfigError::Value { line, key, value, allowed, .. }) => {
                (line, format!("{key} = {value}: {allowed}"))
            }
            other => return report.ok(other),
        };
        if round > 0 && (message.contains("missing field") || message.contains(": needs ")) {
            break;
        }
        report.add(CheckSeverity::Error, Some(number), Failure::wrong_use(message));
        match lines.get_mut(number.saturating_sub(1)) {
            Some(line) if line.contains('=') && line.matches('[').count() == line.matches(']').count() => {
                *line = "\n"
            }
            _ => break,
        }
    }
    report.warn(Failure::failed("the rest was not checked").hint("correct the file, and check again"));
    None
}

/// The line of an entry of `engine.hba`, or of the parameter with this name.
pub(super) fn line_of(text: &str, setting: &str) -> Option<usize> {
    let file = DeValue::Table(DeTable::parse_recoverable(text).0.into_inner());
    let engine = file.get("engine")?.get_ref();
    let rule = || {
        let rules = engine.get("hba")?.get_ref().as_array()?;
        Some(rules.iter().find(|rule| rule.get_ref().as_str() == Some(setting))?.span())
    };
    let parameter = || {
        let mut names = engine.get("parameters")?.get_ref().as_table()?.keys();
        Some(names.find(|name| name.get_ref().replace('-', "_").eq_ignore_ascii_case(setting))?.span())
    };
    Some(text.get(..rule().or_else(parameter)?.start)?.matches('\n').count() + 1)
}
