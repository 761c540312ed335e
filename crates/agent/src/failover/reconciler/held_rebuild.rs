//! Lets the observer hold a rebuild, unless writes wait for it.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::sleep;
use trine_protocol::{CopyState, NOT_OPEN, TOO_FEW_STANDBYS};

use crate::failover::Failover;
use crate::features::notifications;

const LOOK_INTERVAL: Duration = Duration::from_millis(500);

/// After a start or a failover, the reports need this many looks to show the other standbys.
const LOOKS: u32 = 6;

/// Returns `true`, after a short pause, if this node's automatic rebuild has to wait.
pub(super) async fn is_held(node: &Arc<Failover>, copy: CopyState) -> bool {
    let state = node.state();
    let is_joining = copy == CopyState::Missing
        && !state.restraints.watched.contains(node.me())
        && !state.restraints.holds.contains_key(&format!("rebuild/{}", node.me()));
    if is_joining || node.config().observer_url.is_none() || !writes_go_on(node).await {
        notifications::overrule(&node.notifications, "rebuild", node.me());
        return false;
    }
    let because = match copy {
        CopyState::Missing => "its copy is missing",
        CopyState::Incomplete => "its copy is damaged",
        CopyState::Complete => "its copy can't follow the primary",
    };
    let is_held = notifications::ask(&node.notifications, "rebuild", node.me(), because).await.is_err();
    if is_held {
        sleep(LOOK_INTERVAL).await;
    }
    is_held
}

/// Whether commits are known to have their standbys without this node.
async fn writes_go_on(node: &Failover) -> bool {
    for _ in 0..LOOKS {
        let (state, view) = (node.state(), node.cluster_view.borrow().clone());
        if state.holds(TOO_FEW_STANDBYS) || state.holds(NOT_OPEN) {
            return false;
        }
        let primary = state.primary().and_then(|name| view.recent_report(&*node.clock, name));
        let others = state
            .next_voters()
            .filter(|name| *name != node.me() && view.recent_report(&*node.clock, name).is_some())
            .filter(|name| primary.is_some_and(|full| full.report.standbys.contains_key(*name)))
            .count();
        if state.is_open() && others >= state.settings.acks {
            return true;
        }
        sleep(LOOK_INTERVAL).await;
    }
    false
}
