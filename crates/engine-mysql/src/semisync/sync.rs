//! The sync rule in the running database, and the commit that proves it.
//!
//! The database waits for one acknowledgement from any standby. So the agent decides whose acknowledgements
//! count when a standby connects: it lets in only the standbys of the sync rule as standbys that acknowledge
//! ([`crate::standby_registry`]). When a standby leaves the rule, its acknowledgements count until the
//! database itself has closed the connection, not only the agent.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::{sleep, timeout};
use trine_engine_core::{EngineError, SyncSetting};
use trine_protocol::Epoch;

use crate::dialect::{Dialect, mariadb, mysql};
use crate::log_end;
use crate::session::{MysqlSession, NO_SUCH_THREAD, literal};
use crate::state::Mysql;

const POLL_INTERVAL: Duration = Duration::from_millis(2);
/// How long the database may take to show a change.
const CONFIRM_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a standby with a good copy may take to come back: a start with recovery after a crash, and
/// applying what it has received. Its return is the best end of a wait of commits.
const STANDBY_RETURN_TIMEOUT: Duration = Duration::from_secs(15);
const STUCK_POLL_INTERVAL: Duration = Duration::from_millis(100);

impl Mysql {
    pub(crate) async fn set_sync(&self, setting: &SyncSetting) -> Result<(), EngineError> {
        let _lock = self.operation_lock.lock().await;
        self.database_pid()?;
        if let SyncSetting::Any { acks, .. } = setting
            && *acks != 1
        {
            return Err(EngineError::config(format!(
                "{} can wait for the acknowledgement of only one standby, but sync.acks is {acks}: set \
                 sync.acks to 1",
                self.info().product
            )));
        }
        if self.leading().is_none() {
            // The rule takes effect at the promotion. On a standby it would hold up the applier.
            self.running().sync = Some(setting.clone());
            return Ok(());
        }
        let mut session = self.session().await?;
        let same = self.running().settled && self.running().sync.as_ref() == Some(setting);
        // Somebody may have changed the setting by hand.
        if same && self.is_waiting_on(&mut session).await? == (*setting != SyncSetting::Alone) {
            self.return_session(session);
            return Ok(());
        }
        self.apply_sync(&mut session, setting).await?;
        self.return_session(session);
        Ok(())
    }

    pub(crate) async fn apply_sync(
        &self,
        session: &mut MysqlSession,
        setting: &SyncSetting,
    ) -> Result<(), EngineError> {
        {
            let mut running = self.running();
            running.sync = Some(setting.clone());
            running.settled = false;
        }
        self.barriers.rule_changed();
        let counted: BTreeSet<_> = match setting {
            SyncSetting::Any { standbys, .. } => standbys.iter().cloned().collect(),
            SyncSetting::Wait | SyncSetting::Alone => BTreeSet::new(),
        };
        let gone = self.standby_registry.set_counted(counted).await;
        self.kill_connections(session, &gone).await?;
        let on = *setting != SyncSetting::Alone;
        session.run("set its sync rule", &self.info().set_waiting(on)).await?;
        let shown = async {
            while self.is_waiting_on(session).await? != on {
                sleep(POLL_INTERVAL).await;
            }
            Ok(())
        };
        let unconfirmed = || EngineError::NotConfirmed(format!("{} = {on}", self.info().wait_status));
        timeout(self.clock.patient(CONFIRM_TIMEOUT), shown).await.unwrap_or_else(|_| Err(unconfirmed()))?;
        self.running().settled = true;
        Ok(())
    }

    /// Returns whether commits wait for an acknowledgement.
    async fn is_waiting_on(&self, session: &mut MysqlSession) -> Result<bool, EngineError> {
        const ACTION: &str = "report whether its commits wait";
        Ok(session.status(ACTION, self.info().wait_status).await? == "ON")
    }

    /// Ends connections of the database. Returns once the database no longer lists them.
    pub(crate) async fn kill_connections(
        &self,
        session: &mut MysqlSession,
        threads: &[u64],
    ) -> Result<(), EngineError> {
        for id in threads {
            session
                .run_ignoring("end a connection", &format!("kill connection {id}"), NO_SUCH_THREAD)
                .await?;
        }
        if threads.is_empty() {
            return Ok(());
        }
        let all: Vec<String> = threads.iter().map(u64::to_string).collect();
        let asked =
            format!("select count(*) from {} where id in ({})", self.info().process_list, all.join(", "));
        let gone = async {
            while session.value::<u64>("list its connections", &asked).await? > 0 {
                sleep(POLL_INTERVAL).await;
            }
            Ok(())
        };
        let left = || EngineError::NotConfirmed("a former standby's acknowledgements do not count".into());
        timeout(self.clock.patient(CONFIRM_TIMEOUT), gone).await.unwrap_or_else(|_| Err(left()))
    }

