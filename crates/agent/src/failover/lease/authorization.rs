//! Checks who may renew or release a lease. The voter's clock and promises are checked in
//! [`LocalVoter`](crate::shared::LocalVoter).

use std::time::Duration;

use trine_protocol::{ClusterState, Epoch, NodeName};
use trine_transport::CallRefused;

use crate::failover::Failover;
use crate::shared::Core;

/// The longest lease that a cluster can have: see `timing.lease_ms`.
const MAX_LEASE: Duration = Duration::from_secs(60);

/// How long a voter waits until consensus has applied an epoch that another node already leads.
const EPOCH_TIMEOUT: Duration = Duration::from_millis(200);

/// Checks that `from` may renew the lease of `epoch`. Renewals by a node that is not the primary would keep
/// the voters from suspecting a dead primary.
pub(crate) async fn check_renewal(
    node: &Core,
    from: &NodeName,
    epoch: Epoch,
    lease: Duration,
) -> Result<(), CallRefused> {
    if lease > MAX_LEASE {
        return Err(CallRefused::NotAllowed(format!(
            "a lease of {lease:?} is too long: the maximum is {MAX_LEASE:?}"
        )));
    }
    let mut states = node.consensus.state();
    let known = tokio::time::timeout(EPOCH_TIMEOUT, states.wait_for(|s| s.epoch >= epoch)).await;
    match known {
        Ok(Ok(state)) if may_lead(&state, from, epoch) => Ok(()),
        Ok(Ok(_)) => Err(CallRefused::NotAllowed(format!("{from} is not the primary of epoch {epoch}"))),
        _ => Err(CallRefused::Unavailable(format!("this node does not know epoch {epoch} yet"))),
    }
}

/// Whether `from` may be the primary of `epoch`, as far as `state` shows. The primary can learn of its
/// election before this node does.
fn may_lead(state: &ClusterState, from: &NodeName, epoch: Epoch) -> bool {
    state.epoch != epoch || state.primary().is_none_or(|p| p == from)
}

/// Whether `from` may release the lease of `epoch`. Only the holder may: otherwise two primaries could serve
/// at the same time.
pub(crate) fn may_release(node: &Failover, from: &NodeName, epoch: Epoch) -> bool {
    let state = node.state();
    node.voter.has_granted(epoch, from) || (state.epoch == epoch && state.primary() == Some(from))
}

#[cfg(test)]
mod tests {
    use trine_protocol::{EpochState, Leadership, Position, SyncRule};

    use super::*;

    #[test]
    fn only_the_primary_has_its_lease_renewed() {
        let (n1, n2): (NodeName, NodeName) = ("n1".parse().unwrap(), "n2".parse().unwrap());
        let led = Leadership {
            primary: n1.clone(),
            rule: SyncRule::alone(n1.clone()),
            pending: Vec::new(),
            changes: 0,
            opened: true,
            caretaker: false,
            successor: None,
            elected_at: Position::default(),
        };
        let mut state =
            ClusterState { epoch: Epoch(5), epoch_state: EpochState::Led(led), ..ClusterState::default() };
        assert!(may_lead(&state, &n1, Epoch(5)));
        assert!(!may_lead(&state, &n2, Epoch(5)));
        // Promises protect against older epochs.
        assert!(may_lead(&state, &n2, Epoch(4)));
        state.epoch_state = EpochState::default();
        assert!(
            may_lead(&state, &n2, Epoch(5)),
            "it may have been elected, and this node not have heard of it"
        );
    }
}
