//! Changes passwords while the database runs.

use std::time::Duration;

use tokio::time::timeout;
use trine_engine_core::EngineError;
use trine_engine_core::common::password_hash::{caching_sha2, native};

use super::accounts::is_login_refused;
use crate::dialect::Dialect;
use crate::session::{ADMIN, MysqlSession, REPLICATION, USER, column, literal};
use crate::state::Mysql;

const ACTION: &str = "change a password";

/// How long to wait for another operation. A start can take hours.
const LOCK_TIMEOUT: Duration = Duration::from_secs(5);

impl Mysql {
    /// Logs in with one of the cluster's accounts, which may not have its newest password yet.
    pub(crate) async fn log_in_as(&self, user: &str) -> Result<MysqlSession, EngineError> {
        let login = |password: String| async move {
            MysqlSession::open(&self.paths.socket(), self.info(), user, &password).await
        };
        self.credentials.log_in(is_login_refused, login).await
    }

    /// Each node changes the cluster's accounts by itself, as at a start. Through the log, the change would
    /// lock out the agents of read replicas and restores, which have other passwords.
    pub(crate) async fn load_credentials(&self) -> Result<(), EngineError> {
        let credentials = self.credentials.get();
        if credentials.other_superusers.is_empty() {
            return Ok(());
        }
        let lock = timeout(LOCK_TIMEOUT, self.operation_lock.lock()).await;
        let _lock = lock.map_err(|_| EngineError::Timeout("finish its start or its repair"))?;
        if self.database_pid().is_err() {
            return Ok(());
        }
        if !self.accepts(USER, &credentials.superuser).await? {
            // The agent's own account comes last, so it shows whether all are done.
            let statements = [REPLICATION, ADMIN, USER].map(|user| {
                self.config.dialect.password_statements(&format!("{user}@localhost"), &credentials.superuser)
            });
            let mut session = self.new_session().await?;
            session.run(ACTION, "set session sql_log_bin = 0").await?;
            self.allow_local_writes(&mut session, true).await?;
            let changed = run_all(&mut session, statements.concat()).await;
            self.allow_local_writes(&mut session, false).await.and(changed)?;
        }
        self.write_credentials()
    }

    pub(crate) async fn set_app_password(&self, keeps_old: bool) -> Result<(), EngineError> {
        self.must_be_primary(ACTION)?;
        let (dialect, password) = (self.config.dialect, &self.credentials.get().app);
        // A second run would keep the new password in the place of the old one.
        if keeps_old && self.accepts("app", password).await? {
            return Ok(());
        }
        let mut session = self.new_session().await?;
        let asked = match dialect {
            Dialect::MariaDb => {
                "select host, if(plugin = 'mysql_native_password', authentication_string, '')"
            }
            Dialect::MySql => {
                "select host, if(plugin = 'caching_sha2_password', hex(authentication_string), '')"
            }
        };
        let (mut alone, mut beside) = (Vec::new(), Vec::new());
        for row in session.rows(ACTION, &format!("{asked} from mysql.user where user = 'app'")).await? {
            let [host, old] = [0, 1].map(|at| column::<String>(&row, at).unwrap_or_default());
            let account = format!("app@{}", literal(&host));
            match dialect {
                _ if !keeps_old || old.is_empty() => {
                    alone.extend(dialect.password_statements(&account, password))
                }
                // `mysql.user` shows the first method, and a later change keeps that one.
                Dialect::MariaDb => beside.push(format!(
                    "{account} identified via mysql_native_password using '{}' or mysql_native_password \
                     using {}",
                    native(password),
                    literal(&old)
                )),
                Dialect::MySql => beside.push(format!(
                    "{account} identified with caching_sha2_password as '{}' retain current password",
                    caching_sha2(password)
                )),
            }
        }
        if !beside.is_empty() {
            alone.extend(dialect.allowing_hashes(vec![format!("alter user {}", beside.join(", "))]));
        }
        session.run(ACTION, "set session sql_log_bin = 1").await?;
        run_all(&mut session, alone).await
    }

    async fn accepts(&self, user: &str, password: &str) -> Result<bool, EngineError> {
        match MysqlSession::open(&self.paths.socket(), self.info(), user, password).await {
            Err(error) if is_login_refused(&error) => Ok(false),
            login => login.map(|_| true),
        }
    }
}

/// Waits for no lock of a backup. After an error, runs only the statements that put settings back.
async fn run_all(session: &mut MysqlSession, statements: Vec<String>) -> Result<(), EngineError> {
    let mut outcome = session.run(ACTION, "set session lock_wait_timeout = 1").await;
    for statement in statements {
        if outcome.is_ok() || statement.starts_with("set global") {
            outcome = outcome.and(session.run(ACTION, &statement).await);
        }
    }
    outcome
}
