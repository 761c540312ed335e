//! Accepts data loss. When the remaining nodes can't prove that they have all commits, a person decides. This
//! person sees an estimate of the loss first.

use std::sync::Arc;

use trine_api::{Accepted, ApiError, LossEstimate};
use trine_engine_core::OffsetUnit;
use trine_protocol::{
    Actor, AlarmKind, ClusterState, ElectionWait, EpochState, Moment, NodeName, OperatorRequest, Position,
    Site, SiteSource, SiteStage, SiteStanding, WAITS_FOR_APPLY, differing_copies,
};

use super::status::status;
use crate::failover::{
    PositionHistory, RESPONSE_TIMEOUT, Survivors, cancel_catch_up, check_catch_up, compare_with_store,
    reachable_positions, read_positions, require_store_log,
};
use crate::features::site::{Chain, reformed};
use crate::restart::RestartReason;
use crate::runtime::node::Node;
use crate::shared::{propose, read_state};

/// What the person has agreed to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Consent {
    /// Nothing may change.
    Nothing,
    /// Without a majority, the nodes may start and seal their databases.
    ReadPositions,
    /// The election, too. With `from_store`, this node first takes from the store what it lacks, and the
    /// caller repeats the request meanwhile.
    Failover { from_store: bool },
}

/// Estimates the data loss, and does what `consent` allows.
pub(crate) async fn accept(
    node: &Arc<Node>,
    actor: Option<Actor>,
    to: Option<NodeName>,
    consent: Consent,
) -> Result<Accepted, ApiError> {
    let Some(site) = node.site().filter(|site| site.source == SiteSource::Store) else {
        return accept_for(node, actor, to, consent, None).await;
    };
    let is_read = Chain::read(node, &site, false).await.is_ok();
    let why = match node.standing(&site) {
        _ if site.stage != SiteStage::Leading => site.text(),
        SiteStanding::Ended => "this site's turn is over, and another site may take writes",
        SiteStanding::Doubted => {
            "the newest claim of the sites can't be read, so another site may take writes"
        }
        SiteStanding::Unknown if node.consensus.leader().borrow().is_some() => {
            "the store has not said whether another site was promoted"
        }
        _ => {
            let mut accepted = accept_for(node, actor, to, consent, Some(site)).await?;
            if let Some(estimate) = accepted.estimate.as_mut().filter(|_| !is_read) {
                estimate
                    .text
                    .push_str(". If another site was promoted, this one stops when the store is back");
            }
            return Ok(accepted);
        }
    };
    Err(ApiError::not_safe(format!(
        "{why}. To let this site lead all the same, run `trine promote --accept-data-loss`"
    )))
}