    pub(crate) async fn barrier(this: &Arc<Self>, epoch: Epoch) -> Result<(), EngineError> {
        let database = this.database_pid()?;
        let engine = Arc::clone(this);
        let pass = || async move { engine.pass_barrier(epoch).await };
        this.barriers.pass(epoch, database, pass).await
    }

    async fn pass_barrier(&self, epoch: Epoch) -> Result<(), EngineError> {
        let failed = |why: &str| Err(EngineError::BarrierFailed { epoch, why: why.into() });
        if self.must_be_primary("pass a barrier")? != epoch {
            return failed("it is the primary of another epoch");
        }
        // A new connection: if the barrier is interrupted, its connection must not be used again. The login
        // comes first, while a standby connects.
        let mut session = self.new_session().await?;
        self.wait_for_standby(epoch).await?;
        let alone = self.running().sync == Some(SyncSetting::Alone);
        let before = self.unacknowledged_count(&mut session).await?;
        if self.is_own_log_reset(&mut session).await? {
            self.kill_after_log_reset();
            return failed("somebody has reset this primary's binlog");
        }
        let last = self.log_end(&mut session).await?.number;
        let mut first = log_end::epoch_of(last) < epoch;
        // Before the name is set: if the table is missing, its query fails, and MySQL would drop the name.
        let restore = self.restore_epochs_statements(&mut session).await?;
        if first {
            let name = self.first_gtid_of_epoch(epoch);
            session.run("name the epoch's first transaction", &name).await?;
        }
        // If the table has lost rows, the first of these statements is the epoch's first transaction.
        for statement in &restore {
            session.run("restore the table trine.epoch", statement).await?;
            if first && let Some(rest) = self.automatic_gtid() {
                session.run("name the rest of the epoch", rest).await?;
            }
            first = false;
        }
        let mark = self.mark_statement(epoch);
        session.run("commit the barrier", &mark).await?;
        if first && let Some(rest) = self.automatic_gtid() {
            // 0 rows: an earlier barrier, whose connection broke, had the same GTID and has passed meanwhile.
            // So the database has skipped this one.
            let done = session.affected_rows() > 0;
            session.run("name the rest of the epoch", rest).await?;
            if !done {
                session.run("commit the barrier", &mark).await?;
            }
        }
        if !restore.is_empty() {
            // The procedure is in the same database as the table.
            self.create_begin_session().await?;
        }
        // A wait that somebody has ended looks like one that an acknowledgement has ended. But the database
        // counts commits without an acknowledgement.
        if !alone
            && (self.unacknowledged_count(&mut session).await? != before
                || !self.is_waiting_on(&mut session).await?)
        {
            return Err(EngineError::BarrierCancelled(epoch));
        }
        self.refill_primary().await?;
        self.kill_unlogged_sessions(&mut session).await?;
        self.raise_counters(&mut session).await?;
        session.run("accept writes", self.info().allow_writes).await?;
        self.return_session(session);
        Ok(())
    }

    /// Returns the statement that gives the session's next transaction the GTID of an epoch's first
    /// transaction.
    fn first_gtid_of_epoch(&self, epoch: Epoch) -> String {
        match self.config.dialect {
            Dialect::MariaDb => mariadb::first_gtid_of_epoch(epoch),
            Dialect::MySql => mysql::first_gtid_of_epoch(epoch),
        }
    }

