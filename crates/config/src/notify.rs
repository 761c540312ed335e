//! Who is told about alarms and events: checks `[[notify]]` and `[alarms]`, and adds the secrets.

use std::path::PathBuf;
use std::time::Duration;

use serde::Deserialize;
use serde::de::IntoDeserializer;
use serde::de::value::StrDeserializer;
use toml::Spanned;
use trine_notify::{
    DeliveryMethod, HttpUrl, NotificationSeverity, NotificationTarget, SecretText, SigningSecret,
};
use trine_protocol::EventKind;

use super::check::Checker;
use super::file::{AlarmsTable, NotifyTable};
use super::{Config, ConfigError, SECRETS_FILE, Secrets};

/// PagerDuty's API for accounts in the United States.
const PAGERDUTY_URL: &str = "https://events.pagerduty.com/v2/enqueue";
/// How often an alarm can be repeated. Alertmanager itself expects 30 s to 3 min.
const EVERY: std::ops::RangeInclusive<Duration> = Duration::from_secs(10)..=Duration::from_secs(600);

/// A target of notifications, without its secrets.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NotifyConfig {
    /// The name. No two targets have the same.
    pub name: String,
    /// The format and the receiver.
    pub receiver: NotifyReceiver,
    /// The name of the secret in the section `[notify]` of the secrets file.
    pub secret: Option<String>,
    /// A file with the CA certificates for HTTPS. `None`: those of this machine.
    pub ca_file: Option<PathBuf>,
    /// Alarms below this severity are not sent. `warning` by default.
    pub min_severity: NotificationSeverity,
    /// The kinds of events that are sent. Empty by default: only alarms.
    pub event_kinds: Vec<String>,
}

/// The format and the receiver of notifications.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum NotifyReceiver {
    /// JSON, signed with the secret.
    Webhook {
        /// The receiver.
        url: HttpUrl,
    },
    /// CloudEvents. The secret is the value of the header `Authorization`.
    CloudEvents {
        /// The receiver.
        url: HttpUrl,
    },
    /// Prometheus' Alertmanager. The secret is the value of the header `Authorization`.
    Alertmanager {
        /// The URL of the Alertmanager, without `/api/v2/alerts`.
        url: HttpUrl,
        /// How often an alarm is repeated while it lasts. One minute by default.
        every: Duration,
    },
    /// PagerDuty. The secret is the integration's key.
    PagerDuty {
        /// The URL of the API.
        url: HttpUrl,
    },
    /// Slack. The secret is the URL of the incoming webhook.
    Slack,
    /// A program.
    Exec {
        /// An absolute path.
        program: PathBuf,
        /// The arguments.
        args: Vec<String>,
    },
}

impl Config {
    /// Returns the targets of notifications with their secrets.
    ///
    /// # Errors
    /// [`ConfigError::NotifySecret`]: a secret is missing or can't be used.
    pub fn notification_targets(&self, secrets: &Secrets) -> Result<Vec<NotificationTarget>, ConfigError> {
        let target = |target: &NotifyConfig| {
            target.with_secrets(secrets).map_err(|allowed| ConfigError::NotifySecret {
                path: self.dir.join(SECRETS_FILE),
                key: target.secret.clone().unwrap_or_default(),
                target: target.name.clone(),
                allowed,
            })
        };
        self.notify.iter().map(target).collect()
    }
}

impl NotifyConfig {
    /// The error says which secret is allowed.
    fn with_secrets(&self, secrets: &Secrets) -> Result<NotificationTarget, String> {
        let values = match &self.secret {
            Some(key) => secrets.notify.get(key).ok_or("is missing")?.values(),
            None => &[],
        };
        let one = || match values {
            [one] if !one.is_empty() => Ok(one.clone()),
            _ => Err("use one text that is not empty: only a webhook's secret can be a list".to_owned()),
        };
        let authorization = || match &self.secret {
            Some(_) => authorization_header(one()?).map(Some),
            None => Ok(None),
        };
        let method = match &self.receiver {
            NotifyReceiver::Webhook { url } => {
                let secrets =
                    values.iter().map(|text| SigningSecret::parse(text)).collect::<Result<Vec<_>, _>>();
                let secrets = secrets.map_err(|e| e.to_string())?;
                if !(1..=2).contains(&secrets.len()) {
                    return Err("use one text, or a list of two while you replace the secret".to_owned());
                }
                DeliveryMethod::Webhook { url: url.clone(), secrets }
            }
            NotifyReceiver::CloudEvents { url } => {
                DeliveryMethod::CloudEvents { url: url.clone(), authorization: authorization()? }
            }
            NotifyReceiver::Alertmanager { url, every } => DeliveryMethod::Alertmanager {
                url: url.clone(),
                authorization: authorization()?,
                every: *every,
            },
            NotifyReceiver::PagerDuty { url } => {
                DeliveryMethod::PagerDuty { url: url.clone(), routing_key: SecretText::new(one()?) }
            }
            NotifyReceiver::Slack => {
                let url = HttpUrl::parse(&one()?);
                let allowed =
                    "use the URL of the incoming webhook, such as https://hooks.slack.com/services/…";
                DeliveryMethod::Slack { url: url.map_err(|_| allowed.to_owned())? }
            }
            NotifyReceiver::Exec { program, args } => {
                DeliveryMethod::Exec { program: program.clone(), args: args.clone() }
            }
        };
        Ok(NotificationTarget {
            name: self.name.clone(),
            min_severity: self.min_severity,
            event_kinds: self.event_kinds.clone(),
            ca_file: self.ca_file.clone(),
            method,
        })
    }
}

