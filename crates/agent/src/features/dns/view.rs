//! Shows the state of this node to the DNS server.

use std::sync::Arc;

use trine_config::MemberConfig;
use trine_dns::{DnsNode, DnsSource, DnsView};
use trine_endpoint::Destination;
use trine_platform::Resolver;

use super::Context;
use crate::features::endpoints::{is_relieved_of_readers, target};

/// The names as this node knows them.
pub(super) struct NodeNames {
    pub(super) node: Arc<Context>,
    /// Knows the addresses of nodes with host names.
    pub(super) resolver: Resolver,
}

impl DnsSource for NodeNames {
    fn view(&self) -> DnsView {
        view(&self.node, &self.resolver)
    }

    fn count_answer(&self, kind: &'static str, code: &'static str) {
        self.node.metrics.dns_queries.with([kind, code]).increment();
    }
}

/// The cluster at this instant. The primary comes from the same state as the epoch, so that an update never
/// writes the names of one epoch with the primary of another. A node is missing as long as its address is not
/// known.
pub(super) fn view(node: &Context, resolver: &Resolver) -> DnsView {
    let state = node.state();
    let primary = state.primary().filter(|_| state.is_open() && node.admits_writers());
    let route = node.routes.reader.borrow().clone();
    let readers = match &route.destination {
        Destination::To(targets) => targets.clone(),
        // The reader endpoint of each node leads to the read replicas.
        Destination::Hold { .. } if route.has_open_replica() => {
            let reports = &node.cluster_view.borrow().reports;
            reports.keys().map(|name| target(node, name)).collect()
        }
        Destination::Hold { .. } => Vec::new(),
    };
    let cluster_view = node.cluster_view.borrow();
    let describe = |m: &MemberConfig| {
        Some(DnsNode {
            name: m.name.clone(),
            address: resolver.known_ip_address(&m.address)?,
            is_live: m.name == *node.me() || cluster_view.reports.contains_key(&m.name),
            is_primary: primary == Some(&m.name),
            is_reader: readers.contains(&target(node, &m.name))
                && !is_relieved_of_readers(node, &node.routes, &m.name),
        })
    };
    let nodes: Vec<DnsNode> = node.config().members.iter().filter_map(describe).collect();
    DnsView {
        is_current: cluster_view.is_current(&*node.clock) && !nodes.is_empty(),
        epoch: state.epoch,
        last_event: state.last_event,
        nodes,
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::sleep;
    use trine_endpoint::Route;
    use trine_protocol::Epoch;

    use super::*;
    use crate::runtime::report::own_report;
    use crate::shared::ClusterView;
    use crate::testing::{NoNetwork, POSITION, TestNode, name};

    fn view(node: &Context) -> DnsView {
        super::view(node, &Resolver::new(Arc::new(NoNetwork)))
    }

    /// The names of the nodes that fit.
    fn names(view: &DnsView, fits: impl Fn(&DnsNode) -> bool) -> Vec<&str> {
        view.nodes.iter().filter(|n| fits(n)).map(|n| n.name.as_str()).collect()
    }

    #[tokio::test(start_paused = true)]
    async fn the_names_follow_consensus_and_the_routes() {
        let t = TestNode::new("n1").await;
        assert!(!view(&t.node.dns).is_current, "the node has not heard from the controller yet");
        let at = Some(t.node.clock.now());
        let reports = [(name("n2"), own_report(&TestNode::new("n2").await.node))].into();
        t.node.cluster_view.send_replace(ClusterView { from: Some(name("n3")), reports, at });

        t.consensus.begin_epoch(5);
        t.consensus.elect("n2", POSITION);
        assert!(names(&view(&t.node.dns), |n| n.is_primary).is_empty(), "the epoch is not open yet");
        t.consensus.open();
        t.node.endpoints.routes.reader.send_replace(Route::local(Epoch(5)));
        let now = view(&t.node.dns);
        assert_eq!((now.is_current, now.epoch), (true, Epoch(5)));
        assert_eq!(names(&now, |n| n.is_primary), ["n2"]);
        assert_eq!(names(&now, |n| n.is_reader), ["n1"]);
        assert_eq!(names(&now, |n| n.is_live), ["n1", "n2"]);

        t.consensus.begin_epoch(6);
        assert!(names(&view(&t.node.dns), |n| n.is_primary).is_empty());
        sleep(ClusterView::MAX_SILENCE).await;
        assert!(!view(&t.node.dns).is_current);
    }
}
