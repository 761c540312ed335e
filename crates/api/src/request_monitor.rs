//! Decides from the status whether the cluster has done a request.

use std::time::Duration;

use tokio::time::Instant;
use trine_protocol::ElectionWait;

use crate::{Accepted, RequestState, Status};

/// How long the alarm about an impossible election must last before nobody waits any longer. A shorter one
/// may be from the previous epoch.
const IMPOSSIBLE_ELECTION_TIMEOUT: Duration = Duration::from_secs(4);

/// Follows a request from one status to the next.
#[derive(Debug)]
pub struct RequestMonitor {
    request: Option<u64>,
    impossible_since: Option<Instant>,
}

/// How far a request is.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RequestProgress {
    /// The request is done.
    Done,
    /// The request is not done yet. Contains what it waits for.
    Pending(String),
    /// The cluster could not do the request. Contains the reason.
    Failed(String),
    /// No primary can be elected safely, so only a person can help. Contains the alarm.
    Impossible(String),
}

impl RequestMonitor {
    /// Begins to follow a request that the cluster has accepted.
    #[must_use]
    pub fn new(accepted: &Accepted) -> Self {
        Self { request: accepted.request, impossible_since: None }
    }

    /// Says how far the request is. `is_done` decides about a request without a number, and whether the
    /// effect of a request that the cluster reports as done has appeared.
    pub fn observe(
        &mut self,
        status: &Status,
        is_done: impl FnOnce(&Status) -> bool,
        now: Instant,
    ) -> RequestProgress {
        let told = self.request.and_then(|n| status.requests.iter().find(|r| r.number == n));
        let message = told.map(|r| r.message.clone()).unwrap_or_default();
        match told.map(|r| r.state) {
            Some(RequestState::Failed) => return RequestProgress::Failed(message),
            Some(RequestState::Pending) => {}
            Some(RequestState::Done) | None => {
                if is_done(status) {
                    return RequestProgress::Done;
                }
            }
        }
        match impossible_election(status) {
            Some(alarm) => {
                let since = *self.impossible_since.get_or_insert(now);
                if now.duration_since(since) >= IMPOSSIBLE_ELECTION_TIMEOUT {
                    return RequestProgress::Impossible(alarm.to_owned());
                }
            }
            None => self.impossible_since = None,
        }
        let has_message = !message.is_empty();
        RequestProgress::Pending(if has_message {
            message
        } else {
            format!("the cluster is {}", status.health)
        })
    }
}

/// The alarm that no primary can be elected safely.
fn impossible_election(status: &Status) -> Option<&str> {
    let alarm = status.alarms.iter().find(|a| ElectionWait::of(a) == Some(ElectionWait::Nodes))?;
    status.primary.is_none().then_some(alarm)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::RequestStatus;

    fn status(state: Option<RequestState>, alarm: Option<&str>) -> Status {
        let mut status: Status = serde_json::from_value(serde_json::json!({
            "cluster": "demo", "engine": "postgres", "epoch": 4, "primary": null, "health": "unavailable",
            "paused": null, "sync": {"standbys": [], "acks": 0},
            "endpoints": {"writer": [], "reader": [], "api": []}, "nodes": [],
        }))
        .unwrap();
        let request =
            |state| RequestStatus { number: 7, what: "it".into(), state, message: "n2 is full".into() };
        status.requests.extend(state.map(request));
        status.alarms.extend(alarm.map(str::to_owned));
        status
    }

    #[test]
    fn a_request_is_done_when_its_effect_has_appeared() {
        let mut monitor = RequestMonitor::new(&Accepted { request: Some(7), ..Accepted::default() });
        let now = Instant::now();
        let mut seen = |state, done| monitor.observe(&status(state, None), |_| done, now);
        let waits = RequestProgress::Pending("n2 is full".into());
        assert_eq!(seen(Some(RequestState::Pending), true), waits);
        assert_eq!(seen(Some(RequestState::Done), false), waits);
        assert_eq!(seen(Some(RequestState::Done), true), RequestProgress::Done);
        assert_eq!(seen(Some(RequestState::Failed), true), RequestProgress::Failed("n2 is full".into()));
        assert_eq!(seen(None, false), RequestProgress::Pending("the cluster is unavailable".into()));
        assert_eq!(seen(None, true), RequestProgress::Done);
    }

    #[test]
    fn an_impossible_election_is_reported_only_when_it_lasts() {
        let mut monitor = RequestMonitor::new(&Accepted::default());
        let start = Instant::now();
        let alarm = "no primary can be elected safely: n1 is missing";
        let mut is_impossible = |alarm, seconds| {
            let seen = monitor.observe(&status(None, alarm), |_| false, start + Duration::from_secs(seconds));
            matches!(seen, RequestProgress::Impossible(_))
        };
        assert!(!is_impossible(Some(alarm), 0) && !is_impossible(Some(alarm), 3));
        assert!(!is_impossible(None, 4) && !is_impossible(Some(alarm), 5), "it begins anew");
        assert!(is_impossible(Some(alarm), 9));
    }
}
