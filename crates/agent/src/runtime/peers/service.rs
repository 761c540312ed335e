//! Answers calls and streams from the other nodes.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use async_trait::async_trait;
use bytes::Bytes;
use tokio::runtime::Handle;
use tokio_util::task::AbortOnDropHandle;
use trine_platform::{BoxFuture, BoxStream};
use trine_protocol::{Epoch, Grant, NodeName};
use trine_transport::{CallRefused, GREETING, Service, parse, response_body};

use super::engine_streams::EnginePreface;
use crate::failover::controller::{own_greeting, own_group};
use crate::failover::lease::{ReleaseRequest, RenewRequest, check_renewal, may_release};
use crate::failover::{
    await_writes, check_successor, check_switchover, delays_stop, history, own_position, read_own_position,
    switchover_blocker,
};
use crate::features::alarms::{CheckRequest, own_checks};
use crate::features::availability::{MinutesRequest, minutes_for_peer};
use crate::features::events::{EventsRequest, events_for_peer};
use crate::features::rotation::await_revision;
use crate::features::settings::files::{shared_values, swap_member_lists};
use crate::features::settings::{judge_values, own_settings};
use crate::features::store::{accept_order, next_sample};
use crate::features::verify::start_verification;
use crate::features::{applications, drills, endpoints, rotation, store, upgrade};
use crate::runtime::api::{end_own_database, own_findings};
use crate::runtime::node::Node;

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
            _ if method.starts_with("consensus/") && node.failover.paths.shuns(from) => {
                Err(CallRefused::Unavailable(format!("other voters can't report to {from}")))
            }
            // As the leader, it would misread the reports.
            "consensus/vote" | "consensus/append" if is_unsupported(node, from) => {
                Err(CallRefused::Unavailable(format!("{from} is too old to lead: upgrade it")))
            }
            _ if method.starts_with("consensus/") => node.consensus.handle_call(from, method, body).await,
            "lease/renew" => {
                let RenewRequest { epoch, lease, strain, acknowledged } = parse(&body)?;
                check_renewal(node, from, epoch, lease).await?;
                node.strain.record_renewal(from, strain);
                let grant = node.failover.voter.renew(from, epoch, lease).await;
                // A primary that is refused may be of a consensus group that a person has given up.
                if matches!(grant, Ok(Grant::Granted)) {
                    node.floor.raise(&node.state(), acknowledged);
                }
                response_body(&grant.map_err(|e| CallRefused::Failed(e.to_string()))?)
            }
            "lease/release" => {
                let ReleaseRequest { epoch } = parse(&body)?;
                if !may_release(&node.failover, from, epoch) {
                    return Err(CallRefused::NotAllowed(format!(
                        "{from} has no lease of epoch {epoch} from this node"
                    )));
                }
                node.failover.voter.release(epoch);
                node.report_now.notify_one();
                response_body(&())
            }
            "node/ping" => {
                node.failover.paths.record_heard(from, node.clock.now());
                response_body(&())
            }
            "node/outlook" => response_body(&crate::failover::own_outlook(&node.failover)),
            "controller/report" => response_body(&node.failover.record_report(from.clone(), parse(&body)?)),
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
            self.node.failover.paths.callers.send_if_modified(|all| all.insert(from.clone(), ip) != Some(ip));
        }
    }

    async fn stream(&self, from: NodeName, preface: serde_json::Value, stream: BoxStream) {
        if !self.node.peers.knows(&from) {
            return;
        }
        if preface.get(crate::failover::PROBE_KEY).is_some() {
            return crate::failover::answer_probe(&self.node, stream).await;
        }
        if let Ok(EnginePreface { engine: ask }) = serde_json::from_value(preface.clone()) {
            return self.node.failover.connections.serve(&from, ask, stream).await;
        }
        if let Ok(preface) = serde_json::from_value(preface.clone()) {
            return endpoints::tell_positions(&self.node.endpoints, preface, stream).await;
        }
        match serde_json::from_value(preface) {
            Ok(preface) => endpoints::serve(&self.node.endpoints, &from, preface, stream).await,
            Err(error) => tracing::warn!(%from, %error, "can't read the first line of a stream"),
        }
    }
}

