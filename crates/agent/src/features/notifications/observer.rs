//! Learns what becomes of the notifications.

use std::collections::BTreeMap;
use std::sync::Arc;

use tokio::sync::watch;
use trine_notify::{DeliveryObserver, DropReason, Notification};
use trine_protocol::EventKind;

use super::Context;

/// The name of the evidence that contains the id of a dropped notification.
const DROPPED: &str = "notification";

/// Remembers what was delivered, and records an event about what is given up.
#[derive(Debug)]
pub(super) struct Observer {
    node: Arc<Context>,
    /// For each target: the number of the last event about which the target knows everything.
    pub(super) delivered: watch::Sender<BTreeMap<String, u64>>,
}

impl Observer {
    /// Creates an observer. `delivered` contains what the targets know already.
    pub(super) fn new(node: &Arc<Context>, delivered: BTreeMap<String, u64>) -> Arc<Self> {
        Arc::new(Self { node: node.clone(), delivered: watch::Sender::new(delivered) })
    }
}

impl DeliveryObserver for Observer {
    fn delivered(&self, up_to: &BTreeMap<String, u64>) {
        self.delivered.send_replace(up_to.clone());
    }

    fn attempted(&self, target: &str, succeeded: bool) {
        let result = if succeeded { "accepted" } else { "failed" };
        self.node.metrics.notifications.with([target, result]).increment();
    }

    fn dropped(&self, target: &str, notification: &Notification, reason: DropReason) {
        // A full queue drops much at once, so only the log names this. The targets are told about the event,
        // too. If they do not accept this notification either, another event would follow each day, for ever.
        if reason == DropReason::QueueFull || notification.evidence.contains_key(DROPPED) {
            return;
        }
        let text =
            format!("a notification for {target} was dropped, because {reason}: {}", notification.text);
        let evidence = [(DROPPED.to_owned(), notification.id())].into();
        self.node.spawn_record_event(EventKind::Failure, text, evidence);
    }
}
