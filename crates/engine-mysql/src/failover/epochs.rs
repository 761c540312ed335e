//! The epochs of the copy in use: the agent reads them from the table `trine.epoch`, remembers them, and
//! writes lost rows again.

use mysql_async::Error;
use trine_engine_core::EngineError;
use trine_engine_core::common::files::{remove_file, write_readable};
use trine_engine_core::guard::blocking;
use trine_protocol::Epoch;

use crate::epoch_table::{EpochRecord, KnownEpochs, copy_mark, restore_statements};
use crate::paths::own;
use crate::session::{MysqlSession, column};
use crate::state::Mysql;

/// The error codes for a missing table and a missing database (`ER_NO_SUCH_TABLE`, `ER_BAD_DB_ERROR`).
const MISSING: [u16; 2] = [1146, 1049];

impl Mysql {
    /// Returns the epochs of this copy, the oldest first.
    ///
    /// # Errors
    /// [`EngineError::NeedsRebuild`]: the table is missing, and this node does not remember its rows.
    pub(crate) async fn epochs(&self, session: &mut MysqlSession) -> Result<Vec<EpochRecord>, EngineError> {
        // Before the query: a copy is replaced only after its database has ended. So if the query succeeds,
        // its rows are from this copy.
        let copy = self.copy_mark().await;
        let stored = self.stored_epochs(session).await?;
        let known = self.known_epochs(copy.as_deref());
        if stored.is_none() && known.rows.is_empty() {
            return Err(EngineError::NeedsRebuild("its table trine.epoch is missing".into()));
        }
        let stored = stored.unwrap_or_default();
        let mut all = self.lost_epochs(session, &stored, &known).await?;
        if stored.is_empty() {
            return Ok(all);
        }
        all.extend(stored);
        all.sort_by_key(|row| row.epoch);
        if copy.is_some() {
            self.remember_epochs(KnownEpochs { copy, rows: all.clone() }).await;
        }
        Ok(all)
    }

    /// Returns the rows of the table, the oldest first. `None`: the table is missing.
    async fn stored_epochs(
        &self,
        session: &mut MysqlSession,
    ) -> Result<Option<Vec<EpochRecord>>, EngineError> {
        const ACTION: &str = "report its epochs";
        let asked = "select epoch, previous, server, node from trine.epoch order by epoch";
        let rows = match session.rows(ACTION, asked).await {
            Err(EngineError::MySql { source: Error::Server(e), .. }) if MISSING.contains(&e.code) => {
                return Ok(None);
            }
            other => other?,
        };
        let records: Option<Vec<EpochRecord>> = rows
            .iter()
            .map(|r| {
                Some(EpochRecord {
                    epoch: column(r, 0)?,
                    previous: column(r, 1)?,
                    server: column(r, 2)?,
                    node: column(r, 3)?,
                })
            })
            .collect();
        records.map(Some).ok_or(EngineError::Unreadable { action: ACTION })
    }

    /// Returns the remembered rows that the table lacks. `stored`: the rows of the table.
    async fn lost_epochs(
        &self,
        session: &mut MysqlSession,
        stored: &[EpochRecord],
        known: &KnownEpochs,
    ) -> Result<Vec<EpochRecord>, EngineError> {
        if stored.is_empty() {
            return Ok(known.rows.clone());
        }
        if !known.can_complete(stored) {
            return Ok(Vec::new());
        }
        Ok(known.lost_rows(stored, self.log_end(session).await?.number))
    }

    /// On a primary: returns the statements that write the table's lost rows again, and create the table if
    /// it is missing. Empty: nothing is lost.
    pub(crate) async fn restore_epochs_statements(
        &self,
        session: &mut MysqlSession,
    ) -> Result<Vec<String>, EngineError> {
        let copy = self.copy_mark().await;
        let stored = self.stored_epochs(session).await?;
        let known = self.known_epochs(copy.as_deref());
        let lost = self.lost_epochs(session, stored.as_deref().unwrap_or_default(), &known).await?;
        // The table of a first copy is empty, and there is nothing to remember.
        if stored.is_some() && lost.is_empty() {
            return Ok(Vec::new());
        }
        tracing::warn!(
            epochs = lost.len(),
            "somebody has dropped the cluster's own table trine.epoch, or has deleted rows of this table: \
             the lost rows are written again"
        );
        Ok(restore_statements(stored.is_none(), &lost))
    }

    /// On a standby that has applied its log up to `epoch`: remembers the epochs, if this one is new.
    pub(crate) async fn follow_epochs(&self, session: &mut MysqlSession, epoch: Epoch) {
        let last = {
            let known = self.epochs.lock();
            known.rows.last().filter(|_| known.copy.is_some()).map_or(0, |last| last.epoch)
        };
        if last < epoch.0
            && let Err(error) = self.epochs(session).await
        {
            tracing::debug!(error = error.chain(), "can't remember the epochs of this copy");
        }
    }

    /// Returns the mark of the copy in use. `None`: its file with the identity can't be read.
    async fn copy_mark(&self) -> Option<String> {
        let identity = self.own_file(own::IDENTITY);
        blocking(move || copy_mark(&identity).ok()).await
    }

    fn known_epochs(&self, copy: Option<&str>) -> KnownEpochs {
        self.epochs.lock().clone().for_copy(copy)
    }

    async fn remember_epochs(&self, now: KnownEpochs) {
        let text = now.to_json();
        {
            let mut known = self.epochs.lock();
            if *known == now {
                return;
            }
            *known = now;
        }
        let path = self.paths.epochs();
        if let Err(error) = blocking(move || write_readable(&path, &text)).await {
            tracing::debug!(error = error.chain(), "can't save the epochs of this copy");
        }
    }

    /// Before another copy takes the place of this one: forgets the epochs of this one.
    pub(crate) fn forget_epochs(&self) -> Result<(), EngineError> {
        *self.epochs.lock() = KnownEpochs::default();
        remove_file(&self.paths.epochs())
    }
}
