//! The pauses between tries of costly steps.

use std::time::Duration;

use trine_engine_core::DatabaseSettings;
use trine_protocol::NodeName;

use crate::failover::Failover;

/// A step that costs something with each try.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum CostlyStep {
    /// Starting the database, or a rewind. Each try costs time on this machine, and a page of log.
    Start,
    /// Copying the primary's data. Each try costs the primary a checkpoint and a segment of the log.
    Copy,
}

impl CostlyStep {
    /// The pause after the first failure, and the longest pause.
    fn delays(self) -> (Duration, Duration) {
        match self {
            // An election may wait for this node, so its start is tried again soon.
            Self::Start => (Duration::from_millis(250), Duration::from_secs(10)),
            Self::Copy => (Duration::from_millis(500), Duration::from_secs(120)),
        }
    }
}

/// What the result of a try can depend on, besides time. When it changes, the pauses begin again with the
/// shortest.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct RetryContext {
    primary: Option<NodeName>,
    /// The number of the operator request.
    request: Option<u64>,
    /// A database that has not started with some settings may start with others.
    settings: DatabaseSettings,
    is_disk_full: bool,
    /// A promotion must not wait for the end of a pause.
    term: Option<u64>,
}

impl RetryContext {
    pub(super) fn of(node: &Failover) -> Self {
        let state = node.state();
        let engine = &node.config().engine;
        let settings = DatabaseSettings {
            parameters: engine.parameters.clone(),
            hba: engine.hba.clone(),
            disposable: Vec::new(),
        };
        Self {
            settings,
            term: state.site().map(|site| site.term),
            is_disk_full: node.disks.low_space.borrow().is_some(),
            primary: state.primary().cloned(),
            request: state.request.as_ref().map(|(number, _)| *number),
        }
    }
}

/// Counts the failures in a row.
#[derive(Debug, Default)]
pub(super) struct Backoff {
    last: Option<(CostlyStep, RetryContext)>,
    failures: u32,
}

impl Backoff {
    /// Counts one more failure, and returns the pause before the next try. Each pause is twice as long as the
    /// one before.
    pub(super) fn record_failure(&mut self, what: CostlyStep, retry_context: RetryContext) -> Duration {
        let this = Some((what, retry_context));
        self.failures = if self.last == this { self.failures.saturating_add(1) } else { 0 };
        self.last = this;
        let (first, longest) = what.delays();
        first.saturating_mul(2_u32.saturating_pow(self.failures)).min(longest)
    }

    /// Whether the last failure has followed one of the same step in the same context.
    pub(super) fn is_repeated(&self) -> bool {
        self.failures > 0
    }

    pub(super) fn reset(&mut self) {
        *self = Self::default();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pauses_grow_until_something_changes() {
        let behind = |primary: &str, request| RetryContext {
            primary: primary.parse().ok(),
            request,
            settings: DatabaseSettings::default(),
            is_disk_full: false,
            term: None,
        };
        let mut backoff = Backoff::default();
        let mut copies = |times: u32, retry_context: &RetryContext| {
            for _ in 1..times {
                backoff.record_failure(CostlyStep::Copy, retry_context.clone());
            }
            backoff.record_failure(CostlyStep::Copy, retry_context.clone()).as_millis()
        };
        let n1 = behind("n1", None);
        assert_eq!([copies(1, &n1), copies(1, &n1), copies(2, &n1)], [500, 1000, 4000]);
        assert_eq!(copies(100, &n1), 120_000);
        assert_eq!(copies(1, &behind("n1", Some(7))), 500, "a person asked");
        assert_eq!(copies(1, &behind("n2", Some(7))), 500, "another primary");
        assert_eq!(backoff.record_failure(CostlyStep::Start, n1.clone()).as_millis(), 250);
        assert_eq!(backoff.record_failure(CostlyStep::Start, n1.clone()).as_millis(), 500);
        backoff.reset();
        assert_eq!(backoff.record_failure(CostlyStep::Start, n1).as_millis(), 250);
    }
}
