//! What a target is told about an event or an alarm.
//!
//! A notification contains only what its event contains. So whichever node sends it, and however often, it is
//! the same.

use trine_notify::{Notification, NotificationKind, NotificationSeverity, Origin};
use trine_protocol::{ClusterState, Event, EventKind, Trouble, TroubleSeverity, TroubleStep};

use super::Context;

/// Returns the notification for an event.
pub(super) fn of_event(node: &Context, event: &Event) -> Notification {
    let about = event.about.as_ref().map(ToString::to_string);
    let severity = match event.kind {
        EventKind::Failure => NotificationSeverity::Warning,
        _ => NotificationSeverity::Info,
    };
    let plain = Notification {
        origin: Origin::Consensus(event.number),
        severity,
        about,
        evidence: event.evidence.clone(),
        at_ms: event.at_ms,
        link: node.console_url(event.about.as_ref()),
        ..node.notification(NotificationKind::Event, event.kind.as_str(), event.text.as_str())
    };
    // A trouble that never was an alarm, or is none yet, is only history.
    let Some(trouble) = event.trouble.as_ref().filter(|trouble| trouble.is_alarm) else { return plain };
    let kind = match trouble.step {
        TroubleStep::Raised => NotificationKind::AlarmBegins,
        TroubleStep::Acknowledged => NotificationKind::AlarmChanges,
        TroubleStep::Over | TroubleStep::Passed => NotificationKind::AlarmOver,
    };
    let acknowledged_by = event.actor.as_ref().filter(|_| kind == NotificationKind::AlarmChanges);
    Notification {
        kind,
        subject: trouble.id.clone(),
        // The severity of a trouble never changes. So a target that has heard of the alarm hears of its end.
        severity: severity_of(trouble.severity),
        since_ms: Some(trouble.since_ms),
        acknowledged_by: acknowledged_by.map(|actor| actor.name.clone()),
        ..plain
    }
}

/// Returns the alarms that last, for targets that need them again and again.
pub(super) fn lasting_alarms(node: &Context, state: &ClusterState) -> Vec<Notification> {
    let alarms = state.troubles.iter().filter_map(|(id, t)| Some((id, t, t.alarm_since_ms?)));
    let notification = |(id, trouble, at_ms): (&String, &Trouble, u64)| Notification {
        // A repetition has no event of its own, and nobody marks it as delivered.
        origin: Origin::Consensus(state.last_event),
        severity: severity_of(trouble.severity),
        about: trouble.about.as_ref().map(ToString::to_string),
        evidence: trouble.evidence.clone(),
        at_ms,
        since_ms: Some(trouble.since_ms),
        acknowledged_by: trouble.acknowledged_by.clone(),
        link: node.console_url(trouble.about.as_ref()),
        ..node.notification(NotificationKind::AlarmBegins, id.as_str(), trouble.text.as_str())
    };
    alarms.map(notification).collect()
}

fn severity_of(severity: TroubleSeverity) -> NotificationSeverity {
    match severity {
        TroubleSeverity::Info => NotificationSeverity::Info,
        TroubleSeverity::Warning => NotificationSeverity::Warning,
        TroubleSeverity::Critical => NotificationSeverity::Critical,
    }
}
