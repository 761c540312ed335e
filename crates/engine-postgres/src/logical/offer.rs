//! The primary's side of the copies: one task for each standby sends it the list of the slots.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};
use trine_engine_core::common::json_message::{receive, send};
use trine_engine_core::{EngineError, PeerRequest, StandbyStatus};
use trine_protocol::NodeName;

use super::slot_list::{CopyReport, LogicalSlot, SlotList};
use crate::Postgres;

const INTERVAL: Duration = Duration::from_millis(500);
/// The first pause while a standby waits for the next list. It doubles up to [`INTERVAL`].
const SHORTEST_INTERVAL: Duration = Duration::from_millis(5);
/// A standby may have to read gigabytes of log before it answers.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(300);
/// How long a switchover waits for the copies. Clients are served meanwhile.
const HURRY_TIMEOUT: Duration = Duration::from_secs(2);

const RESERVED: &str =
    "select count(*) from pg_replication_slots where slot_type = 'physical' and slot_name ~ '^trine_'";
/// The commit flushes the record, so that it is sent at once.
const LOG_SNAPSHOT: &str =
    "set local synchronous_commit = local; select pg_log_standby_snapshot(); select pg_current_xact_id()";

/// A standby's last report, and the number of requests to hurry that came before its list.
type Answer = Option<(u64, CopyReport)>;

#[derive(Debug)]
pub(super) struct Offer {
    task: JoinHandle<()>,
    answer: watch::Receiver<Answer>,
}

impl Drop for Offer {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl Postgres {
    /// Keeps a task running for each of `standbys`, and for no other node.
    pub(super) fn offer_slots(self: &Arc<Self>, standbys: &BTreeMap<NodeName, StandbyStatus>) {
        let mut offers = self.logical.offers.lock();
        offers.retain(|node, offer| standbys.contains_key(node) && !offer.task.is_finished());
        for node in standbys.keys() {
            offers.entry(node.clone()).or_insert_with(|| {
                let (this, node, (tell, answer)) = (Arc::clone(self), node.clone(), watch::channel(None));
                let task = tokio::spawn(async move {
                    let outcome = this.send_lists(&node, &tell).await;
                    tracing::debug!(%node, ?outcome, "the lists of logical slots have ended");
                    tell.send_replace(None);
                    drop(tell);
                    sleep(INTERVAL).await;
                });
                Offer { task, answer }
            });
        }
    }

    /// The last report of each standby. `None`: its agent does not answer.
    pub(super) fn copy_reports(&self) -> BTreeMap<NodeName, Option<CopyReport>> {
        let report = |offer: &Offer| offer.answer.borrow().clone().map(|(_, report)| report);
        self.logical.offers.lock().iter().map(|(node, offer)| (node.clone(), report(offer))).collect()
    }

    /// Brings the standbys' copies up to date, before a switchover.
    pub(crate) async fn hurry_slot_copies(&self) {
        self.logical.hurry.send_modify(|count| *count += 1);
        let asked = *self.logical.hurry.borrow();
        let answers: Vec<_> = self.logical.offers.lock().values().map(|offer| offer.answer.clone()).collect();
        let is_done = |answer: &Answer| answer.as_ref().is_some_and(|(n, r)| *n >= asked && !r.is_pending);
        let all = async {
            for mut answer in answers {
                let _ = answer.wait_for(is_done).await;
            }
        };
        let _ = timeout(HURRY_TIMEOUT, all).await;
    }

    async fn send_lists(&self, node: &NodeName, tell: &watch::Sender<Answer>) -> io::Result<()> {
        let peers = self.peers.get().ok_or(io::ErrorKind::NotConnected)?;
        let mut stream = peers.open(node, PeerRequest::LogicalSlots).await?;
        let mut hurry = self.logical.hurry.subscribe();
        let (mut served, mut needs_snapshot, mut short_pause) = (0, false, SHORTEST_INTERVAL);
        loop {
            let asked = *hurry.borrow_and_update();
            let list = self.slot_list(needs_snapshot, asked > served).await.map_err(io::Error::other)?;
            send(&mut stream, &list).await?;
            let report: CopyReport = timeout(ANSWER_TIMEOUT, receive(&mut stream)).await??;
            (served, needs_snapshot) = (asked, report.needs_snapshot);
            let is_waiting = report.needs_snapshot || report.is_pending;
            tell.send_replace(Some((asked, report)));
            let _ = timeout(if is_waiting { short_pause } else { INTERVAL }, hurry.changed()).await;
            short_pause = if is_waiting { INTERVAL.min(short_pause * 2) } else { SHORTEST_INTERVAL };
        }
    }

    async fn slot_list(&self, logs_snapshot: bool, is_urgent: bool) -> Result<SlotList, EngineError> {
        const ACTION: &str = "list its slots";
        let session = self.session().await?;
        let primary = self.must_be_primary(&session, ACTION).await?;
        if logs_snapshot {
            session.run(ACTION, LOG_SNAPSHOT).await?;
        }
        let slots = LogicalSlot::all(&session).await?;
        let reserved =
            session.client.query_one(RESERVED, &[]).await.map_err(EngineError::sql(ACTION))?.get(0);
        self.return_session(session);
        Ok(SlotList { timeline: primary.timeline, flushed: primary.flushed, slots, reserved, is_urgent })
    }
}
