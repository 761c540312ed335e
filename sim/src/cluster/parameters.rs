//! The parameters of a simulated database.

use trine_engine_core::{DatabaseSettings, PendingRestart};

/// A reload changes this parameter.
pub(super) const RELOADED: &str = "sort_buffer_size";
/// The database reads this parameter only when it starts.
pub(super) const AT_START: &str = "back_log";
/// No database starts with this value, and no check knows that beforehand.
pub(super) const FATAL: &str = "0";

#[derive(Debug, Default)]
pub(super) struct Parameters {
    /// What the agent has last handed to its engine.
    pub(super) written: DatabaseSettings,
    at_start: Option<String>,
}

impl Parameters {
    /// Returns `false` if the database can't start.
    pub(super) fn start(&mut self) -> bool {
        self.at_start = self.written.parameters.get(AT_START).cloned();
        self.at_start.as_deref() != Some(FATAL)
    }

    /// The value in a running database.
    pub(super) fn value(&self, name: &str) -> Option<&String> {
        if name == AT_START { self.at_start.as_ref() } else { self.written.parameters.get(name) }
    }

    pub(super) fn pending(&self) -> Option<PendingRestart> {
        let is_pending = self.value(AT_START) != self.written.parameters.get(AT_START);
        is_pending.then(|| PendingRestart::Database(AT_START.to_owned()))
    }
}
