//! Gives a new vote to a node whose state has gone back in time. The node may have forgotten promises, so it
//! joins like a node whose state was wiped.

use std::sync::Arc;
use std::time::Duration;

use trine_consensus::Membership;
use trine_platform::{Disk, DiskError};
use trine_protocol::{Change, EventKind, Evidence};

use crate::node::{LocalVoter, Node};

/// The state file that exists from the end of the old vote until an event has told of the new one.
const GONE_BACK_FILE: &str = "gone-back";

/// The pause before the event is proposed again.
const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// Forgets the promise. The restart that follows removes the files of consensus.
pub(crate) fn give_up_vote(disk: &dyn Disk) -> Result<(), DiskError> {
    disk.write(GONE_BACK_FILE, b"")?;
    LocalVoter::forget_promise(disk)
}

/// Whether this node has given up its vote, and has not announced the new one.
pub(crate) fn awaits_new_vote(disk: &dyn Disk) -> Result<bool, DiskError> {
    Ok(disk.read(GONE_BACK_FILE)?.is_some())
}

/// Reports a problem until this node votes again, then records an event.
pub(crate) async fn announce_new_vote(node: Arc<Node>, disk: Arc<dyn Disk>) {
    let me = node.me();
    let cause = format!("{me} has gone back in time, as after the restore of a snapshot");
    let waits = format!("{cause}, and waits for a majority of the voters to give it a new vote");
    node.investigation.record_group_problem(me, Some(waits));
    let is_back = |now: &Membership| {
        *now == Membership::Voter || (*now == Membership::Learner && !node.config().me.voter)
    };
    let _ = node.consensus.membership().wait_for(is_back).await;
    node.investigation.record_group_problem(me, None);
    let text = format!("{cause}: it has joined consensus again under a new identity");
    let event = Change::RecordEvent { kind: EventKind::Failure, text, evidence: Evidence::new() };
    while node.propose(event.clone()).await.is_none() {
        tokio::time::sleep(RETRY_PAUSE).await;
    }
    if let Err(error) = disk.blocking().run(move || disk.remove(GONE_BACK_FILE)).await {
        tracing::warn!(%error, "can't remove a state file: the next start repeats the event of the new vote");
    }
}
