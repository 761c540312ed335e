//! The rows of a drill on a volume, which trine writes itself because it does not know the database's
//! protocol.

use std::time::Duration;

use trine_api::ApiError;
use trine_protocol::{DrillRows, DrillRowsRequest};

use super::Context;
use crate::shared::{Core, primary_permit};

/// How long the primary may take to write or read the rows.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(6);

/// Passes a request for the rows of a drill on to the primary.
pub(crate) async fn drill_rows(node: &Core, request: &DrillRowsRequest) -> Result<DrillRows, ApiError> {
    let (state, mut states) = (node.state(), node.consensus.state());
    let primary = state.primary().ok_or_else(|| ApiError::failed("there is no primary"))?;
    let call =
        node.peers.call::<_, Result<DrillRows, String>>(primary, "drill/rows", request, RESPONSE_TIMEOUT);
    // An endpoint does not wait for a former primary either.
    let is_over = async {
        let _ = states.wait_for(|now| now.epoch != state.epoch).await;
    };
    tokio::select! {
        answer = call => answer.map_err(|e| ApiError::unknown(e.to_string()))?.map_err(ApiError::failed),
        () = is_over => Err(ApiError::unknown("the primary changes")),
    }
}

/// Answers only while clients could write, too, so that the drill measures their pause.
pub(crate) async fn own_drill_rows(node: &Context, request: DrillRowsRequest) -> Result<DrillRows, String> {
    if primary_permit(node, node.state().epoch).is_none() || node.routes.writer.borrow().drain {
        return Err(format!("{} is not open to clients", node.me()));
    }
    node.connections.drill_rows(request).await.map_err(|error| error.chain())
}
