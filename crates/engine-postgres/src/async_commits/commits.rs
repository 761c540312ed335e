//! Counts the requests that may commit without waiting, and brings their WAL to the standbys in rounds.

use std::sync::atomic::{AtomicU64, Ordering::SeqCst};
use std::sync::{Arc, Weak};
use std::time::Duration;

use async_trait::async_trait;
use parking_lot::Mutex;
use rustix::io::Errno;
use rustix::process::{Pid, test_kill_process};
use tokio::runtime::Handle;
use tokio::time::{Instant, sleep};
use trine_engine_core::EngineError;
use trine_engine_core::common::answer_gate::WaitWitness;
use trine_protocol::Epoch;

use crate::Postgres;
use crate::session::PgSession;

/// What a plain server loses with `synchronous_commit = off`: three times the default `wal_writer_delay`.
const OFF_WINDOW: Duration = Duration::from_millis(600);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The commits of one primary that may not have waited.
#[derive(Debug)]
pub(super) struct Commits {
    engine: Weak<Postgres>,
    threads: Handle,
    epoch: Epoch,
    pub(super) postmaster: u32,
    /// How many requests that may make such a commit are under way, and how many have ended.
    running: AtomicU64,
    ended: AtomicU64,
    /// `ended` at the beginning of the last successful round, and this moment.
    settled: AtomicU64,
    settled_at: Mutex<Option<Instant>>,
    /// The next transaction ID when this primary opened without a standby.
    read_only_since: Mutex<Option<i32>>,
}

impl Commits {
    /// `has_served`: an earlier agent may have let such commits pass.
    pub(super) fn new(engine: &Arc<Postgres>, epoch: Epoch, postmaster: u32, has_served: bool) -> Arc<Self> {
        Arc::new(Self {
            engine: Arc::downgrade(engine),
            threads: Handle::current(),
            epoch,
            postmaster,
            running: 0.into(),
            ended: u64::from(has_served).into(),
            settled: 0.into(),
            settled_at: Mutex::default(),
            read_only_since: Mutex::default(),
        })
    }

    pub(super) async fn note_read_only(&self, session: &PgSession) -> Result<(), EngineError> {
        let next = next_transaction(session).await?;
        *self.read_only_since.lock() = Some(next);
        Ok(())
    }

    pub(super) fn are_replicated(&self) -> bool {
        self.running.load(SeqCst) == 0 && self.ended.load(SeqCst) == self.settled.load(SeqCst)
    }

    pub(super) fn are_within_off_window(&self) -> bool {
        self.settled_at.lock().is_some_and(|at| at.elapsed() < OFF_WINDOW)
    }

    /// Runs `work` to its end on the engine's threads.
    pub(super) fn spawn<F>(
        &self,
        work: impl FnOnce(Arc<Postgres>) -> F,
    ) -> tokio::task::JoinHandle<Result<(), EngineError>>
    where
        F: Future<Output = Result<(), EngineError>> + Send + 'static,
    {
        let work = self.engine.upgrade().map(work);
        self.threads.spawn(async move { work.ok_or(EngineError::NotRunning)?.await })
    }
}

#[derive(Debug)]
pub(super) struct Rounds(pub(super) Arc<Commits>);

#[async_trait]
impl WaitWitness for Rounds {
    /// Each session decides whether its answer needs a round.
    fn is_quiet(&self) -> bool {
        false
    }

    async fn settle(&self) -> Result<(), EngineError> {
        let Self(commits) = self;
        let (ended, began) = (commits.ended.load(SeqCst), Instant::now());
        let (epoch, postmaster) = (commits.epoch, commits.postmaster);
        let read_only_since = *commits.read_only_since.lock();
        let replicate = commits.spawn(|engine| async move {
            if engine.is_replicated(postmaster).await? {
                return Ok(());
            }
            // A last survivor has no standby to wait for. It answers for as long as nobody has written.
            if engine.live().read_only {
                let session = engine.session().await?;
                let next = next_transaction(&session).await?;
                engine.return_session(session);
                if read_only_since == Some(next) {
                    return Ok(());
                }
            }
            engine.pass_barrier(epoch).await
        });
        replicate.await.unwrap_or(Err(EngineError::NotRunning))?;
        commits.settled.store(ended, SeqCst);
        *commits.settled_at.lock() = Some(began);
        Ok(())
    }

    fn reason(&self) -> &'static str {
        "answers wait until the standbys have an asynchronous commit or a sequence's value"
    }
}

/// A request that may commit without waiting.
#[derive(Debug)]
pub(super) struct Running(Arc<Commits>);

impl Running {
    pub(super) fn new(commits: &Arc<Commits>) -> Self {
        commits.running.fetch_add(1, SeqCst);
        Self(Arc::clone(commits))
    }

    /// A backend finishes its statement even if the client has gone.
    pub(super) fn until_exit(self, backend: i32) {
        self.0.threads.clone().spawn(async move {
            while Pid::from_raw(backend).is_some_and(|pid| test_kill_process(pid) != Err(Errno::SRCH)) {
                sleep(POLL_INTERVAL).await;
            }
            drop(self);
        });
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        self.0.ended.fetch_add(1, SeqCst);
        self.0.running.fetch_sub(1, SeqCst);
    }
}

async fn next_transaction(session: &PgSession) -> Result<i32, EngineError> {
    let row = session.client.query_typed_one("select age('3'::xid)", &[]).await;
    Ok(row.map_err(EngineError::sql("report its next transaction ID"))?.get(0))
}
