//! Gives a new vote to a node whose state has gone back in time, or whose consensus log is damaged. The node
//! may have forgotten promises, so it joins like a node whose state was wiped.

use std::sync::Arc;
use std::time::Duration;

use trine_config::Config;
use trine_consensus::{CONSENSUS_FILES, ConsensusError, Membership, RaftLogError, StartMode};
use trine_platform::{Disk, DiskError};
use trine_protocol::{Change, EventKind, Evidence};

use crate::errors::AgentError;
use crate::failover::Failover;
use crate::restart::RestartReason;
use crate::shared::LocalVoter;

/// The state file that exists from the end of the old vote until an event has told of the new one. It has
/// the cause for people, unless the node has gone back in time.
const GONE_BACK_FILE: &str = "gone-back";

/// The pause before the event is proposed again.
const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// Forgets the promise. The restart that follows removes the files of consensus.
pub(crate) fn give_up_vote(disk: &dyn Disk) -> Result<(), DiskError> {
    disk.write(GONE_BACK_FILE, b"")?;
    LocalVoter::forget_promise(disk)
}

/// Turns the error of a damaged log into a restart as a new voter, which can only join a group. The old files
/// stay under other names: if most voters are damaged at once, they may be all that is left of the state.
pub(crate) fn leave_damaged_log(
    error: AgentError,
    (config, start_mode): (&Config, StartMode),
    disk: &dyn Disk,
    now_ms: u64,
) -> AgentError {
    let AgentError::Consensus(ConsensusError::Store(damage @ RaftLogError::Damaged { .. })) = error else {
        return error;
    };
    // Without its log, a founder that reaches nobody would found a second group.
    if start_mode != StartMode::Join || !config.other_members().any(|member| member.voter) {
        return AgentError::NoGroupToJoin(damage);
    }
    tracing::error!(%damage, "this node sets its consensus log aside, and joins again as a new voter");
    let prefix = format!("damaged-{now_ms}-");
    let set_aside = || {
        let cause = format!("{} has set its damaged consensus log aside as state/{prefix}*", config.node);
        disk.write(GONE_BACK_FILE, cause.as_bytes())?;
        LocalVoter::forget_promise(disk)?;
        let present = disk.list()?;
        let mut files = CONSENSUS_FILES.into_iter().filter(|file| present.iter().any(|name| name == file));
        files.try_for_each(|file| disk.rename(file, &format!("{prefix}{file}")))
    };
    set_aside().map_or_else(AgentError::from, |()| AgentError::Restart(RestartReason::Superseded))
}

/// Whether this node has given up its vote, and has not announced the new one.
pub(crate) fn awaits_new_vote(disk: &dyn Disk) -> Result<bool, DiskError> {
    Ok(disk.read(GONE_BACK_FILE)?.is_some())
}

/// Reports a problem until this node votes again, then records an event.
pub(crate) async fn announce_new_vote(node: Arc<Failover>, disk: Arc<dyn Disk>) {
    let me = node.me();
    let files = disk.clone();
    let noted = disk.blocking().run(move || files.read(GONE_BACK_FILE)).await.ok().flatten();
    let noted = noted.and_then(|text| String::from_utf8(text).ok()).filter(|text| !text.is_empty());
    let cause = noted.unwrap_or(format!("{me} has gone back in time, as after the restore of a snapshot"));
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
