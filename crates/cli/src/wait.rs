//! Waits until the cluster has done a request.

use std::time::Duration;

use tokio::time::{Instant, sleep};
use trine_api::{
    Accepted, Client, ClientError, ErrorCode, NodeRole, NodeState, NodeStatus, Request, RequestMonitor,
    RequestProgress, Status,
};
use trine_protocol::NodeName;

use crate::failure::{CliResult, Failure};
use crate::print;
use crate::progress::ProgressDisplay;

const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The pause before a request is repeated that the cluster still prepares.
const REPEAT_INTERVAL: Duration = Duration::from_millis(500);

/// The hint for an alarm that no primary can be elected safely.
pub(crate) const IMPOSSIBLE_ELECTION_HINT: &str =
    "bring these nodes back. If they are permanently lost: trine failover --accept-data-loss";

/// The hint for a request that is not done in time.
pub(crate) const TIMEOUT_HINT: &str =
    "the request may still finish: see `trine status` and `trine events`; --timeout waits longer";

/// Checks from the status whether a request is done, if the cluster does not report that itself.
pub(crate) type DonePredicate<'a> = &'a (dyn Fn(&Status) -> bool + Sync);

/// Repeats a request while a node prepares it, and says what the node does. `shown` is the node whose
/// progress is shown.
pub(crate) async fn until_accepted(
    client: &Client,
    request: &Request,
    shown: Option<&NodeName>,
    timeout: Duration,
) -> Result<Accepted, ClientError> {
    let (began, mut said) = (Instant::now(), String::new());
    let mut progress = None;
    loop {
        match client.request(request).await {
            Err(ClientError::Refused(r)) if r.code == ErrorCode::NotYet && began.elapsed() < timeout => {
                if said != r.message {
                    print::note(print::inline(&r.message));
                    said = r.message;
                }
            }
            answer => return answer,
        }
        if let Some(node) = shown
            && let Ok(status) = client.status().await
            && status.node(node).is_some_and(|node| node.progress.is_some())
        {
            progress.get_or_insert_with(|| ProgressDisplay::new([node.clone()])).show(&status);
        }
        sleep(REPEAT_INTERVAL).await;
    }
}

/// Waits until a request is done. `shown` is the node whose progress is shown.
pub(crate) async fn until_done(
    client: &Client,
    accepted: &Accepted,
    is_done: DonePredicate<'_>,
    shown: Option<&NodeName>,
    timeout: Duration,
) -> CliResult<Status> {
    let deadline = Instant::now() + timeout;
    let mut progress = shown.map(|node| ProgressDisplay::new([node.clone()]));
    let mut monitor = RequestMonitor::new(accepted);
    loop {
        let last = match client.status().await {
            Ok(status) => {
                let seen = monitor.observe(&status, is_done, Instant::now());
                let goes_on = matches!(seen, RequestProgress::Pending(_) | RequestProgress::Impossible(_));
                if let Some(progress) = progress.as_mut().filter(|_| goes_on) {
                    progress.show(&status);
                }
                let waits_for = match seen {
                    RequestProgress::Done => {
                        if let Some(progress) = progress {
                            progress.finish(&status);
                        }
                        return Ok(status);
                    }
                    RequestProgress::Pending(reason) => reason,
                    RequestProgress::Failed(reason) => return Err(Failure::failed(reason)),
                    RequestProgress::Impossible(alarm) => {
                        return Err(Failure::not_safe(alarm).hint(IMPOSSIBLE_ELECTION_HINT));
                    }
                };
                let problem =
                    shown.and_then(|name| Some(format!("{name}: {}", status.node(name)?.problem.as_ref()?)));
                problem.unwrap_or(waits_for)
            }
            Err(e) => e.to_string(),
        };
        if Instant::now() >= deadline {
            let seconds = timeout.as_secs();
            return Err(Failure::failed(format!("not done within {seconds} s: {last}")).hint(TIMEOUT_HINT));
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// Waits until a node's database runs, and shows what the node is doing.
pub(crate) async fn until_running(client: &Client, node: &NodeName, timeout: Duration) -> CliResult {
    let runs = |s: &Status| runs(s, node);
    until_done(client, &Accepted::default(), &runs, Some(node), timeout).await.map(drop)
}

/// Whether a node's database runs in its role, has data of the newest epoch, and may acknowledge commits. A
/// person who restarts one node after the other relies on this.
pub(crate) fn runs(status: &Status, node: &NodeName) -> bool {
    let counts =
        |n: &NodeStatus| n.sync || !n.voter || n.role == NodeRole::Primary || status.paused.is_some();
    status.node(node).is_some_and(|n| {
        let has_newest = n.data_epoch.is_none_or(|e| e == status.epoch);
        n.state == NodeState::Running && n.role != NodeRole::None && has_newest && counts(n)
    })
}
