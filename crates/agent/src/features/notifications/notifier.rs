//! Who is told about alarms and events, and what each notification says about the cluster.

use std::sync::Arc;

use tokio::sync::watch;
use trine_config::MemberConfig;
use trine_notify::{
    Courier, Notification, NotificationKind, NotificationSeverity, NotificationTarget, Origin,
};
use trine_platform::{Clock, Network};
use trine_protocol::{Evidence, NodeName};

use super::Context;

/// The targets of notifications, and what delivers to them.
#[derive(Debug)]
pub(crate) struct Notifier {
    pub(crate) targets: Vec<NotificationTarget>,
    pub(crate) courier: Courier,
    /// The targets for which notifications have waited too long. Empty on a node that does not lead
    /// consensus.
    pub(crate) overdue: watch::Sender<Vec<String>>,
}

impl Notifier {
    pub(crate) fn new(
        targets: Vec<NotificationTarget>,
        clock: Arc<dyn Clock>,
        network: Arc<dyn Network>,
    ) -> Self {
        Self { targets, courier: Courier::new(clock, network), overdue: watch::Sender::default() }
    }
}

impl Context {
    /// Returns the address of a web console for a notification about this node. `None`: about the cluster.
    ///
    /// The console of a node that is lost does not answer, so this is another node's console. The address is
    /// the same whichever node sends the notification.
    pub(crate) fn console_url(&self, about: Option<&NodeName>) -> Option<String> {
        let config = self.config();
        let member = config.members.iter().find(|member| about != Some(&member.name))?;
        Some(self.console_of(member))
    }

    fn console_of(&self, member: &MemberConfig) -> String {
        format!("{}/", trine_api::api_url(member.socket_address(self.config().ports.api)))
    }

    /// Returns a critical notification of this node itself, about the whole cluster and the present moment.
    /// The caller replaces what is different.
    pub(crate) fn notification(
        &self,
        kind: NotificationKind,
        subject: impl Into<String>,
        text: impl Into<String>,
    ) -> Notification {
        Notification {
            cluster_id: self.config().incarnation_id(),
            cluster: self.config().cluster.clone(),
            origin: Origin::Node(self.me().to_string()),
            kind,
            subject: subject.into(),
            severity: NotificationSeverity::Critical,
            about: None,
            text: text.into(),
            evidence: Evidence::new(),
            at_ms: self.clock.wall_ms(),
            since_ms: None,
            acknowledged_by: None,
            link: Some(self.console_of(&self.config().me)),
        }
    }
}
