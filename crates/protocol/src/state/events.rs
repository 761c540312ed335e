//! The events that changes leave, and their texts.
//!
//! The texts may differ between two versions of trine. Everything else in an event is the same on every node,
//! so the changes themselves name the node and the facts.

use super::{ClusterState, Trouble};
use crate::command::{Command, Event, EventKind, Evidence, OperatorRequest};
use crate::trouble::{TroubleEvent, TroubleStep};
use crate::{Epoch, FeatureLevel, NodeName, SyncRule};

/// The number of events that the state keeps. The agents keep older events in a file.
const EVENTS_KEPT: usize = 100;

/// The number of events that the state keeps below [`FeatureLevel::ACTORS`], where no file has the older
/// events.
const EVENTS_KEPT_BEFORE: usize = 1000;

/// An event that has no number yet.
pub(super) struct NewEvent {
    kind: EventKind,
    about: Option<NodeName>,
    text: String,
    evidence: Evidence,
    trouble: Option<TroubleEvent>,
}

impl NewEvent {
    pub(super) fn new(kind: EventKind, text: impl Into<String>) -> Self {
        Self { kind, about: None, text: text.into(), evidence: Evidence::new(), trouble: None }
    }

    /// Names the node that the event is about.
    pub(super) fn about(self, node: Option<&NodeName>) -> Self {
        Self { about: node.cloned(), ..self }
    }

    /// Adds the facts behind the event.
    pub(super) fn with(self, evidence: &Evidence) -> Self {
        Self { evidence: evidence.clone(), ..self }
    }

    /// Returns the result of a change that was made and leaves this event.
    #[expect(clippy::unnecessary_wraps, reason = "each change ends with it")]
    pub(super) fn recorded(self) -> Result<Option<Self>, String> {
        Ok(Some(self))
    }
}

impl ClusterState {
    /// Adds an event. Below [`FeatureLevel::ACTORS`] the event has only the content that an older version
    /// gives it, so that the state is the same on every node.
    pub(super) fn record(&mut self, command: &Command, entry: NewEvent) {
        let has_actors = self.level >= FeatureLevel::ACTORS;
        self.last_event += 1;
        self.events.push_back(Event {
            number: self.last_event,
            at_ms: command.at_ms,
            kind: entry.kind,
            epoch: self.epoch,
            node: command.by.clone(),
            about: entry.about.filter(|_| has_actors),
            actor: command.actor.clone(),
            text: entry.text,
            evidence: entry.evidence,
            trouble: entry.trouble,
        });
        let kept = if has_actors { EVENTS_KEPT } else { EVENTS_KEPT_BEFORE };
        while self.events.len() > kept {
            self.events.pop_front();
        }
    }
}

/// The cluster was created.
pub(super) fn created(cluster: &str, seed: &NodeName) -> NewEvent {
    NewEvent::new(EventKind::Creation, format!("cluster {cluster} created; {seed} has the first copy"))
}

/// A member has its vote back.
pub(super) fn readmitted(node: &NodeName) -> NewEvent {
    NewEvent::new(EventKind::ConfigurationChange, format!("{node} is a voter again"))
}

/// An epoch has begun.
pub(super) fn epoch_begun(epoch: Epoch, because: &str) -> NewEvent {
    NewEvent::new(EventKind::Failover, format!("epoch {epoch} begins: {because}"))
}

/// The epoch has a primary.
pub(super) fn elected(primary: &NodeName, epoch: Epoch, caretaker: bool) -> NewEvent {
    let what = if caretaker { "only hands over its data" } else { "is primary" };
    NewEvent::new(EventKind::Failover, format!("{primary} {what} in epoch {epoch}"))
}

/// The epoch is open.
pub(super) fn opened(primary: &NodeName) -> NewEvent {
    let text = format!("{primary} is open: a commit has passed the sync rule");
    NewEvent::new(EventKind::Availability, text)
}

/// A change of the sync rule has started.
pub(super) fn rule_changing(rule: &SyncRule, because: &str) -> NewEvent {
    let text = format!("the sync rule is changing to {rule}: {because}");
    NewEvent::new(EventKind::ConfigurationChange, text)
}

