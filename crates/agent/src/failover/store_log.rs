//! The store's part in a failover with data loss: whether it has more than the survivor, and the catch-up.

use std::time::Duration;

use futures::future::join;
use trine_api::{ApiError, LossEstimate};
use trine_protocol::Position;
use trine_store::Store;

use super::Failover;
use crate::shared::SurvivorTask;

/// How long the store may take to say how far its log reaches.
const STORE_TIMEOUT: Duration = Duration::from_secs(5);

/// Adds to an estimate whether the store has log after `position`, or a later incarnation of the cluster.
pub(crate) async fn compare_with_store(node: &Failover, position: Position, estimate: &mut LossEstimate) {
    if node.config().store.is_none() {
        return;
    }
    let is_own = estimate.node == *node.me();
    let position = if is_own { position.max(caught_up(node).unwrap_or_default()) } else { position };
    let (later, end) = join(later_series(node), end_beyond(node, position)).await;
    let end = end.map(|end| end.map(|end| show(node, end)));
    // A solo instance does not go on with the log of the instance that has claimed the store after it.
    let can_catch_up = is_own && node.claim.is_none() && node.allows(SurvivorTask::CatchUp);
    add_verdict(estimate, later, end, can_catch_up);
    // A catch-up may make the store slow. A repeated command must not cancel the catch-up because of this.
    let runs = node.reconciler.borrow().survivor.task == Some(SurvivorTask::CatchUp);
    if can_catch_up && runs && estimate.store_position.is_none() {
        estimate.store_position = Some("the end of the stored log".to_owned());
        estimate.can_catch_up = true;
    }
}

/// Refuses while this node catches up, and once after a catch-up has failed.
pub(crate) fn check_catch_up(node: &Failover) -> Result<(), ApiError> {
    let (mut runs, mut failure) = (false, None);
    node.update_reconciler(|r| {
        runs = r.survivor.task == Some(SurvivorTask::CatchUp);
        failure = r.survivor.caught_up.take_if(|done| done.is_err()).and_then(Result::err);
    });
    match failure {
        Some(why) => Err(ApiError::failed(cannot_take(node, &why))),
        None if runs => Err(catching_up(node)),
        None => Ok(()),
    }
}

/// Succeeds if the store has nothing beyond `position`, the end of this node's copy. Otherwise begins a
/// catch-up.
///
/// # Errors
/// The catch-up has begun, or it is impossible. Or the store has a later incarnation of the cluster.
pub(crate) async fn require_store_log(node: &Failover, position: Position) -> Result<(), ApiError> {
    let reached = caught_up(node);
    let (later, end) =
        join(later_series(node), end_beyond(node, position.max(reached.unwrap_or_default()))).await;
    let unreadable = || ApiError::failed(cannot_take(node, "the store can't be read"));
    if let Some(series) = later.ok_or_else(unreadable)? {
        return Err(ApiError::not_safe(format!(
            "the cluster was restored in place without {}, and has written to {series}/ in the store. No \
             failover has begun: let this node reach the restored nodes, and it joins them by itself",
            node.me()
        )));
    }
    let end = end.ok_or_else(unreadable)?;
    let Some(end) = end else { return Ok(()) };
    if reached.is_some() {
        node.update_reconciler(|r| r.survivor.caught_up = None);
        return Err(ApiError::not_safe(format!(
            "the store has received more transaction log, up to {}, since {} has read it. Another node may \
             still be a primary: stop the missing nodes, and run the command again",
            show(node, end),
            node.me()
        )));
    }
    if node.claim.is_some() {
        return Err(ApiError::failed(cannot_take(node, "it is a solo instance")));
    }
    if !node.allows(SurvivorTask::CatchUp) {
        return Err(ApiError::failed(cannot_take(node, "the cluster has elected a primary")));
    }
    node.update_reconciler(|r| r.survivor.task = Some(SurvivorTask::CatchUp));
    Err(catching_up(node))
}

/// Ends a catch-up, because a person goes on without the store.
pub(crate) fn cancel_catch_up(node: &Failover) {
    node.update_reconciler(|r| {
        if r.survivor.task == Some(SurvivorTask::CatchUp) {
            (r.survivor.task, r.survivor.position) = (None, None);
        }
    });
}

fn catching_up(node: &Failover) -> ApiError {
    ApiError::not_yet(format!(
        "{} makes a new copy from the store. Its old copy stays, in before-failover-NUMBER in its directory",
        node.me()
    ))
}

fn cannot_take(node: &Failover, why: &str) -> String {
    format!(
        "{} can't fetch the transaction log from the store: {why}. No failover has begun. Run the command \
         again, or add --ignore-store to continue without it",
        node.me()
    )
}

fn caught_up(node: &Failover) -> Option<Position> {
    node.reconciler.borrow().survivor.caught_up.clone()?.ok()
}

fn show(node: &Failover, position: Position) -> String {
    format!("epoch {} at {}", position.epoch, node.engine.offset_unit().format(position))
}

