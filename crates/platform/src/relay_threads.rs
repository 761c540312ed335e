//! Threads for the connections of clients and of other nodes, separate from the threads that renew leases.

use std::future::pending;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

use futures::future::join_all;
use parking_lot::Mutex;
use tokio::runtime::{Builder, Handle};
use tokio::task::{JoinError, JoinHandle};
use tokio::time::sleep;
use tokio_util::sync::{CancellationToken, DropGuard};
use tokio_util::task::AbortOnDropHandle;

use crate::hung_threads::{PATIENCE_STEPS, ends_within};
use crate::panics::contain_panics;
use crate::{ThreadPriority, set_thread_priority};

/// How many of the threads that had one place may hang. Each of them may keep a processor busy.
const MAX_HUNG: usize = 2;

/// A pool of threads that run sessions. A clone refers to the same threads.
///
/// Each thread has its own runtime. A session stays on its thread, so waking the session involves no other
/// thread. The runtimes of the agent's own tasks never wait for the sessions. A panic on these threads, or in
/// a blocking call that they have started, ends one session, not the process.
#[derive(Clone, derive_more::Debug)]
#[debug("RelayThreads({})", threads.len())]
pub struct RelayThreads {
    threads: Arc<[RelayThread]>,
    /// The threads end when the last clone is dropped. Sessions that still run are dropped.
    _stop: Arc<DropGuard>,
}

/// The place of one thread in a pool. If the thread hangs, another one gets its place.
struct RelayThread {
    worker: Mutex<Worker>,
    stop: CancellationToken,
}

/// A thread that runs.
#[derive(Clone)]
struct Worker {
    handle: Handle,
    load: Arc<AtomicUsize>,
    /// Cancelled when another thread has got the place of this one.
    replaced: CancellationToken,
}

/// Work on a relay thread has ended without a result.
#[derive(Debug, thiserror::Error)]
pub enum LostWork {
    /// The work has panicked.
    #[error(transparent)]
    Panicked(#[from] JoinError),
    /// The thread has run no other task for a long time, and was replaced.
    #[error("its thread hangs")]
    ThreadHangs,
}

impl RelayThreads {
    /// A pool without threads: each session runs on the runtime of the caller.
    #[must_use]
    pub fn inline() -> Self {
        Self { threads: Arc::new([]), _stop: Arc::new(CancellationToken::new().drop_guard()) }
    }

    /// Starts this number of threads.
    ///
    /// # Errors
    /// The operating system can't create a thread or a runtime.
    pub fn start(threads: usize) -> io::Result<Self> {
        let stop = CancellationToken::new();
        let guard = stop.clone().drop_guard();
        let threads = (0..threads)
            .map(|_| RelayThread::start(stop.clone()))
            .collect::<io::Result<Arc<[RelayThread]>>>()?;
        Ok(Self { threads, _stop: Arc::new(guard) })
    }

    /// Reserves a slot for one more session, on the thread with the fewest sessions.
    #[must_use]
    pub fn reserve(&self) -> RelaySlot {
        match self.threads.iter().min_by_key(|thread| thread.worker.lock().load.load(Relaxed)) {
            Some(thread) => {
                let Worker { handle, load, replaced } = thread.worker.lock().clone();
                load.fetch_add(1, Relaxed);
                RelaySlot { handle, load: Some(load), replaced }
            }
            None => RelaySlot { handle: Handle::current(), load: None, replaced: CancellationToken::new() },
        }
    }

    /// Runs `work` on one of the threads, and returns its result. Dropping the future ends the work.
    ///
    /// # Errors
    /// [`LostWork`]: the work has panicked, or its thread hangs. The caller can start the work again, and it
    /// then runs on a thread that does not hang.
    pub async fn run<T: Send + 'static>(
        &self,
        work: impl Future<Output = T> + Send + 'static,
    ) -> Result<T, LostWork> {
        let slot = self.reserve();
        let (handle, replaced) = (slot.handle(), slot.replaced.clone());
        let running = AbortOnDropHandle::new(handle.spawn(async move {
            let _slot = slot;
            work.await
        }));
        tokio::select! {
            ended = running => Ok(ended?),
            () = replaced.cancelled() => Err(LostWork::ThreadHangs),
        }
    }

    /// Replaces threads that hang, until the future is dropped. A thread hangs if it does not begin a new
    /// task within `patience`: a task in an endless loop lets no other task run.
    ///
    /// Nothing can end such a task. But new sessions begin on the new thread, and [`run`](Self::run) returns.
    /// `pool` names the threads in the log.
    pub async fn replace_hung_threads(&self, pool: &'static str, patience: Duration) {
        join_all(self.threads.iter().map(|thread| thread.watch(pool, patience))).await;
        // This pool has no threads of its own.
        pending().await
    }
}

impl RelayThread {
    fn start(stop: CancellationToken) -> io::Result<Self> {
        Ok(Self { worker: Mutex::new(Worker::start(stop.clone())?), stop })
    }

