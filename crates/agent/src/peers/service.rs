//! Answers calls and streams from the other nodes.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use tokio::runtime::Handle;
use tokio_util::task::AbortOnDropHandle;
use trine_engine_core::EpochHistory;
use trine_platform::{BoxFuture, BoxStream};
use trine_protocol::{Epoch, Grant, NodeName};
use trine_transport::{CallRefused, GREETING, Service, parse, response_body};

use super::engine_streams::EnginePreface;
use crate::alarms::{CheckRequest, own_checks};
use crate::controller::{own_greeting, own_group, shared_values, swap_member_lists};
use crate::lease::{ReleaseRequest, RenewRequest, check_renewal, may_release};
use crate::node::Node;
use crate::observe::{EventsRequest, MinutesRequest, events_for_peer, minutes_for_peer};
use crate::operator::{
    await_revision, await_writes, check_successor, check_switchover, delays_stop, end_own_database,
    judge_values, own_findings, own_position, own_settings, read_own_position, start_verification,
    switchover_blocker,
};
use crate::rotation::{secret_sets, tls_files};
use crate::store::{accept_order, next_sample};

/// A primary's answer to a node that wants to follow it.
#[derive(Debug, serde::Serialize, serde::Deserialize)]
pub(crate) struct HistoryResponse {
    /// The epochs that the log consists of.
    pub(crate) history: EpochHistory,
    /// Whether other nodes can already rewind to this primary.
    pub(crate) rewind_ready: bool,
}

/// How long a request for the history waits for a promotion. Shorter than the timeout of the asking node.
const PROMOTION_TIMEOUT: Duration = Duration::from_millis(400);

/// What any node may call whose certificate is not revoked. The leader may have become a member while this
/// node was away. And only the leader can tell a node that it is no member.
const OPEN_METHODS: [&str; 5] =
    ["consensus/append", "consensus/snapshot", "consensus/vote", "consensus/hello", "consensus/join"];

/// The service on the peer port. Renewals and the messages of consensus are answered on the runtime of the
/// connections, the heartbeat. So are reports: they are only stored in memory, which costs less than the way
/// to another thread and back. All other calls may take long, so they run on another runtime.
#[derive(Debug)]
pub(crate) struct NodeService {
    node: Arc<Node>,
    /// The runtime for the calls that may take long.
    control: Handle,
}

impl NodeService {
    /// Creates the service. The calls that may take long run on the runtime on which this function is called.
    pub(crate) fn new(node: Arc<Node>) -> Self {
        Self { node, control: Handle::current() }
    }
}

#[async_trait]
impl Service for NodeService {
    async fn call(&self, from: &NodeName, method: &str, body: Bytes) -> Result<Bytes, CallRefused> {
        let node = &self.node;
        // A removed leader whose certificate is dated ahead of its revocation must not keep its followers.
        let was_removed =
            || method == "consensus/append" && node.peers.identity().revocations().has_name(from);
        if !node.peers.knows(from) && (!OPEN_METHODS.contains(&method) || was_removed()) {
            return Err(CallRefused::Failed(format!("{from} is not a member of this cluster")));
        }
        match method {
            _ if method.starts_with("consensus/") && node.paths.shuns(from) => {
                Err(CallRefused::Unavailable(format!("other voters can't report to {from}")))
            }
            _ if method.starts_with("consensus/") => node.consensus.handle_call(from, method, body).await,
            "lease/renew" => {
                let RenewRequest { epoch, lease, strain, acknowledged } = parse(&body)?;
                check_renewal(node, from, epoch, lease).await?;
                node.strain.record_renewal(from, strain);
                let grant = node.voter.renew(from, epoch, lease).await;
                // A primary that is refused may be of a consensus group that a person has given up.
                if matches!(grant, Ok(Grant::Granted)) {
                    node.floor.raise(&node.state(), acknowledged);
                }
                response_body(&grant.map_err(|e| CallRefused::Failed(e.to_string()))?)
            }
            "lease/release" => {
                let ReleaseRequest { epoch } = parse(&body)?;
                if !may_release(node, from, epoch) {
                    return Err(CallRefused::NotAllowed(format!(
                        "{from} has no lease of epoch {epoch} from this node"
                    )));
                }
                node.voter.release(epoch);
                node.report_now.notify_one();
                response_body(&())
            }
            "node/ping" => {
                node.paths.record_heard(from, node.clock.now());
                response_body(&())
            }
            "node/outlook" => response_body(&crate::observe::own_outlook(node)),
            "controller/report" => response_body(&node.record_report(from.clone(), parse(&body)?)),
            _ => {
                let (node, from, method) = (node.clone(), from.clone(), method.to_owned());
                let work: BoxFuture<'static, Result<Bytes, CallRefused>> =
                    Box::pin(async move { answer(&node, &from, &method, body).await });
                // When the caller gives up, this future is dropped, and the work ends too.
                let answered = AbortOnDropHandle::new(self.control.spawn(work)).await;
                answered.unwrap_or_else(|e| Err(CallRefused::Unavailable(e.to_string())))
            }
        }
    }

