//! Stops the database.

use std::sync::atomic::Ordering;
use std::time::Duration;

use rustix::process::Signal;
use tokio::time::{sleep, timeout};
use trine_engine_core::common::files::remove_file;
use trine_engine_core::common::work_watch::while_working;
use trine_engine_core::{EngineError, ProcessState};

use crate::dialect::Dialect;
use crate::session::{MysqlSession, USER, column};
use crate::state::Mysql;

/// How long a clean shutdown may make no progress.
const STOP_TIMEOUT: Duration = Duration::from_secs(60);
/// The pages to write before a shutdown must fall by a tenth in each such round, until [`FEW_PAGES`] are
/// left.
const PREPARE_ROUND: Duration = Duration::from_secs(3);
/// The caller of a switchover waits for 20 s, and the setting must be put back before.
const MAX_ROUNDS: u32 = 5;
const FEW_PAGES: u64 = 200;
/// A shutdown is slow if more pages are left than these, and than the database writes in two rounds.
const MANY_PAGES: u64 = 2000;
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// How long the threads of closed sessions get to end. Nothing shows the end of the last one.
const SESSION_END_PAUSE: Duration = Duration::from_millis(1);

/// How a primary is ended once it takes no more writes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum StopMode {
    /// It is shut down cleanly.
    Shutdown,
    /// It is killed. A clean shutdown takes more than a second even without anything to do (MySQL 9.7: 1.3 to
    /// 1.5 s without clients and without pages to write), and clients would have to wait for it.
    Kill,
}

/// The changed pages in the buffer pool, and the pages that were written since the start.
#[derive(Clone, Copy)]
struct PageCounts {
    dirty: u64,
    flushed: u64,
}

async fn page_counts(session: &mut MysqlSession) -> Result<PageCounts, EngineError> {
    let asked = "show global status like 'Innodb_buffer_pool_pages_%'";
    let rows = session.rows("count its changed pages", asked).await?;
    let count = |end: &str| {
        let row = rows.iter().find(|row| column::<String>(row, 0).is_some_and(|name| name.ends_with(end)));
        row.and_then(|row| column::<String>(row, 1)?.parse().ok()).unwrap_or(0)
    };
    Ok(PageCounts { dirty: count("pages_dirty"), flushed: count("pages_flushed") })
}

impl Mysql {
    pub(crate) async fn prepare_stop(&self) -> Result<(), EngineError> {
        let (written, read) = tokio::join!(self.write_pages(), self.read_counters());
        written.and(read)
    }

    /// Writes changed pages to disk, so that a clean shutdown has little left to write. Under load the
    /// database writes fewer and fewer of them, so this gives up after a while.
    async fn write_pages(&self) -> Result<(), EngineError> {
        const ACTION: &str = "write its changed pages to disk";
        let mut session = self.session().await?;
        let usual: f64 = session.value(ACTION, "select @@global.innodb_max_dirty_pages_pct").await?;
        session.run(ACTION, "set global innodb_max_dirty_pages_pct = 0").await?;
        // No timeout around the queries: the session is used afterwards.
        let mut now = page_counts(&mut session).await?;
        for _ in 0..MAX_ROUNDS {
            let (before, began) = (now, self.clock.now());
            while now.dirty > FEW_PAGES && self.clock.now().since(began) < PREPARE_ROUND {
                sleep(POLL_INTERVAL).await;
                now = page_counts(&mut session).await?;
            }
            let is_slow = now.dirty > MANY_PAGES.max(2 * now.flushed.saturating_sub(before.flushed));
            self.is_stop_slow.store(is_slow, Ordering::Relaxed);
            if now.dirty <= FEW_PAGES || now.dirty > before.dirty / 10 * 9 {
                break;
            }
        }
        session.run(ACTION, &format!("set global innodb_max_dirty_pages_pct = {usual}")).await?;
        self.return_session(session);
        Ok(())
    }

    pub(crate) async fn stop(&self) -> Result<(), EngineError> {
        let _lock = self.operation_lock.lock().await;
        self.stop_locked().await
    }

    /// Ends a primary that hands over to another node.
    pub(crate) async fn hand_over(&self) -> Result<(), EngineError> {
        let _lock = self.operation_lock.lock().await;
        if self.leading().is_some() {
            tokio::join!(self.end_events(), self.record_counters());
        }
        if self.leading().is_none() || self.stop_mode() == StopMode::Shutdown {
            return self.stop_locked().await;
        }
        self.refuse_writes().await?;
        // Every commit of its log has been acknowledged, so a standby has all of them. Nothing is lost when
        // the database is killed.
        self.standby_registry.close();
        self.guard.kill();
        Ok(())
    }