/// Like [`accept`], without a look at the claims. A new consensus group goes on with the record `site`.
pub(super) async fn accept_for(
    node: &Arc<Node>,
    actor: Option<Actor>,
    to: Option<NodeName>,
    consent: Consent,
    site: Option<Site>,
) -> Result<Accepted, ApiError> {
    if consent == (Consent::Failover { from_store: true }) {
        check_catch_up(&node.failover)?;
    }
    let state = node.state();
    let mut present = reachable_positions(node).await;
    // For a moment, a primary that has just failed still counts as writable.
    let answers = state.primary().is_some_and(|primary| present.contains_key(primary));
    let is_writable = status(node).has_open_primary() || node.serving.waits_for_store();
    if answers && !matches!(state.epoch_state, EpochState::Electing { .. }) && is_writable {
        return Err(ApiError::not_safe(
            "the cluster has a primary that takes writes: there is no need to accept data loss",
        ));
    }
    let most_answer = |voters: Vec<&NodeName>| {
        2 * voters.iter().filter(|voter| present.contains_key(**voter)).count() > voters.len()
    };
    // After a reform, the other nodes may be back without their votes.
    let is_majority = most_answer(node.config().voters().map(|voter| &voter.name).collect())
        && (state.members.is_empty() || most_answer(state.next_voters().collect()));
    let can_end_lease = most_answer(state.voters().collect());
    if is_majority && site.as_ref().is_some_and(Site::holds_elections) {
        return Err(ApiError::not_yet("the voters elect a leader"));
    }
    let mut reasons = Vec::new();
    if !is_majority {
        let read =
            read_positions(&node.failover, &mut present, to.as_ref(), consent != Consent::Nothing).await?;
        if let Some(name) = read.unread {
            // Without an estimate, an earlier command line would go on, and would not look at the store.
            return Err(ApiError::no_majority(format!(
                "{name} shows no position, so the loss is not known yet. To read its position, {name} must \
                 start its database as a standby, which replicates nothing until the node reaches a \
                 majority. A former primary of MariaDB may need a rebuild afterwards"
            )));
        }
        reasons = read.reasons;
    }
    let Some((winner, position)) = most_advanced(&state, present, to.as_ref()) else {
        let what = match &to {
            Some(to) => format!("{to} does not answer, or has no usable copy of the data"),
            None => "no node that answers has a usable copy of the data".to_owned(),
        };
        return Err(ApiError::failed([vec![what], reasons].concat().join("; ")));
    };
    let is_stuck = node.cluster_view.borrow().recent_report(&*node.clock, &winner).is_some_and(|report| {
        // A replay that only waits goes on in the election.
        !report.is_replay_stuck
            && report.problems.iter().any(|problem| problem.kind == AlarmKind::ReplayStuck)
    });
    if is_stuck {
        return Err(ApiError::failed(format!(
            "{winner} can't apply its transaction log, so it can't lead: see \"A statement stops every \
             copy\" in docs/emergencies.md"
        )));
    }
    let mut estimate = estimate_loss(
        &node.failover.positions.lock(),
        node.engine.offset_unit(),
        winner.clone(),
        position,
        node.clock.now(),
    );
    if is_majority
        && state.held_troubles().any(|(_, text)| ElectionWait::of(text) == Some(ElectionWait::Replay))
    {
        estimate.text = format!("There is no need for this: {WAITS_FOR_APPLY}. {}", estimate.text);
    }
    if !can_end_lease {
        estimate
            .text
            .push_str(". Make sure that these nodes are stopped: the others can't stop a primary there");
    }
    for reason in reasons {
        // This node may have more data than the winner.
        estimate.text = format!("{}. Left out: {reason}", estimate.text);
    }
    let Consent::Failover { from_store } = consent else {
        compare_with_store(&node.failover, position, &mut estimate).await;
        return Ok(Accepted { request: None, message: estimate.text.clone(), estimate: Some(estimate) });
    };
    if !from_store {
        cancel_catch_up(&node.failover);
    } else if winner == *node.me() {
        require_store_log(&node.failover, position).await?;
    } else {
        return Err(ApiError::wrong_use(format!(
            "send this request to {winner}: only the node that continues can fetch the transaction log from \
             the store"
        )));
    }
    if !is_majority {
        // For a moment, consensus still reports a leader that has just failed.
        let mut leader = node.consensus.leader();
        let _ = tokio::time::timeout(RESPONSE_TIMEOUT, leader.wait_for(Option::is_none)).await;
    }
    if node.consensus.leader().borrow().is_none() {
        if node.claim.is_some() {
            // A new group writes a new series, which the claim does not cover and no successor reads.
            return Err(ApiError::not_safe(
                "a solo instance can't continue in a new consensus group: restart it. If the start is \
                 refused, see `trine agent --solo --accept-data-loss`",
            ));
        }
        // Without a majority, no decision by consensus is possible: this node continues without the others.
        if winner != *node.me() {
            return Err(ApiError::wrong_use(format!(
                "send this request to {winner}: only the node that continues can do this"
            )));
        }
        tracing::warn!("an operator accepted data loss without a majority: this node continues alone");
        let state = site.map_or(state.clone(), |s| Arc::new(reformed(node, &s, &state, position.epoch)));
        node.failover.restart.send_replace(Some(RestartReason::Reform { state, actor }));
        let message = format!(
            "{winner} continues without the other nodes, in a new consensus group. They join this group when \
             they return. Data that only they have is then removed from their copies. In most cases, the \
             transaction log with this data is kept in kept/. If you may need this data, save their data \
             directories before you start their agents"
        );
        return Ok(Accepted { request: None, message, estimate: Some(estimate) });
    }
    // The estimate is about the winner, so the election must wait for this node.
    let failover = OperatorRequest::Failover { to: Some(winner), accept_loss: true };
    let asked = read_state(node).await?.new_request(failover);
    let number = propose(node, actor, asked).await?;
    Ok(Accepted { request: Some(number), message: "accepted".to_owned(), estimate: Some(estimate) })
}

/// Of the nodes that may lead, the one with the most data.
fn most_advanced(
    state: &ClusterState,
    present: Survivors,
    to: Option<&NodeName>,
) -> Option<(NodeName, Position)> {
    let differing = differing_copies(state);
    let copies = present.into_iter().filter_map(|(node, position)| Some((node, position?)));
    copies.filter(|(n, _)| to.is_none_or(|to| to == n)).max_by_key(|(n, p)| (*p, !differing.contains_key(n)))
}

/// Estimates what would be lost if `winner`, whose data ends at `position`, led now.
fn estimate_loss(
    known: &PositionHistory,
    unit: OffsetUnit,
    winner: NodeName,
    position: Position,
    now: Moment,
) -> LossEstimate {
    let furthest = known.furthest();
    let behind = known.time_behind(position, now);
    // If the two positions are from different epochs, at least this much is lost. How much `winner` would
    // lose of its own log as well is unknown.
    let lost = furthest.and_then(|f| unit.distance(position, f.position));
    let lost = lost.filter(|b| *b > 0 || furthest.is_some_and(|f| f.position <= position));
    let show = |p: Position| format!("epoch {} at {}", p.epoch, unit.format(p));
    let mut text = format!("{winner} would become the primary with data up to {}. ", show(position));
    if let Some(reported) = furthest.filter(|f| f.position > position) {
        let ago = now.since(reported.at).as_secs();
        text.push_str(&format!(
            "{} reported {ago} s ago that its data reaches {}. ",
            reported.node,
            show(reported.position)
        ));
    }
    text.push_str("Commits that exist only on nodes that do not answer are permanently lost");
    LossEstimate {
        node: winner,
        position: show(position),
        furthest_known: furthest.map(|f| show(f.position)),
        lost_bytes: lost.filter(|_| unit == OffsetUnit::Bytes),
        lost_transactions: lost.filter(|_| unit == OffsetUnit::Transactions),
        lost_seconds: behind.map(|b| b.as_secs_f64()),
        store_position: None,
        can_catch_up: false,
        text,
    }
}

