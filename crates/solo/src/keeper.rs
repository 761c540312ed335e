//! Renews the claim, and answers the agent's questions about it.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use tokio::sync::{Notify, mpsc, oneshot, watch};
use tokio::time::{sleep, timeout};
use trine_agent::StoreClaim;
use trine_config::Secrets;
use trine_platform::{Clock, error_chain};
use trine_protocol::{Epoch, Moment, Position};
use trine_store::{Store, StoreError};

use crate::record::{ClaimRecord, ServedLog, SoloSecrets};
use crate::rules::ClaimHolder;

/// How often the claim is renewed during one lease.
const RENEWALS_PER_LEASE: u32 = 5;
/// How many requests without an answer fit into one lease.
const ATTEMPTS_PER_LEASE: u32 = 3;
/// The pause after a request has failed.
const RETRY_PAUSE: Duration = Duration::from_millis(100);
/// How many renewals stay in the store. A listing finds one of them, unless it takes as long as all of them.
const KEPT_RENEWALS: u64 = 8;

/// The agent's request to promote its copy.
#[derive(Debug)]
pub(crate) struct PromotionRequest {
    pub(crate) epoch: Epoch,
    /// The end of the copy's log.
    pub(crate) position: Position,
    pub(crate) allow: oneshot::Sender<()>,
}

/// The claim of this instance.
#[derive(Debug)]
pub(crate) struct ClaimKeeper {
    store: Store,
    clock: Arc<dyn Clock>,
    first_epoch: Epoch,
    max_lag: Option<Duration>,
    state: watch::Sender<KeeperState>,
    renew_now: Notify,
    /// Notified when the agent has given its copy up.
    pub(crate) copy_given_up: Notify,
    promotions: mpsc::UnboundedSender<PromotionRequest>,
}

#[derive(Debug)]
struct KeeperState {
    /// What the next record says.
    next: ClaimRecord,
    /// The last record that the store is known to have.
    confirmed: ClaimRecord,
    deadline: Moment,
    /// Whether `served` in the next record is about this instance.
    has_served: bool,
    is_lost: bool,
    problem: Option<String>,
    /// Where the data has come from, for people.
    origin: String,
}

impl ClaimKeeper {
    /// Begins to renew `claim` on the present runtime, until the claim is lost or released. The receiver gets
    /// the agent's requests. `max_lag` is the answer of [`StoreClaim::max_lag`].
    pub(crate) fn start(
        store: Store,
        clock: Arc<dyn Clock>,
        (holder, claim): (ClaimHolder, ClaimRecord),
        max_lag: Option<Duration>,
    ) -> (Arc<Self>, mpsc::UnboundedReceiver<PromotionRequest>) {
        let (promotions, requests) = mpsc::unbounded_channel();
        let (first_epoch, lease) = (claim.epoch, claim.lease);
        let state = watch::Sender::new(KeeperState {
            next: claim.clone(),
            confirmed: claim,
            deadline: holder.deadline(),
            has_served: false,
            is_lost: false,
            problem: None,
            origin: String::new(),
        });
        let keeper = Arc::new(Self {
            store: store.clone(),
            clock,
            first_epoch,
            max_lag,
            state,
            renew_now: Notify::new(),
            copy_given_up: Notify::new(),
            promotions,
        });
        tokio::spawn(keeper.clone().renew(store, holder, lease));
        (keeper, requests)
    }

    async fn renew(self: Arc<Self>, store: Store, mut holder: ClaimHolder, lease: Duration) {
        loop {
            let left = self.clock.now().until(holder.deadline());
            let pause = left.saturating_sub(lease - lease / RENEWALS_PER_LEASE);
            let _ = timeout(pause, self.renew_now.notified()).await;
            let record = self.next_record(lease);
            if !self.write(&store, &mut holder, &record, lease).await {
                tracing::warn!("another instance has claimed the store");
                self.state.send_modify(|state| (state.is_lost, state.deadline) = (true, Moment::ZERO));
                return;
            }
            holder.confirm_renewal();
            let is_released = record.lease.is_zero();
            self.state.send_modify(|state| {
                state.deadline = if is_released { Moment::ZERO } else { holder.deadline() };
                (state.confirmed, state.problem) = (record, None);
            });
            if is_released {
                return;
            }
            if let Some(number) = holder.obsolete(KEPT_RENEWALS) {
                let store = store.clone();
                // A renewal that stays does no harm.
                tokio::spawn(async move { drop(store.delete_claim(number).await) });
            }
        }
    }

    fn next_record(&self, lease: Duration) -> ClaimRecord {
        let state = self.state.borrow();
        let mut record = state.next.clone();
        if let Some(served) = record.served.as_mut().filter(|_| state.has_served) {
            served.until_ms = u64::try_from((self.clock.wall() + lease).as_millis()).unwrap_or(u64::MAX);
        }
        record
    }

