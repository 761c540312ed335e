//! The history of priorities and zones. They belong to the members, of which consensus keeps no history.

use serde::{Deserialize, Serialize};
use trine_protocol::{ClusterState, Record, Revision, Values};

/// The number of changes that are kept.
const KEPT: usize = 50;

/// The changes, oldest first, each with the values that it has set.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct MemberHistory(Vec<(Revision, Values)>);

impl Record for MemberHistory {
    const KEY: &'static str = "history.members";
}

impl MemberHistory {
    /// The changes that a revert can reach.
    pub(super) fn reachable(state: &ClusterState) -> Self {
        let (mut history, wanted) = (Self::of(state).unwrap_or_default(), &state.specification);
        history.0.retain(|(entry, _)| wanted.forgotten < entry.number && entry.number <= wanted.revision);
        history
    }

    pub(super) fn revisions(&self) -> impl Iterator<Item = &Revision> {
        self.0.iter().map(|(entry, _)| entry)
    }

    pub(super) fn with(mut self, newest: Revision, mut after: Values) -> Self {
        after.retain(|key, _| newest.before.contains_key(key));
        self.0.push((newest, after));
        Self(self.0.split_off(self.0.len().saturating_sub(KEPT)))
    }

    /// Undoes the changes since `revision` in `values`. A value stays if it has come in another way, such as
    /// with a new machine.
    pub(super) fn undo(self, revision: u64, mut values: Values) -> Values {
        for (entry, after) in self.0.into_iter().rev().take_while(|(entry, _)| entry.number > revision) {
            for (key, before) in entry.before {
                if let Some(before) = before.filter(|_| values.get(&key) == after.get(&key)) {
                    values.insert(key, before);
                }
            }
        }
        values
    }
}