fn is_unsupported(node: &Node, other: &NodeName) -> bool {
    node.cluster_view.borrow().recent_report(&*node.clock, other).is_some_and(|r| r.status.is_unsupported())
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
        "node/report" => response_body(&crate::runtime::report::own_report(node)),
        "node/is-stopping" => response_body(&node.endpoints.ports.is_closing.load(Ordering::Relaxed)),
        "node/delays-stop" => response_body(&delays_stop(&node.failover, from).await),
        "node/read-position" => response_body(&read_own_position(&node.failover, true)),
        "node/waits-for-disk" => {
            let text: String = parse(&body)?;
            let notice = (trine_platform::shorten(&text, 500), node.clock.now());
            node.disks.notices.send_modify(|notices| drop(notices.insert(from.clone(), notice)));
            response_body(&())
        }
        "node/show-position" => response_body(&read_own_position(&node.failover, false)),
        "alarms/check" => {
            let request: CheckRequest = parse(&body)?;
            response_body(&own_checks(&node.alarms, &request).await)
        }
        "applications/list" => response_body(&applications::list_here(&node.applications).await),
        "applications/change" => {
            response_body(&applications::change_here(&node.applications, parse(&body)?).await)
        }
        "applications/grant" => {
            response_body(&applications::grant_here(&node.applications, parse(&body)?).await)
        }
        "applications/locale" => {
            response_body(&applications::check_locale_here(&node.applications, parse(&body)?).await)
        }
        "log/read" => response_body(&crate::features::logs::own_log(node, parse(&body)?).await),
        "activity/own" => response_body(&applications::own_activity(&node.applications).await),
        "activity/end" => {
            response_body(&applications::end_session_here(&node.applications, parse(&body)?).await)
        }
        "availability/minutes" => {
            let request: MinutesRequest = parse(&body)?;
            let page = minutes_for_peer(&node.availability, &request).await;
            response_body(&page.map_err(|e| CallRefused::Failed(e.to_string()))?)
        }
        "cluster/members" => {
            response_body(&swap_member_lists(&node.settings.files, &node.config(), from, parse(&body)?))
        }
        "cluster/settings" => response_body(&shared_values(&node.settings.files, &node.config())),
        "cluster/group" => response_body(&own_group(node)),
        "cluster/generation" => response_body(&node.state().generation),
        "cluster/await-revision" => response_body(&await_revision(&*node.consensus, parse(&body)?).await),
        "cluster/specification" => response_body(&node.state().specification_for(from)),
        "engine/prepare-switchover" | "engine/prepare-forced-switchover" => {
            let to: Option<NodeName> = parse(&body)?;
            if method == "engine/prepare-switchover"
                && let Some(why) = switchover_blocker(&node.failover).await
            {
                return response_body(&Err::<(), String>(why));
            }
            if !node.state().hands_over_without_checkpoint()
                && let Err(error) = node.failover.fencing.prepare_stop().await
            {
                tracing::info!(
                    error = error.chain(),
                    "can't prepare the database's stop; the stop takes a little longer"
                );
            }
            response_body(&match to {
                Some(to) => check_successor(&node.failover, &to).await,
                None => Ok(()),
            })
        }
        "engine/await-writes" => {
            let to: Option<NodeName> = parse(&body)?;
            response_body(&await_writes(&node.failover, to.as_ref()).await)
        }
        "sessions" => endpoints::answer_session_call(&node.endpoints, from, parse(&body)?).await,
        "endpoint/kill" => {
            let outcome = endpoints::kill_reader(&node.endpoints, parse(&body)?).await;
            response_body(&outcome.map_err(|e| CallRefused::Failed(e.to_string()))?)
        }
        "engine/kill" => {
            let outcome = endpoints::kill_here(&node.endpoints, parse(&body)?).await;
            response_body(&outcome.map_err(|e| CallRefused::Failed(e.chain()))?)
        }
        "engine/check-switchover" => {
            let to: Option<NodeName> = parse(&body)?;
            response_body(&check_switchover(&node.failover, to.as_ref()).await)
        }
        "drill/end-database" => response_body(&end_own_database(node).await),
        "upgrade/versions" => response_body(&upgrade::own_versions(&node.upgrade, parse(&body)?).await),
        "drill/rows" => response_body(&drills::own_drill_rows(&node.drills, parse(&body)?).await),
        "disk/check" => {
            node.disks.check_now.notify_one();
            response_body(&())
        }
        "node/address" => {
            node.failover
                .paths
                .announced
                .lock()
                .insert(from.clone(), trine_platform::shorten(&parse::<String>(&body)?, 300));
            response_body(&())
        }
        "disk/used" => response_body(&node.host.used_bytes(&node.config(), parse(&body)?).await),
        "drill/list" => response_body(&node.drills.records.all()),
        "events/after" => {
            let EventsRequest { after, group } = parse(&body)?;
            if group.is_some_and(|group| group != node.state().group) {
                return Err(CallRefused::Unavailable("this node is in another consensus group".to_owned()));
            }
            let page = events_for_peer(&node.events, after).await;
            response_body(&page.map_err(|e| CallRefused::Failed(e.to_string()))?)
        }
        "secrets/find" => response_body(&node.rotation.known.history.lock().await.find(parse(&body)?)),
        "secrets/offer" => response_body(&rotation::offer(&node.rotation, parse(&body)?).await),
        "certificates/view" => response_body(&rotation::view(&node.rotation)),
        "certificates/install" => response_body(&rotation::install(&node.rotation, parse(&body)?).await),
        "settings/judge" => response_body(&judge_values(&node.settings, parse(&body)?).await),
        "settings/report" => {
            let (config, blocking) = (node.config(), node.host.blocking());
            response_body(
                &own_settings(&config, blocking, node.settings.parameters.as_deref(), &node.settings.rollout)
                    .await,
            )
        }
        "store/ship" => response_body(&accept_order(node, from, parse(&body)?).await),
        "store/checkpoint" => {
            store::move_log_on(node).await.map_err(|e| CallRefused::Failed(e.chain()))?;
            response_body(&())
        }
        "store/gap" => {
            store::back_up_after_gap(node);
            response_body(&())
        }
        "store/ship-now" => {
            node.store.ship_now.notify_one();
            response_body(&())
        }
        "store/marks" => {
            let series = store::series_name(&node.state());
            response_body(&node.store.witness.marks_within(&series, &parse(&body)?))
        }
        "store/sample" => response_body(&next_sample(node).await),
        "engine/examine" => response_body(&own_findings(node).await),
        "engine/verify" => response_body(&start_verification(&node.verify)),
        "engine/history" => {
            let epoch: Epoch = parse(&body)?;
            response_body(&history(&node.failover, epoch).await)
        }
        other => Err(CallRefused::UnknownMethod(other.to_owned())),
    }
}
