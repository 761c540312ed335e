//! Tables in memory (`ENGINE = MEMORY`). A start of the database empties them, so a node gets their rows back
//! from another node (docs/internals/adr/018-memory-tables.md).
//!
//! | file | what |
//! |---|---|
//! | `mod.rs` | when a node fetches rows, from whom, and what people hear of it |
//! | `placeholder.rs` | what stands for a table while its rows are missing |
//! | `transfer.rs` | the exchange between two nodes |
//! | `rows.rs` | the statements that fill a table |
//! | `triggers.rs` | the triggers, which must not fire for these statements |

mod placeholder;
mod rows;
mod transfer;
mod triggers;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::sleep;
use trine_engine_core::common::files::remove_file;
use trine_engine_core::common::log_excerpt::without_values;
use trine_engine_core::{EngineError, Inspection, Role};
use trine_protocol::NodeName;

use self::placeholder::Table;
pub(crate) use self::placeholder::VolatileTables;
use self::transfer::Fetched;
use crate::paths::own;
use crate::session::MysqlSession;
use crate::state::Mysql;

const ACTION: &str = "restore a MEMORY table";
/// The first and the longest pause of a standby after a failed attempt, which may have held up writers.
const RETRY_DELAYS: [Duration; 2] = [Duration::from_millis(500), Duration::from_secs(16)];
/// How long a new primary waits for a standby that lags, or fails to send. All clients wait meanwhile.
const STANDBY_TIMEOUT: Duration = Duration::from_secs(20);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

impl Mysql {
    /// Puts placeholders in place, once after each start. Must precede each use of the log.
    pub(crate) async fn prepare_memory_tables(&self) -> Result<(), EngineError> {
        let started = self.paths.memory_emptied();
        let has_triggers = self.own_file(own::TRIGGERS).exists();
        if started.exists() || has_triggers || self.running().memory.missing.is_none() {
            let mut session = self.new_session().await?;
            if started.exists() {
                self.make_placeholders(&mut session).await?;
                remove_file(&started)?;
            }
            self.find_missing_rows(&mut session).await?;
            // An earlier agent may have ended while it filled a table.
            self.restore_triggers(&mut self.unlogged_session().await?).await?;
            self.allow_local_writes(&mut session, false).await?;
        }
        Ok(())
    }

    /// Whether a table lacks its rows, or may lack them.
    pub(crate) fn may_lack_rows(&self) -> bool {
        self.running().memory.missing.as_ref().is_none_or(|names| !names.is_empty())
    }

    /// On a read replica, which has nobody to fetch rows from. A placeholder would read as an empty table.
    pub(crate) async fn refuse_missing_rows(&self, session: &mut MysqlSession) -> Result<(), EngineError> {
        let names: Vec<_> = placeholder::all(session).await?.iter().map(Table::to_string).collect();
        if names.is_empty() {
            return Ok(());
        }
        Err(EngineError::RestoreFailed(format!(
            "the replica serves nobody, because no backup has the rows of MEMORY tables: change {} to \
             InnoDB on the primary, and run `trine backup`",
            listed(&names)
        )))
    }

    async fn find_missing_rows(&self, session: &mut MysqlSession) -> Result<Vec<Table>, EngineError> {
        let process = self.database_pid()?;
        let tables = placeholder::all(session).await?;
        if self.database_pid()? == process {
            self.running().memory.missing = Some(tables.iter().map(Table::to_string).collect());
        }
        Ok(tables)
    }

    /// On a standby: fetches missing rows in the background, for as long as it follows this primary.
    pub(crate) fn start_refill(this: &Arc<Self>) {
        let following = this.running().following.clone();
        let Some((primary, _)) = following.clone().filter(|_| this.may_lack_rows()) else { return };
        let Ok(lock) = Arc::clone(&this.refill_lock).try_lock_owned() else { return };
        let engine = Arc::clone(this);
        this.threads.spawn(async move {
            let (_lock, [mut delay, longest]) = (lock, RETRY_DELAYS);
            let is_wanted = || {
                let follows = engine.running().following == following;
                follows && engine.database_pid().is_ok() && engine.may_lack_rows()
            };
            while is_wanted() {
                if let Err(why) = engine.refill_from(&primary).await {
                    tracing::warn!(%primary, why, "can't get the rows of a MEMORY table yet");
                    let failed = engine.clock.now();
                    while is_wanted() && engine.clock.now().since(failed) < delay {
                        sleep(POLL_INTERVAL).await;
                    }
                    delay = longest.min(delay * 2);
                }
            }
        });
    }

