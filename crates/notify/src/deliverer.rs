//! Delivers all notifications to all targets.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tokio::sync::Notify;
use tokio::time::{sleep, timeout};
use tokio_util::task::AbortOnDropHandle;

use crate::client::Setback;
use crate::queue::{Queue, Step};
use crate::{Courier, Notification, NotificationTarget};

/// The shortest time between two reports of what was delivered. Each report becomes an entry in the log of
/// consensus.
const REPORT_INTERVAL: Duration = Duration::from_secs(5);
/// The pause before the task of a target starts again after a panic.
const RESTART_PAUSE: Duration = Duration::from_secs(1);

/// Learns what becomes of the notifications. The functions are called on the runtime of the deliverer, and
/// must return at once.
pub trait DeliveryObserver: Send + Sync + 'static {
    /// For each target: everything up to this number was delivered, dropped or not wanted. Called at most
    /// every 5 s. The caller stores the numbers, and gives them to the next [`Deliverer`].
    fn delivered(&self, up_to: &BTreeMap<String, u64>);

    /// A delivery was attempted.
    fn attempted(&self, target: &str, succeeded: bool);

    /// A notification was dropped and will never arrive.
    fn dropped(&self, target: &str, notification: &Notification, reason: DropReason);
}

/// Why a notification was dropped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DropReason {
    /// All attempts in 24 h have failed.
    TooOld,
    /// 1000 notifications wait, and the others are more important.
    QueueFull,
}

impl fmt::Display for DropReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::TooOld => "all attempts of 24 hours have failed",
            Self::QueueFull => "too many notifications wait",
        })
    }
}

/// What an earlier [`Deliverer`], perhaps on another node, has left.
#[derive(Clone, Debug, Default)]
pub struct DeliveryProgress {
    /// For each target: the number up to which everything is done. For a new target, this is the newest
    /// number, so that the target does not hear old news. A missing target has heard nothing.
    pub delivered: BTreeMap<String, u64>,
    /// The newest notification of each alarm that lasts. Some targets need it again and again.
    pub lasting: Vec<Notification>,
}

/// Delivers notifications, each at least once. Each target has its own queue and its own task, so a slow
/// target delays no other. Dropping the deliverer ends all deliveries.
#[derive(Debug)]
pub struct Deliverer {
    lanes: Vec<Arc<Lane>>,
    _tasks: Vec<AbortOnDropHandle<()>>,
}

/// One target with its queue.
#[derive(derive_more::Debug)]
#[debug("Lane({})", target.name)]
struct Lane {
    target: NotificationTarget,
    queue: Mutex<Queue>,
    /// There is something new in the queue.
    arrived: Notify,
    /// Something was delivered or dropped. All lanes share this.
    progressed: Arc<Notify>,
    courier: Courier,
    observer: Arc<dyn DeliveryObserver>,
    seed: u64,
}

impl Deliverer {
    /// Starts a task for each target, on the current runtime. `seed` spreads the pauses between attempts.
    #[must_use]
    pub fn start(
        courier: &Courier,
        targets: Vec<NotificationTarget>,
        progress: &DeliveryProgress,
        seed: u64,
        observer: &Arc<dyn DeliveryObserver>,
    ) -> Self {
        let progressed = Arc::new(Notify::new());
        let now = courier.now();
        let lasting: Vec<_> = progress.lasting.iter().map(|n| Arc::new(n.clone())).collect();
        let lane = |(target, seed): (NotificationTarget, u64)| {
            let delivered = progress.delivered.get(&target.name).copied().unwrap_or(0);
            let mut queue = Queue::new(delivered, target.repeats_every());
            for alarm in lasting.iter().filter(|alarm| target.wants(alarm)) {
                queue.resume(Arc::clone(alarm), now);
            }
            Arc::new(Lane {
                target,
                queue: Mutex::new(queue),
                arrived: Notify::new(),
                progressed: Arc::clone(&progressed),
                courier: courier.clone(),
                observer: Arc::clone(observer),
                seed,
            })
        };
        let lanes: Vec<Arc<Lane>> = targets.into_iter().zip((0..).map(|i| seed ^ i)).map(lane).collect();
        let report = report_progress(lanes.clone(), delivered(&lanes), progressed, Arc::clone(observer));
        let mut tasks: Vec<_> = lanes
            .iter()
            .map(|lane| AbortOnDropHandle::new(tokio::spawn(supervise(Arc::clone(lane)))))
            .collect();
        tasks.push(AbortOnDropHandle::new(tokio::spawn(report)));
        Self { lanes, _tasks: tasks }
    }

