//! Copies a table from a donor, between two changes of this table.
//!
//! 1. The node waits until it is close to the donor's position. Nothing is locked yet.
//! 2. The donor locks the table against writers, tells its position, and reads the rows.
//! 3. The node applies its log up to there, and locks its own table. Now it has applied all changes of the
//!    table that the rows include, and no later change exists.
//! 4. The donor unlocks the table. It sends the rows only if its lock has lasted until now.
//!
//! Nothing is logged, and the donor changes nothing. So either node may fail at any point.

use std::io;
use std::time::Duration;

use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::time::{sleep, timeout};
use trine_engine_core::{EngineError, PeerRequest};
use trine_platform::BoxStream;
use trine_protocol::NodeName;

use super::placeholder::{self, Table};
use super::{ACTION, rows};
use crate::session::MysqlSession;
use crate::state::Mysql;
use crate::tunnel_messages::send_json;

/// How long a node waits for a position or a lock. The table's writers may wait for as long.
const STEP_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a message may take. The donor may be reading a large table.
const MESSAGE_TIMEOUT: Duration = Duration::from_secs(120);
const POLL_INTERVAL: Duration = Duration::from_millis(5);

pub(super) enum Fetched {
    Rows,
    /// The donor does not have the rows.
    Nothing,
    Unreachable,
}

/// A stream of lines of JSON.
struct Peer<'a> {
    node: &'a NodeName,
    stream: BufReader<BoxStream>,
}

impl Peer<'_> {
    async fn send(&mut self, message: &(impl Serialize + Sync)) -> Result<(), EngineError> {
        send_json(&mut self.stream, message).await.map_err(|e| self.error(e))
    }

    async fn receive<T: DeserializeOwned>(&mut self, limit: Duration) -> Result<T, EngineError> {
        let mut line = String::new();
        let read = async {
            timeout(limit, self.stream.read_line(&mut line)).await??;
            Ok(serde_json::from_str(&line)?)
        };
        let read: io::Result<T> = read.await;
        read.map_err(|e| self.error(e))
    }

    fn error(&self, source: io::Error) -> EngineError {
        EngineError::Peer { action: "exchange a MEMORY table with", node: self.node.clone(), source }
    }
}

impl Mysql {
    /// The donor's side.
    pub(crate) async fn serve_rows(&self, node: &NodeName, stream: BoxStream) -> io::Result<()> {
        let mut peer = Peer { node, stream: BufReader::new(stream) };
        if let Err(error) = self.donate(&mut peer).await {
            tracing::info!(%node, error = error.chain(), "can't send the rows of a MEMORY table now");
        }
        Ok(())
    }

    async fn donate(&self, peer: &mut Peer<'_>) -> Result<(), EngineError> {
        peer.send(&()).await?;
        let (table, position): (Table, u64) = peer.receive(MESSAGE_TIMEOUT).await?;
        let is_missing =
            self.running().memory.missing.iter().flatten().any(|name| *name == table.to_string());
        if is_missing || self.database_pid().is_err() {
            return peer.send(&None::<u64>).await;
        }
        let session = self.unlogged_session().await;
        // After the login, so that the answer holds for the process that the session is in.
        if self.paths.memory_emptied().exists() {
            return peer.send(&None::<u64>).await;
        }
        let mut session = session?;
        peer.send(&Some(self.reach(&mut session, position).await?)).await?;
        peer.receive::<()>(MESSAGE_TIMEOUT).await?;
        session.run(ACTION, &format!("lock tables {} read", table.quoted())).await?;
        let Some(definition) = table.definition(&mut session).await?.filter(|d| !d.lacks_rows) else {
            return peer.send(&None::<u64>).await;
        };
        peer.send(&Some(self.log_end(&mut session).await?.number)).await?;
        let statements = rows::statements(&mut session, &table, &definition).await?;
        peer.receive::<()>(STEP_TIMEOUT).await?;
        session.run(ACTION, "unlock tables").await?;
        for statement in statements {
            peer.send(&Some(statement)).await?;
        }
        peer.send(&None::<String>).await
    }

