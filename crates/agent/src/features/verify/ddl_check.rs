//! Has the primary compare the copies after DDL, and replaces those that differ. Clients have seen the
//! primary's result, so no person has to decide which copy is right.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use tokio::time::timeout;
use trine_engine_core::Verifier;
use trine_protocol::{NodeName, differing_copies};

use super::Context;
use super::repair::repair;
use super::task::{known_problems, leads, verify_when_due};
use crate::features::store;

const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// How long consensus may take to record a difference.
const RECORD_TIMEOUT: Duration = Duration::from_secs(3);
/// The check does not wait for a standby with more replication lag than this, in seconds.
const MAX_LAG_S: f64 = 5.0;

/// Compares the copies after DDL, and whenever this is due or an operator asks.
pub(crate) async fn run_verifier(node: Arc<Context>, engine: Arc<dyn Verifier>) {
    tokio::join!(check_after_ddl(&node, &*engine), verify_when_due(&node, &*engine));
}

/// The standbys that would hold up the check of another one, and thereby a switchover to it.
fn far_behind(node: &Context) -> BTreeSet<NodeName> {
    let view = node.cluster_view.borrow();
    let lags = view.reports.iter().filter(|(name, _)| *name != node.me());
    let lags = lags.filter_map(|(name, full)| Some((name, full.status.lag_seconds?)));
    let (far, near): (Vec<_>, Vec<_>) = lags.partition(|(_, lag)| *lag > MAX_LAG_S);
    far.into_iter().filter(|_| !near.is_empty()).map(|(name, _)| name.clone()).collect()
}

async fn check_after_ddl(node: &Arc<Context>, engine: &dyn Verifier) {
    // `spared`: the differing copies that get no rebuild, or no further one.
    let (faults, mut spared) = (&node.comparisons, BTreeSet::new());
    let mut requests = faults.asked.subscribe();
    loop {
        let _ = timeout(CHECK_INTERVAL, requests.changed()).await;
        let (asked, state) = (*requests.borrow_and_update(), node.state());
        let (before, known) = (faults.differing.borrow().clone(), known_problems(node));
        let found = if leads(node) { engine.check_ddl(&far_behind(node)).await } else { Ok(None) };
        if let Ok(found) = &found {
            let members =
                found.iter().flat_map(|f| &f.nodes).filter(|(name, _)| state.members.contains_key(*name));
            let text =
                |table| format!("its copy differs from the primary's since DDL, and is rebuilt: {table}");
            faults.differing.send_replace(members.map(|(name, table)| (name.clone(), text(table))).collect());
        }
        faults.answered.send_replace(asked);
        let differing: BTreeMap<NodeName, String> = faults.differing.borrow().clone();
        spared.retain(|name| differing.contains_key(name));
        // A difference from before the DDL is left to a person: the primary may be the one that is wrong.
        let is_older = |name: &&NodeName| known.contains_key(*name) || known.contains_key(node.me());
        spared.extend(differing.keys().filter(|name| !before.contains_key(*name)).filter(is_older).cloned());
        let Ok(Some(fault)) = found else { continue };
        // A standby that knows of its difference makes no base backup.
        node.report_now.notify_one();
        let mut states = node.consensus.state();
        let recorded =
            states.wait_for(|state| differing.keys().all(|n| differing_copies(state).contains_key(n)));
        let _ = timeout(RECORD_TIMEOUT, recorded).await;
        // Such a backup may have been made since the statement.
        let end = node.inspect().await.position.map_or(fault.log.end, |end| end.offset);
        let is_noted =
            |known: &std::ops::Range<u64>| known.start <= fault.log.start && known.end >= fault.log.end;
        if !node.store.reported_gap.borrow().as_ref().is_some_and(is_noted) {
            store::report_replay_gap(node, state.epoch, fault.log.start..end).await;
        }
        // A copy that differs even when it is new has another cause.
        for next in differing.keys() {
            if !spared.contains(next) && repair(node, next).await.is_ok() {
                spared.insert(next.clone());
                break;
            }
        }
    }
}
