//! The ways in which MariaDB and MySQL end a commit's wait for the standbys.
//!
//! MariaDB does so for a `KILL`, and then for the whole group of commits. It
//! logs nothing, but counts such commits before it shows them. MySQL does so only when it shuts down, and
//! logs this first.

use std::sync::atomic::{AtomicU64, Ordering::SeqCst};
use std::sync::{Arc, Weak};

use async_trait::async_trait;
use trine_engine_core::EngineError;
use trine_engine_core::common::answer_gate::WaitWitness;
use trine_engine_core::common::log_watch::LogWatch;
use trine_protocol::Epoch;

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
        match &*self.trace {
            Trace::Count { safe, counter } => {
                counter.as_ref().and_then(ExportedCounter::read) == Some(safe.load(SeqCst))
            }
            Trace::Log(log) => log.is_quiet(),
        }
    }

    async fn settle(&self) -> Result<(), EngineError> {
        let engine = self.engine.upgrade().ok_or(EngineError::NotRunning)?;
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
                    self.running().notice = Some(text);
                });
                Trace::Count { safe: self.count_killed_waits().await?.into(), counter: counter.ok() }
            }
        };
        self.gate.set(database, MysqlWitness { engine: Arc::downgrade(self), epoch, trace: trace.into() });
        Ok(())
    }

    async fn count_killed_waits(&self) -> Result<u64, EngineError> {
        let mut session = self.session().await?;
        let count = self.unacknowledged_count(&mut session).await?;
        self.return_session(session);
        Ok(count)
    }
}
