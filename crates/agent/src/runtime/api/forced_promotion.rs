//! `trine promote --accept-data-loss`: opens any site that has a sound copy, also without the store or
//! without a majority.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::{sleep, timeout};
use trine_api::{ApiError, SiteAnswer, SiteRequest};
use trine_platform::error_chain;
use trine_protocol::{Actor, Site, SiteSource, SiteStage, SiteStanding};

use super::data_loss::{Consent, accept_for};
use super::status::status_source;
use crate::features::site::{Chain, change, check_versions, own_series, record};
use crate::runtime::node::Node;
use crate::shared::read_state;

/// How long the store is tried before a promotion does without it, and the pause between two tries.
const STORE_TIMEOUT: Duration = Duration::from_secs(5);
const RETRY_PAUSE: Duration = Duration::from_millis(500);

const DEPARTURE: &str = "Switch the other site off, and recreate it: it stops only when both reach the \
    store, and if it is promoted before that, this site stops instead";

pub(super) async fn force(
    node: &Arc<Node>,
    request: &SiteRequest,
    actor: Actor,
) -> Result<SiteAnswer, ApiError> {
    let read = read_state(node).await;
    let (has_majority, state) = (read.is_ok(), read.unwrap_or_else(|_| node.state()));
    let is_plain = |site: &Site| match (site.stage, node.standing(site)) {
        (SiteStage::Leading, SiteStanding::Confirmed) => state.primary().is_some() || !request.ignore_store,
        // Its own claim may still be the newest one, so it stays with the shared log.
        (SiteStage::Leading, SiteStanding::Unknown) => !request.ignore_store,
        _ => site.ignores_store,
    };
    // Without a majority, only this node may know that a restore has replaced the cluster.
    let site = state.site().or_else(|| node.site.replaced.borrow().clone());
    let site = site.filter(|site| site.source == SiteSource::Store && !(has_majority && is_plain(site)));
    let Some(site) = site else {
        return change(node, &status_source(node), request, actor).await.map(Into::into);
    };
    let failure = if request.ignore_store { None } else { try_store(node, &site).await.err() };
    let ignores_store = request.ignore_store || failure.is_some();
    if let Some(why) = failure.as_ref().filter(|_| !request.dry_run) {
        return Err(ApiError::not_safe(format!("{why}. To go on without the store, add --ignore-store")));
    }
    if has_majority && !ignores_store {
        return change(node, &status_source(node), request, actor).await.map(Into::into);
    }
    let (newest, own) = (node.site.claim.borrow().clone(), node.site.report.borrow().clone());
    let view = node.cluster_view.borrow().clone();
    let unreadable =
        view.site_reports().into_iter().chain([&own]).filter_map(|r| Some(r.unreadable?.1)).max();
    let new = site.promote_alone(
        newest.as_ref().map(|c| &c.claim),
        unreadable.unwrap_or(0),
        own_series(node, &state),
    );
    let mut survivor = None;
    let loss = if has_majority {
        check_versions(node)?;
        record(node, &state, Some(&new), request, actor).await?;
        // A copy that has all of the store's log is only as new as this log.
        let fresh_ms = view.site_reports().iter().filter_map(|r| r.fresh_ms.min(r.newest_log_ms)).max();
        let since = fresh_ms.and_then(|ms| jiff::Timestamp::from_second((ms / 1000).cast_signed()).ok());
        let since = since.map(|time| format!(", from about {time} on")).unwrap_or_default();
        format!("the site leads with its furthest copy. Each commit that this copy lacks is lost{since}")
    } else {
        // The epochs of a copy that was not checked can't be compared with those of the store.
        let from_store = !ignores_store && own.checked == Some(site.ended_terms);
        let consent = if request.dry_run { Consent::ReadPositions } else { Consent::Failover { from_store } };
        let accepted = accept_for(node, Some(actor), None, consent, Some(new)).await?;
        survivor = accepted.estimate.map(|estimate| estimate.node);
        accepted.message
    };
    let cause = failure.map(|why| format!("{why}; ")).unwrap_or_default();
    let mut answer = SiteAnswer::from(format!("{cause}{loss}. {DEPARTURE}"));
    (answer.ignores_store, answer.node) = (ignores_store, survivor);
    Ok(answer)
}

/// Checks that this node can read the newest claim, and could add one.
async fn try_store(node: &Node, site: &Site) -> Result<(), String> {
    let mut failure = "the store does not answer".to_owned();
    let tries = async {
        loop {
            let tried = async {
                Chain::read_newest(node, site).await?.0.store.probe().await.map_err(|e| error_chain(&e))
            };
            let Err(why) = tried.await else { return };
            failure = why;
            sleep(RETRY_PAUSE).await;
        }
    };
    timeout(STORE_TIMEOUT, tries).await.map_err(|_| failure)
}
