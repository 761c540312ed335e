//! Sets the sync rule in the running database, and makes the commit that proves the rule.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::time::{sleep, timeout};
use tokio_postgres::error::SqlState;
use trine_engine_core::{EngineError, SyncSetting};
use trine_protocol::Epoch;

use super::cancelled_waits::WARNING;
use crate::Postgres;
use crate::config::{LiveSettings, sync_names};
use crate::session::PgSession;

const POLL_INTERVAL: Duration = Duration::from_millis(2);
/// How long a change of settings may take to reach every process of the database.
const RELOAD_TIMEOUT: Duration = Duration::from_secs(10);

/// The priority of each process that sends the log. Each of these processes computes its priority itself, so
/// the priority shows whether the process uses a new rule.
const PRIORITIES: &str = "select application_name, sync_priority from pg_stat_replication \
    where state in ('catchup', 'streaming')";

impl Postgres {
    pub(crate) async fn set_sync(&self, setting: &SyncSetting) -> Result<(), EngineError> {
        let _lock = self.operation_lock.lock().await;
        let (session, now) = (self.session_unless_closed().await?, self.live());
        let Some(session) = session else {
            // The rule of a start is stricter than any other. The agent sets its own again after a promotion.
            let waits = now.sync == SyncSetting::Wait && !now.passing;
            return waits.then_some(()).ok_or(EngineError::NotConfirmed("commits wait for standbys".into()));
        };
        let same = now.settled && now.sync == *setting;
        let stricter = now.passing && *setting != SyncSetting::Alone;
        if same
            && !stricter
            && self.is_in_force(&session, setting, &sync_names(setting, &self.name_suffix)).await?
        {
            // There is no reload here, because it would wake every process of the database while clients may
            // be waiting for the database.
            self.return_session(session);
            return Ok(());
        }
        if !same && (stricter || !now.settled || Self::needs_intermediate_rule(&now.sync, setting)) {
            let must_prove = now.passing && self.primary_state(&session).await?.is_some();
            if must_prove {
                // At the wraparound there is no proof, and reads would wait under the intermediate rule.
                session.run("get a transaction ID", "begin; select txid_current(); rollback").await?;
            }
            self.apply_sync(&session, &SyncSetting::Wait).await?;
            if now.passing {
                if must_prove {
                    self.prove_waiting(&session).await?;
                }
                self.write_live(&LiveSettings { passing: false, ..self.live() })?;
            }
        }
        self.apply_sync(&session, setting).await?;
        self.note_read_only(&session).await?;
        self.return_session(session);
        Ok(())
    }

    pub(crate) async fn refuse_writes(&self) -> Result<(), EngineError> {
        let _lock = self.operation_lock.lock().await;
        self.write_live(&LiveSettings { read_only: true, ..self.live() })?;
        self.reload()
    }

    pub(crate) async fn delay_commits(&self, delay: Duration) -> Result<(), EngineError> {
        /// The largest `commit_delay` that PostgreSQL accepts.
        const MAX_US: u64 = 100_000;
        let commit_delay_us = u64::try_from(delay.as_micros()).unwrap_or(MAX_US).min(MAX_US);
        if self.live().commit_delay_us == commit_delay_us {
            return Ok(());
        }
        let _lock = self.operation_lock.lock().await;
        self.write_live(&LiveSettings { commit_delay_us, ..self.live() })?;
        self.reload()
    }

    /// Whether a change can only be confirmed by way of the rule that no standby can meet. A sending process
    /// shows whether its standby counts, but not how many standbys must acknowledge.
    fn needs_intermediate_rule(from: &SyncSetting, to: &SyncSetting) -> bool {
        match (from, to) {
            (SyncSetting::Any { acks: a, .. }, SyncSetting::Any { acks: b, .. }) => a != b,
            _ => false,
        }
    }

    async fn apply_sync(&self, session: &PgSession, setting: &SyncSetting) -> Result<(), EngineError> {
        let now = self.live();
        let passing = now.passing || *setting == SyncSetting::Alone;
        let settled = now.settled && now.sync == *setting;
        let read_only = now.read_only && *setting == SyncSetting::Wait;
        let live = LiveSettings { sync: setting.clone(), settled, passing, read_only, ..now };
        if !settled {
            self.barriers.rule_changed();
        }
        self.write_live(&live)?;
        self.reload()?;
        let names = sync_names(setting, &self.name_suffix);
        let taken_over = async {
            while !self.is_in_force(session, setting, &names).await? {
                sleep(POLL_INTERVAL).await;
            }
            Ok(())
        };
        timeout(self.clock.patient(RELOAD_TIMEOUT), taken_over).await.unwrap_or_else(|_| {
            Err(EngineError::NotConfirmed(format!("synchronous_standby_names = {names}")))
        })?;
        self.write_live(&LiveSettings { settled: true, ..live })
    }

