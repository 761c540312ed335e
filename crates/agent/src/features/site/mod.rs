//! Takes the steps of a cluster that follows a source, or has a second site. `trine_protocol::Site` has the
//! rules, and `reconciler/source.rs` the work on a copy that follows the store.

mod chain;
mod claims;
mod migration;
mod requests;
mod settings;
mod visits;
mod worker;

use std::sync::Arc;
use std::time::Duration;

use tokio::time::{sleep, timeout};
use trine_config::Config;
use trine_platform::RelayThreads;
use trine_protocol::{
    Change, ClusterState, Epoch, NodeSpecification, Position, Record, Site, SiteSource, SiteStage,
    SiteStanding, SiteStep, SpecificationEdit,
};
use trine_store::{SiteAccess, StoredClaim};

use crate::shared::{Core, ProblemSource};

pub(crate) use chain::Chain;
pub(crate) use requests::{change, check_versions, own_series, record, status};
pub(crate) use settings::{differing_settings, reformed};
pub use worker::SOURCE_FILE;

/// All that these tasks need of the node besides its [`Core`].
#[async_trait::async_trait]
pub(crate) trait Effects: Send + Sync {
    fn fence(self: Arc<Self>, epoch: Epoch, why: &str);
    fn is_sealed_at(&self, epoch: Epoch, position: Position) -> bool;
    fn has_disks(&self) -> bool;
    async fn passwords(&self) -> SiteAccess;
    /// Returns whether the cluster has these passwords already.
    async fn adopt_passwords(&self, state: &ClusterState, of: &SiteAccess) -> Result<bool, String>;
}

/// The pause between two looks, and the same while clients wait.
const INTERVAL: Duration = Duration::from_secs(1);
const SHORT_INTERVAL: Duration = Duration::from_millis(50);
/// How long a demotion waits for the answers of the other sites. A person may switch this one off afterwards.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(3);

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
        Some(Site { failure: Some(why), stage: SiteStage::Leading, .. }) => format!("not demoted: {why}"),
        Some(site) if site.is_forced && site.stage == SiteStage::Promoting => {
            format!("{}, and a person accepts data loss", site.text())
        }
        Some(site) if site.orders.accepted.is_some() && site.stage == SiteStage::Promoting => {
            format!("{}, and a person accepts its differences", site.text())
        }
        Some(site) => site.text().to_owned(),
        None if state.site().is_some_and(|old| old.is_only_replaced()) => {
            "the replacement is undone".to_owned()
        }
        None => "the migration is over".to_owned(),
    };
    record_change(state, summary, site.map_or((Site::KEY.to_owned(), None), Record::entry))
}

pub(crate) fn record_change(
    state: &ClusterState,
    summary: String,
    entry: (String, Option<String>),
) -> Change {
    let records = [entry].into();
    let after = state.specification.revision;
    Change::Revise(SpecificationEdit { after, summary, records, ..SpecificationEdit::default() })
}

