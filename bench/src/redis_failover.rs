//! Measures how long Redis on a replicated volume accepts no writes when the primary's node is lost.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use anyhow::{Context as _, Result};
use tokio::time::timeout;
use trine_tests::redis::RedisSession;
use trine_tests::{Cluster, now_ns, wait_until};

/// The number of acknowledged writes to wait for before the primary's node is killed, and again before the
/// pause counts as over.
const WRITES_PER_PHASE: u64 = 500;

const WRITE_TIMEOUT: Duration = Duration::from_secs(60);

/// The acknowledgements that all writers together received.
#[derive(Default)]
struct WriteCounters {
    acknowledged: AtomicU64,
    last_ns: AtomicU64,
    longest_ns: AtomicU64,
    stop: AtomicBool,
}

impl WriteCounters {
    fn record_acknowledged(&self) {
        let now = now_ns();
        let pause = now.saturating_sub(self.last_ns.swap(now, Ordering::Relaxed));
        self.longest_ns.fetch_max(pause, Ordering::Relaxed);
        self.acknowledged.fetch_add(1, Ordering::Relaxed);
    }

    fn wait_for(&self, more: u64) -> Result<()> {
        let upto = self.acknowledged.load(Ordering::Relaxed) + more;
        wait_until("writes to be acknowledged", WRITE_TIMEOUT, || {
            Ok(self.acknowledged.load(Ordering::Relaxed) >= upto)
        })
    }
}

/// Kills the primary's node `rounds` times: agent, guard and database. Returns for each time the longest
/// pause between two acknowledgements, in seconds.
pub(crate) fn measure_node_loss(cluster: &Cluster, rounds: usize) -> Result<Vec<f64>> {
    let counters = WriteCounters::default();
    let dsn = cluster.writers()?;
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build()?;
    let mut pauses = Vec::new();
    std::thread::scope(|scope| {
        let (counters, dsn) = (&counters, dsn.as_str());
        let writing = scope.spawn(move || {
            // Four writers, as in the measurements of faults on MariaDB and MySQL.
            runtime.block_on(async {
                tokio::join!(
                    write(dsn, 0, counters),
                    write(dsn, 1, counters),
                    write(dsn, 2, counters),
                    write(dsn, 3, counters)
                )
            });
        });
        let measured = (0..rounds).try_for_each(|_| {
            cluster.wait_healthy()?;
            counters.wait_for(WRITES_PER_PHASE)?;
            let primary = cluster.primary()?;
            counters.longest_ns.store(0, Ordering::Relaxed);
            cluster.kill_node(&primary)?;
            counters.wait_for(WRITES_PER_PHASE)?;
            pauses.push(counters.longest_ns.load(Ordering::Relaxed) as f64 / 1e9);
            cluster.start_node(&primary)
        });
        counters.stop.store(true, Ordering::Relaxed);
        writing.join().map_err(|_| anyhow::anyhow!("a writer panicked"))?;
        measured
    })?;
    Ok(pauses)
}

async fn write(dsn: &str, number: u64, counters: &WriteCounters) {
    let key = format!("bench-{number}");
    while !counters.stop.load(Ordering::Relaxed) {
        let Ok(mut session) = RedisSession::connect(dsn, Duration::from_secs(1)).await else { continue };
        while !counters.stop.load(Ordering::Relaxed) {
            let asked = timeout(Duration::from_secs(5), session.request(&["INCR", &key])).await;
            match asked.context("no answer").and_then(|answer| answer) {
                Ok(_) => counters.record_acknowledged(),
                Err(_) => break,
            }
        }
    }
}
