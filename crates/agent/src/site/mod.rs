//! Takes the steps of a cluster that follows a source, or has a second site. `trine_protocol::Site` has the
//! rules, and `reconciler/source.rs` the work on a copy that follows the store.

mod claims;
mod worker;

use std::sync::Arc;
use std::time::Duration;

use tokio::time::sleep;
use trine_config::Config;
use trine_platform::RelayThreads;
use trine_protocol::{
    Change, ClusterState, NodeSpecification, Record, Site, SiteSource, SiteStage, SiteStep, SpecificationEdit,
};
use trine_store::StoredClaim;

pub(crate) use claims::{await_claim, read_claim};
pub use worker::SOURCE_FILE;

use crate::node::Node;

/// The pause between two looks, and the same while clients wait.
const INTERVAL: Duration = Duration::from_secs(1);
const SHORT_INTERVAL: Duration = Duration::from_millis(50);

/// The record in a node's specification, if it is about the cluster of `config`.
#[must_use]
pub fn site_in(specification: &NodeSpecification, config: &Config) -> Option<Site> {
    let site: Site = serde_json::from_str(specification.records.get(Site::KEY)?).ok()?;
    (site.cluster_id == config.incarnation_id()).then_some(site)
}

/// The change that stores a record, or removes it.
pub(crate) fn site_change(state: &ClusterState, site: Option<&Site>) -> Change {
    let summary = match site {
        Some(Site { failure: Some(why), stage: SiteStage::Following, .. }) => format!("not promoted: {why}"),
        Some(site) if site.is_forced && site.stage == SiteStage::Promoting => {
            format!("{}, and a person accepts data loss", site.text())
        }
        Some(site) => site.text().to_owned(),
        None => "the move is over".to_owned(),
    };
    let records = [site.map_or((Site::KEY.to_owned(), None), Record::entry)].into();
    let after = state.specification.revision;
    Change::Revise(SpecificationEdit { after, summary, records, ..SpecificationEdit::default() })
}

/// Runs on `threads`, apart from the tasks with real-time priority. Never returns.
pub(crate) async fn run_site(node: Arc<Node>, threads: RelayThreads) {
    let (mut states, mut is_first) = (node.consensus.state(), node.site.inherited.is_some());
    loop {
        // A node that was away at the end of a move has yet to forget the source.
        let missed_end = |state: &ClusterState| is_first && !state.specification.is_unused();
        if states.wait_for(|state| state.site().is_some() || missed_end(state)).await.is_err() {
            return std::future::pending().await;
        }
        is_first = false;
        let node = node.clone();
        let tasks = async move {
            tokio::select! {
                () = take_steps(&node) => {}
                () = claims::keep_current(&node) => {}
                () = worker::supervise(&node) => {}
            }
            node.site.report.send_replace(trine_protocol::SiteReport::default());
            node.site.problem.send_replace(None);
            node.site.has_foreign_server.send_replace(false);
            worker::forget_source(&node).await;
        };
        if let Err(error) = threads.run(Box::pin(tasks)).await {
            tracing::error!(%error, "internal error: the tasks for the source start again");
            sleep(INTERVAL).await;
        }
    }
}

fn pause(site: &Site) -> Duration {
    if matches!(site.stage, SiteStage::Promoting | SiteStage::Demoting) { SHORT_INTERVAL } else { INTERVAL }
}

/// Takes the steps while this node leads consensus. Returns when the cluster has no record any more.
async fn take_steps(node: &Node) {
    let (mut states, mut claims) = (node.consensus.state(), node.site.claim.subscribe());
    loop {
        let (state, claim) = (states.borrow_and_update().clone(), claims.borrow_and_update().clone());
        let Some(site) = state.site() else { return };
        let is_leader = node.consensus.leader().borrow().as_ref() == Some(node.me());
        if is_leader && let Err(why) = take_step(node, &state, &site, claim.as_ref()).await {
            tracing::warn!(why, "can't take the next step for the source");
            sleep(INTERVAL).await;
        }
        let is_moving = site.source != SiteSource::Store;
        tokio::select! {
            () = sleep(if is_moving { pause(&site).min(INTERVAL / 4) } else { pause(&site) }) => {}
            Ok(()) = states.changed() => {}
            Ok(()) = claims.changed() => {}
        }
    }
}

async fn take_step(
    node: &Node,
    state: &ClusterState,
    site: &Site,
    newest: Option<&StoredClaim>,
) -> Result<(), String> {
    // This node's claim may be older than the term that this cluster has had.
    if let Some(newest) =
        newest.filter(|newest| site.is_overtaken_by(&newest.claim) || site.stage == SiteStage::Promoting)
        && matches!(site.stage, SiteStage::Following | SiteStage::Promoting)
        && !crate::operator::adopt_passwords(node, state, &newest.access).await?
    {
        return Ok(());
    }
    let step =
        site.step(state, newest.map(|newest| &newest.claim), &node.cluster_view.borrow().site_reports());
    match (step, newest.zip(node.site_store(site))) {
        (Some(SiteStep::Claim(claim)), Some((newest, store))) => {
            let added = store.add_site_claim(Some(newest), claim, newest.access.clone()).await;
            added.and(read_claim(node, &store, false).await).map_err(|e| trine_platform::error_chain(&e))?;
        }
        (Some(SiteStep::Record(new)), _) => drop(node.propose(site_change(state, Some(&new))).await),
        (Some(SiteStep::End), _) => drop(node.propose(site_change(state, None)).await),
        _ => {}
    }
    Ok(())
}