    async fn watch(&self, pool: &'static str, patience: Duration) {
        // For each thread that was replaced: a task that ends if the thread goes on.
        let mut hung: Vec<JoinHandle<()>> = Vec::new();
        loop {
            sleep(patience / PATIENCE_STEPS).await;
            hung.retain(|task| !task.is_finished());
            if hung.len() >= MAX_HUNG {
                continue;
            }
            let worker = self.worker.lock().clone();
            let mut task = worker.handle.spawn(async {});
            if ends_within(&mut task, patience).await {
                continue;
            }
            match Worker::start(self.stop.clone()) {
                Ok(next) => {
                    tracing::error!(
                        pool,
                        "internal error: a thread hangs, and another one takes its place. The old thread may \
                         keep a processor busy until the agent is restarted"
                    );
                    *self.worker.lock() = next;
                    worker.replaced.cancel();
                    hung.push(task);
                }
                Err(error) => {
                    tracing::error!(
                        pool,
                        %error,
                        "internal error: a thread hangs, and no other one can be started: restart the agent"
                    );
                }
            }
        }
    }
}

impl Worker {
    fn start(stop: CancellationToken) -> io::Result<Self> {
        // The runtime starts further threads for calls that may block, such as those to a disk.
        let runtime = Builder::new_current_thread().enable_all().on_thread_start(contain_panics).build()?;
        let handle = runtime.handle().clone();
        std::thread::Builder::new().name("relay".to_owned()).spawn(move || {
            set_thread_priority(ThreadPriority::Relay);
            contain_panics();
            runtime.block_on(stop.cancelled());
            runtime.shutdown_background();
        })?;
        Ok(Self { handle, load: Arc::default(), replaced: CancellationToken::new() })
    }
}

/// The slot of one session. The session counts for the load of its thread until this value is dropped.
#[derive(Debug)]
pub struct RelaySlot {
    handle: Handle,
    load: Option<Arc<AtomicUsize>>,
    replaced: CancellationToken,
}

impl RelaySlot {
    /// The handle with which to spawn the session.
    #[must_use]
    pub fn handle(&self) -> Handle {
        self.handle.clone()
    }
}

impl Drop for RelaySlot {
    fn drop(&mut self) {
        if let Some(load) = &self.load {
            load.fetch_sub(1, Relaxed);
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::{TcpListener, TcpStream};

    use super::*;
    use crate::{BoxStream, MoveToRuntime};

    #[tokio::test]
    async fn sessions_are_spread_and_their_sockets_go_along() {
        let relays = RelayThreads::start(2).unwrap();
        let (one, two) = (relays.reserve(), relays.reserve());
        assert_ne!(one.handle().id(), two.handle().id());
        drop(one);
        let three = relays.reserve();
        assert_ne!(three.handle().id(), two.handle().id());

        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let mut client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let server: BoxStream = Box::new(listener.accept().await.unwrap().0);
        let echo = three.handle().spawn(async move {
            let mut server = server.move_to_runtime().unwrap();
            let mut word = [0; 4];
            server.read_exact(&mut word).await.unwrap();
            server.write_all(&word).await.unwrap();
            std::thread::current().name().map(str::to_owned)
        });
        client.write_all(b"word").await.unwrap();
        let mut back = [0; 4];
        client.read_exact(&mut back).await.unwrap();
        assert_eq!((&back, echo.await.unwrap().as_deref()), (b"word", Some("relay")));
    }

    #[tokio::test]
    async fn a_panic_ends_only_the_session_that_it_happens_in() {
        let relays = RelayThreads::start(1).unwrap();
        let place = relays.reserve();
        #[allow(clippy::panic)]
        let ended = place.handle().spawn(async { panic!("{}", crate::is_panic_contained()) });
        assert_eq!(
            ended.await.unwrap_err().into_panic().downcast_ref::<String>().map(String::as_str),
            Some("true")
        );
        assert_eq!(place.handle().spawn(async { 7 }).await.unwrap(), 7);
        let blocking = async { tokio::task::spawn_blocking(crate::is_panic_contained).await.unwrap() };
        assert!(place.handle().spawn(blocking).await.unwrap(), "a call that blocks belongs to its session");
        assert!(!crate::is_panic_contained());
    }

    #[tokio::test]
    async fn work_on_a_thread_that_hangs_can_start_again() {
        let relays = RelayThreads::start(1).unwrap();
        let (go_on, blocked) = std::sync::mpsc::channel::<()>();
        let hangs = async move {
            let _ = blocked.recv();
        };
        tokio::select! {
            ended = relays.run(hangs) => assert!(matches!(ended, Err(LostWork::ThreadHangs)), "{ended:?}"),
            () = relays.replace_hung_threads("test", Duration::from_millis(50)) => {}
        }
        assert_eq!(relays.run(async { 7 }).await.unwrap(), 7);
        drop(go_on);
    }

    #[tokio::test]
    async fn the_threads_end_with_the_last_clone() {
        let relays = RelayThreads::start(1).unwrap();
        let task = relays.reserve().handle().spawn(std::future::pending::<()>());
        drop(relays.clone());
        assert!(!task.is_finished());
        drop(relays);
        assert!(task.await.unwrap_err().is_cancelled());
    }
}
