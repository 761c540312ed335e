//! The standby's side of replication: the port that its receiver connects to, and the exchange with the
//! primary's agent.
//!
//! A proxy is for one primary and one epoch. The receiver connects to a port of the proxy. So once the proxy
//! is dropped or closed, no more of the log comes in.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::timeout;

use super::relay_flush::RelayFlush;
use super::standby_registry::StandbyProgress;
use super::tunnel_messages::TunnelReply;

/// How long a standby waits for the primary's first reply. Without the reply it does not acknowledge yet.
const FIRST_REPLY_TIMEOUT: Duration = Duration::from_millis(500);

/// The path on which a standby receives the log from its primary.
#[derive(Debug)]
pub(super) struct ReceiverProxy {
    /// The address that the receiver has to connect to.
    pub(super) address: SocketAddr,
    /// Whether the receiver is set to acknowledge. Changed only while the receiver is not connected.
    pub(super) acknowledges: Arc<AtomicBool>,
    /// The primary's latest reply.
    pub(super) reply: watch::Receiver<Option<TunnelReply>>,
    pub(super) progress: watch::Sender<StandbyProgress>,
    pub(super) flush: RelayFlush,
    /// The task that forwards the receiver's connections.
    pub(super) forwarder: Option<JoinHandle<()>>,
    /// The task that reports the progress to the primary.
    pub(super) report: Option<JoinHandle<()>>,
    /// The task that keeps the receiver as the primary wants it.
    pub(super) reconcile: Option<JoinHandle<()>>,
}

impl ReceiverProxy {
    /// Returns the primary's first reply, if it comes in time.
    pub(super) async fn first_reply(&mut self) -> Option<TunnelReply> {
        let said = timeout(FIRST_REPLY_TIMEOUT, self.reply.wait_for(Option::is_some)).await;
        said.ok().and_then(Result::ok).and_then(|reply| *reply)
    }

    /// Notes whether the receiver was set to acknowledge. The receiver must not be connected.
    pub(super) fn set_acknowledges(&self, acknowledges: bool) {
        self.acknowledges.store(acknowledges, Ordering::SeqCst);
    }

    /// Returns whether the receiver is set to acknowledge.
    pub(super) fn acknowledges(&self) -> bool {
        self.acknowledges.load(Ordering::SeqCst)
    }

    /// Closes the proxy. Returns once no more of the log comes in. Can be called again after a call whose
    /// future was dropped.
    pub(super) async fn close(&mut self) {
        for task in [&mut self.reconcile, &mut self.forwarder, &mut self.report] {
            if let Some(running) = task {
                running.abort();
                let _ = running.await;
                *task = None;
            }
        }
    }
}

impl Drop for ReceiverProxy {
    fn drop(&mut self) {
        for task in [&self.reconcile, &self.forwarder, &self.report].into_iter().flatten() {
            task.abort();
        }
    }
}