    /// Returns the statement that must follow the epoch's first transaction, if there is one. After this
    /// statement the session's transactions get GTIDs of their own again.
    const fn automatic_gtid(&self) -> Option<&'static str> {
        match self.config.dialect {
            Dialect::MariaDb => None,
            Dialect::MySql => Some(mysql::AUTOMATIC_GTID),
        }
    }

    /// Returns the statement that writes the row of `epoch`, of which this node is the primary.
    pub(crate) fn mark_statement(&self, epoch: Epoch) -> String {
        let (me, from) = (literal(self.config.me.as_str()), self.running().from);
        format!(
            "insert into trine.epoch (epoch, node, server, previous) values ({epoch}, {me}, {}, {from}) \
             on duplicate key update barriers = barriers + 1, node = {me}",
            self.info().server
        )
    }

    /// Waits until a standby can acknowledge a commit, or the sync rule needs none.
    ///
    /// The data can't be copied while a commit waits. If the barrier began earlier, a cluster whose other
    /// nodes all need new copies would stay closed forever.
    async fn wait_for_standby(&self, epoch: Epoch) -> Result<(), EngineError> {
        let mut moved = self.standby_registry.changes();
        while self.running().sync != Some(SyncSetting::Alone) && !self.standby_registry.can_acknowledge() {
            if self.must_be_primary("pass a barrier")? != epoch {
                return Err(EngineError::BarrierFailed {
                    epoch,
                    why: "it is the primary of another epoch".into(),
                });
            }
            // `moved` does not show a change of the rule or the end of the database, so the loop goes on
            // after `STUCK_POLL_INTERVAL` in any case.
            let _ = timeout(STUCK_POLL_INTERVAL, moved.changed()).await;
        }
        Ok(())
    }

    /// Returns whether commits wait, and no standby will acknowledge them: all need a new copy, or none has
    /// come back in time ([`STANDBY_RETURN_TIMEOUT`]).
    pub(crate) async fn are_commits_stuck(&self, session: &mut MysqlSession) -> Result<bool, EngineError> {
        let waits = !self.standby_registry.can_acknowledge() && self.has_waiting_commits(session).await?;
        let limit = self.clock.patient(STANDBY_RETURN_TIMEOUT);
        Ok(self.standby_registry.note_waiting(waits, self.clock.now(), limit))
    }

    /// Makes a commit for a standby that has just connected and acknowledges.
    ///
    /// The standby may have received transactions before, on a connection that did not acknowledge or that
    /// broke. It is not sent these again, so it never acknowledges them. Commits would wait until the next
    /// commit comes, and all clients may be waiting. An acknowledgement of this commit covers everything
    /// before it, too.
    ///
    /// Each call writes a row of its own, because a commit that still waits holds the lock on its row.
    pub(crate) async fn commit_for_standby(&self, epoch: Epoch) {
        let done = async {
            let mut session = self.new_session().await?;
            let last = self.log_end(&mut session).await?.number;
            // MySQL does not count a transaction that is in its log but still waits. If a commit waits, the
            // epoch has begun: the first commit that waits is the barrier.
            let begun = log_end::epoch_of(last) == epoch || self.has_waiting_commits(&mut session).await?;
            if self.leading() != Some(epoch) || !begun {
                // The epoch's first transaction, the barrier, is still to come.
                return Ok(());
            }
            nudge(&mut session).await
        };
        if let Err(error) = done.await {
            tracing::debug!(error = %error.chain(), "can't make a commit for a standby that has connected");
        }
    }

    /// Makes a commit that passes the sync rule. Unlike a barrier, it leaves the database as it is.
    pub(super) async fn commit_through_rule(&self, epoch: Epoch) -> Result<(), EngineError> {
        self.wait_for_standby(epoch).await?;
        let mut session = self.new_session().await?;
        // A client that holds a lock may itself wait for this commit.
        session.run("make a commit", "set session lock_wait_timeout = 5").await?;
        let before = self.unacknowledged_count(&mut session).await?;
        nudge(&mut session).await?;
        let has_passed = self.unacknowledged_count(&mut session).await? == before;
        if has_passed { Ok(()) } else { Err(EngineError::BarrierCancelled(epoch)) }
    }

    /// Returns whether a commit waits now.
    pub(crate) async fn has_waiting_commits(&self, session: &mut MysqlSession) -> Result<bool, EngineError> {
        const ACTION: &str = "report how many commits wait";
        Ok(session.status(ACTION, self.info().waiting_commits).await? != "0")
    }

    /// Returns how many commits went through without an acknowledgement.
    pub(super) async fn unacknowledged_count(&self, session: &mut MysqlSession) -> Result<u64, EngineError> {
        const ACTION: &str = "report how many commits nobody acknowledged";
        let count = session.status(ACTION, self.info().unacknowledged_commits).await?;
        count.parse().map_err(|_| EngineError::Unreadable { action: ACTION })
    }
}

/// Commits a row, and removes it again.
async fn nudge(session: &mut MysqlSession) -> Result<(), EngineError> {
    session.run("make a commit for a standby", "insert into trine.nudge values ()").await?;
    session.run("make a commit for a standby", "delete from trine.nudge where id = last_insert_id()").await
}
