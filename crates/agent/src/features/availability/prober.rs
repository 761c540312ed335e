//! Probes the writer endpoint as a client does: each probe is a new connection and, on PostgreSQL, a commit.

use std::error::Error;
use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use async_trait::async_trait;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use tokio::io::AsyncWriteExt;
use tokio::time::{sleep, timeout};
use trine_availability::{ProbeOutcome, ProbeRecord};
use trine_config::{ClientTls, MemberConfig, TlsScheme};
use trine_endpoint::{Destination, Permit};
use trine_engine_core::{ProbeAnswer, ProbeError, ProbeTls, WriterProbe};
use trine_platform::{BoxStream, Network, Resolver, error_chain};
use trine_protocol::{AlarmKind, ClusterState, NodeName, Problem};

use super::Context;
use super::report::note_probe;

/// When a probe begins, in milliseconds after the beginning of a second. A write that takes longer than the
/// rest of the second counts as a second without a write.
const PROBE_AT_MS: u64 = 500;

/// How long a probe may take. Most clients wait longer, but an outage must show soon.
const PROBE_TIMEOUT: Duration = Duration::from_secs(10);

/// How long an endpoint may take to answer before the probe also tries the next one, as clients with several
/// addresses do.
const NEXT_ENDPOINT_DELAY: Duration = Duration::from_secs(1);

/// The header for an endpoint that takes this node for a proxy: the connection is the proxy's own.
const PROXY_HEADER: &[u8] = b"PROXY UNKNOWN\r\n";

/// Probes the writer endpoints of the other nodes.
pub(super) struct Prober {
    node: Arc<Context>,
    resolver: Resolver,
    probe: Arc<dyn WriterProbe>,
    /// Which of the other nodes' endpoints is asked first: the one that answered last.
    first: usize,
    /// Whether the latest probe was served.
    is_served: bool,
    /// Whether a person had asked for another primary before the latest probe began to wait.
    is_planned: bool,
}

impl Prober {
    pub(super) fn new(node: Arc<Context>, network: Arc<dyn Network>, probe: Arc<dyn WriterProbe>) -> Self {
        // Only a probe ends the failures that a prober on a hung thread has left.
        let is_served = node.probes.unserved_since_ms.lock().is_none();
        Self { node, resolver: Resolver::new(network), probe, first: 0, is_served, is_planned: false }
    }

    /// Probes once a second, unless this node can leave it to the standbys.
    pub(super) async fn run(mut self) {
        // A cluster whose first epoch has never been open has no clients yet.
        let mut has_served = matches!(self.node.probes.oldest().await, Ok(Some(_)));
        loop {
            sleep(time_to_probe(self.node.clock.wall())).await;
            if !self.node.admits_writers() {
                // Nobody expects writes here.
                (*self.node.probes.failures.lock(), *self.node.probes.unserved_since_ms.lock()) =
                    (None, None);
                (has_served, self.is_served) = (false, true);
                continue;
            }
            has_served |= self.node.state().is_open();
            // Only a probe ends a problem.
            let has_failed = !self.is_served || self.node.probes.failures.lock().is_some();
            if has_served && (has_failed || !can_leave_to_standbys(&self.node)) {
                let probe = self.probe().await;
                self.node.probes.record(&probe);
            }
        }
    }

