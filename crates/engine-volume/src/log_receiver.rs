//! The task of a standby that receives the log of the primary.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep};
use trine_engine_core::common::threads::Threads;
use trine_engine_core::{PeerConnector, PeerRequest};
use trine_protocol::{Epoch, NodeName};
use trine_volume::Volume;
use trine_volume::replication::{ReceiveLogError, Refusal, receive_log};

/// The pause before a broken connection is opened again.
const RETRY_DELAY: Duration = Duration::from_millis(50);

/// How often a node whose disk is full checks whether there is room again.
const SPACE_CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// How often a node whose disk is full asks the primary whether a new copy would be smaller.
const FULL_RETRY_INTERVAL: Duration = Duration::from_secs(5);
/// The message for people when the disk is full.
pub(super) const DISK_FULL: &str = "the disk is full: replication is paused until there is free space";

/// The state of the replication from the primary.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum ReplicationState {
    /// The standby is not connected. The value is the reason, if it is known.
    Connecting(Option<String>),
    /// The standby receives the log.
    Streaming,
    /// The primary's log differs from this copy's log: the two have diverged.
    Parted,
    /// The primary no longer has the entries that this copy needs next. The value is the first position that
    /// the primary still has.
    TooFar(u64),
    /// The disk is full, and a new copy would need much less of it.
    Smaller,
}

/// The task that receives the log. If this value is dropped, the task ends at its next wait.
/// [`LogReceiver::stop`] also waits for the end.
#[derive(Debug)]
pub(super) struct LogReceiver {
    pub(super) upstream: NodeName,
    pub(super) epoch: Epoch,
    pub(super) flow: watch::Receiver<ReplicationState>,
    task: Option<JoinHandle<()>>,
}

impl LogReceiver {
    pub(super) fn start(
        threads: &Threads,
        volume: Volume,
        neighbours: Arc<dyn PeerConnector>,
        upstream: NodeName,
        epoch: Epoch,
    ) -> Option<Self> {
        let (tell, flow) = watch::channel(ReplicationState::Connecting(None));
        let node = upstream.clone();
        let task = threads.start_task(async move {
            let mut asked = None;
            loop {
                if volume.is_disk_full() {
                    tell.send_replace(ReplicationState::Connecting(Some(DISK_FULL.to_owned())));
                    if asked.is_some_and(|at: Instant| at.elapsed() < FULL_RETRY_INTERVAL) {
                        sleep(SPACE_CHECK_INTERVAL).await;
                        continue;
                    }
                    asked = Some(Instant::now());
                }
                let stream = match neighbours.open(&node, PeerRequest::Log).await {
                    Ok(stream) => stream,
                    Err(error) => {
                        tell.send_replace(ReplicationState::Connecting(Some(error.to_string())));
                        sleep(RETRY_DELAY).await;
                        continue;
                    }
                };
                let Err(ended) = receive_log(&volume, epoch, stream, || {
                    tell.send_replace(ReplicationState::Streaming);
                })
                .await;
                tracing::debug!(upstream = %node, %epoch, %ended, "the replication stream has ended");
                let last = match ended {
                    ReceiveLogError::Refused(Refusal::Parted) => ReplicationState::Parted,
                    ReceiveLogError::Refused(Refusal::TooFar(first)) => ReplicationState::TooFar(first),
                    ReceiveLogError::Refused(Refusal::Smaller) => ReplicationState::Smaller,
                    ReceiveLogError::Refused(Refusal::Full) => {
                        ReplicationState::Connecting(Some(DISK_FULL.to_owned()))
                    }
                    other => ReplicationState::Connecting(Some(other.to_string())),
                };
                let final_word = matches!(
                    last,
                    ReplicationState::Parted | ReplicationState::TooFar(_) | ReplicationState::Smaller,
                );
                tell.send_replace(last);
                if final_word || volume.close_reason().is_some() {
                    return;
                }
                sleep(RETRY_DELAY).await;
            }
        })?;
        Some(Self { upstream, epoch, flow, task: Some(task) })
    }

    /// Whether the task has ended without a verdict, because its volume was closed while it began.
    pub(super) fn is_dead(&self) -> bool {
        self.task.as_ref().is_none_or(JoinHandle::is_finished)
            && matches!(*self.flow.borrow(), ReplicationState::Connecting(_))
    }

    /// Ends the task. When this returns, the copy receives nothing more. Can be called again after its future
    /// was dropped.
    pub(super) async fn stop(&mut self) {
        if let Some(task) = &mut self.task {
            task.abort();
            let _ = task.await;
            self.task = None;
        }
    }
}

impl Drop for LogReceiver {
    fn drop(&mut self) {
        if let Some(task) = &self.task {
            task.abort();
        }
    }
}
