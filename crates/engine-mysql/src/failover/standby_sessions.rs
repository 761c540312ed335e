//! Keeps what clients run on a standby out of its binary log.
//!
//! The database logs `analyze table` and similar statements even while it is read-only, for temporary tables,
//! too. On a standby this would be an errant transaction, and the standby would need a new copy. So each
//! client's session on a standby begins with a procedure (`init_connect`) that switches the logging of this
//! session off. The client itself has no privilege to do that. Where the database leaves `init_connect` out,
//! as after a reset, the endpoint calls the procedure. Before a database takes writes, the agent ends such
//! sessions.

use trine_engine_core::EngineError;

use super::errant::IS_READ_ONLY;
use crate::dialect::Dialect;
use crate::session::{ListedConnection, MysqlSession, REPLICATION, USER, literal};
use crate::settings::value_of;
use crate::state::Mysql;

/// The endpoints of all releases know a standby by this text.
pub(crate) const BEGIN_SESSION_CALL: &str = "call trine.begin_session()";
/// Leaves out users who can write to a read-only database, also by a role. Their changes are logged, so that
/// the agent notices them.
const EXCEPT_PRIVILEGED: &str = " and not exists (with recursive own (name) as (\
    select user from mysql.global_priv where user = substring_index(user(), '@', 1) \
    union select role from mysql.roles_mapping join own on user = name) \
    select 1 from mysql.global_priv join own on user = name where json_value(priv, '$.access') & (1 << 33))";

/// Returns the statements that create the procedure and let every user call it. A privilege of the empty user
/// name is a privilege of every user.
pub(crate) fn statements(dialect: Dialect) -> Vec<String> {
    let (create, definer, except_privileged) = match dialect {
        // In one step, because no client can log in at a standby without the procedure.
        Dialect::MariaDb => ("create or replace", USER, EXCEPT_PRIVILEGED),
        // Nobody can write while `super_read_only` is on, so no user is left out. The definer is an account
        // of the server: MySQL does not create an account again that is the definer of something, and the
        // agent's account may have to be created again.
        Dialect::MySql => ("create", "`mysql.session`", ""),
    };
    let drop = (dialect == Dialect::MySql).then(|| "drop procedure if exists trine.begin_session".into());
    let rest = [
        format!(
            "{create} definer = {definer}@localhost procedure trine.begin_session() sql security definer \
             if {IS_READ_ONLY}{except_privileged} then set session sql_log_bin = 0; end if"
        ),
        "insert into mysql.db (host, db, user, execute_priv) values ('%', 'trine', '', 'Y') \
         on duplicate key update execute_priv = 'Y'"
            .into(),
    ];
    drop.into_iter().chain(rest).collect()
}

/// Returns whether a connection belongs to the replication, or to the database itself.
fn is_internal(connection: &ListedConnection) -> bool {
    [REPLICATION, "system user", "event_scheduler"].contains(&connection.user.as_str())
}

impl Mysql {
    /// Returns the user's own value of `init_connect`.
    fn user_init_connect(&self) -> String {
        value_of(&self.parameters(), "init_connect").unwrap_or_default().to_owned()
    }

    /// On a standby: sessions of clients that begin from now on write nothing to its log.
    pub(crate) async fn disable_session_logging(
        &self,
        session: &mut MysqlSession,
    ) -> Result<(), EngineError> {
        const ACTION: &str = "keep readers' statements out of its binlog";
        let now: String = session.value(ACTION, "select @@global.init_connect").await?;
        if now.starts_with(BEGIN_SESSION_CALL) || !self.has_begin_session(session, "").await? {
            return Ok(());
        }
        // The privilege may have come through replication. The database does not use it before this
        // statement.
        session.run(ACTION, "flush local privileges").await?;
        let begin = format!("{BEGIN_SESSION_CALL}; {}", self.user_init_connect());
        session.run(ACTION, &format!("set global init_connect = {}", literal(&begin))).await?;
        if let Err(e) = self.cache_password("app", &self.credentials.get().app).await {
            tracing::debug!(error = %e.chain(), "the database refuses the user app of secrets.toml");
        }
        Ok(())
    }

    /// `part` must be in the procedure's body.
    async fn has_begin_session(&self, session: &mut MysqlSession, part: &str) -> Result<bool, EngineError> {
        let pattern = literal(&format!("%{part}%"));
        let asked = format!(
            "select (select count(*) from information_schema.routines where routine_schema = 'trine' and \
             routine_name = 'begin_session' and routine_definition like {pattern}) * (select count(*) from \
             mysql.db where db = 'trine' and user = '' and host = '%' and execute_priv = 'Y')"
        );
        Ok(session.value::<u64>("look for trine.begin_session", &asked).await? > 0)
    }

    /// On a primary: creates the procedure, if the data lacks it or has an earlier one.
    pub(crate) async fn create_begin_session(&self) -> Result<(), EngineError> {
        const ACTION: &str = "create trine.begin_session";
        let mut session = self.session().await?;
        let latest = if self.config.dialect == Dialect::MariaDb { IS_READ_ONLY } else { "" };
        if !self.has_begin_session(&mut session, latest).await? {
            for statement in statements(self.config.dialect) {
                session.run(ACTION, &statement).await?;
            }
        }
        self.return_session(session);
        Ok(())
    }

    /// Before the database takes writes: ends the sessions that are not logged. The database is still
    /// read-only, so no statement of theirs has written anything. Once they are told to end, they begin no
    /// further statement.
    pub(crate) async fn kill_unlogged_sessions(&self, session: &mut MysqlSession) -> Result<(), EngineError> {
        const ACTION: &str = "end the sessions that began on a standby";
        if self.accepts_writes(session).await? {
            return Ok(());
        }
        session
            .run(ACTION, &format!("set global init_connect = {}", literal(&self.user_init_connect())))
            .await?;
        // Sessions that begin now are logged. All that began before are in this list, even if their login is
        // not complete.
        session.kill_others(ACTION, self.info(), |other| other.user != USER && !is_internal(other)).await
    }

    /// At the promotion: ends the clients' sessions that could hide from [`Self::kill_unlogged_sessions`].
    ///
    /// While a client runs `trine.begin_session`, MariaDB lists the client under the agent's name. Later the
    /// agent can't tell such a client from a copy for a standby, which must go on. Now there is no such copy,
    /// and the endpoints send no new clients until the barrier has passed.
    pub(crate) async fn kill_disguised_sessions(
        &self,
        session: &mut MysqlSession,
    ) -> Result<(), EngineError> {
        if self.config.dialect != Dialect::MariaDb {
            return Ok(());
        }
        let process = self.database_pid()?;
        // An idle connection is listed under its own name.
        let is_agent = |other: &ListedConnection| {
            (other.user == USER && other.is_idle) || self.agent_sessions.contains(process, other.id)
        };
        let is_client = |other: &ListedConnection| !is_agent(other) && !is_internal(other);
        session.kill_others("end the sessions that began on a standby", self.info(), is_client).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_procedure_reads_read_only_as_text() {
        let text = statements(Dialect::MariaDb).concat();
        assert!(text.contains(IS_READ_ONLY) && !text.replace(IS_READ_ONLY, "").contains("read_only"));
    }
}
