//! The marks that outlive a primary.
//!
//! A primary's marks reach the other nodes once in an interval, so its last ones die with it. Each node
//! therefore continues the marks of the latest order with what its own copy receives. The next primary has
//! the whole log of the old epoch, so its marks reach the end of this epoch.
//!
//! # Invariants
//! - The log had reached the offset of a mark at its time.
//! - A node adds a mark only if it has known the log's end at most [`MAX_BLIND_TIME`] before. So an epoch
//!   whose end nobody has watched has no mark there, and a restore says that it can't place such a time.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use trine_engine_core::{Inspection, ProcessState};
use trine_platform::{Clock, Disk, error_chain};
use trine_protocol::{Epoch, Moment};
use trine_store::{LogHistory, Mark, Marks};

/// The file with the marks at the last stop of the agent.
const FILE: &str = "marks.json";

/// The most by which a mark of this node is later than the node's last knowledge of the log's end. A node
/// inspects its database at least twice a second.
const MAX_BLIND_TIME: Duration = Duration::from_secs(2);

/// What this node knows of the times of the newest log.
#[derive(Debug, Default)]
pub(crate) struct LogWitness {
    disk: Option<Arc<dyn Disk>>,
    log: Mutex<Option<WatchedLog>>,
}

/// The marks of one epoch's log. They stay true for ever, so an old file does no harm.
#[derive(Debug, Serialize, Deserialize)]
struct WatchedLog {
    series: String,
    epoch: Epoch,
    marks: Marks,
    /// Whether this node is the primary of the epoch.
    #[serde(skip)]
    is_own: bool,
    /// When the last mark was last known to be the end of the log.
    #[serde(skip)]
    known_at: Option<Moment>,
}

impl LogWitness {
    /// Begins with the marks that an earlier agent has saved, if they can be read.
    pub(crate) fn open(disk: Arc<dyn Disk>) -> Self {
        let saved = disk.read(FILE).ok().flatten().and_then(|content| serde_json::from_slice(&content).ok());
        Self { disk: Some(disk), log: Mutex::new(saved) }
    }

    /// Takes the `marks` of the latest order. `is_own`: this node has given the order.
    pub(crate) fn record_order(
        &self,
        series: String,
        epoch: Epoch,
        mut marks: Marks,
        is_own: bool,
        now: Moment,
    ) {
        let mut log = self.log.lock();
        if let Some(old) = log.as_ref().filter(|old| old.series == series && old.epoch == epoch) {
            // The order was on its way for a while.
            marks.extend(&old.marks);
        }
        *log = Some(WatchedLog { series, epoch, marks, is_own, known_at: Some(now) });
    }

    /// Takes the result of an inspection that `began` at this moment. `following` is the epoch whose primary
    /// the node follows.
    pub(crate) fn record_inspection(
        &self,
        seen: &Inspection,
        following: Option<Epoch>,
        began: Moment,
        clock: &dyn Clock,
    ) {
        let mut log = self.log.lock();
        // A later primary delivers the log long after it was written.
        let Some(log) = log.as_mut().filter(|log| following.is_none_or(|epoch| epoch == log.epoch)) else {
            return;
        };
        let offset = match (seen.process, seen.position) {
            // An epoch does not outlive the database of its primary, wherever its log ends.
            (ProcessState::Stopped, _) if log.is_own => u64::MAX,
            (ProcessState::Running, Some(end)) if end.epoch == log.epoch => end.offset,
            _ => return,
        };
        if log.known_at.is_some_and(|at| clock.now().since(at) <= MAX_BLIND_TIME) {
            log.marks.add(Mark { time_ms: clock.wall_ms(), offset });
        }
        if log.marks.last_up_to(u64::MAX).is_some_and(|last| last.offset == offset) {
            log.known_at = log.known_at.max(Some(began));
        }
    }

