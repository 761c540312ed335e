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

use tokio::time::timeout;
use trine_engine_core::Diagnostics;
use trine_metrics::HostReader;
use trine_platform::Blocking;
use trine_protocol::Moment;

pub(crate) use context::Context;

/// The time between two updates.
const UPDATE_INTERVAL: Duration = Duration::from_secs(1);

/// The pause between two measurements of the database.
const MEASURE_INTERVAL: Duration = Duration::from_secs(15);

/// How long a measurement of the database may take.
const MEASURE_TIMEOUT: Duration = Duration::from_secs(5);

/// When the figures were last read.
struct Collected {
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

/// Updates the metrics again and again. `host` reads the figures of the machine.
pub(crate) async fn run_metrics(
    node: Arc<Context>,
    engine: Arc<dyn Diagnostics>,
    host: Option<HostReader>,
    status: StatusSource,
) {
    let collected = Collected { database_at: ReadTime::now(&node), machine_at: ReadTime::now(&node) };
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
        let measured = node.measured.lock().clone().map(|(_, measured)| measured).unwrap_or_default();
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
            *node.measured.lock() = Some((node.clock.now(), measured));
            collected.database_at.update(node);
        }
        let _ = timeout(MEASURE_INTERVAL, node.measure_now.notified()).await;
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
