//! The engine's own threads.

use tokio::runtime::Runtime;
use tokio::task::JoinHandle;
use trine_platform::{BoxFuture, ThreadPriority, set_thread_priority};

use crate::EngineError;

/// One thread for an operation, and one for inspections.
const WORKERS: usize = 2;

/// The threads on which the engine works. The engine's files may be on a disk that hangs, and the agent's own
/// threads must not wait for that disk.
#[derive(Debug)]
pub struct Threads(Option<Runtime>);

impl Threads {
    /// Starts the threads for operations.
    pub fn start() -> Result<Self, EngineError> {
        Self::named("engine", WORKERS)
    }

    /// Starts a single thread, for a stream on which the other side waits for each message. With two threads,
    /// each message would wake both.
    pub fn start_one(name: &str) -> Result<Self, EngineError> {
        Self::named(name, 1)
    }

    fn named(name: &str, workers: usize) -> Result<Self, EngineError> {
        let built = tokio::runtime::Builder::new_multi_thread()
            .worker_threads(workers)
            .thread_name(name)
            .on_thread_start(|| {
                set_thread_priority(ThreadPriority::Work);
            })
            .enable_all()
            .build()
            .map_err(|source| EngineError::Guard { action: "start the threads to work with", source })?;
        Ok(Self(Some(built)))
    }

    /// Runs `work` on these threads, to its end.
    pub fn spawn(&self, work: impl Future<Output = ()> + Send + 'static) {
        if let Some(runtime) = &self.0 {
            runtime.spawn::<BoxFuture<'static, ()>>(Box::pin(work));
        }
    }

    /// Runs `work` on these threads, until it ends or is aborted. `None`: the threads are shut down.
    pub fn start_task(&self, work: impl Future<Output = ()> + Send + 'static) -> Option<JoinHandle<()>> {
        self.0.as_ref().map(|runtime| runtime.spawn::<BoxFuture<'static, ()>>(Box::pin(work)))
    }

    /// Like [`run`](Self::run), but `work` goes on to its end without the caller.
    pub async fn finish<T: Send + 'static>(&self, work: impl Future<Output = T> + Send + 'static) -> T {
        let (sender, result) = tokio::sync::oneshot::channel();
        self.spawn(async move { drop(sender.send(work.await)) });
        let Ok(value) = result.await else { return std::future::pending().await };
        value
    }

    /// Runs `work` on these threads and returns its result. When the caller drops this future, `work` is
    /// dropped at its next await.
    pub async fn run<T: Send + 'static>(&self, work: impl Future<Output = T> + Send + 'static) -> T {
        let Some(runtime) = &self.0 else { return std::future::pending().await };
        let mut task = AbortOnDrop(runtime.spawn::<BoxFuture<'static, T>>(Box::pin(work)));
        match (&mut task.0).await {
            Ok(value) => value,
            Err(e) => match e.try_into_panic() {
                Ok(panic) => std::panic::resume_unwind(panic),
                Err(_) => std::future::pending().await,
            },
        }
    }
}

impl Drop for Threads {
    fn drop(&mut self) {
        if let Some(runtime) = self.0.take() {
            runtime.shutdown_background();
        }
    }
}

struct AbortOnDrop<T>(JoinHandle<T>);

impl<T> Drop for AbortOnDrop<T> {
    fn drop(&mut self) {
        self.0.abort();
    }
}
