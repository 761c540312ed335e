//! The ways in which MariaDB and MySQL end a commit's wait for the standbys.
//!
//! MariaDB does so for a `KILL`, and then for the whole group of commits. It
//! logs nothing, but counts such commits before it shows them. MySQL does so only when it shuts down, and
//! logs this first.
//!
//! After a reset of the binary log, commits may not wait at all: an acknowledgement that the database reads
//! just too late counts for the new log. The reset removes the old log's files first.

use std::sync::atomic::{AtomicU64, Ordering::SeqCst};
use std::sync::{Arc, Weak};

use async_trait::async_trait;
use parking_lot::RwLock;
use trine_engine_core::EngineError;
use trine_engine_core::common::answer_gate::WaitWitness;
use trine_engine_core::common::log_watch::LogWatch;
use trine_protocol::Epoch;

use super::acks::AckedFile;
use super::exported_counter::ExportedCounter;
use crate::dialect::Dialect;
use crate::state::Mysql;

/// The variable behind MariaDB's status `Rpl_semi_sync_master_no_tx`.
const COUNTER: &str = "rpl_semi_sync_master_no_transactions";
/// A part of MySQL's warning.
const WARNING: &str = "Some updates might not be replicated";

#[derive(Debug)]
struct MysqlWitness {
    engine: Weak<Mysql>,
    epoch: Epoch,
    trace: Arc<Trace>,
    /// A file of the binary log from before any reset.
    log_file: RwLock<AckedFile>,
}

impl MysqlWitness {
    fn has_log_file(&self) -> bool {
        self.log_file.read().is_linked().unwrap_or(false)
    }
}

#[derive(Debug)]
enum Trace {
    /// The count up to which all is safe. A query of the status costs more than most statements of clients,
    /// so it is made only if `counter` has another value, or is missing.
    Count {
        safe: AtomicU64,
        counter: Option<ExportedCounter>,
    },
    Log(Arc<LogWatch>),
}

#[async_trait]
impl WaitWitness for MysqlWitness {
    fn is_quiet(&self) -> bool {
        self.has_log_file()
            && match &*self.trace {
                Trace::Count { safe, counter } => {
                    counter.as_ref().and_then(ExportedCounter::read) == Some(safe.load(SeqCst))
                }
                Trace::Log(log) => log.is_quiet(),
            }
    }

    async fn settle(&self) -> Result<(), EngineError> {
        let engine = self.engine.upgrade().ok_or(EngineError::NotRunning)?;
        if !self.has_log_file() {
            let this = Arc::clone(&engine);
            let file = engine.threads.run(async move { this.file_before_any_reset().await }).await?;
            *self.log_file.write() = file;
        }
        let (this, trace, epoch) = (Arc::clone(&engine), Arc::clone(&self.trace), self.epoch);
        let settle = async move {
            let safe = match &*trace {
                Trace::Log(log) => return log.settle(this.commit_through_rule(epoch)).await,
                Trace::Count { safe, .. } => safe,
            };
            let count = this.count_killed_waits().await?;
            if count != safe.load(SeqCst) {
                this.commit_through_rule(epoch).await?;
                safe.store(count, SeqCst);
            }
            Ok(())
        };
        engine.threads.run(settle).await
    }
}

impl Mysql {
    /// Gives the primary of `epoch` the gate for its answers, unless it has one.
    pub(crate) async fn watch_waits(self: &Arc<Self>, epoch: Epoch) -> Result<(), EngineError> {
        let database = self.database_pid()?;
        if self.gate.of(database).is_some() {
            return Ok(());
        }
        let trace = match self.config.dialect {
            Dialect::MySql => Trace::Log(LogWatch::open(database, &self.paths.log, WARNING).await?),
            Dialect::MariaDb => {
                let counter = ExportedCounter::open(database, COUNTER).inspect_err(|error| {
                    let text = format!(
                        "the answers of {} are slower, because its agent must ask the database for killed \
                         commits: can't read /proc/{database}/mem ({error}). Give the agent CAP_SYS_PTRACE",
                        self.config.me
                    );
                    self.notice(text);
                });
                Trace::Count { safe: self.count_killed_waits().await?.into(), counter: counter.ok() }
            }
        };
        let (engine, log_file) = (Arc::downgrade(self), self.newest_log_file()?.into());
        self.gate.set(database, MysqlWitness { engine, epoch, trace: trace.into(), log_file });
        Ok(())
    }

    fn newest_log_file(&self) -> Result<AckedFile, EngineError> {
        AckedFile::newest(&self.paths.logs()).map_err(EngineError::io("read", self.paths.logs()))
    }

    /// Returns the log's last file if the older ones were only purged. Ends the database after a reset.
    async fn file_before_any_reset(&self) -> Result<AckedFile, EngineError> {
        let (file, mut session) = (self.newest_log_file()?, self.session().await?);
        if self.is_own_log_reset(&mut session).await? {
            self.kill_after_log_reset();
            return Err(EngineError::NotRunning);
        }
        self.return_session(session);
        Ok(file)
    }

    async fn count_killed_waits(&self) -> Result<u64, EngineError> {
        let mut session = self.session().await?;
        let count = self.unacknowledged_count(&mut session).await?;
        self.return_session(session);
        Ok(count)
    }
}
