//! Checks a list to which values are only appended, each value once.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::{OperationOutcome, Span};

/// An attempt to append a value.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Append {
    /// The value. No two appends have the same value.
    pub value: u64,
    /// The time of the request, and its outcome.
    pub span: Span,
}

/// A read of the list's length and its last value.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Read {
    /// The number of values in the list.
    pub length: usize,
    /// The last value. `None`: the list is empty.
    pub last: Option<u64>,
    /// The time of the request, and its outcome. Only answered reads are checked.
    pub span: Span,
}

/// A fault that no correct list can produce.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ListViolation {
    /// An acknowledged value is missing.
    #[error("{value} was acknowledged at {at} and is lost")]
    Lost {
        /// The missing value.
        value: u64,
        /// The time of the acknowledgement.
        at: u64,
    },
    /// A value is in the list more than once.
    #[error("{value} is there at {first} and again at {second}")]
    Duplicate {
        /// The value.
        value: u64,
        /// The index of its first occurrence.
        first: usize,
        /// The index of its next occurrence.
        second: usize,
    },
    /// The list contains a value that nobody appended, or whose append was refused.
    #[error("{value} is there at {index}, and nobody has appended it")]
    Unexpected {
        /// The value.
        value: u64,
        /// The index of the value.
        index: usize,
    },
    /// Two values are in the wrong order: the later value was sent after the earlier one had been
    /// acknowledged, but it comes first in the list.
    #[error(
        "{later} was sent at {sent}, after {earlier} was acknowledged at {acknowledged}, and stands before it"
    )]
    OutOfOrder {
        /// The value that was acknowledged first.
        earlier: u64,
        /// The time of that acknowledgement.
        acknowledged: u64,
        /// The value that was sent afterwards.
        later: u64,
        /// The time at which the later value was sent.
        sent: u64,
    },
    /// A read saw values that are not in the list, or no longer: the final list does not begin with them.
    #[error("a read at {at} saw {length} values up to {last:?}, and that is not how the list begins")]
    DirtyRead {
        /// The time of the answer.
        at: u64,
        /// The number of values that the read saw.
        length: usize,
        /// The last value that the read saw.
        last: Option<u64>,
    },
    /// A read misses a value that was acknowledged, or seen by another read, before this read was sent.
    #[error("a read sent at {sent} saw {length} values, and {known} were there for somebody by {since}")]
    StaleRead {
        /// The time at which the read was sent.
        sent: u64,
        /// The number of values that the read saw.
        length: usize,
        /// The number of values that some client already knew.
        known: usize,
        /// The time since which that client knew them.
        since: u64,
    },
    /// A read saw a value that was sent only after the read had been answered.
    #[error("a read answered at {at} saw {value}, which was sent at {sent}")]
    FutureRead {
        /// The time of the read's answer.
        at: u64,
        /// The value.
        value: u64,
        /// The time at which the value was sent.
        sent: u64,
    },
}

/// Checks all appends and reads against the final list. Returns all faults, the worst first.
#[must_use]
pub fn check(appends: &[Append], reads: &[Read], list: &[u64]) -> Vec<ListViolation> {
    let mut faults = Vec::new();
    let mut indexes = BTreeMap::new();
    for (index, value) in list.iter().enumerate() {
        if let Some(first) = indexes.insert(*value, index) {
            faults.push(ListViolation::Duplicate { value: *value, first, second: index });
        }
    }
    let spans: BTreeMap<u64, Span> = appends
        .iter()
        .filter(|a| a.span.outcome != OperationOutcome::Refused)
        .map(|a| (a.value, a.span))
        .collect();
    let unexpected = list.iter().enumerate().filter(|(_, value)| !spans.contains_key(value));
    faults.extend(unexpected.map(|(index, value)| ListViolation::Unexpected { value: *value, index }));
    for (value, span) in &spans {
        if let (OperationOutcome::Answered(at), None) = (span.outcome, indexes.get(value)) {
            faults.push(ListViolation::Lost { value: *value, at });
        }
    }
    faults.extend(check_order(list, &spans));
    faults.extend(check_reads(reads, list, &spans, &indexes));
    faults.sort_by_key(rank);
    faults
}

