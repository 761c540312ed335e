//! Requests about switchovers and their sessions.

use super::{Client, ClientError, RESPONSE_TIMEOUT, json_body};
use crate::{Accepted, MoveTotals, SessionMoves, SwitchoverPlan, SwitchoverRequest};

impl Client {
    /// Requests a switchover. Returns when the request is accepted.
    pub async fn switchover(&self, request: &SwitchoverRequest) -> Result<Accepted, ClientError> {
        self.post_once("/v1/switchover", json_body(request)?).await
    }

    /// Requests a rebuild. Returns when the request is accepted.
    pub async fn rebuild(&self, request: &crate::RebuildRequest) -> Result<Accepted, ClientError> {
        self.post_once("/v1/rebuild", json_body(request)?).await
    }

    /// Says what a switchover would do. Asks each idle session of all nodes what it holds.
    pub async fn plan_switchover(&self, request: &SwitchoverRequest) -> Result<SwitchoverPlan, ClientError> {
        self.post_to_any("/v1/switchover/plan", json_body(request)?, RESPONSE_TIMEOUT).await
    }

    /// Counts the sessions of the switchover that ended `epoch`. Asks all nodes, and waits for their moves.
    pub async fn switchover_moves(&self, epoch: u64) -> Result<SessionMoves, ClientError> {
        self.get_any(&format!("/v1/switchover/moves?epoch={epoch}"), RESPONSE_TIMEOUT, |_| true).await
    }

    /// Counts the sessions that have moved and ended. Asks all nodes.
    pub async fn move_totals(&self) -> Result<MoveTotals, ClientError> {
        self.get_any("/v1/moves", RESPONSE_TIMEOUT, |_| true).await
    }
}
