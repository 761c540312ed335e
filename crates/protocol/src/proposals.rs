//! What the controller and its detectors share when they propose a change.

use crate::command::{Change, Evidence};
use crate::state::{ClusterState, cut_text};
use crate::{Epoch, Moment, NodeName};

pub(crate) fn begin_epoch(
    state: &ClusterState,
    epoch: Epoch,
    because: &str,
    prefer: Option<NodeName>,
) -> Option<Change> {
    (epoch > state.epoch).then(|| Change::BeginEpoch {
        from: state.epoch,
        epoch,
        because: because.to_owned(),
        prefer,
        accept_loss: false,
        without: None,
        evidence: Evidence::new(),
    })
}

pub(crate) fn raise_alarm(state: &ClusterState, alarm: &str, text: String) -> Vec<Change> {
    if state.held_text(alarm).is_some_and(|held| cut_text(held) == cut_text(&text)) {
        return Vec::new();
    }
    vec![Change::RaiseAlarm { alarm: alarm.to_owned(), text, evidence: Evidence::new() }]
}

/// Returns the moment since when this condition has held for this epoch (or request), as far as this
/// controller has seen.
pub(crate) fn first_seen<T: PartialEq>(slot: &mut Option<(T, Moment)>, what: T, now: Moment) -> Moment {
    match slot {
        Some((of, since)) if *of == what => *since,
        _ => {
            *slot = Some((what, now));
            now
        }
    }
}