fn rank(fault: &ListViolation) -> u8 {
    match fault {
        ListViolation::Lost { .. } => 0,
        ListViolation::Duplicate { .. } => 1,
        ListViolation::Unexpected { .. } => 2,
        ListViolation::OutOfOrder { .. } => 3,
        ListViolation::DirtyRead { .. } => 4,
        ListViolation::StaleRead { .. } => 5,
        ListViolation::FutureRead { .. } => 6,
    }
}

/// Goes through the list from the end to the front. No value may have been sent after a value behind it was
/// acknowledged.
fn check_order(list: &[u64], spans: &BTreeMap<u64, Span>) -> Vec<ListViolation> {
    let mut faults = Vec::new();
    let mut first_done: Option<(u64, u64)> = None;
    for value in list.iter().rev() {
        let Some(span) = spans.get(value) else { continue };
        if let Some((done, earlier)) = first_done.filter(|(done, _)| *done < span.asked) {
            faults.push(ListViolation::OutOfOrder {
                earlier,
                acknowledged: done,
                later: *value,
                sent: span.asked,
            });
        }
        let this = (span.end(), *value);
        first_done = Some(first_done.map_or(this, |f| f.min(this)));
    }
    faults
}

fn check_reads(
    reads: &[Read],
    list: &[u64],
    spans: &BTreeMap<u64, Span>,
    indexes: &BTreeMap<u64, usize>,
) -> Vec<ListViolation> {
    let mut faults = Vec::new();
    // The length that some client knew of, and the time since which it knew. The sources are acknowledged
    // values and answered reads.
    let mut known: Vec<(u64, usize)> = spans
        .iter()
        .filter(|(_, span)| span.is_answered())
        .filter_map(|(value, span)| Some((span.end(), indexes.get(value)? + 1)))
        .collect();
    for read in reads.iter().filter(|r| r.span.is_answered()) {
        let begins_so = match read.length.checked_sub(1) {
            None => read.last.is_none(),
            Some(at) => read.last.is_some() && list.get(at).copied() == read.last,
        };
        if begins_so {
            known.push((read.span.end(), read.length));
        } else {
            faults.push(ListViolation::DirtyRead {
                at: read.span.end(),
                length: read.length,
                last: read.last,
            });
        }
    }
    known.sort_unstable();
    // For each time, the greatest length that was known by then.
    let mut most = 0;
    let known: Vec<(u64, usize)> = known
        .into_iter()
        .map(|(since, length)| {
            most = most.max(length);
            (since, most)
        })
        .collect();
    // For each length, the value that was sent last among the first values up to this length.
    let mut latest = None;
    let sent_last: Vec<Option<(u64, u64)>> = list
        .iter()
        .map(|value| {
            latest = latest.max(spans.get(value).map(|span| (span.asked, *value)));
            latest
        })
        .collect();
    for read in reads.iter().filter(|r| r.span.is_answered()) {
        let before = known.partition_point(|(since, _)| *since < read.span.asked);
        if let Some((since, length)) = before.checked_sub(1).and_then(|i| known.get(i))
            && *length > read.length
        {
            let (sent, known, since) = (read.span.asked, *length, *since);
            faults.push(ListViolation::StaleRead { sent, length: read.length, known, since });
        }
        let seen = read.length.min(list.len()).checked_sub(1).and_then(|at| *sent_last.get(at)?);
        if let Some((sent, value)) = seen.filter(|(sent, _)| *sent > read.span.end()) {
            faults.push(ListViolation::FutureRead { at: read.span.end(), value, sent });
        }
    }
    faults
}
