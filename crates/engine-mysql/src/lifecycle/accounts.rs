//! The cluster's own accounts in the database. They do not expire, and the agent undoes what somebody does to
//! them.
//!
//! Each start of the database repairs them before it accepts connections (`init_file`). This happens on every
//! node, and is not written to the binary log. While a node is the primary, its agent checks them regularly
//! (`maintenance.rs`). The standbys get these repairs through the log.

use mysql_async::{DriverError, Error};
use trine_engine_core::{EngineError, Finding};

use crate::dialect::Dialect;
use crate::session::{ADMIN, MysqlSession, REPLICATION, USER, column};
use crate::state::Mysql;

/// Returns whether the database refuses the login permanently: the account is missing, locked or expired, or
/// has another password.
///
/// Errors that pass by themselves do not count: too many connections, a shutdown, too little memory, a broken
/// connection.
pub(crate) fn is_login_refused(error: &EngineError) -> bool {
    const TRANSIENT: [u16; 10] = [1037, 1038, 1040, 1041, 1053, 1135, 1158, 1159, 1160, 1161];
    match error {
        EngineError::MySql { source: Error::Server(e), .. } => !TRANSIENT.contains(&e.code),
        // If the user does not exist, MySQL asks for another authentication plugin, as if the user existed.
        EngineError::MySql { source: Error::Driver(e), .. } => matches!(
            e,
            DriverError::UnknownAuthPlugin { .. }
                | DriverError::CleartextPluginDisabled
                | DriverError::MysqlOldPasswordDisabled
        ),
        _ => false,
    }
}

/// Returns the finding that `app` has the privilege `process`, which release 33c4ff34 granted.
pub(crate) async fn revealing_grants(session: &mut MysqlSession) -> Result<Option<Finding>, EngineError> {
    let asked = "select grantee from information_schema.user_privileges \
                 where grantee like '''app''@%' and privilege_type = 'PROCESS' order by 1";
    let rows = session.rows("report the privileges of app", asked).await?;
    let accounts: Vec<String> = rows.iter().filter_map(|row| column(row, 0)).collect();
    Ok(Finding::note(
        "app sees the statements of other users",
        accounts.iter().map(|account| format!("grant process on *.* to {account}")).collect(),
        "The list of processes shows them, with the passwords that they contain.",
        &format!("revoke process on *.* from {}", accounts.join(", ")),
    ))
}

impl Mysql {
    /// Returns the statements that create or repair the accounts of the agent, of administrators and of the
    /// receivers, whatever state they are in.
    pub(crate) fn account_statements(&self) -> Vec<String> {
        let info = self.info();
        let password = &self.credentials.get().superuser;
        let own = |name: &str, right: &str| {
            let mut all = self.config.dialect.password_statements(&format!("{name}@localhost"), password);
            all.extend([
                format!(
                    "alter user {name}@localhost require none with max_queries_per_hour 0 \
                     max_updates_per_hour 0 max_connections_per_hour 0 max_user_connections 0 {}",
                    info.never_expires
                ),
                format!("grant {right} on *.* to {name}@localhost"),
            ]);
            all
        };
        let all = own(USER, "all").into_iter().chain(own(ADMIN, "all"));
        all.chain(own(REPLICATION, "replication slave"))
            .chain([USER, ADMIN].map(|name| format!("grant grant option on *.* to {name}@localhost")))
            .chain(info.admin_limits.iter().chain(info.app_upgrades).map(|&s| s.to_owned()))
            .collect()
    }

    /// Returns the statements that the database runs at each start, before it accepts connections.
    pub(crate) fn init_file_statements(&self) -> String {
        let first = ["set session sql_log_bin = 0".to_owned(), self.info().session.to_owned()];
        first
            .into_iter()
            .chain(self.account_statements())
            .map(|statement| format!("{statement};\n"))
            .collect()
    }

    /// Makes MySQL know a user's password, by logging in once. Until MySQL knows a password, it demands the
    /// password itself, which many clients refuse to send without TLS. Does nothing on MariaDB.
    pub(crate) async fn cache_password(&self, user: &str, password: &str) -> Result<(), EngineError> {
        match self.config.dialect {
            Dialect::MariaDb => Ok(()),
            Dialect::MySql => {
                MysqlSession::open(&self.paths.socket(), self.info(), user, password).await.map(drop)
            }
        }
    }

    /// Returns the first of the cluster's accounts that the database refuses, and the database's error.
    pub(crate) async fn refused_account(&self) -> Option<(&'static str, EngineError)> {
        for user in [USER, ADMIN, REPLICATION] {
            if let Err(error) = self.log_in_as(user).await
                && is_login_refused(&error)
            {
                return Some((user, error));
            }
        }
        None
    }

    pub(crate) async fn client_error(&self) -> Option<String> {
        let query = async {
            let password = &self.credentials.get().app;
            let mut session = MysqlSession::open(&self.paths.socket(), self.info(), "app", password).await?;
            session.run("answer a client", "select count(*) from information_schema.schemata").await
        };
        let is_password = |error: &EngineError| match error {
            EngineError::MySql { source: Error::Server(said), .. } => said.code == 1045,
            _ => false,
        };
        let error = query.await.err().filter(|e| !is_password(e) && !e.is_out_of_connections())?;
        // After a failed `init_connect`, the database may only close the connection. The agent is exempt.
        let is_of_client = matches!(error, EngineError::MySql { .. }) && self.new_session().await.is_ok();
        is_of_client.then(|| std::error::Error::source(&error).map(ToString::to_string))?
    }

    /// Why the database refuses the user `app` with the password that is configured on this node. `None`: no
    /// refusal is known.
    pub(crate) async fn client_login_error(&self) -> Option<String> {
        self.database_pid().ok()?;
        let login =
            MysqlSession::open(&self.paths.socket(), self.info(), "app", &self.credentials.get().app).await;
        let error = login.err().filter(|e| is_login_refused(e) && !e.is_out_of_connections())?;
        match error {
            EngineError::MySql { source: Error::Server(e), .. } => Some(e.message),
            other => Some(other.chain()),
        }
    }
}

#[cfg(test)]
mod tests {
    use mysql_async::ServerError;

    use super::*;

    #[test]
    fn a_refusal_is_distinguished_from_what_passes() {
        let said = |code: u16| {
            let source = Error::Server(ServerError { code, message: String::new(), state: String::new() });
            is_login_refused(&EngineError::MySql { action: "accept the agent's connection", source })
        };
        // Wrong password; expired password (two codes); locked account on MySQL and on MariaDB; too many
        // wrong passwords (two codes).
        assert!([1045, 1820, 1862, 3118, 4151, 4150, 3955].into_iter().all(said));
        assert!(![1040, 1053].into_iter().any(said));
        assert!(!is_login_refused(&EngineError::Timeout("accept the agent's connection")));
    }
}
