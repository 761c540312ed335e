//! Measurements that are never held up by a database or a disk that hangs.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{Mutex, OwnedMutexGuard, oneshot};
use tokio::time::timeout;

use super::threads::Threads;

/// How long the caller waits for a measurement.
const TIMEOUT: Duration = Duration::from_secs(2);

/// Makes one measurement at a time. `S` is what a measurement keeps for the next one.
#[derive(Debug, Default)]
pub struct MeasurementRunner<S>(Arc<Mutex<S>>);

impl<S: Send + 'static> MeasurementRunner<S> {
    /// Runs `measure` on the engine's threads. `None`: the measurement has failed or takes too long, or an
    /// earlier measurement is still under way.
    ///
    /// A measurement that takes too long goes on. Otherwise a database that hangs would get one connection
    /// after the other, until none is left for the agent's operations.
    pub async fn run<T, F>(
        &self,
        threads: &Threads,
        measure: impl FnOnce(OwnedMutexGuard<S>) -> F,
    ) -> Option<T>
    where
        T: Send + 'static,
        F: Future<Output = Option<T>> + Send + 'static,
    {
        let measurement = measure(Arc::clone(&self.0).try_lock_owned().ok()?);
        let (sender, measured) = oneshot::channel();
        threads.spawn(async move {
            // Nobody may be waiting any more.
            let _ = sender.send(measurement.await);
        });
        timeout(TIMEOUT, measured).await.ok()?.ok()?
    }
}

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_measurement_that_hangs_is_not_followed_by_others() {
        let (runner, threads) = (MeasurementRunner::<()>::default(), Threads::start().unwrap());
        let first = runner.run(&threads, |running| async move {
            let _running = running;
            pending::<Option<()>>().await
        });
        assert_eq!(first.await, None);
        let mut has_begun = false;
        let second = runner.run(&threads, |_| {
            has_begun = true;
            ready(None::<()>)
        });
        assert_eq!(second.await, None);
        assert!(!has_begun);
    }
}
