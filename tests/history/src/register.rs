//! Checks a register that is overwritten: each answer must be the latest value at some moment between the
//! request and its answer.
//!
//! Every write has a unique value, so each read shows which write it saw. This makes it possible to decide
//! linearizability fast, by Gibbons and Korach, "Testing Shared Memories" (SIAM Journal on Computing 26,
//! 1997). A write and the reads that saw its value form a group of operations (in the paper: a cluster). The
//! *zone* of a group lies between its earliest answer and its latest request. If the earliest answer comes
//! first, the zone is a forward zone, and the register had the value during the whole zone. Otherwise the
//! zone is a backward zone, and the register had the value at some moment in the zone. A history is correct
//! if no two forward zones overlap, and no backward zone lies within a forward zone.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::{OperationOutcome, Span};

/// A write or a read of one register.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Operation {
    /// The write or the read.
    pub action: RegisterOperation,
    /// The time of the request, and its outcome.
    pub span: Span,
}

/// An operation on a register.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum RegisterOperation {
    /// Sets the register to this value. No two writes have the same value.
    Write(u64),
    /// Returned this value. `None`: the register was not written yet.
    Read(Option<u64>),
}

/// A fault that no correct register can produce.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RegisterViolation {
    /// Two writes have the same value, so the history can't be checked.
    #[error("{0} was written twice: values must be unique")]
    NotUnique(u64),
    /// A read saw a value that nobody wrote, or whose write was refused.
    #[error("a read answered at {at} saw {value}, which nobody has written")]
    Unexpected {
        /// The value.
        value: u64,
        /// The time of the read's answer.
        at: u64,
    },
    /// A read saw a value whose write was sent only after the read had been answered.
    #[error("a read answered at {at} saw {value}, which was sent at {sent}")]
    FutureRead {
        /// The value.
        value: u64,
        /// The time of the read's answer.
        at: u64,
        /// The time at which the value was sent.
        sent: u64,
    },
    /// The register must have had two values at the same moment, or another value in the middle of a time
    /// during which it must have had the first one.
    #[error("{one:?} was there from {from} to {to}, and {other:?} in between: one of them is stale")]
    Stale {
        /// The value that was there during the whole time. `None`: the register was not written yet.
        one: Option<u64>,
        /// The value that was there in between.
        other: Option<u64>,
        /// The begin of the time.
        from: u64,
        /// The end of the time.
        to: u64,
    },
}

/// A write and the reads that saw its value.
#[derive(Clone, Copy, Debug)]
struct ValueGroup {
    value: Option<u64>,
    sent: u64,
    /// The time of the earliest answer: the value was there before this time.
    first_answer: u64,
    /// The time of the latest request: the value was there after this time.
    last_request: u64,
}

/// Checks the history of one register.
///
/// # Errors
/// The first fault that is found.
pub fn check(operations: &[Operation]) -> Result<(), RegisterViolation> {
    let mut groups: BTreeMap<Option<u64>, ValueGroup> = BTreeMap::new();
    groups.insert(None, ValueGroup { value: None, sent: 0, first_answer: 0, last_request: 0 });
    for o in operations.iter().filter(|o| o.span.outcome != OperationOutcome::Refused) {
        if let RegisterOperation::Write(value) = o.action {
            let Span { asked, .. } = o.span;
            let new = ValueGroup {
                value: Some(value),
                sent: asked,
                first_answer: o.span.end(),
                last_request: asked,
            };
            if groups.insert(Some(value), new).is_some() {
                return Err(RegisterViolation::NotUnique(value));
            }
        }
    }
    for o in operations.iter().filter(|o| o.span.is_answered()) {
        let RegisterOperation::Read(value) = o.action else { continue };
        let at = o.span.end();
        let Some(group) = groups.get_mut(&value) else {
            return Err(RegisterViolation::Unexpected { value: value.unwrap_or_default(), at });
        };
        if let Some(value) = value.filter(|_| at < group.sent) {
            return Err(RegisterViolation::FutureRead { value, at, sent: group.sent });
        }
        group.first_answer = group.first_answer.min(at);
        group.last_request = group.last_request.max(o.span.asked);
    }
    // A value that nobody saw and nobody acknowledged may never have been in the register.
    let there = groups.values().filter(|c| c.first_answer != u64::MAX);
    let (forward, backward): (Vec<&ValueGroup>, Vec<&ValueGroup>) =
        there.partition(|c| c.first_answer < c.last_request);
    check_forward_zones(forward.clone())?;
    check_backward_zones(&forward, &backward)
}

/// Checks that no two forward zones overlap: the register had the value of each during the whole zone.
fn check_forward_zones(mut forward: Vec<&ValueGroup>) -> Result<(), RegisterViolation> {
    forward.sort_unstable_by_key(|c| c.first_answer);
    for pair in forward.windows(2) {
        let [a, b] = pair else { continue };
        if b.first_answer < a.last_request {
            return Err(stale(a, b));
        }
    }
    Ok(())
}

/// Checks that no backward zone lies within a forward zone. The operations of a backward zone all overlap.
/// The register had their value at some moment in the zone, so another value can't have been there all the
/// time.
fn check_backward_zones(forward: &[&ValueGroup], backward: &[&ValueGroup]) -> Result<(), RegisterViolation> {
    let mut forward = forward.to_vec();
    forward.sort_unstable_by_key(|c| c.first_answer);
    for b in backward {
        let before = forward.partition_point(|f| f.first_answer < b.last_request);
        let around = before.checked_sub(1).and_then(|i| forward.get(i));
        if let Some(f) = around.filter(|f| b.first_answer < f.last_request) {
            return Err(stale(f, b));
        }
    }
    Ok(())
}

fn stale(one: &ValueGroup, other: &ValueGroup) -> RegisterViolation {
    RegisterViolation::Stale {
        one: one.value,
        other: other.value,
        from: one.first_answer,
        to: one.last_request,
    }
}