    fn connected(&self, from: &NodeName, ip: std::net::IpAddr) {
        if self.node.config().member(from).is_some_and(|member| member.address.ip().is_none()) {
            self.node.paths.callers.send_if_modified(|all| all.insert(from.clone(), ip) != Some(ip));
        }
    }

    async fn stream(&self, from: NodeName, preface: serde_json::Value, stream: BoxStream) {
        if !self.node.peers.knows(&from) {
            return;
        }
        if preface.get(crate::observe::PROBE_KEY).is_some() {
            return crate::observe::answer_probe(&self.node, stream).await;
        }
        if let Ok(EnginePreface { engine: ask }) = serde_json::from_value(preface.clone()) {
            return self.node.connections.serve(&from, ask, stream).await;
        }
        if let Ok(preface) = serde_json::from_value(preface.clone()) {
            return crate::endpoints::tell_positions(&self.node, preface, stream).await;
        }
        match serde_json::from_value(preface) {
            Ok(preface) => crate::endpoints::serve(&self.node, &from, preface, stream).await,
            Err(error) => tracing::warn!(%from, %error, "can't read the first line of a stream"),
        }
    }
}

/// Answers a call that may take long.
async fn answer(node: &Arc<Node>, from: &NodeName, method: &str, body: Bytes) -> Result<Bytes, CallRefused> {
    match method {
        GREETING => response_body(&own_greeting(node)),
        // An empty machine that waits to join is no survivor, and makes no majority.
        "node/position" if node.state().members.is_empty() && own_position(node).is_none() => {
            Err(CallRefused::Unavailable("this node has not joined the cluster".to_owned()))
        }
        "node/position" => response_body(&own_position(node)),
        "node/machine" => response_body(&node.config().machine().map(|machine| &machine.id)),
        "node/report" => response_body(&crate::observe::own_report(node)),
        "node/is-stopping" => response_body(&node.endpoints.is_closing.load(Ordering::Relaxed)),
        "node/delays-stop" => response_body(&delays_stop(node, from).await),
        "node/read-position" => response_body(&read_own_position(node, true)),
        "node/waits-for-disk" => {
            let text: String = parse(&body)?;
            let notice = (trine_platform::shorten(&text, 500), node.clock.now());
            node.disks.notices.send_modify(|notices| drop(notices.insert(from.clone(), notice)));
            response_body(&())
        }
        "node/show-position" => response_body(&read_own_position(node, false)),
        "alarms/check" => {
            let request: CheckRequest = parse(&body)?;
            response_body(&own_checks(node, &request).await)
        }
        "applications/list" => response_body(&crate::applications::list_here(node).await),
        "applications/change" => response_body(&crate::applications::change_here(node, parse(&body)?).await),
        "applications/grant" => response_body(&crate::applications::grant_here(node, parse(&body)?).await),
        "activity/own" => response_body(&crate::applications::own_activity(node).await),
        "activity/end" => response_body(&crate::applications::end_session_here(node, parse(&body)?).await),
        "availability/minutes" => {
            let request: MinutesRequest = parse(&body)?;
            let page = minutes_for_peer(node, &request).await;
            response_body(&page.map_err(|e| CallRefused::Failed(e.to_string()))?)
        }
        "cluster/members" => {
            response_body(&swap_member_lists(&node.files, &node.config(), from, parse(&body)?))
        }
        "cluster/settings" => response_body(&shared_values(&node.files, &node.config())),
        "cluster/group" => response_body(&own_group(node)),
        "cluster/generation" => response_body(&node.state().generation),
        "cluster/await-revision" => response_body(&await_revision(&*node.consensus, parse(&body)?).await),
        "cluster/specification" => response_body(&node.state().specification_for(from)),
        "engine/prepare-switchover" | "engine/prepare-forced-switchover" => {
            let to: Option<NodeName> = parse(&body)?;
            if method == "engine/prepare-switchover"
                && let Some(why) = switchover_blocker(node).await
            {
                return response_body(&Err::<(), String>(why));
            }
            if !node.state().hands_over_without_checkpoint()
                && let Err(error) = node.fencing.prepare_stop().await
            {
                tracing::info!(
                    error = error.chain(),
                    "can't prepare the database's stop; the stop takes a little longer"
                );
            }
            response_body(&match to {
                Some(to) => check_successor(node, &to).await,
                None => Ok(()),
            })
        }
        "engine/await-writes" => {
            let to: Option<NodeName> = parse(&body)?;
            response_body(&await_writes(node, to.as_ref()).await)
        }
        "sessions" => crate::endpoints::answer_session_call(node, from, parse(&body)?).await,
        "endpoint/kill" => {
            let outcome = crate::endpoints::kill_reader(node, parse(&body)?).await;
            response_body(&outcome.map_err(|e| CallRefused::Failed(e.to_string()))?)
        }
        "engine/kill" => {
            let outcome = crate::endpoints::kill_here(node, parse(&body)?).await;
            response_body(&outcome.map_err(|e| CallRefused::Failed(e.chain()))?)
        }
        "engine/check-switchover" => {
            let to: Option<NodeName> = parse(&body)?;
            response_body(&check_switchover(node, to.as_ref()).await)
        }
        "drill/end-database" => response_body(&end_own_database(node).await),
        "upgrade/versions" => response_body(&crate::upgrade::own_versions(node, parse(&body)?).await),
        "drill/rows" => response_body(&crate::operator::own_drill_rows(node, parse(&body)?).await),
        "disk/check" => {
            node.disks.check_now.notify_one();
            response_body(&())
        }
        "node/address" => {
            node.paths
                .announced()
                .insert(from.clone(), trine_platform::shorten(&parse::<String>(&body)?, 300));
            response_body(&())
        }
        "disk/used" => response_body(&node.host.used_bytes(&node.config(), parse(&body)?).await),
        "drill/list" => response_body(&node.drills.all()),
        "events/after" => {
            let EventsRequest { after, group } = parse(&body)?;
            if group.is_some_and(|group| group != node.state().group) {
                return Err(CallRefused::Unavailable("this node is in another consensus group".to_owned()));
            }
            let page = events_for_peer(node, after).await;
            response_body(&page.map_err(|e| CallRefused::Failed(e.to_string()))?)
        }
        "secrets/find" => response_body(&node.rotation.history.lock().await.find(parse(&body)?)),
        "secrets/offer" => response_body(&secret_sets::offer(node, parse(&body)?).await),
        "certificates/view" => response_body(&tls_files::view(node)),
        "certificates/install" => response_body(&tls_files::install(node, parse(&body)?).await),
        "settings/judge" => response_body(&judge_values(node, parse(&body)?).await),
        "settings/report" => {
            let (config, blocking) = (node.config(), node.host.blocking());
            response_body(
                &own_settings(&config, blocking, node.parameters.as_deref(), &node.operations.rollout).await,
            )
        }
        "store/ship" => response_body(&accept_order(node, from, parse(&body)?).await),
        "store/checkpoint" => {
            crate::store::move_log_on(node).await.map_err(|e| CallRefused::Failed(e.chain()))?;
            response_body(&())
        }
        "store/gap" => {
            crate::store::back_up_after_gap(node);
            response_body(&())
        }
        "store/ship-now" => {
            node.store.ship_now.notify_one();
            response_body(&())
        }
        "store/marks" => {
            let series = crate::store::series_name(&node.state());
            response_body(&node.store.witness.marks_within(&series, &parse(&body)?))
        }
        "store/sample" => response_body(&next_sample(node).await),
        "engine/examine" => response_body(&own_findings(node).await),
        "engine/verify" => response_body(&start_verification(node)),
        "engine/history" => {
            let epoch: Epoch = parse(&body)?;
            response_body(&history(node, epoch).await)
        }
        other => Err(CallRefused::UnknownMethod(other.to_owned())),
    }
}

