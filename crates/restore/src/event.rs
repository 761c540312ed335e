//! Finds the event before which a restore ends, in the files of a node.

use std::fs;
use std::path::Path;

use serde::Deserialize;

use crate::{RestoreError, RestoreResult};

/// The fields of an event that every version of trine writes.
#[derive(Debug, Deserialize)]
pub struct LoggedEvent {
    number: u64,
    /// Its time, in milliseconds since the Unix epoch.
    pub at_ms: u64,
    /// The node that has proposed it.
    pub node: String,
    /// What has happened.
    pub text: String,
}

impl LoggedEvent {
    /// Looks for an event in a node's folder `state`.
    pub fn find(state: &Path, number: u64) -> RestoreResult<Option<Self>> {
        if !state.exists() {
            return Ok(None);
        }
        for entry in fs::read_dir(state).map_err(|e| RestoreError::file("read", state, e))?.flatten() {
            // The files `superseded-events-…` have other events with the same numbers.
            if !entry.file_name().to_str().is_some_and(|n| n.starts_with("events-") && n.ends_with(".jsonl"))
            {
                continue;
            }
            let text = fs::read(entry.path()).map_err(|e| RestoreError::file("read", &entry.path(), e))?;
            let mut events = text.split(|b| *b == b'\n').filter_map(|line| serde_json::from_slice(line).ok());
            if let Some(event) = events.find(|event: &Self| event.number == number) {
                return Ok(Some(event));
            }
        }
        Ok(None)
    }
}