    /// Probes once.
    pub(super) async fn probe(&mut self) -> ProbeRecord {
        let before = self.node.state();
        // An outage that has begun by itself stays unplanned, even if a person then asks for a failover.
        self.is_planned = is_change_requested(&before) && (self.is_served || self.is_planned);
        let began = self.node.clock.now();
        let began_ms = self.node.clock.wall_ms();
        let (connected, first_error) = (AtomicBool::new(false), OnceLock::new());
        let asked = self.first_answer(&connected, &first_error);
        let mut writes_of_others = Vec::new();
        let answer = tokio::select! {
            biased;
            answer = timeout(self.node.clock.patient(PROBE_TIMEOUT), asked) => answer.ok().flatten(),
            () = note_new_log(&self.node, &connected, &mut writes_of_others) => None,
        };
        let lasted = self.node.clock.now().since(began);
        let kind = match &answer {
            Some((_, ProbeAnswer::Written)) => Some("commit"),
            Some((_, ProbeAnswer::Answered)) => Some("read"),
            _ => None,
        };
        if let Some(kind) = kind {
            self.node.metrics.probe_database_seconds.with([kind]).observe(lasted);
        }
        let mut outcome = match &answer {
            Some((_, ProbeAnswer::Written | ProbeAnswer::Answered)) => ProbeOutcome::Served,
            Some((_, ProbeAnswer::Accepted)) if self.has_route() => ProbeOutcome::Served,
            Some((_, ProbeAnswer::Refused(_))) => ProbeOutcome::Refused,
            Some((_, ProbeAnswer::WritesWait | ProbeAnswer::ReadOnly(_))) => ProbeOutcome::NotWritten,
            _ if connected.load(Ordering::Relaxed) => ProbeOutcome::NotWritten,
            _ => ProbeOutcome::Failed,
        };
        self.is_served = matches!(outcome, ProbeOutcome::Served | ProbeOutcome::Refused);
        let has_met_change = !before.is_open() || self.node.state().epoch != before.epoch;
        let error = first_error.into_inner().unwrap_or_else(|| "no write was acknowledged".to_owned());
        let problem = match &answer {
            // Other problems say why there is no open primary.
            _ if outcome == ProbeOutcome::Served || has_met_change => None,
            Some((_, ProbeAnswer::Refused(why))) => Some((
                AlarmKind::ProbeRefused,
                format!("the database turns the probes away, which log in as app: {why}"),
            )),
            Some((_, ProbeAnswer::ReadOnly(why))) => {
                Some((AlarmKind::ReadOnly, format!("the primary refuses writes: {why}")))
            }
            _ => Some((AlarmKind::WriterEndpoint, format!("a new client can't commit: {error}"))),
        };
        note_probe(&self.node, before.epoch, lasted, problem.map(|(kind, text)| Problem::new(kind, text)));
        let unserved = self.node.probes.unserved_since_ms.lock().unwrap_or(began_ms);
        *self.node.probes.unserved_since_ms.lock() = (!self.is_served).then_some(unserved);
        // This node's own endpoint is the last resort: the next probe begins with another one again.
        let own = self.node.config().members.len().saturating_sub(1);
        self.first = answer.map(|(place, _)| place).filter(|place| *place < own).unwrap_or(0);
        let ended_ms = began_ms.saturating_add(u64::try_from(lasted.as_millis()).unwrap_or(u64::MAX));
        // A probe that meets a change of the primary counts at least one second. Otherwise, every second
        // failover would end in time for the probe, and would not show.
        if outcome == ProbeOutcome::Served && has_met_change && ended_ms / 1000 == began_ms / 1000 {
            outcome = ProbeOutcome::NotWritten;
        }
        if outcome == ProbeOutcome::Served && !has_met_change {
            // On a busy database, a login is slow while the sessions that exist commit all the time.
            for at_ms in writes_of_others {
                let write = ProbeRecord { began_ms: at_ms, ended_ms: at_ms, outcome, planned: false };
                self.node.probes.record(&write);
            }
        }
        ProbeRecord { began_ms, ended_ms, outcome, planned: self.is_planned }
    }

    /// The nodes in the order in which this node uses their endpoints: itself last.
    fn endpoints(&self) -> Vec<MemberConfig> {
        let mut members = self.node.config().members.clone();
        let own = members.iter().position(|member| member.name == *self.node.me());
        let next = own.map_or(0, |own| own + 1) % members.len().max(1);
        members.rotate_left(next);
        members
    }

    /// Asks one endpoint after the other, and returns the place of the first one with an answer. `None`: none
    /// of them has answered. The first error is stored in `first_error`.
    async fn first_answer(
        &self,
        connected: &AtomicBool,
        first_error: &OnceLock<String>,
    ) -> Option<(usize, ProbeAnswer)> {
        let mut endpoints: Vec<(usize, MemberConfig)> = self.endpoints().into_iter().enumerate().collect();
        let own = endpoints.len().saturating_sub(1);
        if let Some(others) = endpoints.get_mut(..own) {
            others.rotate_left(self.first);
        }
        let (mut waiting, mut asked) = (endpoints.into_iter(), FuturesUnordered::new());
        loop {
            match waiting.next() {
                Some((place, member)) => {
                    asked.push(async move {
                        let answer = self.ask(&member, connected).await;
                        (place, member, answer)
                    });
                }
                None if asked.is_empty() => return None,
                None => {}
            }
            match timeout(NEXT_ENDPOINT_DELAY, asked.next()).await {
                // The write that waits may be this probe's own, through another endpoint.
                Ok(Some((_, _, Ok(ProbeAnswer::WritesWait)))) if !asked.is_empty() => {
                    waiting.by_ref().for_each(drop);
                }
                Ok(Some((place, _, Ok(answer)))) => return Some((place, answer)),
                Ok(Some((_, member, Err(error)))) => {
                    let error = error_chain(&*error);
                    tracing::debug!(endpoint = %member.name, error, "a probe of the availability has failed");
                    let _ = first_error.set(error);
                }
                Ok(None) | Err(_) => {}
            }
        }
    }

