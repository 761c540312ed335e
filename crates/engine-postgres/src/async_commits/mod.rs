//! Holds a primary's answers while they may show something that has not waited for the standbys.
//!
//! Every role may lower `synchronous_commit`, and PostgreSQL then shows its commits to all sessions at once.
//! `nextval` mostly writes no WAL, so its commit does not wait for the record that has reserved its number.
//! Neither leaves a trace, so the requests are read before the database gets them.
//!
//! # Invariants
//! A request that may commit without waiting is counted *before* it is sent. The count is looked at *after*
//! an answer has been read. So no timing is involved, except for the sessions that have asked for `off`.

mod session;
mod stored_code;
mod stream;
mod words;

use std::collections::HashMap;
use std::sync::atomic::{AtomicU64, Ordering::SeqCst};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

use async_trait::async_trait;
use rustix::io::Errno;
use rustix::process::{Pid, test_kill_process};
use tokio::runtime::Handle;
use tokio::time::{Instant, sleep};
use trine_engine_core::EngineError;
use trine_engine_core::common::answer_gate::{AnswerGate, WaitWitness};
use trine_platform::BoxStream;
use trine_protocol::Epoch;

use self::stored_code::StoredCode;
use crate::Postgres;
use crate::session::PgSession;

/// What a plain server loses with `synchronous_commit = off`: three times the default `wal_writer_delay`.
const OFF_WINDOW: Duration = Duration::from_millis(600);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The statements of clients that an earlier agent has left behind.
const LEFT_BEHIND: &str = "select pid from pg_stat_activity where backend_type = 'client backend' \
    and state = 'active' and usename not in ('trine', 'trine_admin')";

/// The commits of one primary that may not have waited.
#[derive(Debug)]
struct Commits {
    engine: Weak<Postgres>,
    threads: Handle,
    epoch: Epoch,
    postmaster: u32,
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
    fn are_replicated(&self) -> bool {
        self.running.load(SeqCst) == 0 && self.ended.load(SeqCst) == self.settled.load(SeqCst)
    }

    fn are_within_off_window(&self) -> bool {
        lock(&self.settled_at).is_some_and(|at| at.elapsed() < OFF_WINDOW)
    }

    /// Runs `work` to its end on the engine's threads.
    fn spawn<F>(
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
struct Rounds(Arc<Commits>);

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
        let read_only_since = *lock(&commits.read_only_since);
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
        *lock(&commits.settled_at) = Some(began);
        Ok(())
    }

    fn reason(&self) -> &'static str {
        "answers wait until the standbys have an asynchronous commit or a sequence's number"
    }
}

/// A request that may commit without waiting.
#[derive(Debug)]
struct Running(Arc<Commits>);

impl Running {
    fn new(commits: &Arc<Commits>) -> Self {
        commits.running.fetch_add(1, SeqCst);
        Self(Arc::clone(commits))
    }

    /// A backend finishes its statement even if the client has gone.
    fn until_exit(self, backend: i32) {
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

/// What the sessions of one primary share.
#[derive(Debug)]
pub(crate) struct CommitWatch {
    commits: Arc<Commits>,
    pub(crate) gate: Arc<AnswerGate>,
    databases: Mutex<HashMap<String, Arc<StoredCode>>>,
}

impl Postgres {
    /// Gives the primary of `epoch` its watch, unless it has one. `has_served`: it was a primary before.
    pub(crate) async fn watch_commits(
        self: &Arc<Self>,
        session: &PgSession,
        epoch: Epoch,
        has_served: bool,
    ) -> Result<(), EngineError> {
        let postmaster = self.database_pid()?;
        if self.commit_watch(postmaster).is_some() {
            return Ok(());
        }
        let commits = Arc::new(Commits {
            engine: Arc::downgrade(self),
            threads: Handle::current(),
            epoch,
            postmaster,
            running: 0.into(),
            ended: u64::from(has_served).into(),
            settled: 0.into(),
            settled_at: Mutex::default(),
            read_only_since: Mutex::default(),
        });
        if has_served {
            let rows = session.client.query(LEFT_BEHIND, &[]).await;
            for row in rows.map_err(EngineError::sql("list its sessions"))? {
                Running::new(&commits).until_exit(row.get(0));
            }
        }
        let gate = AnswerGate::new(Rounds(Arc::clone(&commits)));
        *lock(&self.commit_watch) =
            Some(Arc::new(CommitWatch { commits, gate, databases: Mutex::default() }));
        Ok(())
    }

    /// Called before a last survivor opens for reads.
    pub(crate) async fn note_read_only(&self, session: &PgSession) -> Result<(), EngineError> {
        if let Some(watch) = self.commit_watch(self.database_pid()?).filter(|_| self.live().read_only) {
            let next = next_transaction(session).await?;
            *lock(&watch.commits.read_only_since) = Some(next);
        }
        Ok(())
    }

    /// The watch of the process `postmaster`. `None`: it is a standby.
    pub(crate) fn commit_watch(&self, postmaster: u32) -> Option<Arc<CommitWatch>> {
        lock(&self.commit_watch).clone().filter(|watch| watch.commits.postmaster == postmaster)
    }

    /// Watches a client's connection from after its startup packet, or else from after its login.
    pub(crate) fn guard_commits(&self, postmaster: u32, stream: BoxStream, has_logged_in: bool) -> BoxStream {
        match self.commit_watch(postmaster) {
            Some(watch) => stream::watched(stream, watch, has_logged_in),
            None => stream,
        }
    }
}

async fn next_transaction(session: &PgSession) -> Result<i32, EngineError> {
    let row = session.client.query_typed_one("select age('3'::xid)", &[]).await;
    Ok(row.map_err(EngineError::sql("report its next transaction ID"))?.get(0))
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