/// Runs on `threads`, apart from the tasks with real-time priority. Never returns.
pub(crate) async fn run_site(node: Arc<Core>, effects: Arc<dyn Effects>, threads: RelayThreads) {
    let (mut states, mut is_first) = (node.consensus.state(), node.site.inherited.is_some());
    loop {
        // A node that was away at the end of a move has yet to forget the source.
        let missed_end = |state: &ClusterState| is_first && !state.specification.is_unused();
        if states.wait_for(|state| state.site().is_some() || missed_end(state)).await.is_err() {
            return std::future::pending().await;
        }
        is_first = false;
        let (node, effects) = (node.clone(), effects.clone());
        let tasks = async move {
            tokio::select! {
                () = take_steps(&node, &*effects) => {}
            () = guard_term(&node, &effects) => {}
                () = claims::keep_current(&node, &*effects) => {}
                () = worker::supervise(&node, &*effects) => {}
            }
            node.site.report.send_replace(trine_protocol::SiteReport::default());
            node.problems.set(ProblemSource::Site, None);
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

/// Stops this node's primary when the term is over, or may be. Waits for no store, and never returns.
async fn guard_term(node: &Core, effects: &Arc<dyn Effects>) {
    let (mut claims, mut reports) = (node.site.claim.subscribe(), node.site.report.subscribe());
    loop {
        if let Some((epoch, site)) = node.serving.epoch().zip(node.state().site()) {
            match node.standing(&site) {
                SiteStanding::Ended => effects.clone().fence(epoch, "another site was promoted"),
                SiteStanding::Doubted => {
                    effects.clone().fence(epoch, "the newest claim of the sites can't be read")
                }
                _ => {}
            }
        }
        tokio::select! {
            () = sleep(INTERVAL / 4) => {}
            Ok(()) = claims.changed() => {}
            Ok(()) = reports.changed() => {}
        }
    }
}

/// Takes the steps while this node leads consensus. Returns when the cluster has no record any more.
async fn take_steps(node: &Core, effects: &dyn Effects) {
    let (mut states, mut claims) = (node.consensus.state(), node.site.claim.subscribe());
    loop {
        let (state, claim) = (states.borrow_and_update().clone(), claims.borrow_and_update().clone());
        let Some(site) = state.site() else { return };
        let is_leader = node.consensus.leader().borrow().as_ref() == Some(node.me());
        // The leader may be the node that does not reach the store.
        let is_overtaken =
            site.admits_writers() && claim.as_ref().is_some_and(|c| site.is_overtaken_by(&c.claim));
        if (is_leader || is_overtaken)
            && let Err(why) = take_step(node, effects, &state, &site, claim.as_ref()).await
        {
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
    node: &Core,
    effects: &dyn Effects,
    state: &ClusterState,
    site: &Site,
    newest: Option<&StoredClaim>,
) -> Result<(), String> {
    // This node's claim may be older than the term that this cluster has had.
    if let Some(newest) =
        newest.filter(|newest| site.is_overtaken_by(&newest.claim) || site.stage == SiteStage::Promoting)
        && (site.stage == SiteStage::Promoting || (site.stage == SiteStage::Following && !site.ignores_store))
    {
        if let Some(change) = settings::adopt_retention(node, state, &newest.access.settings) {
            node.propose(change).await;
            return Ok(());
        }
        // A refusal must not hold up a promotion.
        if !newest.claim.is_of(&site.cluster_id)
            && let Some(change) = settings::adopt_rules(node, state, &newest.access.settings)
            && !matches!(node.propose(change).await, Some(trine_protocol::ApplyOutcome::Refused(_)))
        {
            return Ok(());
        }
        if !site.ignores_store && !effects.adopt_passwords(state, &newest.access).await? {
            return Ok(());
        }
    }
    let step =
        site.step(state, newest.map(|newest| &newest.claim), &node.cluster_view.borrow().site_reports());
    match step {
        Some(SiteStep::Claim(claim)) => {
            let (chain, now) = Chain::read_newest(node, site).await?;
            if Some(&now) == newest {
                chain.add(node, site, claim, now.access).await?;
            }
        }
        Some(SiteStep::Record(new)) => {
            if (site.stage, new.stage) == (SiteStage::Demoting, SiteStage::Following) {
                let _ = timeout(ANSWER_TIMEOUT, await_heirs(node, site)).await;
            }
            node.propose(site_change(state, Some(&new))).await;
        }
        Some(SiteStep::End) => drop(node.propose(site_change(state, None)).await),
        _ => {}
    }
    Ok(())
}

async fn await_heirs(node: &Core, site: &Site) -> Result<(), String> {
    while !visits::name_heirs(node, site, &Chain::read_newest(node, site).await?.0).await? {
        sleep(SHORT_INTERVAL).await;
    }
    Ok(())
}