    async fn refill_from(&self, primary: &NodeName) -> Result<(), String> {
        let mut session = self.new_session().await.map_err(|e| e.chain())?;
        let mut result = Ok(());
        for table in self.find_missing_rows(&mut session).await.map_err(|e| e.chain())? {
            match self.fetch_rows(primary, &table).await {
                Ok(Fetched::Rows) => {}
                Ok(Fetched::Nothing) => result = Err(format!("it does not have the rows of {table}")),
                Ok(Fetched::Unreachable) => return Err("it does not answer".into()),
                Err(error) => result = Err(format!("{table}: {}", without_values(&error.chain()))),
            }
        }
        result
    }

    /// On a primary whose epoch has begun, before it takes writes: fetches missing rows from a standby. A
    /// table whose rows no standby has is emptied on all nodes, through the log.
    pub(crate) async fn refill_primary(&self) -> Result<(), EngineError> {
        if !self.may_lack_rows() {
            return Ok(());
        }
        let _lock = self.refill_lock.lock().await;
        let mut session = self.new_session().await?;
        session.run(ACTION, placeholder::SESSION).await?;
        self.restore_triggers(&mut self.unlogged_session().await?).await?;
        let mut standbys: BTreeSet<_> =
            self.standby_registry.standbys(self.clock.now()).into_keys().collect();
        standbys.extend(self.standby_registry.counted().borrow().iter().cloned());
        let mut lost = Vec::new();
        for table in self.find_missing_rows(&mut session).await? {
            if !self.fetch_from_any(&mut standbys, &table).await? {
                placeholder::give_up(&mut session, &table).await?;
                lost.push(if table.is_durable(&mut session).await? {
                    format!("{table} (it has another engine now, and only the rows written since then)")
                } else {
                    table.to_string()
                });
            }
        }
        if let Some(epoch) = self.leading().filter(|_| !lost.is_empty()) {
            self.running().memory.loss = Some(format!(
                "MEMORY tables begin epoch {epoch} empty, because no running database could supply their \
                 rows: {}",
                listed(&lost)
            ));
        }
        self.find_missing_rows(&mut session).await.map(drop)
    }

    /// Returns whether one of the standbys has supplied the rows. Removes those that are of no use.
    async fn fetch_from_any(
        &self,
        standbys: &mut BTreeSet<NodeName>,
        table: &Table,
    ) -> Result<bool, EngineError> {
        let (began, mut left) = (self.clock.now(), standbys.clone());
        while !left.is_empty() {
            for standby in left.clone() {
                self.must_be_primary(ACTION)?;
                match self.fetch_rows(&standby, table).await {
                    Ok(Fetched::Rows) => return Ok(true),
                    Ok(Fetched::Nothing) => {}
                    Err(error) if self.clock.now().since(began) < STANDBY_TIMEOUT => {
                        let why = without_values(&error.chain());
                        tracing::warn!(%standby, %table, why, "can't get the rows of a MEMORY table yet");
                        sleep(RETRY_DELAYS[0]).await;
                        continue;
                    }
                    _ => drop(standbys.remove(&standby)),
                }
                left.remove(&standby);
            }
        }
        Ok(false)
    }

    /// Adds missing and lost rows to an inspection.
    pub(crate) fn report_memory_tables(&self, seen: &mut Inspection) {
        let memory = self.running().memory.clone();
        seen.notices.extend(memory.loss);
        let missing = memory.missing.unwrap_or_default();
        seen.lacks_rows = self.may_lack_rows();
        if !missing.is_empty() && seen.role == Some(Role::Standby) {
            let text = format!("its database waits for the rows of MEMORY tables: {}", listed(&missing));
            seen.alarm.get_or_insert(text);
        }
    }
}

fn listed(names: &[String]) -> String {
    match names.split_at_checked(10) {
        Some((first, rest)) if !rest.is_empty() => format!("{} and {} more", first.join(", "), rest.len()),
        _ => names.join(", "),
    }
}