    async fn ask(
        &self,
        member: &MemberConfig,
        connected: &AtomicBool,
    ) -> Result<ProbeAnswer, Box<dyn Error + Send + Sync>> {
        let config = &self.node.config();
        let mut stream = self.resolver.connect(&member.socket_address(config.ports.writer)).await?;
        if self.is_proxy().await {
            stream.write_all(PROXY_HEADER).await?;
            stream.flush().await?;
        }
        // Without encryption, an impostor could ask for the password of `app`.
        let tls: &dyn ProbeTls = &NodeTls { node: &self.node, server: &member.name };
        // A volume's probe does not log in, and MySQL's greeting comes before TLS.
        let reads_greeting = config.volume.is_some() && config.endpoint.scheme == Some(TlsScheme::MySql);
        let tls = (config.endpoint.tls != ClientTls::Off && !reads_greeting).then_some(tls);
        Ok(self.probe.run(stream, tls, connected).await?)
    }

    /// Whether the endpoints take this node for a proxy, because of its address.
    async fn is_proxy(&self) -> bool {
        let (proxies, own) = (&self.node.config().endpoint.proxies, &self.node.config().me.address);
        if proxies.is_empty() {
            return false;
        }
        let own = self.resolver.ip_address(own).await;
        own.is_ok_and(|own| proxies.iter().any(|network| network.contains(&own)))
    }

    /// Whether this node's own writer endpoint leads to a database. During a switchover, it still names the
    /// old primary, but clients wait.
    fn has_route(&self) -> bool {
        let route = self.node.routes.writer.borrow();
        matches!(route.destination, Destination::To(_)) && !route.drain
    }
}

/// TLS that accepts only the certificate of the node `server`.
struct NodeTls<'a> {
    node: &'a Context,
    server: &'a NodeName,
}

#[async_trait]
impl ProbeTls for NodeTls<'_> {
    async fn encrypt(&self, stream: BoxStream, protocols: &[&[u8]]) -> Result<BoxStream, ProbeError> {
        let encrypted = self
            .node
            .peers
            .identity()
            .current()
            .encrypt_as_client(stream, self.server, &[protocols, &[trine_transport::ALPN_PROBE]].concat())
            .await;
        encrypted.map_err(|error| ProbeError::Connection(io::Error::other(error)))
    }
}

/// Notes each time at which this standby is seen to have acknowledged more log, until the probe is
/// `connected`. From then on, its own commit shows whether commits wait. Never returns.
async fn note_new_log(node: &Context, connected: &AtomicBool, times_ms: &mut Vec<u64>) {
    let mut inspections = node.inspection.subscribe();
    let mut before = inspections.borrow().received;
    while inspections.changed().await.is_ok() && !connected.load(Ordering::Relaxed) {
        let now = Some(inspections.borrow()).filter(|seen| seen.streaming).and_then(|seen| seen.received);
        if before.is_some() && now > before {
            times_ms.push(node.clock.wall_ms());
        }
        before = now;
    }
    std::future::pending().await
}

/// The time until the next probe is due.
fn time_to_probe(wall: Duration) -> Duration {
    let ms = u64::from(wall.subsec_millis());
    Duration::from_millis(if ms < PROBE_AT_MS { PROBE_AT_MS - ms } else { 1000 + PROBE_AT_MS - ms })
}

/// Whether this node is a primary with a lease, and hears of other nodes. These nodes probe each second, and
/// they outlive the primary. So the primary saves the processor time of a login.
fn can_leave_to_standbys(node: &Context) -> bool {
    let cluster_view = node.cluster_view.borrow();
    node.serving.valid()
        && cluster_view.is_recent(&*node.clock)
        && cluster_view.reports.keys().any(|name| name != node.me())
}

/// Whether a person has asked for another primary or a major upgrade, and this has not ended.
fn is_change_requested(state: &ClusterState) -> bool {
    use trine_protocol::UpgradeStage::{Abandoning, Converting, Opening};
    state.request_log.iter().any(|asked| asked.outcome.is_none() && asked.request.changes_primary())
        || trine_protocol::upgrade_order(state)
            .is_some_and(|order| matches!(order.stage, Converting | Opening | Abandoning))
}
