//! The agent's own connections to the database, over its unix socket.

use std::path::Path;
use std::time::Duration;

use mysql_async::prelude::{FromValue, Queryable};
use mysql_async::{Conn, OptsBuilder, Row};
use tokio::time::{Instant, timeout};
use trine_engine_core::EngineError;
pub(super) use trine_engine_core::common::quoting::mysql::{literal, quoted};
use trine_platform::{BootClock, Clock as _};

use super::agent_sessions::{AgentSession, AgentSessions};
use super::dialect_info::DialectInfo;

/// The agent's user.
pub(super) const USER: &str = "trine";

/// The user of administrators on this machine.
///
/// This user can't write to a standby. The agent ends this user's sessions like those of clients.
pub(super) const ADMIN: &str = "trine_admin";

/// The user that a standby's receiver logs in as.
pub(super) const REPLICATION: &str = "trine_replication";

/// The error code for a connection that does not exist (`ER_NO_SUCH_THREAD`).
pub(super) const NO_SUCH_THREAD: u16 = 1094;

/// How long a login may take. After this time, the database counts as one that does not answer.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// A connection, as the database lists it.
#[derive(Debug)]
pub(super) struct ListedConnection {
    pub(super) id: u32,
    /// While a connection runs a stored procedure, this is the procedure's definer.
    pub(super) user: String,
    /// Whether the connection waits for its client's next statement.
    pub(super) is_idle: bool,
}

/// A connection to the database. Dropping it closes it, even during a statement.
#[derive(Debug)]
pub(super) struct MysqlSession {
    conn: Conn,
    /// Whether the answer to a statement was not read, because the caller was cancelled. The next statement
    /// would get this answer.
    has_unread_answer: bool,
    /// The entry in the list of the agent's own connections.
    own: Option<AgentSession>,
}

impl MysqlSession {
    /// Connects as the agent, or as `user`.
    pub(super) async fn open(
        socket: &Path,
        info: &DialectInfo,
        user: &str,
        password: &str,
    ) -> Result<Self, EngineError> {
        let options = OptsBuilder::default()
            .socket(Some(socket.display().to_string()))
            .user(Some(user))
            .pass(Some(password))
            .prefer_socket(Some(true))
            .setup(vec![info.session]);
        let conn = timeout(BootClock.patient(CONNECT_TIMEOUT), Conn::new(options)).await;
        let conn = conn
            .map_err(|_| EngineError::Timeout("accept the agent's connection"))?
            .map_err(EngineError::mysql("accept the agent's connection"))?;
        Ok(Self { conn, has_unread_answer: false, own: None })
    }

    /// Registers this connection as one of the agent's own in this process of the database.
    pub(super) fn register(mut self, all: &AgentSessions, process: u32) -> Self {
        self.own = Some(all.add(process, self.conn.id()));
        self
    }

    /// Closes the connection at once. A session that is dropped closes its connection a moment later.
    pub(super) async fn close(self) {
        let _ = self.conn.disconnect().await;
    }

    /// Whether the session can run another statement.
    pub(super) fn is_usable(&self) -> bool {
        !self.has_unread_answer
    }

    /// Runs a statement.
    pub(super) async fn run(&mut self, action: &'static str, statement: &str) -> Result<(), EngineError> {
        let done = until_answered(action, &mut self.has_unread_answer, self.conn.query_drop(statement)).await;
        done.map_err(EngineError::mysql(action))
    }

    /// Returns how many rows the last statement has changed.
    pub(super) fn affected_rows(&self) -> u64 {
        self.conn.affected_rows()
    }

    /// Runs a statement. The error with the code `number` counts as a success.
    pub(super) async fn run_ignoring(
        &mut self,
        action: &'static str,
        statement: &str,
        number: u16,
    ) -> Result<(), EngineError> {
        let done = until_answered(action, &mut self.has_unread_answer, self.conn.query_drop(statement)).await;
        match done {
            Err(mysql_async::Error::Server(e)) if e.code == number => Ok(()),
            other => other.map_err(EngineError::mysql(action)),
        }
    }