    async fn is_in_force(
        &self,
        session: &PgSession,
        setting: &SyncSetting,
        names: &str,
    ) -> Result<bool, EngineError> {
        let failed = || EngineError::sql("report its sync rule");
        let row = session.client.query_one("select current_setting('synchronous_standby_names')", &[]).await;
        if row.map_err(failed())?.get::<_, String>(0) != names {
            return Ok(false);
        }
        let senders = session.client.query(PRIORITIES, &[]).await.map_err(failed())?;
        Ok(senders.iter().all(|row| {
            let name: String = row.get(0);
            let counts = match setting {
                SyncSetting::Any { standbys, .. } => {
                    standbys.iter().any(|s| self.name_suffix.name(s).eq_ignore_ascii_case(&name))
                }
                SyncSetting::Wait | SyncSetting::Alone => false,
            };
            (row.get::<_, i32>(1) > 0) == counts
        }))
    }

    /// Proves that commits wait while the rule that no standby can meet is in force: makes a commit, and
    /// checks that it waits. (The checkpointer sets, with a delay, a flag that decides whether commits wait
    /// at all. Nothing shows the value of this flag.)
    async fn prove_waiting(&self, session: &PgSession) -> Result<(), EngineError> {
        let failed = || EngineError::sql("show that commits wait");
        let proof = async {
            loop {
                let marker = self.new_session().await?;
                let row = marker.client.query_one("select pg_backend_pid()", &[]).await.map_err(failed())?;
                let pid: i32 = row.get(0);
                let commit = marker.run("make a commit", "select pg_logical_emit_message(true, 'trine', '')");
                let waits = async {
                    loop {
                        let asked = "select exists (select from pg_stat_activity where pid = $1 and \
                            wait_event = 'SyncRep')";
                        let row = session.client.query_one(asked, &[&pid]).await.map_err(failed())?;
                        if row.get::<_, bool>(0) {
                            return Ok::<(), EngineError>(());
                        }
                        sleep(POLL_INTERVAL).await;
                    }
                };
                tokio::select! {
                    biased;
                    done = commit => done?,
                    waits = waits => return waits,
                }
                sleep(POLL_INTERVAL).await;
            }
        };
        timeout(self.clock.patient(RELOAD_TIMEOUT), proof)
            .await
            .unwrap_or_else(|_| Err(EngineError::NotConfirmed("commits wait for standbys".into())))
    }

    pub(crate) async fn barrier(this: &Arc<Self>, epoch: Epoch) -> Result<(), EngineError> {
        let database = this.database_pid()?;
        let engine = Arc::clone(this);
        let commit = || async move {
            engine.pass_barrier(epoch).await?;
            // The archive is not completed earlier, because its writes would delay what clients wait for.
            if engine.archived_epoch.swap(epoch.0, Ordering::Relaxed) != epoch.0 {
                tokio::spawn(Arc::clone(&engine).complete_archive(Some(epoch)));
            }
            tokio::spawn(engine.checkpoint_once(epoch));
            Ok(())
        };
        this.barriers.pass(epoch, database, commit).await
    }

    pub(crate) async fn pass_barrier(&self, epoch: Epoch) -> Result<(), EngineError> {
        let (database, session) = (self.database_pid()?, self.session().await?);
        let primary = self.must_be_primary(&session, "pass a barrier").await?;
        if primary.timeline != epoch.0 {
            let why = format!("it is the primary of timeline {}", primary.timeline);
            return Err(EngineError::BarrierFailed { epoch, why });
        }
        // This commit depends on no table. Otherwise somebody who drops or locks the table would keep every
        // epoch from opening.
        let mark = "select pg_logical_emit_message(true, 'trine', $1)";
        let done = session.client.execute(mark, &[&format!("epoch {epoch} of {}", self.config.me)]).await;
        match done {
            Err(error) if error.code() == Some(&SqlState::PROGRAM_LIMIT_EXCEEDED) => {
                self.pass_without_commit(&session, database).await?;
            }
            done => done.map(drop).map_err(EngineError::sql("commit the barrier"))?,
        }
        // After a cancelled wait, PostgreSQL only sends a warning, and still reports the commit as done.
        if session.notices().iter().any(|n| n.contains(WARNING)) {
            return Err(EngineError::BarrierCancelled(epoch));
        }
        self.return_session(session);
        Ok(())
    }

    /// Near the wraparound, PostgreSQL assigns no transaction ID, but still answers reads and runs `VACUUM`.
    /// A record without a transaction proves as much as a commit, once the sync rule has flushed it.
    async fn pass_without_commit(&self, session: &PgSession, database: u32) -> Result<(), EngineError> {
        let failed = || EngineError::sql("pass the barrier without a transaction ID");
        let written =
            session.client.query_one("select pg_logical_emit_message(false, 'trine', '')::text", &[]);
        let end: String = written.await.map_err(failed())?.get(0);
        let is_flushed = "select pg_current_wal_flush_lsn() >= $1::text::pg_lsn";
        while !session.client.query_one(is_flushed, &[&end]).await.map_err(failed())?.get::<_, bool>(0) {
            sleep(10 * POLL_INTERVAL).await;
        }
        self.await_sync_rule(database).await
    }
}