/// Checks the value of a header `Authorization`.
fn authorization_header(value: String) -> Result<SecretText, String> {
    let is_header = value.bytes().all(|b| (b' '..=b'~').contains(&b));
    let has_scheme =
        value.split_once(' ').is_some_and(|(scheme, rest)| !scheme.is_empty() && !rest.is_empty());
    if !is_header || !has_scheme {
        return Err("use the value of the header Authorization, such as \"Bearer TOKEN\"".to_owned());
    }
    Ok(SecretText::new(value))
}

impl Checker<'_> {
    /// Checks the URL that is called every minute.
    pub(super) fn heartbeat_url(&self, t: &AlarmsTable) -> Result<Option<HttpUrl>, ConfigError> {
        t.heartbeat_url.as_ref().map(|url| self.url(url, "alarms.heartbeat_url")).transpose()
    }

    pub(super) fn notify(&self, tables: &[NotifyTable]) -> Result<Vec<NotifyConfig>, ConfigError> {
        let mut targets: Vec<NotifyConfig> = Vec::new();
        for t in tables {
            self.check_label(&t.name, "notify.name")?;
            let name = t.name.get_ref();
            if targets.iter().any(|other| other.name == *name) {
                let allowed = "is used twice; each target needs its own name";
                return Err(self.value_error(&t.name, "notify.name", name, allowed));
            }
            let receiver = self.receiver(t)?;
            self.refuse_other_keys(t, &receiver)?;
            if let Some(file) = t.ca_file.as_ref().filter(|file| !file.get_ref().is_absolute()) {
                let allowed = "use an absolute path, beginning with /";
                return Err(self.value_error(file, "notify.ca_file", file.get_ref(), allowed));
            }
            targets.push(NotifyConfig {
                name: name.clone(),
                receiver,
                secret: t.secret.as_ref().map(|secret| secret.get_ref().clone()),
                ca_file: t.ca_file.as_ref().map(|file| file.get_ref().clone()),
                min_severity: t.min_severity.unwrap_or(NotificationSeverity::Warning),
                event_kinds: t.kinds.iter().map(|kind| self.event_kind(kind)).collect::<Result<_, _>>()?,
            });
        }
        Ok(targets)
    }

    fn receiver(&self, t: &NotifyTable) -> Result<NotifyReceiver, ConfigError> {
        let kind = t.kind.get_ref().as_str();
        let needs = |what: &str| self.value_error(&t.kind, "notify.kind", kind, format!("needs {what}"));
        let url = || match &t.url {
            Some(url) => self.url(url, "notify.url"),
            None => Err(needs("notify.url, the receiver")),
        };
        let receiver = match kind {
            "webhook" => NotifyReceiver::Webhook { url: url()? },
            "cloudevents" => NotifyReceiver::CloudEvents { url: url()? },
            "alertmanager" => NotifyReceiver::Alertmanager { url: url()?, every: self.every(t)? },
            "pagerduty" => {
                let default = Spanned::new(0..0, PAGERDUTY_URL.to_owned());
                NotifyReceiver::PagerDuty { url: self.url(t.url.as_ref().unwrap_or(&default), "notify.url")? }
            }
            "slack" => NotifyReceiver::Slack,
            "exec" => {
                let command = t.command.as_ref().ok_or_else(|| needs("notify.command, a program"))?;
                match command.get_ref().split_first() {
                    Some((program, args)) if program.starts_with('/') => {
                        NotifyReceiver::Exec { program: program.into(), args: args.to_vec() }
                    }
                    _ => {
                        let allowed = "use a list of the program's absolute path and its arguments";
                        return Err(self.value_error(command, "notify.command", command.get_ref(), allowed));
                    }
                }
            }
            _ => {
                const ALLOWED: &str = "use \"webhook\", \"cloudevents\", \"alertmanager\", \"pagerduty\", \
                    \"slack\" or \"exec\"";
                return Err(self.value_error(&t.kind, "notify.kind", kind, ALLOWED));
            }
        };
        let secret = match kind {
            "webhook" => "the key that signs",
            "pagerduty" => "the integration's key",
            "slack" => "the URL of the incoming webhook",
            _ => return Ok(receiver),
        };
        match &t.secret {
            Some(_) => Ok(receiver),
            None => {
                Err(needs(&format!("notify.secret, the name of a key in {SECRETS_FILE} [notify]: {secret}")))
            }
        }
    }

    /// Refuses keys that have no meaning for this receiver.
    fn refuse_other_keys(&self, t: &NotifyTable, receiver: &NotifyReceiver) -> Result<(), ConfigError> {
        let kind = t.kind.get_ref();
        if let (NotifyReceiver::Slack | NotifyReceiver::Exec { .. }, Some(url)) = (receiver, &t.url) {
            let allowed = match receiver {
                NotifyReceiver::Slack => {
                    format!(
                        "is a secret: put it into {SECRETS_FILE} [notify], and set notify.secret to its key"
                    )
                }
                _ => format!("has no meaning with notify.kind = {kind:?}"),
            };
            return Err(self.value_error(url, "notify.url", HttpUrl::redact(url.get_ref()), allowed));
        }
        if let (NotifyReceiver::Exec { .. }, Some(secret)) = (receiver, &t.secret) {
            let allowed = "has no meaning with notify.kind = \"exec\": the program can read its own files";
            return Err(self.value_error(secret, "notify.secret", secret.get_ref(), allowed));
        }
        if let (NotifyReceiver::Exec { .. }, Some(file)) = (receiver, &t.ca_file) {
            let allowed = format!("has no meaning with notify.kind = {kind:?}");
            return Err(self.value_error(file, "notify.ca_file", file.get_ref(), allowed));
        }
        let takes_only_alarms =
            matches!(receiver, NotifyReceiver::Alertmanager { .. } | NotifyReceiver::PagerDuty { .. });
        if let Some(event) = t.kinds.first().filter(|_| takes_only_alarms) {
            let allowed = format!("has no meaning with notify.kind = {kind:?}, which takes only alarms");
            return Err(self.value_error(event, "notify.kinds", event.get_ref(), allowed));
        }
        match (&t.command, receiver) {
            (None, _) | (Some(_), NotifyReceiver::Exec { .. }) => {}
            (Some(command), _) => {
                let allowed = "needs notify.kind = \"exec\"";
                return Err(self.value_error(command, "notify.command", command.get_ref(), allowed));
            }
        }
        match (&t.every, receiver) {
            (None, _) | (Some(_), NotifyReceiver::Alertmanager { .. }) => Ok(()),
            (Some(every), _) => {
                let allowed = "needs notify.kind = \"alertmanager\": other targets remember an alarm";
                Err(self.value_error(every, "notify.every", every.get_ref(), allowed))
            }
        }
    }

    fn url(&self, url: &Spanned<String>, key: &str) -> Result<HttpUrl, ConfigError> {
        let text = url.get_ref();
        HttpUrl::parse(text).map_err(|e| self.value_error(url, key, HttpUrl::redact(text), e.to_string()))
    }

    fn every(&self, t: &NotifyTable) -> Result<Duration, ConfigError> {
        let Some(every) = &t.every else { return Ok(Duration::from_secs(60)) };
        crate::typed::duration(every.get_ref(), Duration::from_secs(1))
            .ok()
            .filter(|d| EVERY.contains(d))
            .ok_or_else(|| {
                self.value_error(every, "notify.every", every.get_ref(), "use 10s to 10m, such as \"1m\"")
            })
    }

    fn event_kind(&self, kind: &Spanned<String>) -> Result<String, ConfigError> {
        let text = kind.get_ref();
        let name: StrDeserializer<'_, serde::de::value::Error> = text.as_str().into_deserializer();
        match EventKind::deserialize(name) {
            Ok(_) => Ok(text.clone()),
            Err(e) => {
                let allowed = e.to_string().lines().collect::<Vec<_>>().join(" ");
                Err(self.value_error(kind, "notify.kinds", text, allowed))
            }
        }
    }
}
