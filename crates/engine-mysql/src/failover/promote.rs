//! Promotion: the database becomes the primary of exactly one epoch.

use std::sync::Arc;

use trine_engine_core::{EngineError, EpochHistory, Fork};
use trine_protocol::Epoch;

use crate::log_end;
use crate::settings::{chosen, same_value};
use crate::state::Mysql;

impl Mysql {
    /// Makes the database the primary of `epoch`. This writes nothing: the epoch's first transaction is the
    /// open barrier, which waits for the sync rule as every commit does. Until the barrier has passed, the
    /// database is read-only.
    pub(crate) async fn promote(this: &Arc<Self>, epoch: Epoch) -> Result<(), EngineError> {
        let _lock = this.operation_lock.lock().await;
        if this.leading() != Some(epoch) {
            this.make_primary(epoch).await?;
            Self::start_maintenance(this, epoch);
        }
        this.watch_waits(epoch).await
    }

    async fn make_primary(&self, epoch: Epoch) -> Result<(), EngineError> {
        let process = self.database_pid()?;
        let failed = |why: String| Err(EngineError::PromoteFailed { epoch, why });
        if let Some(leading) = self.leading() {
            return failed(format!("it is already the primary of epoch {leading}"));
        }
        if epoch.0 < 2 || epoch.0 > log_end::MAX_EPOCH {
            return failed(format!("the epoch of a promotion must be between 2 and {}", log_end::MAX_EPOCH));
        }
        self.complete_log().await?;
        let mut session = self.session().await?;
        self.cut_replication(&mut session).await?;
        let last = self.apply_all(&mut session).await?;
        if log_end::epoch_of(last.number) >= epoch {
            return failed(format!("its binlog already reaches epoch {}", log_end::epoch_of(last.number)));
        }
        // Somebody may have written to the database since it was sealed.
        if let Some(why) = self.errant_transactions(&mut session).await? {
            return failed(why);
        }
        self.stop_following(&mut session).await?;
        let is_lenient = chosen(self.config.dialect, &self.parameters()).any(|(name, value)| {
            name.ends_with("innodb_strict_mode")
                && (name.starts_with("skip_") || same_value("OFF", value.trim()))
        });
        if !is_lenient {
            session.run("check the tables of clients", "set global innodb_strict_mode = ON").await?;
        }
        self.kill_disguised_sessions(&mut session).await?;
        session.run("stop acknowledging commits", &self.info().set_acknowledging(false)).await?;
        if !self.info().allow_agent_writes.is_empty() {
            session.run("accept writes from the agent", self.info().allow_agent_writes).await?;
        }
        self.save_leading(epoch, process, last.number)?;
        {
            let mut running = self.running();
            running.leading = Some((epoch, process));
            (running.from, running.reached) = (last.number, 0);
            running.settled = false;
        }
        let sync = self.running().sync.clone().unwrap_or(trine_engine_core::SyncSetting::Wait);
        self.standby_registry.open(epoch);
        self.apply_sync(&mut session, &sync).await?;
        self.return_session(session);
        if let Ok(Some(identity)) = self.identity() {
            self.paths.identity.remember(identity);
        }
        Ok(())
    }

    pub(crate) async fn history(&self) -> Result<EpochHistory, EngineError> {
        let epoch = self.must_be_primary("report its history")?;
        let mut session = self.session().await?;
        let end = self.log_end(&mut session).await?.number;
        // The barrier writes the row of this epoch, and perhaps is not committed yet.
        let mut history = self.epoch_history(&mut session, end, Some(epoch)).await?;
        self.return_session(session);
        let from = self.running().from;
        history.forks.push(Fork { epoch: log_end::epoch_of(from), end: from });
        history.epoch = epoch;
        Ok(history)
    }
}
