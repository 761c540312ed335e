//! Shows the drills of all nodes, and stores those that `trine drill` has run.

use std::time::Duration;

use serde::Deserialize as _;
use trine_api::{ApiError, DrillStatus, FinishedDrill};
use trine_drill::DrillReport;
use trine_protocol::Actor;

use super::Context;

/// How old the answers of the other nodes may be. However many callers there are, the other nodes are asked
/// only once in this time, because the connections to them also carry the renewals of leases.
const MAX_AGE: Duration = Duration::from_secs(1);

/// How long another node may take to answer.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(1);

/// The latest drills of this node and of all other nodes that answer, oldest first.
pub(crate) async fn all_drills(node: &Context) -> Vec<DrillStatus> {
    let mut others = node.work.of_others.lock().await;
    let is_recent = others.as_ref().is_some_and(|(at, _)| node.clock.now().since(*at) < MAX_AGE);
    if !is_recent {
        let config = node.config();
        let asked = config.other_members().map(|member| async move {
            let answer = node.peers.call(&member.name, "drill/list", &(), RESPONSE_TIMEOUT).await;
            answer.unwrap_or_else(|error| {
                tracing::debug!(node = %member.name, %error, "no answer about drills");
                Vec::<DrillStatus>::new()
            })
        });
        let answers = futures::future::join_all(asked).await;
        *others = Some((node.clock.now(), answers.concat()));
    }
    let mut all = node.records.all();
    all.extend(others.iter().flat_map(|(_, drills)| drills.iter().cloned()));
    all.sort_by_key(|drill| drill.started_ms);
    all
}

/// Stores a drill that a client has run, and returns the drill's name.
///
/// # Errors
/// [`ApiError`]: the report is not valid, this node runs another drill, or its disk fails.
pub(crate) async fn record_drill(
    node: &Context,
    drill: FinishedDrill,
    actor: Actor,
) -> Result<String, ApiError> {
    let FinishedDrill { ms, steps, report, problem } = drill;
    // The console relies on the fields of a report.
    DrillReport::deserialize(&report)
        .map_err(|e| ApiError::wrong_use(format!("the drill's report is not valid: {e}")))?;
    let started_ms = node.clock.wall_ms().saturating_sub(ms);
    let (number, id) = node.records.begin(node.me(), started_ms, actor).map_err(|other| {
        ApiError::not_safe(format!("the drill {other} is under way; nothing was changed"))
    })?;
    node.records.update(number, |stored| {
        // The client has removed its own table, or has said that the table is left.
        stored.has_table = false;
        (stored.drill.steps, stored.drill.report) = (steps, Some(report));
        stored.end(problem);
    });
    if let Err(error) = node.records.save(number).await {
        node.records.discard(number).await;
        return Err(ApiError::failed(error.to_string()));
    }
    Ok(id)
}