    /// Runs a query and returns all rows.
    pub(super) async fn rows(
        &mut self,
        action: &'static str,
        statement: &str,
    ) -> Result<Vec<Row>, EngineError> {
        let rows = until_answered(action, &mut self.has_unread_answer, self.conn.query(statement)).await;
        rows.map_err(EngineError::mysql(action))
    }

    /// Runs a query and gives each row to `take`. Never keeps all rows in memory.
    pub(super) async fn for_each_row(
        &mut self,
        action: &'static str,
        statement: &str,
        mut take: impl FnMut(Row) + Send,
    ) -> Result<(), EngineError> {
        self.has_unread_answer = true;
        let mut answer = self.conn.query_iter(statement).await.map_err(EngineError::mysql(action))?;
        while let Some(row) = answer.next().await.map_err(EngineError::mysql(action))? {
            take(row);
        }
        drop(answer);
        self.has_unread_answer = false;
        Ok(())
    }

    /// Runs a query and returns the first row, if there is one.
    pub(super) async fn row(
        &mut self,
        action: &'static str,
        statement: &str,
    ) -> Result<Option<Row>, EngineError> {
        let row = until_answered(action, &mut self.has_unread_answer, self.conn.query_first(statement)).await;
        row.map_err(EngineError::mysql(action))
    }

    /// Tells all other connections that are `chosen` to end. Does not wait for their end.
    pub(super) async fn kill_others(
        &mut self,
        action: &'static str,
        info: &DialectInfo,
        chosen: impl Fn(&ListedConnection) -> bool + Send,
    ) -> Result<(), EngineError> {
        for row in self.rows(action, info.list_connections).await? {
            // A name may have any character set. No connection must escape because of its name.
            let text = |at: usize| {
                String::from_utf8_lossy(&column::<Vec<u8>>(&row, at).unwrap_or_default()).into_owned()
            };
            let id: u32 = column(&row, 0).ok_or(EngineError::Unreadable { action })?;
            let connection = ListedConnection { id, user: text(1), is_idle: text(4) == "Sleep" };
            if id != self.conn.id() && chosen(&connection) {
                self.run_ignoring(action, &format!("kill connection {id}"), NO_SUCH_THREAD).await?;
            }
        }
        Ok(())
    }

    /// Returns the value of a status variable.
    pub(super) async fn status(&mut self, action: &'static str, name: &str) -> Result<String, EngineError> {
        let row = self.row(action, &format!("show global status like {}", literal(name))).await?;
        row.and_then(|r| column(&r, 1)).ok_or(EngineError::Unreadable { action })
    }

    /// Runs a query and returns the first column of the first row.
    pub(super) async fn value<T: FromValue>(
        &mut self,
        action: &'static str,
        statement: &str,
    ) -> Result<T, EngineError> {
        let row = self.row(action, statement).await?;
        row.and_then(|row| column(&row, 0)).ok_or(EngineError::Unreadable { action })
    }
}

/// Waits for the answer to a statement. `has_unread_answer` stays `true` if the caller is cancelled
/// meanwhile.
async fn until_answered<T>(action: &str, has_unread_answer: &mut bool, answer: impl Future<Output = T>) -> T {
    *has_unread_answer = true;
    let started = Instant::now();
    let answer = answer.await;
    // Without the statement, which may contain a password.
    tracing::trace!(action, took = ?started.elapsed(), "the database has answered");
    *has_unread_answer = false;
    answer
}

/// Returns a column of a row. `None`: the column is missing, is NULL, or is of another type.
pub(super) fn column<T: FromValue>(row: &Row, index: impl mysql_async::prelude::ColumnIndex) -> Option<T> {
    row.get_opt(index)?.ok()
}