    /// The marks of the part of the watched log that `history` contains.
    pub(crate) fn marks_within(&self, series: &str, history: &LogHistory) -> Marks {
        let log = self.log.lock();
        let marks = log.as_ref().filter(|log| log.series == series).and_then(|log| {
            let mut marks = log.marks.clone();
            marks.end_at(history.shared_with(log.epoch)?);
            Some(marks)
        });
        marks.unwrap_or_default()
    }

    /// Whether there is something to [`save`](Self::save).
    pub(crate) fn has_marks(&self) -> bool {
        self.log.lock().is_some()
    }

    /// Writes the marks for the next agent of this node. Blocks the thread.
    pub(crate) fn save(&self) {
        let content = serde_json::to_vec(&*self.log.lock());
        if let (Some(disk), Ok(content)) = (&self.disk, content)
            && let Err(error) = disk.write(FILE, &content)
        {
            tracing::warn!(error = error_chain(&error), "can't save the times of the newest transaction log");
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;
    use trine_protocol::Position;

    use super::*;
    use crate::testing::TestNode;

    const EPOCH: Epoch = Epoch(5);

    /// A node that has just got an order, whose last mark is at the offset 10.
    async fn ordered(is_own: bool) -> TestNode {
        let t = TestNode::new("n1").await;
        let mut marks = Marks::default();
        marks.add(Mark { time_ms: t.node.clock.wall_ms(), offset: 10 });
        t.node.store.witness.record_order("c".into(), EPOCH, marks, is_own, t.node.clock.now());
        t
    }

    /// Inspects after this many seconds. `None`: the database has stopped. Returns the time.
    async fn inspect(t: &TestNode, seconds: u64, offset: Option<u64>) -> u64 {
        advance(Duration::from_secs(seconds)).await;
        t.engine.change(|seen| {
            seen.process = if offset.is_some() { ProcessState::Running } else { ProcessState::Stopped };
            seen.position = offset.map(|offset| Position { epoch: EPOCH, offset });
        });
        t.node.inspect().await;
        t.node.clock.wall_ms()
    }

    /// The time of the mark at the end of the epoch, if the epoch ends at `offset`.
    fn end_ms(witness: &LogWitness, offset: u64) -> Option<u64> {
        let history = LogHistory { earlier: vec![Position { epoch: EPOCH, offset }], epoch: Epoch(6) };
        let last = witness.marks_within("c", &history).last_up_to(u64::MAX)?;
        (last.offset == offset).then_some(last.time_ms)
    }

    #[tokio::test(start_paused = true)]
    async fn a_standby_marks_the_end_of_an_epoch_when_it_receives_it() {
        let t = ordered(false).await;
        inspect(&t, 60, Some(10)).await;
        let received = inspect(&t, 1, Some(25)).await;
        inspect(&t, 1, Some(25)).await;
        inspect(&t, 1, None).await;
        let witness = &t.node.store.witness;
        // The log may end within a record.
        assert_eq!([20, 25, 26].map(|end| end_ms(witness, end)), [Some(received), Some(received), None]);
    }

    #[tokio::test(start_paused = true)]
    async fn log_that_nobody_has_watched_gets_no_mark() {
        let t = ordered(false).await;
        inspect(&t, 3, Some(20)).await;
        inspect(&t, 1, Some(25)).await;
        assert_eq!(end_ms(&t.node.store.witness, 20), None);

        let t = ordered(false).await;
        t.node.failover.update_reconciler(|r| r.following = Some(Epoch(6)));
        inspect(&t, 1, Some(20)).await;
        assert_eq!(end_ms(&t.node.store.witness, 20), None);
    }

    #[tokio::test(start_paused = true)]
    async fn the_stop_of_a_primary_marks_the_end_for_the_next_agent() {
        let t = ordered(true).await;
        let stopped = inspect(&t, 1, None).await;
        let log = Mutex::new(t.node.store.witness.log.lock().take());
        LogWitness { disk: Some(t.disk.clone()), log }.save();
        assert_eq!(end_ms(&LogWitness::open(t.disk.clone()), 99), Some(stopped));
    }
}