/// The end of the store's log, if it is beyond `position`. The outer `None`: the store has not answered.
async fn end_beyond(node: &Failover, position: Position) -> Option<Option<Position>> {
    let end = async { wait_for_store(node).await?.end_beyond(position).await.ok() };
    tokio::time::timeout(STORE_TIMEOUT, end).await.ok()?
}

/// The newest series of a later incarnation of the cluster. The outer `None`: the store has not answered.
async fn later_series(node: &Failover) -> Option<Option<String>> {
    let all = async { wait_for_store(node).await?.all_series().await.ok() };
    let all = tokio::time::timeout(STORE_TIMEOUT, all).await.ok()??;
    Some(
        node.config()
            .later_series(node.config().incarnation, &all)
            .last()
            .map(|newest| newest.series.clone()),
    )
}

/// Waits until the node has opened its store.
async fn wait_for_store(node: &Failover) -> Option<Store> {
    let open = node.store.open.subscribe().wait_for(Option::is_some).await.ok()?.clone()?;
    Some(open.store)
}

/// `later` is the series of a later incarnation, and `end` is the end of a log that reaches further than the
/// node. The outer `None` says that the store has not answered.
fn add_verdict(
    estimate: &mut LossEstimate,
    later: Option<Option<String>>,
    end: Option<Option<String>>,
    can_catch_up: bool,
) {
    let name = &estimate.node;
    let verdict = match (later, end) {
        (Some(Some(series)), _) => {
            // The command line tells a folder from a position by the `/` at its end.
            estimate.store_position = Some(format!("{series}/"));
            format!(
                "The cluster was restored in place without {name}, and has written to {series}/ in the \
                 store. If the restored nodes still run, this failover makes a second primary"
            )
        }
        (later, Some(Some(end))) => {
            let verdict = format!("The store reaches further than {name}, to {end}");
            estimate.store_position = Some(end);
            // A later incarnation must be ruled out first.
            estimate.can_catch_up = can_catch_up && later.is_some();
            verdict
        }
        (Some(None), Some(None)) => format!("The store has nothing that {name} lacks"),
        _ => "The store can't be read, and may have more: see `trine backup list`".to_owned(),
    };
    estimate.text = format!("{}. {verdict}", estimate.text);
}

#[cfg(test)]
mod tests {
    use trine_api::ErrorCode;
    use trine_store::{Keyring, NewSeries, StoreUrl};

    use super::*;
    use crate::shared::OpenStore;
    use crate::testing::{POSITION, TestNode, name};

    #[test]
    fn a_later_incarnation_in_the_store_comes_before_its_log() {
        let check = |later: Option<Option<&str>>, end: Option<Option<&str>>, words: &str| {
            let mut estimate = LossEstimate {
                node: name("n3"),
                position: String::new(),
                furthest_known: None,
                lost_bytes: None,
                lost_transactions: None,
                lost_seconds: None,
                store_position: None,
                can_catch_up: false,
                text: String::new(),
            };
            let [later, end] = [later, end].map(|answer| answer.map(|text| text.map(str::to_owned)));
            add_verdict(&mut estimate, later, end, true);
            assert!(estimate.text.contains(words), "{}", estimate.text);
            (estimate.store_position, estimate.can_catch_up)
        };
        for end in [None, Some(None), Some(Some("end"))] {
            assert_eq!(check(Some(Some("c.r200")), end, "second primary"), (Some("c.r200/".into()), false));
        }
        assert_eq!(check(None, Some(Some("end")), "further"), (Some("end".into()), false));
        assert_eq!(check(Some(None), Some(Some("end")), "further"), (Some("end".into()), true));
        assert_eq!(check(Some(None), Some(None), "nothing that n3 lacks"), (None, false));
        assert_eq!(check(None, Some(None), "can't be read"), (None, false));
    }

    #[tokio::test]
    async fn a_later_incarnation_in_the_store_stops_the_failover() {
        let (t, folder) = (TestNode::new("n1").await, tempfile::tempdir().unwrap());
        let url: StoreUrl = format!("file://{}", folder.path().display()).parse().unwrap();
        let keys = Keyring::generate().unwrap();
        let create = async |series: &str| {
            let (series, cluster, engine) = (series.to_owned(), "test".to_owned(), "postgres".to_owned());
            let new =
                NewSeries { series, cluster, engine, preset: None, is_customized: false, created_ms: 0 };
            Store::open_or_create(url.bucket().unwrap(), new, keys.clone(), false).await.unwrap().0
        };
        let open = OpenStore { store: create("test").await, can_delete: true, is_conditional: true };
        t.node.store.open.send_replace(Some(open));
        require_store_log(&t.node.failover, POSITION).await.unwrap();
        create("test.r200").await;
        assert_eq!(require_store_log(&t.node.failover, POSITION).await.unwrap_err().code, ErrorCode::Unsafe);
    }

    #[tokio::test(start_paused = true)]
    async fn a_store_that_has_become_unreadable_stops_the_failover() {
        let t = TestNode::new("n1").await;
        assert_eq!(require_store_log(&t.node.failover, POSITION).await.unwrap_err().code, ErrorCode::Failed);
    }
}