/// A change of the sync rule is complete.
pub(super) fn rule_changed(rule: &SyncRule) -> NewEvent {
    NewEvent::new(EventKind::ConfigurationChange, format!("the sync rule is now {rule}"))
}

/// A person's request was accepted.
pub(super) fn request_accepted(number: u64, request: &OperatorRequest) -> NewEvent {
    NewEvent::new(EventKind::Notification, format!("request {number}: {}", describe(request)))
}

/// A switchover has started.
pub(super) fn switchover_started(primary: &NodeName, target: &NodeName) -> NewEvent {
    NewEvent::new(EventKind::Failover, format!("switchover from {primary} to {target} starts"))
}

/// A person's request has ended.
pub(super) fn request_ended(number: u64, outcome: &Result<(), String>) -> NewEvent {
    let text = match outcome {
        Ok(()) => format!("request {number} is done"),
        Err(why) => format!("request {number} ended without effect: {why}"),
    };
    NewEvent::new(EventKind::Notification, text)
}

/// Automatic repair is paused.
pub(super) fn paused(reason: &str) -> NewEvent {
    NewEvent::new(EventKind::Notification, format!("automatic repair is paused: {reason}"))
}

/// Automatic repair is no longer paused.
pub(super) fn resumed() -> NewEvent {
    NewEvent::new(EventKind::Notification, "automatic repair is resumed")
}

/// The cluster has a higher feature level.
pub(super) fn level_raised(level: FeatureLevel) -> NewEvent {
    let text = format!(
        "the cluster now uses feature level {level}: every node runs a version that knows it, and no \
         node can go back to an older version"
    );
    NewEvent::new(EventKind::ConfigurationChange, text)
}

/// An alarm was cleared.
pub(super) fn alarm_cleared(text: &str) -> NewEvent {
    NewEvent::new(EventKind::Notification, format!("alarm cleared: {text}"))
}

/// A trouble has become an alarm.
pub(super) fn trouble_raised(id: &str, trouble: &Trouble) -> NewEvent {
    of_trouble(EventKind::Failure, id, trouble, TroubleStep::Raised, trouble.text.clone())
}

/// A trouble is over.
pub(super) fn trouble_over(id: &str, trouble: &Trouble, step: TroubleStep, lasted_ms: u64) -> NewEvent {
    let text = format!("over after {}: {}", describe_duration(lasted_ms), trouble.text);
    of_trouble(EventKind::Notification, id, trouble, step, text)
}

/// A person takes care of a trouble.
pub(super) fn trouble_acknowledged(id: &str, trouble: &Trouble, by: &str) -> NewEvent {
    let text = format!("acknowledged by {by}: {}", trouble.text);
    of_trouble(EventKind::Notification, id, trouble, TroubleStep::Acknowledged, text)
}

fn of_trouble(kind: EventKind, id: &str, trouble: &Trouble, step: TroubleStep, text: String) -> NewEvent {
    let about = TroubleEvent {
        id: id.to_owned(),
        severity: trouble.severity,
        step,
        since_ms: trouble.since_ms,
        is_alarm: trouble.alarm_since_ms.is_some(),
    };
    NewEvent { trouble: Some(about), ..NewEvent::new(kind, text).about(trouble.about.as_ref()) }
}

/// Returns a duration in its largest unit that gives at least 2: `41 s`, `5 min`, `3 h`, `2 days`.
pub(super) fn describe_duration(ms: u64) -> String {
    let seconds = ms / 1000;
    match seconds {
        0..120 => format!("{seconds} s"),
        120..7200 => format!("{} min", seconds / 60),
        7200..172_800 => format!("{} h", seconds / 3600),
        _ => format!("{} days", seconds / 86_400),
    }
}

/// Returns a request in words.
pub(super) fn describe(request: &OperatorRequest) -> String {
    let to = |to: &Option<NodeName>| to.as_ref().map(|n| format!(" to {n}")).unwrap_or_default();
    match request {
        OperatorRequest::Switchover { to: t } => format!("switchover{}", to(t)),
        OperatorRequest::Failover { to: t, accept_loss: false } => format!("failover{}", to(t)),
        OperatorRequest::Failover { to: t, accept_loss: true } => {
            format!("failover{} that accepts data loss", to(t))
        }
        OperatorRequest::Rebuild { node } => format!("rebuild {node}"),
    }
}
