//! Tasks that only watch, and whose defects must not end the agent.

use std::time::Duration;

use trine_platform::RelayThreads;

/// Runs a task on one of `threads`. After an internal error, it begins again.
pub(crate) async fn keep_running<F: Future<Output = ()> + Send + 'static>(
    threads: RelayThreads,
    duty: impl Fn() -> F,
) {
    loop {
        if let Err(error) = threads.run(duty()).await {
            tracing::warn!(%error, "a task has ended because of an internal error: it starts again");
        }
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
}