    /// Adds a notification to the queues of all targets that want it. Notifications with a number must come
    /// in the order of their numbers; a number that a target has already seen is ignored.
    pub fn send(&self, notification: &Notification) {
        let notification = Arc::new(notification.bounded());
        for lane in &self.lanes {
            lane.offer(&notification);
        }
    }

    /// The number of notifications that wait, for each target.
    pub fn waiting(&self) -> impl Iterator<Item = (&str, usize)> {
        self.lanes.iter().map(|lane| (lane.target.name.as_str(), lane.queue.lock().len()))
    }

    /// For each target for which notifications wait: the time of the oldest one
    /// ([`at_ms`](Notification::at_ms)).
    pub fn oldest_waiting(&self) -> impl Iterator<Item = (&str, u64)> {
        self.lanes.iter().filter_map(|lane| {
            let at_ms = lane.queue.lock().oldest()?.at_ms;
            Some((lane.target.name.as_str(), at_ms))
        })
    }
}

impl Lane {
    fn offer(&self, notification: &Arc<Notification>) {
        let wanted = self.target.wants(notification);
        let dropped = self.queue.lock().offer(notification, wanted, self.courier.now());
        if let Some(dropped) = dropped {
            self.report_dropped(&dropped, DropReason::QueueFull);
        }
        if wanted {
            self.arrived.notify_one();
        } else {
            // The target has nothing to do with this number, so the number is done.
            self.progressed.notify_one();
        }
    }

    /// Sends what is due, for ever.
    async fn run(self: Arc<Self>) {
        let mut random = StdRng::seed_from_u64(self.seed);
        let name = self.target.name.as_str();
        loop {
            let step = self.queue.lock().next(self.courier.now());
            let job = match step {
                Step::Send(job) => job,
                Step::Wait(Some(time)) => {
                    let _ = timeout(time, self.arrived.notified()).await;
                    continue;
                }
                Step::Wait(None) => {
                    self.arrived.notified().await;
                    continue;
                }
            };
            let result = self.courier.attempt(&self.target, &job.notification).await;
            let id = job.notification.id();
            match &result {
                Ok(()) => tracing::debug!(name, id, "notification delivered"),
                Err(Setback { error, .. }) => {
                    tracing::warn!(name, id, %error, "can't deliver a notification; more attempts follow")
                }
            }
            self.observer.attempted(name, result.is_ok());
            let dropped = self.queue.lock().finish(&job, result.is_ok(), self.courier.now(), random.random());
            if let Some(dropped) = dropped {
                self.report_dropped(&dropped, DropReason::TooOld);
            }
            self.progressed.notify_one();
            if let Err(setback) = result {
                sleep(setback.rest).await;
            }
        }
    }

    fn report_dropped(&self, notification: &Notification, reason: DropReason) {
        let (name, id) = (self.target.name.as_str(), notification.id());
        tracing::error!(name, id, text = notification.text, "a notification was dropped: {reason}");
        self.observer.dropped(name, notification, reason);
        self.progressed.notify_one();
    }
}

/// Runs the task of a target, and starts it again after a panic.
async fn supervise(lane: Arc<Lane>) {
    loop {
        let ended = AbortOnDropHandle::new(tokio::spawn(Arc::clone(&lane).run())).await;
        if let Err(e) = ended {
            let name = lane.target.name.as_str();
            tracing::error!(name, error = %e, "the delivery of notifications has failed and starts again");
        }
        sleep(RESTART_PAUSE).await;
    }
}

/// The number up to which everything is done, for each target.
fn delivered(lanes: &[Arc<Lane>]) -> BTreeMap<String, u64> {
    lanes.iter().map(|lane| (lane.target.name.clone(), lane.queue.lock().delivered())).collect()
}

async fn report_progress(
    lanes: Vec<Arc<Lane>>,
    mut reported: BTreeMap<String, u64>,
    progressed: Arc<Notify>,
    observer: Arc<dyn DeliveryObserver>,
) {
    loop {
        progressed.notified().await;
        let now = delivered(&lanes);
        if now != reported {
            observer.delivered(&now);
            reported = now;
            sleep(REPORT_INTERVAL).await;
        }
    }
}
