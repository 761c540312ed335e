//! The requests that only the move from a server has.

use trine_api::{ApiError, ErrorCode, SiteAction, SiteRequest};
use trine_protocol::{Actor, ClusterState, LateWrites, Record as _, Site, SiteReport, SourceComparison};

use super::record_change;
use crate::shared::{Core, propose};

/// The comparison that answers the newest request.
pub(super) fn comparison(site: &Site, reports: &[&SiteReport]) -> Option<SourceComparison> {
    let found = reports.iter().find_map(|report| report.comparison.clone())?;
    Some(if found.number < site.orders.comparisons { SourceComparison::default() } else { found })
}

/// Refuses a promotion that the comparison does not allow. Returns the rehearsed pause, for people.
pub(super) fn check_comparison(node: &Core, site: &Site, request: &SiteRequest) -> Result<String, ApiError> {
    let found = comparison(site, &node.cluster_view.borrow().site_reports());
    let found = found.ok_or_else(|| {
        ApiError::not_safe("the primary does not compare itself with the source: upgrade trine on all nodes")
    })?;
    if found.allows(request.accept_differences.as_deref()) {
        return Ok(format!("The pause would take about {} s", found.pause_ms.div_ceil(1000)));
    }
    let mut refusal = ApiError::not_safe(found.text());
    if !found.is_complete {
        refusal.code = ErrorCode::NotYet;
    }
    Err(refusal)
}

/// Records the wish for a new comparison or a new copy, or ends the alarm about late writes.
pub(super) async fn order(
    node: &Core,
    state: &ClusterState,
    site: Option<Site>,
    request: &SiteRequest,
    actor: Actor,
) -> Result<String, ApiError> {
    let is_copy = request.action == SiteAction::CopyAgain;
    let effect = match site {
        None => "the alarm about the old server's writes ends",
        Some(_) if is_copy => "the cluster discards its data, and repeats the initial copy",
        Some(_) => "the cluster compares itself with the source again",
    };
    let entry = site.map_or((LateWrites::KEY.to_owned(), None), |mut site| {
        site.orders.copies += u64::from(is_copy);
        site.orders.comparisons += 1;
        site.entry()
    });
    if !request.dry_run {
        propose(node, Some(actor), record_change(state, effect.to_owned(), entry)).await?;
    }
    Ok(effect.to_owned())
}
