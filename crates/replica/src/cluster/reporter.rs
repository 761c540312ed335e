//! Sends the replica's reports to every node.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;
use trine_api::{ApiError, Client, ClientError, ErrorCode, ReplicaReport, ReplicaState};
use trine_engine_core::OffsetUnit;
use trine_platform::{Clock, CpuMeter, error_chain, shorten};

use crate::{ReplicaCondition, ReplicaHandle, ReplicaPhase};

/// The time between two reports while the phase stays the same. A node stops using a replica after 3 s.
const REPORT_INTERVAL: Duration = Duration::from_secs(1);
/// How long a replica that stops waits until the nodes have its last report.
const LAST_REPORT_TIMEOUT: Duration = Duration::from_secs(2);
/// The maximum number of URLs that get reports: those of the user, and those that the nodes name.
const MAX_URLS: usize = 32;
/// The maximum length of the problem in a report, in bytes. A node refuses a large report.
const MAX_PROBLEM_BYTES: usize = 300;

/// Reports to all nodes. Each node has a task of its own, so that a node that hangs delays no other.
pub(super) struct Reporter {
    pub(super) client: watch::Sender<Client>,
    /// The report of a replica that has done nothing yet.
    pub(super) first_report: ReplicaReport,
    pub(super) unit: OffsetUnit,
    pub(super) clock: Arc<dyn Clock>,
}

/// The task for one node.
struct NodeReporter {
    url: String,
    client: watch::Receiver<Client>,
    reports: watch::Receiver<ReplicaReport>,
    /// Takes the URLs of the other nodes.
    found: mpsc::UnboundedSender<Vec<String>>,
    handle: ReplicaHandle,
    clock: Arc<dyn Clock>,
}

impl Reporter {
    /// Returns a node's refusal, unless a node accepts the replica. Registers nothing.
    pub(super) async fn check(&self) -> Result<(), ApiError> {
        let report = ReplicaReport { is_last: true, ..self.first_report.clone() };
        let mut checked = Ok(());
        let all = self.client.borrow().clone();
        for client in all.urls().filter_map(|url| all.for_url(url).ok()) {
            match client.report_replica(&report).await {
                Ok(_) => return Ok(()),
                Err(ClientError::Refused(why))
                    if !matches!(why.code, ErrorCode::Failed | ErrorCode::Unknown) =>
                {
                    checked = Err(why);
                }
                Err(_) => {}
            }
        }
        checked
    }

    /// Reports until `stop` is cancelled, and then sends the last report.
    pub(super) async fn run(&self, handle: &ReplicaHandle, stop: &CancellationToken) {
        let reports = watch::Sender::new(self.first_report.clone());
        let (found, mut urls) = mpsc::unbounded_channel::<Vec<String>>();
        let _ = found.send(self.client.borrow().urls().map(str::to_owned).collect());
        let (mut known, mut tasks) = (BTreeSet::new(), JoinSet::new());
        let start_tasks = async {
            while let Some(urls) = urls.recv().await {
                for url in urls {
                    if known.len() < MAX_URLS && known.insert(url.clone()) {
                        let client = self.client.subscribe();
                        let (reports, found) = (reports.subscribe(), found.clone());
                        let (handle, clock) = (handle.clone(), self.clock.clone());
                        tasks.spawn(NodeReporter { url, client, reports, found, handle, clock }.run());
                    }
                }
            }
        };
        tokio::select! {
            () = start_tasks => {}
            () = self.renew(handle, &reports) => {}
            () = stop.cancelled() => {}
        }
        reports.send_modify(|report| report.is_last = true);
        let _ = timeout(LAST_REPORT_TIMEOUT, tasks.join_all()).await;
    }

    /// Makes a new report once a second, and at once when the phase changes.
    async fn renew(&self, handle: &ReplicaHandle, reports: &watch::Sender<ReplicaReport>) {
        let (mut condition, mut meter) = (handle.condition(), CpuMeter::default());
        loop {
            let now = condition.borrow().clone();
            let phase = now.phase;
            reports.send_replace(self.report(now, meter.percent()));
            tokio::select! {
                () = sleep(REPORT_INTERVAL) => {}
                true = async { condition.wait_for(|now| now.phase != phase).await.is_ok() } => {}
            }
        }
    }

    fn report(&self, now: ReplicaCondition, cpu_percent: Option<f64>) -> ReplicaReport {
        let count = |sessions: usize| u32::try_from(sessions).unwrap_or(u32::MAX);
        ReplicaReport {
            state: match now.phase {
                ReplicaPhase::Starting => ReplicaState::Starting,
                ReplicaPhase::Serving => ReplicaState::Serving,
                ReplicaPhase::Stale => ReplicaState::Stale,
                ReplicaPhase::Draining => ReplicaState::Draining,
            },
            position: now.position.map(|position| self.unit.format(position)),
            staleness_seconds: now.staleness.map(|staleness| staleness.as_secs_f64()),
            connections: count(now.connections),
            direct_connections: count(now.direct_connections),
            cpu_percent,
            problem: now.problem.map(|text| shorten(&text, MAX_PROBLEM_BYTES)),
            ..self.first_report.clone()
        }
    }
}

impl NodeReporter {
    async fn run(mut self) {
        let (url, mut last_outcome) = (self.url.as_str(), None);
        loop {
            let report = self.reports.borrow_and_update().clone();
            let asked = self.clock.now();
            let Ok(client) = self.client.borrow().for_url(url) else { return };
            let outcome = client.report_replica(&report).await.map(|instructions| {
                if instructions.drain {
                    self.handle.drain();
                }
                if let Some(end) = instructions.log_end {
                    self.handle.confirm_log_end(end, asked);
                }
                let _ = self.found.send(instructions.api);
            });
            let outcome = outcome.map_err(|error| error_chain(&error));
            if last_outcome.as_ref() != Some(&outcome) {
                match &outcome {
                    Ok(()) => tracing::info!(url, "a node has registered this replica"),
                    Err(error) => tracing::warn!(url, error, "a node does not take this replica's report"),
                }
            }
            last_outcome = Some(outcome);
            if report.is_last || self.reports.changed().await.is_err() {
                return;
            }
        }
    }
}
