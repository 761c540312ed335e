//! Delivers one notification.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::sleep;
use trine_egress::ProxyRules;
use trine_platform::{BoxFuture, Clock, Network};
use trine_protocol::Moment;

use crate::client::{HttpClient, Setback};
use crate::{DeliveryError, DeliveryMethod, HttpUrl, Notification, NotificationTarget, formats, program};

/// How often the heartbeat URL is called.
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(60);
/// The pause after a call of the heartbeat URL that has failed. Several calls fit into a minute, because the
/// service at this URL raises an alarm when it hears nothing.
const HEARTBEAT_RETRY: Duration = Duration::from_secs(10);

/// Makes single deliveries, without a queue. A clone shares the TLS settings.
#[derive(Clone, derive_more::Debug)]
#[debug("Courier")]
pub struct Courier {
    clock: Arc<dyn Clock>,
    client: HttpClient,
}

impl Courier {
    /// Creates a courier. Names of receivers are resolved by the operating system; their addresses are
    /// connected through `network`.
    #[must_use]
    pub fn new(clock: Arc<dyn Clock>, network: Arc<dyn Network>) -> Self {
        Self { clock, client: HttpClient::new(network) }
    }

    /// Uses these proxies instead of those that the variables name.
    #[must_use]
    pub fn with_proxies(mut self, proxies: ProxyRules) -> Self {
        self.client.proxies = proxies;
        self
    }

    /// Tries once to tell `target` about `notification`, whether the target wants to hear of it or not.
    ///
    /// # Errors
    /// [`DeliveryError`]. After some of the errors, the receiver may have the notification.
    pub fn deliver<'a>(
        &'a self,
        target: &'a NotificationTarget,
        notification: &'a Notification,
    ) -> BoxFuture<'a, Result<(), DeliveryError>> {
        Box::pin(async move { self.attempt(target, notification).await.map_err(|setback| setback.error) })
    }

    pub(crate) async fn attempt(
        &self,
        target: &NotificationTarget,
        notification: &Notification,
    ) -> Result<(), Setback> {
        let notification = &notification.bounded();
        let now = self.clock.wall();
        let post = match &target.method {
            DeliveryMethod::Webhook { url, secrets } => formats::webhook(url, secrets, notification, now),
            DeliveryMethod::CloudEvents { url, authorization } => {
                formats::cloudevents(url, authorization.as_ref(), notification)
            }
            DeliveryMethod::Alertmanager { url, authorization, every } => {
                formats::alertmanager(url, authorization.as_ref(), *every, notification, now)
            }
            DeliveryMethod::PagerDuty { url, routing_key } => {
                formats::pagerduty(url, routing_key, notification)
            }
            DeliveryMethod::Slack { url } => formats::slack(url, notification),
            DeliveryMethod::Exec { program, args } => {
                return Ok(program::run(program, args, &notification.to_json()).await?);
            }
        };
        self.client.post(post, target.ca_file.as_deref()).await.map(drop)
    }

    /// Sends a question, and returns the beginning of the answer.
    ///
    /// # Errors
    /// [`DeliveryError`], also for a status that is not a success.
    pub fn ask<'a>(
        &'a self,
        url: &HttpUrl,
        ca_file: Option<&'a Path>,
        question: &serde_json::Value,
    ) -> BoxFuture<'a, Result<String, DeliveryError>> {
        let post = formats::Post::new(url, None, question.to_string().into_bytes());
        Box::pin(async move {
            let answer = self.client.post(post, ca_file).await.map_err(|setback| setback.error)?;
            Ok(String::from_utf8_lossy(&answer).into_owned())
        })
    }

    /// Calls `url` every minute, until the future is dropped. A service at this URL raises an alarm when the
    /// calls stop. So people hear of it even if no node is left to tell them.
    pub fn send_heartbeats<'a>(&'a self, url: &'a HttpUrl) -> BoxFuture<'a, ()> {
        Box::pin(self.heartbeats(url))
    }

    async fn heartbeats(&self, url: &HttpUrl) {
        let mut was_called = true;
        loop {
            let result = self.client.get(url).await;
            let is_called = result.is_ok();
            match result {
                Err(Setback { error, .. }) if was_called => {
                    tracing::warn!(%error, "the heartbeat URL can't be called; more attempts follow");
                }
                Ok(_) if !was_called => tracing::info!("the heartbeat URL can be called again"),
                _ => {}
            }
            was_called = is_called;
            sleep(if is_called { HEARTBEAT_INTERVAL } else { HEARTBEAT_RETRY }).await;
        }
    }

    pub(crate) fn now(&self) -> Moment {
        self.clock.now()
    }
}