#[cfg(test)]
mod tests {
    use trine_protocol::Epoch;

    use super::*;
    use crate::shared::StoreClaim;
    use crate::testing::TestNode;

    fn name(i: u8) -> NodeName {
        format!("n{i}").parse().unwrap()
    }

    fn position(epoch: u64, offset: u64) -> Position {
        Position { epoch: Epoch(epoch), offset }
    }

    fn at(seconds: u64) -> Moment {
        Moment::from_nanos(seconds * 1_000_000_000)
    }

    #[derive(Debug)]
    struct FakeClaim;

    #[async_trait::async_trait]
    impl StoreClaim for FakeClaim {
        fn give_up_copy(&self) {}

        fn first_epoch(&self) -> Epoch {
            Epoch(1)
        }

        fn deadline(&self) -> Moment {
            at(0)
        }

        fn max_lag(&self) -> Option<std::time::Duration> {
            None
        }

        fn problem(&self) -> Option<String> {
            None
        }

        async fn wait_lost(&self) {}

        async fn allow_promotion(&self, _: Epoch, _: Position) {}

        async fn allow_clients(&self, _: Position) -> String {
            String::new()
        }

        fn record_stored(&self, _: Position, _: bool) {}
    }

    #[tokio::test(start_paused = true)]
    async fn a_solo_instance_begins_no_new_group() {
        let t = TestNode::with_setup("n1", |setup| setup.claim = Some(Arc::new(FakeClaim))).await;
        t.consensus.set_leader(None);
        let refusal = accept(&t.node, None, None, Consent::Failover { from_store: false }).await.unwrap_err();
        assert!(refusal.message.contains("solo instance"), "{refusal}");
        assert!(t.node.failover.restart.borrow().is_none());
    }

    #[tokio::test(start_paused = true)]
    async fn an_estimate_seals_no_node_without_consent() {
        let t = TestNode::new("n1").await;
        t.consensus.set_leader(None);
        t.engine.change(|seen| seen.position = None);
        t.node.inspect().await;
        let task = || t.node.reconciler.borrow().survivor.task;
        let refusal = accept(&t.node, None, None, Consent::Nothing).await.unwrap_err();
        assert_eq!((refusal.code, task()), (trine_api::ErrorCode::NoMajority, None));
        let refusal = accept(&t.node, None, None, Consent::ReadPositions).await.unwrap_err();
        assert!(refusal.code == trine_api::ErrorCode::NotYet && task().is_some(), "{refusal}");
    }

    #[test]
    fn what_would_be_lost_as_far_as_it_is_known() {
        let mut known = PositionHistory::default();
        let estimate = estimate_loss(&known, OffsetUnit::Bytes, name(3), position(4, 0x100), at(9));
        assert_eq!((estimate.furthest_known, estimate.lost_bytes, estimate.lost_seconds), (None, None, None));
        for (second, offset) in [(1, 0x100), (2, 0x180), (3, 0x200)] {
            known.record(Some(&name(1)), [(&name(1), position(4, offset))].into_iter(), at(second));
        }
        let estimate = estimate_loss(&known, OffsetUnit::Bytes, name(3), position(4, 0x100), at(9));
        assert_eq!(estimate.furthest_known.as_deref(), Some("epoch 4 at 0/00000200"));
        assert_eq!((estimate.lost_bytes, estimate.lost_seconds), (Some(0x100), Some(8.0)));
        for word in ["n3", "epoch 4 at 0/00000100", "n1", "6 s ago", "epoch 4 at 0/00000200"] {
            assert!(estimate.text.contains(word), "{word:?} is missing: {}", estimate.text);
        }
        // n2 has everything that any node has ever reported.
        let estimate = estimate_loss(&known, OffsetUnit::Bytes, name(2), position(4, 0x200), at(9));
        assert_eq!((estimate.lost_bytes, estimate.lost_seconds), (Some(0), Some(6.0)));
        // The log of n2 diverged in an older epoch.
        let estimate = estimate_loss(&known, OffsetUnit::Bytes, name(2), position(3, 0x900), at(9));
        assert_eq!((estimate.lost_bytes, estimate.lost_seconds), (None, None));
        // The position counts transactions.
        let number = |count: u64| Position { epoch: Epoch(5), offset: (5 << 40) + count };
        known.record(Some(&name(1)), [(&name(1), number(9))].into_iter(), at(4));
        let estimate = estimate_loss(&known, OffsetUnit::Transactions, name(3), number(4), at(9));
        assert_eq!((estimate.lost_bytes, estimate.lost_transactions), (None, Some(5)));
        assert_eq!(estimate.furthest_known.as_deref(), Some("epoch 5 at 5:9"));
    }
}
