//! Finds the statements that a planned restart of the agent would cut off, such as an index build.

use std::sync::OnceLock;
use std::time::Duration;

use futures::future::join_all;
use tokio::time::Instant;
use trine_endpoint::Endpoint;

use super::Context;
use super::calls::{PREPARE_TIMEOUT, SessionCall, ask};

/// A shorter statement is left to the closing endpoint. It is also the pause between two looks, each of which
/// wakes all sessions.
const LONG: Duration = Duration::from_secs(1);

/// After this time, the wait goes on only while the primary runs DDL. Some statements never end, such as a
/// spare worker's wait for a lock.
const PATIENCE: Duration = Duration::from_mins(5);

/// The wait of one restart.
#[derive(Debug, Default)]
pub(crate) struct LongStatements {
    /// When the wait has begun.
    since: Option<Instant>,
    /// The last look, and what it has found.
    found: Option<(Instant, Option<String>)>,
}

impl LongStatements {
    /// Describes the statement at this node's endpoints for which the restart waits now.
    pub(crate) async fn awaited(&mut self, node: &Context) -> Option<String> {
        if let Some((_, found)) = self.found.as_ref().filter(|(at, _)| at.elapsed() < LONG) {
            return found.clone();
        }
        let ports = [&node.ports.writer, &node.ports.reader, &node.ports.instance];
        let running =
            join_all(ports.into_iter().filter_map(OnceLock::get).map(Endpoint::oldest_request)).await;
        let oldest = running.into_iter().flatten().min_by_key(|(began, _)| *began);
        let long = oldest.filter(|(began, _)| began.elapsed() >= LONG);
        self.since = long.as_ref().map(|_| self.since.unwrap_or_else(Instant::now));
        let waits = self.since.is_none_or(|since| since.elapsed() < PATIENCE) || runs_ddl(node).await;
        let found = long
            .filter(|_| waits)
            .map(|(_, of)| format!("a statement of {} from {}", of.identity.user, of.client.ip()));
        self.found = Some((Instant::now(), found.clone()));
        found
    }
}

/// A primary that does not answer may have some.
async fn runs_ddl(node: &Context) -> bool {
    let state = node.state();
    let Some(primary) = state.primary() else { return false };
    ask(node, primary, &SessionCall::RunsDdl, PREPARE_TIMEOUT).await.unwrap_or(true)
}
