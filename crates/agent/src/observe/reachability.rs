//! Finds the nodes to whose databases this node can connect. This is checked only while the database follows
//! and does not stream. Then another primary may help, if this node can apply its log.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use tokio::time::timeout;
use trine_protocol::{DatabaseState, NodeName};

use super::reporter::database_state;
use crate::node::Node;

/// The time between two checks. Each check starts a process on each of the other nodes, which ends at once.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// How long a connection may take. It needs only one round trip, so a slower node counts as not reachable.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(500);

/// Checks the connections again and again. A connection that hangs is dropped at its deadline.
pub(crate) async fn run_reachability_checks(node: Arc<Node>) {
    loop {
        let reaches =
            if is_not_streaming(&node) { find_reachable_nodes(&node).await } else { BTreeSet::new() };
        // The database may have begun to stream in the meantime.
        let reaches = if is_not_streaming(&node) { reaches } else { BTreeSet::new() };
        let news = node.reachable_nodes.send_if_modified(|known| {
            let news = *known != reaches;
            *known = reaches;
            news
        });
        if news {
            node.report_now.notify_one();
        }
        node.ticks.wait(CHECK_INTERVAL).await;
    }
}

fn is_not_streaming(node: &Node) -> bool {
    matches!(database_state(node), DatabaseState::Following { streaming: false, .. })
}

async fn find_reachable_nodes(node: &Node) -> BTreeSet<NodeName> {
    let config = node.config();
    let asked = config.other_members().map(|member| async move {
        let other = node.upstream(&member.name).await.ok()?;
        let reached =
            matches!(timeout(CONNECT_TIMEOUT, node.engine.check_reachable(&other)).await, Ok(Ok(())));
        reached.then_some(other.node)
    });
    join_all(asked).await.into_iter().flatten().collect()
}
