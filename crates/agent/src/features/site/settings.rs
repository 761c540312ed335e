//! The settings of the sites. They share the backups and the accounts, so a follower takes over a longer
//! retention, and the rules for clients. Other differences are only shown.

use std::collections::BTreeSet;

use trine_config::{PARAMETERS, READER_CONSISTENCY, is_settable};
use trine_engine_core::Finding;
use trine_protocol::{
    Change, ClusterState, Epoch, NodeSpecification, Site, SiteStage, SpecificationEdit, Values,
};
use trine_store::SiteAccess;

use super::chain::Chain;
use crate::shared::{Core, is_strong};

/// The keys that keep clients out.
const RULES: [&str; 2] = ["engine.hba", "endpoint.tls"];

pub(super) fn own_settings(node: &Core) -> Values {
    let mut values = node.config().every_value();
    values.retain(|key, _| (is_settable(key) || key.starts_with(PARAMETERS)) && !key.ends_with("_mb_s"));
    // This node may not have loaded them yet.
    let wanted = node.state().specification.values.clone();
    values.extend(wanted.into_iter().filter(|(key, _)| {
        SiteAccess::RETENTION.iter().chain(&RULES).chain([&READER_CONSISTENCY]).any(|own| own == key)
    }));
    values
}

/// Each claim has the rules of its holder, also one that is otherwise a copy of another site's.
pub(super) fn own_rules(node: &Core) -> impl Iterator<Item = (String, String)> {
    own_settings(node).into_iter().filter(|(key, _)| RULES.contains(&key.as_str()))
}

/// The change after which this site keeps out whom the leading one does. A site in another network may have
/// rules of its own, so a record says which value both last had. `None`: nothing is due.
pub(super) fn adopt_rules(node: &Core, state: &ClusterState, leader: &Values) -> Option<Change> {
    let (config, specification) = (node.config(), &state.specification);
    let summary = "the leading site's rules for clients".to_owned();
    let mut edit = SpecificationEdit { after: specification.revision, summary, ..Default::default() };
    let strictness =
        |tls: &str| ["off", "offer", "remote", "require"].iter().position(|word| tls.contains(word));
    for (key, own) in own_rules(node) {
        let Some(theirs) = leader.get(&key) else { continue };
        let record = format!("shared.{key}");
        let is_chosen = config.is_in_file(&key) || specification.values.contains_key(&key);
        let is_in_step = !is_chosen || specification.records.get(&record) == Some(&own);
        let alone =
            NodeSpecification { values: [(key.clone(), theirs.clone())].into(), ..Default::default() };
        // An older version has a weaker default.
        let is_weaker = key == "endpoint.tls" && strictness(theirs) < strictness(&own);
        if own != *theirs && is_in_step && !is_weaker && config.with_specification(&alone).is_ok() {
            edit.values.insert(key, Some(theirs.clone()));
        } else if own != *theirs || is_in_step {
            continue;
        }
        edit.records.insert(record, Some(theirs.clone()));
    }
    (!edit.records.is_empty()).then_some(Change::Revise(edit))
}

/// The change after which this site keeps all that the leading one keeps, and in a promotion reads as
/// strongly. `None`: it does already.
pub(super) fn adopt_retention(node: &Core, state: &ClusterState, leader: &Values) -> Option<Change> {
    let (own, number) = (own_settings(node), |of: &Values, key: &str| of.get(key)?.parse::<u64>().ok());
    let longer = SiteAccess::RETENTION.into_iter().filter(|key| number(leader, key) > number(&own, key));
    let is_promoted = state.site().is_some_and(|site| site.stage == SiteStage::Promoting);
    let longer =
        longer.chain((is_promoted && is_strong(leader) && !is_strong(&own)).then_some(READER_CONSISTENCY));
    let edit = SpecificationEdit {
        after: state.specification.revision,
        summary: "the retention or the consistency of the leading site".to_owned(),
        values: longer.map(|key| (key.to_owned(), leader.get(key).cloned())).collect(),
        ..SpecificationEdit::default()
    };
    (!edit.values.is_empty()).then_some(Change::Revise(edit))
}

/// The state with which the survivor of a site begins a new consensus group. If this is a promotion, it skips
/// the steps of one, so the consistency is taken over here.
pub(crate) fn reformed(node: &Core, site: &Site, state: &ClusterState, newest: Epoch) -> ClusterState {
    let mut new = site.reform(state, node.site.report.borrow().checked.unwrap_or(0), newest);
    if let Some(leader) = node.site.claim.borrow().as_ref().map(|claim| &claim.access.settings)
        && site.stage != SiteStage::Leading
        && is_strong(leader)
    {
        new.specification.values.extend(leader.clone().remove_entry(READER_CONSISTENCY));
    }
    new
}

/// For `trine doctor`. It names no values, because a parameter may be a secret.
pub(crate) async fn differing_settings(node: &Core) -> Option<Finding> {
    let site = node.state().site().filter(|site| site.series.is_some() && site.shared.is_none())?;
    let (chain, newest) = Chain::read_newest(node, &site).await.ok()?;
    let mut others = vec![(newest.claim.cluster.clone(), newest.access.settings)];
    if newest.claim.is_of(&site.cluster_id) {
        let visits = chain.store.site_visits().await.ok()?.into_values().filter_map(|(_, visit)| visit);
        others =
            visits.filter(|visit| visit.term == newest.claim.term).map(|v| (v.cluster, v.settings)).collect();
    }
    let (own, mut places) = (own_settings(node), BTreeSet::new());
    for (name, theirs) in others.iter().filter(|(_, theirs)| !theirs.is_empty()) {
        let keys = own.keys().chain(theirs.keys()).filter(|key| own.get(*key) != theirs.get(*key));
        // A following site refuses this one.
        places.extend(keys.filter(|key| *key != READER_CONSISTENCY).map(|key| format!("{key} on {name}")));
    }
    Finding::warning(
        "settings differ between the sites",
        places.into_iter().collect(),
        "Each site leads with its own settings, so a switch changes them.",
        "give both sites the same values with `trine set`.",
    )
}
