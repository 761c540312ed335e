//! Drills: ends a node's database on purpose. The database is killed as in a crash, and the cluster detects
//! and handles this as it does after a real crash.

use std::sync::Arc;
use std::time::Duration;

use trine_api::{Accepted, ApiError};
use trine_protocol::{Change, Disruption, DisruptionPermit, NodeName, RestraintChange};

use super::requests::await_permit;
use super::status::status;
use crate::runtime::node::Node;

/// How long the other node may take to check the cluster and end its database.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(6);

/// After this time, the reports show that the database was killed.
const NOTICED_WITHIN_MS: u64 = 3000;

/// Ends the database of the node `whose`, if the cluster is healthy.
pub(crate) async fn end_database(node: &Arc<Node>, whose: &NodeName) -> Result<Accepted, ApiError> {
    let done = if whose == node.me() {
        end_own_database(node).await
    } else {
        // This node's view must show a healthy cluster too, because the other node may see less.
        check_can_lose(node, whose).await.map_err(refused)?;
        node.peers.call(whose, "drill/end-database", &(), RESPONSE_TIMEOUT).await.map_err(|error| {
            tracing::info!(node = %whose, %error, "no answer to a drill's request");
            ApiError::unknown(format!(
                "{whose} did not answer: it is unknown whether its database was killed"
            ))
        })?
    };
    done.map_err(refused)?;
    Ok(Accepted { request: None, message: format!("the database of {whose} was killed"), estimate: None })
}

fn refused(why: String) -> ApiError {
    ApiError::not_safe(format!("{why}; nothing was changed"))
}

/// Ends this node's own database, if the cluster is healthy in this node's view.
pub(crate) async fn end_own_database(node: &Arc<Node>) -> Result<(), String> {
    kill(node, &check_can_lose(node, node.me()).await?).await
}

async fn kill(node: &Node, _: &DisruptionPermit) -> Result<(), String> {
    let excuse = RestraintChange::Excuse { node: Some(node.me().clone()), for_ms: NOTICED_WITHIN_MS };
    node.propose(Change::Restrain(excuse)).await.ok_or("consensus does not answer")?;
    tracing::warn!("the database is killed: an operator has requested a drill");
    node.failover.fencing.kill();
    Ok(())
}

/// Checks that the cluster can lose the database of `whose` now. The error says why it can't.
async fn check_can_lose(node: &Arc<Node>, whose: &NodeName) -> Result<DisruptionPermit, String> {
    let admitted = await_permit(node, Disruption::Drill(whose)).await;
    // A drill also needs a cluster without alarms, or it would measure something else.
    trine_api::drill::refusal(&status(node), whose).map_or(Ok(()), Err)?;
    admitted.map(|(_, permit)| permit).map_err(|error| error.message)
}