/// The history of the log that this node writes as the primary of `epoch`. `None`: this node does not lead
/// `epoch`, or not yet.
async fn history(node: &Node, epoch: Epoch) -> Option<HistoryResponse> {
    // During a promotion, wait for its end, so that the other node need not ask again.
    let mut reconciler = node.reconciler.subscribe();
    let leads =
        reconciler.wait_for(|d| d.leading == Some(epoch) || d.failed.is_some() || d.stepped_down.is_some());
    let _ = tokio::time::timeout(PROMOTION_TIMEOUT, leads).await;
    if node.reconciler.borrow().leading != Some(epoch) {
        return None;
    }
    // A replication slot that has lost its log protects nothing. From PostgreSQL 18 on, no standby can
    // connect to it. Replace such slots before the other node follows.
    let members: BTreeSet<NodeName> = node.state().members.keys().cloned().collect();
    if let Err(error) = node.connections.set_members(&members).await {
        tracing::debug!(
            error = error.chain(),
            "can't renew the members' replication slots now; the next request tries again"
        );
    }
    match node.engine.history().await {
        Ok(history) => Some(HistoryResponse { history, rewind_ready: node.inspection.borrow().rewind_ready }),
        Err(error) => {
            tracing::warn!(error = error.chain(), "can't read the history of the log");
            None
        }
    }
}