    /// Fills a placeholder with the rows that `node` has.
    pub(super) async fn fetch_rows(&self, node: &NodeName, table: &Table) -> Result<Fetched, EngineError> {
        // The positions are those of this log only. And a seal must not wait for a donor that is lost.
        let role = || (self.leading(), self.running().following.clone());
        let began_as = role();
        if began_as.0.is_none() && began_as.1.as_ref().is_none_or(|(primary, _)| primary != node) {
            return Ok(Fetched::Unreachable);
        }
        let changed = async {
            while role() == began_as {
                sleep(POLL_INTERVAL).await;
            }
        };
        // What a failed attempt has left.
        self.restore_triggers(&mut self.unlogged_session().await?).await?;
        let mut session = self.unlogged_session().await?;
        let mut statements = Vec::new();
        let received = async {
            let fetched = self.receive_rows(&mut session, node, table, &mut statements).await?;
            // From here on a seal waits, so that it finds the table complete.
            let lock = timeout(STEP_TIMEOUT, self.operation_lock.lock()).await;
            Ok((fetched, lock.map_err(|_| EngineError::Timeout("finish another operation"))?))
        };
        let received = tokio::select! {
            biased;
            () = changed => Err(EngineError::NotRunning),
            received = received => received,
        };
        let fetched = match received {
            Ok((Fetched::Rows, _lock)) if role() == began_as => {
                self.fill(&mut session, table, &statements).await.map(|()| Fetched::Rows)
            }
            Ok((Fetched::Rows, _)) => Ok(Fetched::Unreachable),
            other => other.map(|(fetched, _)| fetched),
        };
        session.close().await;
        self.forbid_local_writes().await?;
        fetched
    }

    /// Leaves the table locked if the rows have come.
    async fn receive_rows(
        &self,
        session: &mut MysqlSession,
        node: &NodeName,
        table: &Table,
        statements: &mut Vec<String>,
    ) -> Result<Fetched, EngineError> {
        let Ok(stream) = self.peers()?.open(node, PeerRequest::MemoryTable).await else {
            return Ok(Fetched::Unreachable);
        };
        let mut peer = Peer { node, stream: BufReader::new(stream) };
        peer.receive::<()>(STEP_TIMEOUT).await?;
        peer.send(&(table, self.log_end(session).await?.number)).await?;
        let Some(near) = peer.receive(STEP_TIMEOUT * 2).await? else { return Ok(Fetched::Nothing) };
        self.reach(session, near).await?;
        self.allow_local_writes(session, true).await?;
        peer.send(&()).await?;
        let Some(exact) = peer.receive(STEP_TIMEOUT * 2).await? else { return Ok(Fetched::Nothing) };
        self.reach(session, exact).await?;
        session.run(ACTION, &format!("lock tables {} write", table.quoted())).await?;
        peer.send(&()).await?;
        while let Some(statement) = peer.receive(MESSAGE_TIMEOUT).await? {
            statements.push(statement);
        }
        Ok(Fetched::Rows)
    }

    /// Runs the donor's statements on the locked table. After a failure it is a placeholder again.
    async fn fill(
        &self,
        session: &mut MysqlSession,
        table: &Table,
        statements: &[String],
    ) -> Result<(), EngineError> {
        // The log may have replaced the table.
        if table.definition(session).await?.is_none_or(|definition| !definition.lacks_rows) {
            return Ok(());
        }
        let filled = async {
            self.remove_triggers(session, table).await?;
            for statement in statements {
                session.run(ACTION, statement).await?;
            }
            tracing::info!(%table, "a MEMORY table has its rows again");
            Ok(())
        };
        let filled: Result<(), EngineError> = filled.await;
        let undone = if filled.is_err() { placeholder::make(session, table).await } else { Ok(()) };
        let restored = self.restore_triggers(session).await;
        filled.and(undone).and(restored)
    }

    async fn forbid_local_writes(&self) -> Result<(), EngineError> {
        loop {
            let mut session = self.unlogged_session().await?;
            // A promotion must not come between the check of the role and the statement.
            let lock = self.operation_lock.lock().await;
            // It fails while the applier is in a long statement.
            if self.allow_local_writes(&mut session, false).await.is_ok() {
                return Ok(());
            }
            drop(lock);
            sleep(STEP_TIMEOUT).await;
        }
    }

    /// Waits until the log is applied up to `position`. Returns its end.
    async fn reach(&self, session: &mut MysqlSession, position: u64) -> Result<u64, EngineError> {
        let began = self.clock.now();
        loop {
            let end = self.log_end(session).await?.number;
            if end >= position {
                return Ok(end);
            }
            if self.clock.now().since(began) > STEP_TIMEOUT {
                return Err(EngineError::Timeout("catch up with the other node"));
            }
            sleep(POLL_INTERVAL).await;
        }
    }
}
