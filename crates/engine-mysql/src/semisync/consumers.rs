//! Holds what a primary sends to a consumer of its binary log until the sync rule has it.
//!
//! The database sends a transaction as soon as it is in its own log. A failover could take it back.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::sleep;
use trine_engine_core::common::held_stream::hold;
use trine_engine_core::{EngineError, SyncSetting};
use trine_platform::BoxStream;

use crate::dialect::{Dialect, GtidSet};
use crate::session::column;
use crate::state::Mysql;

const ACTION: &str = "report the end of its binlog";
const POLL_INTERVAL: Duration = Duration::from_millis(5);

impl Mysql {
    /// Leads a consumer's connection to the process `database` through the gate, if this is a primary.
    pub(crate) fn guard_consumer(self: &Arc<Self>, database: u32, stream: BoxStream) -> BoxStream {
        if self.gate.of(database).is_none() {
            return stream;
        }
        let this = Arc::clone(self);
        hold(stream, move || {
            let (mysql, this) = (Arc::clone(&this), Arc::clone(&this));
            let wait = async move { this.await_sync_rule(database).await.map_err(io::Error::other) };
            Box::pin(async move { mysql.threads.run(wait).await })
        })
    }

    async fn await_sync_rule(&self, database: u32) -> Result<(), EngineError> {
        let end = self.written_end().await?;
        loop {
            let is_alone = self.running().sync == Some(SyncSetting::Alone);
            let is_met = is_alone || self.standby_registry.has_received(end, self.clock.now());
            if self.database_pid()? != database || self.leading().is_none() {
                return Err(EngineError::NotRunning);
            }
            if is_met {
                return Ok(());
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// The end of the log, with the commits that wait.
    async fn written_end(&self) -> Result<u64, EngineError> {
        if self.config.dialect == Dialect::MariaDb {
            let mut session = self.session().await?;
            let end = self.log_end(&mut session).await?;
            self.return_session(session);
            return Ok(end.number);
        }
        // MySQL lists a commit that waits as owned by its session. Later it is executed, so the order counts.
        let mut all = GtidSet::default();
        for query in ["select @@global.gtid_owned", "select @@global.gtid_executed"] {
            let rows = self.query_for_client(ACTION, query).await?;
            let text: Option<String> = rows.first().and_then(|row| column(row, 0));
            let set = text.and_then(|text| GtidSet::parse(&without_owners(&text)).ok());
            all = all.union(&set.ok_or(EngineError::Unreadable { action: ACTION })?);
        }
        Ok(all.log_end().number)
    }
}

/// Removes the sessions' numbers from a list such as `uuid:5#12:6#13`.
fn without_owners(text: &str) -> String {
    let mut parts = text.split('#');
    let first = parts.next();
    first.into_iter().chain(parts.map(|part| part.trim_start_matches(|c: char| c.is_ascii_digit()))).collect()
}