    /// Tries until the store says whose the next number is. Returns whether it is this instance's.
    async fn write(
        &self,
        store: &Store,
        holder: &mut ClaimHolder,
        record: &ClaimRecord,
        lease: Duration,
    ) -> bool {
        loop {
            let number = holder.begin_renewal(self.clock.now());
            let why = match timeout(lease / ATTEMPTS_PER_LEASE, store.create_claim(number, record)).await {
                Ok(Ok(is_own)) => return is_own,
                Ok(Err(error)) => error_chain(&error),
                Err(_) => "the store does not answer".to_owned(),
            };
            let problem = format!("can't renew the claim, and serves no clients without it: {why}");
            if self.problem().is_none() {
                tracing::warn!(why, "can't renew the claim: the database stops at the end of the lease");
            }
            self.state.send_modify(|state| state.problem = Some(problem));
            sleep(RETRY_PAUSE).await;
        }
    }

    /// Changes the next record, and waits until the store has a record that `is_done`. This may be never.
    async fn publish(&self, change: impl FnOnce(&mut KeeperState), is_done: impl Fn(&ClaimRecord) -> bool) {
        self.state.send_modify(change);
        if !is_done(&self.state.borrow().confirmed) {
            self.renew_now.notify_one();
            let _ = self.state.subscribe().wait_for(|state| is_done(&state.confirmed)).await;
        }
    }

    /// Returns when no later instance can use `epoch` or a lower one.
    pub(crate) async fn reserve_epoch(&self, epoch: Epoch) {
        let raise = |state: &mut KeeperState| state.next.epoch = state.next.epoch.max(epoch);
        self.publish(raise, |record| record.epoch >= epoch).await;
    }

    /// About the last instance that has served clients.
    pub(crate) fn served(&self) -> Option<ServedLog> {
        self.state.borrow().next.served.clone()
    }

    /// Sets the text that says where the data has come from.
    pub(crate) fn set_origin(&self, text: String) {
        self.state.send_modify(|state| state.origin = text);
    }

    /// Whether another instance has the claim.
    pub(crate) fn is_lost(&self) -> bool {
        self.state.borrow().is_lost
    }

    /// Whether this instance may have told clients of commits that the store lacks.
    pub(crate) fn has_unshipped_commits(&self) -> bool {
        let state = self.state.borrow();
        state.has_served && state.next.served.as_ref().is_some_and(|served| !served.is_complete)
    }

    /// Lets the next instance begin at once. Call this only after the agent has ended. Gives up when the
    /// lease would be over anyway.
    pub(crate) async fn release(&self) {
        let lease = self.state.borrow().next.lease;
        let released =
            self.publish(|state| state.next.lease = Duration::ZERO, |record| record.lease.is_zero());
        tokio::select! {
            () = released => tracing::info!("the claim is released"),
            () = self.wait_lost() => {}
            () = sleep(lease) => {}
        }
    }
}

#[async_trait]
impl StoreClaim for ClaimKeeper {
    fn first_epoch(&self) -> Epoch {
        self.first_epoch
    }

    fn deadline(&self) -> Moment {
        self.state.borrow().deadline
    }

    fn max_lag(&self) -> Option<Duration> {
        self.max_lag
    }

    fn problem(&self) -> Option<String> {
        self.state.borrow().problem.clone()
    }

    async fn wait_lost(&self) {
        let _ = self.state.subscribe().wait_for(|state| state.is_lost).await;
    }

    fn give_up_copy(&self) {
        self.copy_given_up.notify_one();
    }

    async fn allow_promotion(&self, epoch: Epoch, position: Position) {
        let (allow, allowed) = oneshot::channel();
        let _ = self.promotions.send(PromotionRequest { epoch, position, allow });
        if allowed.await.is_err() {
            std::future::pending::<()>().await;
        }
    }

    async fn allow_clients(&self, stored: Position) -> String {
        let begin = |state: &mut KeeperState| {
            let address = state.next.address.clone();
            state.next.served = Some(ServedLog { address, stored, is_complete: false, until_ms: 0 });
            state.has_served = true;
        };
        // What an earlier instance has served is of a lower epoch.
        let is_own = |served: &ServedLog| served.stored.epoch >= self.first_epoch;
        self.publish(begin, |record| record.served.as_ref().is_some_and(is_own)).await;
        self.state.borrow().origin.clone()
    }

    async fn store_secrets(&self, secrets: Secrets) -> Result<(), StoreError> {
        self.store.change_secrets(|old| SoloSecrets { secrets, ..old }).await
    }

    fn record_stored(&self, stored: Position, is_complete: bool) {
        self.state.send_if_modified(|state| {
            let has_served = state.has_served;
            if let Some(served) =
                state.next.served.as_mut().filter(|served| has_served && !served.is_complete)
            {
                (served.stored, served.is_complete) = (stored, is_complete);
            }
            false
        });
    }
}
