//! Counts what happens in the cluster: events, requests, and changes of the primary.

use std::time::Duration;

use trine_metrics::Metrics;
use trine_protocol::{ClusterState, Epoch, EventKind, Moment, NodeName, OperatorRequest};

use super::Context;

/// All kinds of events.
const EVENTS: [EventKind; 7] = [
    EventKind::Creation,
    EventKind::Failover,
    EventKind::Availability,
    EventKind::ConfigurationChange,
    EventKind::Recovery,
    EventKind::Failure,
    EventKind::Notification,
];

/// All kinds of requests.
const REQUESTS: [&str; 3] = ["switchover", "failover", "rebuild"];

/// All kinds of changes of the primary.
const CHANGES: [&str; 3] = ["failover", "switchover", "restart"];

/// All ways to get the primary's log.
const REJOINS: [&str; 4] = ["follow", "rewind", "rebuild", "clone"];

/// Counts every change of the cluster's state from now on.
pub(super) async fn count_changes(node: &Context) {
    let mut states = node.consensus.state();
    let state = states.borrow_and_update().clone();
    show_zeros(&node.metrics);
    let mut counted = Counted::new(&state);
    let mut failovers = FailoverMeter::new(&state);
    while states.changed().await.is_ok() {
        let state = states.borrow_and_update().clone();
        counted.update(&state, &node.metrics);
        if let Some((kind, duration)) =
            failovers.update(&state, node.voter.silence(&state.settings), node.clock.now())
        {
            node.metrics.failovers.with([kind]).increment();
            node.metrics.failover_seconds.with([kind]).observe(duration);
        }
    }
}

/// Shows the counters before anything has happened. Prometheus sees no increase in a counter that begins
/// at 1.
fn show_zeros(metrics: &Metrics) {
    let _ = metrics.observer_failures.with([]);
    let _ = (metrics.reader_wait_seconds.with([]), metrics.reader_waits_failed.with([]));
    for kind in EVENTS {
        let _ = metrics.events.with([kind.as_str()]);
    }
    for kind in REQUESTS {
        let _ = (metrics.requests.with([kind, "done"]), metrics.requests.with([kind, "failed"]));
    }
    for kind in CHANGES {
        let _ = (metrics.failovers.with([kind]), metrics.failover_seconds.with([kind]));
    }
    for how in REJOINS {
        let _ = metrics.rejoins.with([how]);
    }
}

/// The events and requests that were counted.
struct Counted {
    last_event: u64,
    last_request: u64,
}

impl Counted {
    fn new(state: &ClusterState) -> Self {
        let ended = state.request_log.iter().filter(|request| request.outcome.is_some());
        Self { last_event: state.last_event, last_request: ended.map(|r| r.number).max().unwrap_or(0) }
    }

    fn update(&mut self, state: &ClusterState, metrics: &Metrics) {
        for event in state.events.iter().filter(|event| event.number > self.last_event) {
            metrics.events.with([event.kind.as_str()]).increment();
        }
        self.last_event = state.last_event;
        let last = self.last_request;
        for request in state.request_log.iter().filter(|request| request.number > last) {
            let Some(outcome) = &request.outcome else { continue };
            let outcome = if outcome.is_ok() { "done" } else { "failed" };
            metrics.requests.with([request_kind(&request.request), outcome]).increment();
            self.last_request = request.number;
        }
    }
}

fn request_kind(request: &OperatorRequest) -> &'static str {
    let [switchover, failover, rebuild] = REQUESTS;
    match request {
        OperatorRequest::Switchover { .. } => switchover,
        OperatorRequest::Failover { .. } => failover,
        OperatorRequest::Rebuild { .. } => rebuild,
    }
}

/// Measures how long the cluster has no open primary.
#[derive(Debug)]
pub(super) struct FailoverMeter {
    /// The latest open epoch, and its primary.
    open: (Epoch, Option<NodeName>),
    /// Since when there is no open primary, and whether a switchover began at that time.
    closed: Option<(Moment, bool)>,
}

impl FailoverMeter {
    pub(super) fn new(state: &ClusterState) -> Self {
        let primary = state.primary().filter(|_| state.is_open()).cloned();
        Self { open: (state.epoch, primary), closed: None }
    }

    /// Takes the next state. `silence` is the time since the old primary last renewed its lease. Returns the
    /// kind and the duration of a change that has ended.
    pub(super) fn update(
        &mut self,
        state: &ClusterState,
        silence: Duration,
        now: Moment,
    ) -> Option<(&'static str, Duration)> {
        let led = state.leadership();
        if led.is_some_and(|led| led.successor.is_some()) {
            self.closed.get_or_insert((now, true));
            return None;
        }
        let is_new = state.epoch != self.open.0;
        if is_new {
            let silence = u64::try_from(silence.as_nanos()).unwrap_or(u64::MAX);
            let began = Moment::from_nanos(now.as_nanos().saturating_sub(silence));
            self.closed.get_or_insert((began, false));
        }
        let primary = led.filter(|_| state.is_open())?.primary.clone();
        // Without a new epoch, a switchover was cancelled.
        let closed = self.closed.take().filter(|_| is_new);
        let (_, before) = std::mem::replace(&mut self.open, (state.epoch, Some(primary.clone())));
        let ((began, is_switchover), before) = closed.zip(before)?;
        let [failover, switchover, restart] = CHANGES;
        let kind = match is_switchover {
            _ if before == primary => restart,
            true => switchover,
            false => failover,
        };
        Some((kind, now.since(began)))
    }
}
