//! What a target is told.

use std::collections::BTreeMap;

use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use trine_platform::shorten;

/// The longest text of a notification, in bytes.
const MAX_TEXT: usize = 2 << 10;
/// The longest evidence of a notification, in bytes: all names and values together. With the worst escaping,
/// text and evidence are still shorter than a request may be.
const MAX_EVIDENCE: usize = 8 << 10;
/// The longest value in the evidence, in bytes.
const MAX_VALUE: usize = 1 << 10;
/// The longest link, in bytes. A shortened link leads nowhere, so a longer one is left out.
const MAX_LINK: usize = 1 << 10;

/// How urgent an event or an alarm is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum NotificationSeverity {
    /// Nobody has to do anything.
    Info,
    /// A person should look today.
    Warning,
    /// A person must look now.
    Critical,
}

impl NotificationSeverity {
    /// Returns the name that the configuration and all formats use.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Info => "info",
            Self::Warning => "warning",
            Self::Critical => "critical",
        }
    }
}

/// What has happened.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NotificationKind {
    /// An event, which has no duration.
    Event,
    /// An alarm has begun.
    AlarmBegins,
    /// An alarm that lasts has another text or severity, or a person has acknowledged it.
    AlarmChanges,
    /// An alarm is over.
    AlarmOver,
}

impl NotificationKind {
    /// Returns the type that the JSON of a notification contains.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Event => "trine.event",
            Self::AlarmBegins => "trine.alarm.begins",
            Self::AlarmChanges => "trine.alarm.changes",
            Self::AlarmOver => "trine.alarm.over",
        }
    }
}

/// Who has given a notification its number.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Origin {
    /// Consensus: the number of the event. Notifications of this origin are marked as delivered.
    Consensus(u64),
    /// The node with this name, which sees no majority and speaks by itself. Such a notification is known by
    /// its time, so a node makes at most one in a millisecond.
    Node(String),
}

/// An event or a change of an alarm, as plain data.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Notification {
    /// The cluster's identity.
    pub cluster_id: String,
    /// The cluster's name, for people.
    pub cluster: String,
    /// Who has numbered the notification.
    pub origin: Origin,
    /// What has happened.
    pub kind: NotificationKind,
    /// The kind of the event, such as `failover`, or the stable id of the alarm, such as `standby-lost/n2`.
    pub subject: String,
    /// The severity. For an alarm, the highest that it has had since it began. So a target that has heard of
    /// the alarm also hears of its end.
    pub severity: NotificationSeverity,
    /// The node that this is about. `None`: the whole cluster.
    pub about: Option<String>,
    /// What has happened, in one sentence.
    pub text: String,
    /// The facts behind the text.
    pub evidence: BTreeMap<String, String>,
    /// When it happened, in milliseconds since the Unix epoch.
    pub at_ms: u64,
    /// When the alarm began, in milliseconds since the Unix epoch. `None` for events.
    pub since_ms: Option<u64>,
    /// The person who has acknowledged the alarm.
    pub acknowledged_by: Option<String>,
    /// The URL of the web console.
    pub link: Option<String>,
}

impl Notification {
    /// Returns the id, which is the same in each attempt and for each target. Receivers use it to drop
    /// doubles.
    #[must_use]
    pub fn id(&self) -> String {
        match &self.origin {
            Origin::Consensus(number) => format!("{}/{number}", self.cluster_id),
            Origin::Node(node) => format!("{}/{node}/{}", self.cluster_id, self.at_ms),
        }
    }

    /// Returns the number that consensus has given to the event.
    #[must_use]
    pub const fn number(&self) -> Option<u64> {
        match self.origin {
            Origin::Consensus(number) => Some(number),
            Origin::Node(_) => None,
        }
    }

    /// Returns the same notification with texts that are short enough for a request.
    pub(crate) fn bounded(&self) -> Self {
        let mut left = MAX_EVIDENCE;
        let evidence = self.evidence.iter().map(|(name, value)| (clean(name, 64), clean(value, MAX_VALUE)));
        let evidence = evidence.take_while(|(name, value)| {
            let fits = name.len() + value.len() <= left;
            left = left.saturating_sub(name.len() + value.len());
            fits
        });
        Self {
            text: clean(&self.text, MAX_TEXT),
            evidence: evidence.collect(),
            acknowledged_by: self.acknowledged_by.as_ref().map(|name| clean(name, 128)),
            link: self.link.clone().filter(|link| link.len() <= MAX_LINK),
            ..self.clone()
        }
    }

    /// The JSON for receivers without a format of their own: type, time and data.
    pub(crate) fn to_json(&self) -> Vec<u8> {
        json(&Envelope { r#type: self.kind.as_str(), timestamp: time(self.at_ms), data: self.data() })
    }

    pub(crate) fn data(&self) -> NotificationData<'_> {
        NotificationData {
            id: self.id(),
            number: self.number(),
            cluster: &self.cluster,
            cluster_id: &self.cluster_id,
            subject: &self.subject,
            severity: self.severity,
            about: self.about.as_deref(),
            text: &self.text,
            since: self.since_ms.map(time),
            acknowledged_by: self.acknowledged_by.as_deref(),
            evidence: &self.evidence,
            link: self.link.as_deref(),
            runbook: self.runbook(),
        }
    }

    /// Where the manual says what to do. `None`: this is an event, or the alarm is over.
    pub(crate) fn runbook(&self) -> Option<String> {
        matches!(self.kind, NotificationKind::AlarmBegins | NotificationKind::AlarmChanges)
            .then(|| runbook(&self.subject))
    }
}

/// The place in the installed manual that says what to do about the alarm with this id.
#[must_use]
pub fn runbook(id: &str) -> String {
    format!("/usr/share/doc/trine/docs/alarms.md#{}", id.split_once('/').map_or(id, |(kind, _)| kind))
}

/// The layout that Standard Webhooks recommends.
#[derive(Serialize)]
struct Envelope<'a> {
    r#type: &'static str,
    timestamp: String,
    data: NotificationData<'a>,
}

/// The JSON object `data`. docs/notifications.md describes its fields.
#[derive(Serialize)]
pub(crate) struct NotificationData<'a> {
    id: String,
    number: Option<u64>,
    cluster: &'a str,
    cluster_id: &'a str,
    subject: &'a str,
    severity: NotificationSeverity,
    about: Option<&'a str>,
    text: &'a str,
    since: Option<String>,
    acknowledged_by: Option<&'a str>,
    evidence: &'a BTreeMap<String, String>,
    link: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    runbook: Option<String>,
}

/// Serializes a body. The types of this crate have only texts as keys, so this can't fail.
pub(crate) fn json(body: &impl Serialize) -> Vec<u8> {
    serde_json::to_vec(body).unwrap_or_default()
}

/// A time in RFC 3339, in UTC.
pub(crate) fn time(ms: u64) -> String {
    let time = i64::try_from(ms).ok().and_then(|ms| Timestamp::from_millisecond(ms).ok());
    format!("{:.3}", time.unwrap_or(Timestamp::MAX))
}

/// Shortens a text, and replaces control characters except line breaks by spaces.
fn clean(text: &str, most: usize) -> String {
    shorten(text, most).chars().map(|c| if c.is_control() && c != '\n' { ' ' } else { c }).collect()
}
