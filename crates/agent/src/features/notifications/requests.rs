//! `trine notify test`, and what `trine doctor` says about notifications.

use std::time::Duration;

use futures::future::join_all;
use tokio::time::timeout;
use trine_api::{ApiError, NotificationTest, TargetAnswer};
use trine_engine_core::{Finding, Severity};
use trine_notify::{DeliveryError, Notification, NotificationKind, NotificationTarget};
use trine_protocol::{AlarmKind, Problem};

use super::Context;

/// How long a target may take. Shorter than the timeout of the API.
const TEST_TIMEOUT: Duration = Duration::from_secs(15);

/// Sends a test to the target with this name, or to all targets.
pub(crate) async fn test(node: &Context, name: Option<String>) -> Result<NotificationTest, ApiError> {
    let (me, targets) = (node.me(), &node.notifier.targets);
    if targets.is_empty() {
        return Err(ApiError::wrong_use(format!(
            "trine.toml on {me} has no [[notify]]: add one on every node, and restart the agents"
        )));
    }
    let is_meant = |target: &&NotificationTarget| name.as_ref().is_none_or(|name| target.name == *name);
    let meant: Vec<&NotificationTarget> = targets.iter().filter(is_meant).collect();
    if meant.is_empty() {
        let known: Vec<&str> = targets.iter().map(|target| target.name.as_str()).collect();
        let name = name.unwrap_or_default();
        return Err(ApiError::wrong_use(format!(
            "trine.toml on {me} has no target {name}: use {}",
            known.join(", ")
        )));
    }
    let answers = meant.into_iter().map(|target| async move {
        let error = match timeout(TEST_TIMEOUT, send_test(node, target)).await {
            Ok(answer) => answer.err().map(|error| error.to_string()),
            Err(_) => Some(format!("no answer within {} s", TEST_TIMEOUT.as_secs())),
        };
        TargetAnswer { name: target.name.clone(), error }
    });
    Ok(NotificationTest { node: me.clone(), targets: join_all(answers).await })
}

/// Sends an alarm and its end, so that nothing stays open at the receiver.
async fn send_test(node: &Context, target: &NotificationTarget) -> Result<(), DeliveryError> {
    let begins = Notification {
        // The receiver may treat severities differently. This one is always sent.
        severity: target.min_severity,
        about: Some(node.me().to_string()),
        ..node.notification(NotificationKind::AlarmBegins, "test", "this is a test: nothing is wrong")
    };
    let begins = Notification { since_ms: Some(begins.at_ms), ..begins };
    let over = Notification { kind: NotificationKind::AlarmOver, at_ms: begins.at_ms + 1, ..begins.clone() };
    node.notifier.courier.deliver(target, &begins).await?;
    node.notifier.courier.deliver(target, &over).await
}

/// A finding about targets that have not accepted a notification for some minutes.
pub(crate) fn overdue_finding(node: &Context) -> Option<Finding> {
    let overdue = node.notifier.overdue.borrow().clone();
    (!overdue.is_empty()).then(|| Finding {
        severity: Severity::Warning,
        what: "notifications have waited for more than 5 min".to_owned(),
        places: overdue,
        more: 0,
        is_urgent: false,
        why: "These targets hear of no alarm.".to_owned(),
        remedy:
            "`trine notify test` shows why. Correct [[notify]] in trine.toml or [notify] in secrets.toml \
                 on every node, and restart the agents, or repair the receiver."
                .to_owned(),
    })
}

/// The same as a problem. Only the leader of consensus has it.
pub(crate) fn overdue_problem(node: &Context) -> Option<Problem> {
    let overdue = node.notifier.overdue.borrow().join(", ");
    let text =
        format!("notifications for {overdue} have waited for more than 5 min: `trine notify test` shows why");
    (!overdue.is_empty()).then(|| Problem::new(AlarmKind::Notifications, text))
}
