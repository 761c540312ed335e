//! Writes the cluster's names to another DNS server, after each election.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;
use trine_dns::DnsUpdater;
use trine_platform::{RelayThreads, error_chain};
use trine_protocol::{AlarmKind, NodeName};

use super::view::{NodeNames, view};

/// The pause after the first failure. Each further pause is twice as long as the one before.
const FIRST_PAUSE: Duration = Duration::from_millis(500);

/// The longest pause between two tries.
const LONGEST_PAUSE: Duration = Duration::from_secs(30);

/// The pause between two looks at the addresses of nodes with host names.
const ADDRESS_INTERVAL: Duration = Duration::from_secs(5);

/// Runs [`run_updates`] on one of `threads`, until `closing` is cancelled. If the updates panic or their
/// thread hangs, they start again.
pub(super) async fn run_updates_on(
    threads: RelayThreads,
    names: Arc<NodeNames>,
    updater: Arc<DnsUpdater>,
    closing: CancellationToken,
) {
    while !closing.is_cancelled() {
        let (names, updater, closing) = (names.clone(), updater.clone(), closing.clone());
        let updates = async move {
            tokio::select! {
                () = closing.cancelled() => {}
                () = run_updates(&names, &updater) => {}
            }
        };
        if let Err(error) = threads.run(updates).await {
            tracing::warn!(%error, "the updates of the DNS server have failed and start again");
            sleep(LONGEST_PAUSE).await;
        }
    }
}

/// While this node leads consensus, writes the names of each epoch once its primary is open, and again when a
/// node with a host name gets another address.
async fn run_updates(NodeNames { node, resolver }: &NodeNames, updater: &DnsUpdater) {
    let has_host_names = node.config().members.iter().any(|member| member.address.ip().is_none());
    let (mut states, mut leaders) = (node.consensus.state(), node.consensus.leader());
    let mut written = None;
    let mut pause = FIRST_PAUSE;
    loop {
        states.mark_unchanged();
        let leads = leaders.borrow_and_update().as_ref() == Some(node.me());
        if !leads {
            pause = FIRST_PAUSE;
            node.problems.set(AlarmKind::DnsUpdate, None);
        }
        let view = view(node, resolver);
        let addresses: Vec<(NodeName, IpAddr)> =
            view.nodes.iter().map(|n| (n.name.clone(), n.address)).collect();
        let names = Some((view.epoch, addresses));
        if leads && view.nodes.iter().any(|n| n.is_primary) && written != names {
            match updater.write(&view, has_host_names).await {
                Ok(has_changed) => {
                    let (server, epoch) = (updater.server(), view.epoch);
                    tracing::info!(%server, %epoch, has_changed, "the DNS server has the cluster's names");
                    written = names;
                    pause = FIRST_PAUSE;
                    node.problems.set(AlarmKind::DnsUpdate, None);
                }
                Err(error) => {
                    let (server, error) = (updater.server(), error_chain(&error));
                    tracing::warn!(%server, error, "can't write the names to the DNS server; the agent tries \
                        again");
                    let problem = format!("the names on the DNS server {server} are old: {error}");
                    node.problems.set(AlarmKind::DnsUpdate, Some(problem));
                    // If only the answer was lost, the server has the new names.
                    written = None;
                    // A new epoch does not have to wait.
                    let _ = timeout(pause, states.wait_for(|s| s.epoch != view.epoch)).await;
                    pause = (pause * 2).min(LONGEST_PAUSE);
                    continue;
                }
            }
        }
        tokio::select! {
            Ok(()) = states.changed() => {}
            Ok(()) = leaders.changed() => {}
            () = sleep(ADDRESS_INTERVAL), if has_host_names => {}
            // Consensus has ended, and the agent ends soon.
            else => std::future::pending().await,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::net::SocketAddr;

    use trine_dns::{DnsZone, DnsZoneSettings, UpdateKey};
    use trine_platform::Resolver;

    use super::*;
    use crate::runtime::report::own_report;
    use crate::testing::{NoNetwork, TestNode, finish, wait_until};

    fn updater(t: &TestNode) -> DnsUpdater {
        let settings = DnsZoneSettings {
            zone: "db.test".to_owned(),
            cluster: "test".to_owned(),
            cluster_id: "test".to_owned(),
            ttl: 1,
            service: None,
        };
        let key = "key trine { algorithm hmac-sha256; secret \"c2VjcmV0\"; };";
        DnsUpdater::new(
            DnsZone::new(settings).unwrap(),
            SocketAddr::from(([10, 0, 0, 9], 53)).into(),
            UpdateKey::parse(key, "trine").unwrap(),
            Arc::new(NoNetwork),
            t.node.clock.clone(),
        )
    }

    #[tokio::test(start_paused = true)]
    async fn the_leader_of_consensus_reports_old_names() {
        let t = TestNode::new("n1").await;
        t.lead(5).await;
        let closing = CancellationToken::new();
        let threads = RelayThreads::inline();
        let names = NodeNames { node: t.node.dns.clone(), resolver: Resolver::new(Arc::new(NoNetwork)) };
        let updates = run_updates_on(threads, Arc::new(names), Arc::new(updater(&t)), closing.clone());
        let updates = tokio::spawn(updates);
        let problem = || own_report(&t.node).problems.into_iter().find(|p| p.kind == AlarmKind::DnsUpdate);
        sleep(2 * LONGEST_PAUSE).await;
        assert_eq!(problem(), None, "another node writes the names");
        t.consensus.set_leader(Some("n1"));
        wait_until(|| problem().is_some()).await;
        let text = problem().unwrap().text;
        assert!(text.contains("10.0.0.9:53 are old: can't ask it"), "{text}");
        t.consensus.set_leader(Some("n3"));
        wait_until(|| problem().is_none()).await;
        closing.cancel();
        finish(updates).await.unwrap();
    }
}
