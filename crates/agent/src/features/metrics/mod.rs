//! Updates the metrics once a second from what the other tasks have published, and adds them to the history.
//!
//! The figures of the database and of the machine are read in the background. So nothing here waits for a
//! database or a disk while somebody reads the metrics.

mod changes;
mod cluster;
mod commits;
mod context;
mod database;
mod endpoints;
mod speed;
#[cfg(test)]
mod tests;

use crate::shared::StatusSource;

use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::{sleep, timeout};
use trine_engine_core::{Diagnostics, Measurements};
use trine_metrics::HostReader;
use trine_platform::{Blocking, RelayThreads};
use trine_protocol::Moment;

pub(crate) use context::Context;

/// The time between two updates.
const UPDATE_INTERVAL: Duration = Duration::from_secs(1);

/// The pause between two measurements of the database.
const MEASURE_INTERVAL: Duration = Duration::from_secs(15);

/// How long a measurement of the database may take.
const MEASURE_TIMEOUT: Duration = Duration::from_secs(5);

/// The pause before the updates begin again after an internal error.
const RESTART_DELAY: Duration = Duration::from_secs(1);

/// Updates the metrics on one of `threads`. `host` reads the figures of the machine. After an internal error,
/// the updates begin again.
pub(crate) async fn run_metrics(
    node: Arc<Context>,
    engine: Arc<dyn Diagnostics>,
    threads: RelayThreads,
    host: Option<HostReader>,
    status: StatusSource,
) {
    loop {
        if let Err(error) =
            threads.run(update_all(node.clone(), engine.clone(), host.clone(), status.clone())).await
        {
            tracing::warn!(%error, "the metrics are not updated because of an internal error: trying again");
        }
        sleep(RESTART_DELAY).await;
    }
}

/// The latest figures of the database, and when the figures were read.
struct Collected {
    database: watch::Sender<Option<Measurements>>,
    database_at: ReadTime,
    machine_at: ReadTime,
}

/// The time at which figures were last read.
struct ReadTime(AtomicU64);

impl ReadTime {
    fn now(node: &Context) -> Self {
        Self(AtomicU64::new(node.clock.now().as_nanos()))
    }

    fn update(&self, node: &Context) {
        self.0.store(node.clock.now().as_nanos(), Relaxed);
    }

    fn age(&self, node: &Context) -> f64 {
        node.clock.now().since(Moment::from_nanos(self.0.load(Relaxed))).as_secs_f64()
    }
}

async fn update_all(
    node: Arc<Context>,
    engine: Arc<dyn Diagnostics>,
    host: Option<HostReader>,
    status: StatusSource,
) {
    let collected = Collected {
        database: watch::Sender::default(),
        database_at: ReadTime::now(&node),
        machine_at: ReadTime::now(&node),
    };
    tokio::join!(
        update(&node, &collected, status),
        changes::count_changes(&node),
        measure_database(&node, &*engine, &collected),
        commits::measure_commits(&node, &*engine),
        read_host(&node, &collected, host),
    );
}

async fn update(node: &Arc<Context>, collected: &Collected, status: StatusSource) {
    loop {
        let measured = collected.database.borrow().clone().unwrap_or_default();
        cluster::update(node, &status(), &measured);
        endpoints::update(node);
        speed::update(node);
        database::update(node, &measured);
        let ages = &node.metrics.collector_age_seconds;
        ages.set(["database"], collected.database_at.age(node));
        ages.set(["machine"], collected.machine_at.age(node));
        node.history.record(node.clock.wall_ms(), &node.metrics);
        node.ticks.wait(UPDATE_INTERVAL).await;
    }
}

/// Measures the database again and again. If the database does not answer, its last figures stay, and their
/// age shows it.
async fn measure_database(node: &Arc<Context>, engine: &dyn Diagnostics, collected: &Collected) {
    loop {
        let at_ms = node.clock.wall_ms();
        if let Ok(Some(measured)) = timeout(MEASURE_TIMEOUT, engine.measure()).await {
            database::update_counters(node, &measured, at_ms);
            collected.database.send_replace(Some(measured));
            collected.database_at.update(node);
        }
        sleep(MEASURE_INTERVAL).await;
    }
}

/// Reads the figures of the machine again and again, on a separate thread, because a disk may hang.
async fn read_host(node: &Arc<Context>, collected: &Collected, host: Option<HostReader>) {
    let Some(host) = host else { return };
    loop {
        let (host, of) = (host.clone(), node.clone());
        Blocking::Threads.run(move || host.read(&of.metrics)).await;
        collected.machine_at.update(node);
        node.ticks.wait(UPDATE_INTERVAL).await;
    }
}
