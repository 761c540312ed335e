//! A request and its outcome.

use serde::{Deserialize, Serialize};

/// The time of a request, and its outcome. All times are in nanoseconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Span {
    /// The time at which the request was sent.
    pub asked: u64,
    /// The outcome of the request.
    pub outcome: OperationOutcome,
}

/// The outcome of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum OperationOutcome {
    /// The request was answered, at this time.
    Answered(u64),
    /// The outcome is not known: there was no answer, or the answer leaves the outcome open. The request may
    /// take effect at any time after it was sent.
    Unknown,
    /// The request was refused, and certainly had no effect.
    Refused,
}

impl Span {
    /// A request that was answered.
    #[must_use]
    pub const fn answered(asked: u64, at: u64) -> Self {
        Self { asked, outcome: OperationOutcome::Answered(at) }
    }

    /// A request whose outcome is not known.
    #[must_use]
    pub const fn unknown(asked: u64) -> Self {
        Self { asked, outcome: OperationOutcome::Unknown }
    }

    /// The latest time at which the request can have taken effect. `u64::MAX` if the outcome is not known or
    /// the request was refused.
    #[must_use]
    pub const fn end(&self) -> u64 {
        match self.outcome {
            OperationOutcome::Answered(at) => at,
            OperationOutcome::Unknown | OperationOutcome::Refused => u64::MAX,
        }
    }

    /// Whether the request was answered.
    #[must_use]
    pub const fn is_answered(&self) -> bool {
        matches!(self.outcome, OperationOutcome::Answered(_))
    }
}