    /// Lets a primary's log end with an acknowledged commit, so that it can follow after a kill.
    pub(crate) async fn end_log(&self) -> Result<(), EngineError> {
        let _lock = self.operation_lock.lock().await;
        tokio::join!(self.end_events(), self.record_counters());
        self.refuse_writes().await.map(drop)
    }

    /// Stops the database. A primary stops once its clients have gone and a standby has everything. First it
    /// takes no more writes: nobody would acknowledge what still came in meanwhile.
    pub(crate) async fn stop_locked(&self) -> Result<(), EngineError> {
        let mut state = self.guard.state();
        if *state.borrow() == ProcessState::Stopped && self.database_pid().is_err() {
            return Ok(());
        }
        if self.leading().is_some() {
            let session = self.refuse_writes().await?;
            if let Ok(Err(error)) = timeout(POLL_INTERVAL, self.end_own_sessions(session)).await {
                tracing::debug!(error = error.chain(), "can't end the agent's sessions before the shutdown");
            }
        } else {
            self.close_receiver_proxy().await;
            if let Err(error) = self.prepare_standby_shutdown().await {
                tracing::info!(error = error.chain(), "the shutdown of the database may take longer");
            }
        }
        self.guard.signal(Signal::TERM);
        let ended = while_working(|| self.database_pid().ok(), STOP_TIMEOUT, async {
            // MySQL waits two seconds for idle connections, so they are closed. An inspection that is under
            // way may give its connection back late.
            while timeout(POLL_INTERVAL, state.wait_for(|s| *s == ProcessState::Stopped)).await.is_err() {
                self.close_idle();
            }
        });
        let ended = ended.await;
        self.standby_registry.close();
        match ended {
            Some(()) => {
                if self.guard.last_exit().is_some_and(|e| e.code == Some(0)) {
                    // Everything in its log is committed, so the next start has nothing to cut off.
                    remove_file(&self.paths.leading())?;
                }
                Ok(())
            }
            None => Err(EngineError::StopFailed(format!(
                "it has made no progress for {} s",
                STOP_TIMEOUT.as_secs()
            ))),
        }
    }

    /// Makes a primary read-only again, as it was before its first barrier.
    pub(crate) async fn refuse_client_writes(&self) -> Result<(), EngineError> {
        let mut session = self.refuse_writes().await?;
        match self.info().allow_agent_writes {
            "" => Ok(()),
            statement => session.run("accept writes from the agent", statement).await,
        }
    }

    /// Refuses new writes. Returns once the commits under way are acknowledged, with the session that has
    /// refused the writes.
    async fn refuse_writes(&self) -> Result<MysqlSession, EngineError> {
        const ACTION: &str = "refuse new writes";
        let mut session = self.session().await?;
        session.run(ACTION, "set session lock_wait_timeout = 2").await?;
        session.run(ACTION, self.info().forbid_writes).await?;
        Ok(session)
    }

    /// Ends all sessions of the agent, and `session` last.
    ///
    /// The shutdown would end them too. But if MariaDB finds a session, it sleeps for 20 ms
    /// (`close_connections`, `sql/mysqld.cc`), and clients wait for the next primary meanwhile.
    async fn end_own_sessions(&self, mut session: MysqlSession) -> Result<(), EngineError> {
        session.kill_others("end the agent's sessions", self.info(), |other| other.user == USER).await?;
        session.close().await;
        sleep(SESSION_END_PAUSE).await;
        Ok(())
    }

    async fn prepare_standby_shutdown(&self) -> Result<(), EngineError> {
        let mut session = self.session().await?;
        self.prepare_shutdown(&mut session).await
    }

    /// Prepares a standby for a fast shutdown.
    async fn prepare_shutdown(&self, session: &mut MysqlSession) -> Result<(), EngineError> {
        match self.config.dialect {
            Dialect::MariaDb => Ok(()),
            // The shutdown waits for the applier, which may wait for the rest of a transaction.
            Dialect::MySql => self.mysql_stop_replication(session).await,
        }
    }

    /// Returns how a primary is ended that hands over to another node.
    const fn stop_mode(&self) -> StopMode {
        match self.config.dialect {
            Dialect::MariaDb => StopMode::Shutdown,
            Dialect::MySql => StopMode::Kill,
        }
    }
}
