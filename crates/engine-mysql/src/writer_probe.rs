//! The client that checks whether a writer endpoint serves MariaDB or MySQL.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use mysql_async::prelude::Queryable;
use mysql_async::{Conn, Error, OptsBuilder, Row};
use tokio::io::copy_bidirectional;
use tokio::net::TcpListener;
use tokio::time::sleep;
use trine_engine_core::{EngineError, ProbeAnswer, ProbeError, ProbeTls, SharedCredentials, WriterProbe};
use trine_platform::BoxStream;

use super::copy::BACKUP_MARK;
use super::dialect::Dialect;
use super::dialect_info::DialectInfo;
use super::lifecycle::accounts::is_login_refused;
use super::probe_tls::forward_login;
use super::session::column;

/// The pause between two looks at commits that wait.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// After this many pauses without an acknowledgement, the commits count as waiting. The probe then still ends
/// in the second in which it has begun.
const MAX_POLLS: usize = 7;

/// The server checks whether it may write before it finds that this table does not exist.
const WRITE: &str = "delete from app.`trine probe` where false";

/// MariaDB looks for the table before it waits for the global read lock, except in this statement.
const LOCK: &str = "lock tables app.`trine probe` write";

/// `ER_OPTION_PREVENTS_STATEMENT` and `ER_CANT_EXECUTE_IN_READ_ONLY_TRANSACTION`.
const READ_ONLY: u16 = 1290;
const READ_ONLY_TRANSACTION: u16 = 1792;
/// `ER_LOCK_WAIT_TIMEOUT`: somebody holds `FLUSH TABLES WITH READ LOCK`, or a `BACKUP STAGE`.
const LOCKED: u16 = 1205;
/// `ER_DBACCESS_DENIED_ERROR`, `ER_TABLEACCESS_DENIED_ERROR`, `ER_USER_LIMIT_REACHED` and
/// `ER_MUST_CHANGE_PASSWORD`.
const DENIED: [u16; 4] = [1044, 1142, 1226, 1820];
/// `ER_BAD_DB_ERROR` and `ER_NO_SUCH_TABLE`.
const NOT_FOUND: [u16; 2] = [1049, 1146];

/// A client with the user `app`. It changes nothing: `app` has no table that every cluster has, and each
/// change would add a transaction to the binary log. Instead, it begins a write, and asks whether commits
/// wait for a standby.
#[derive(derive_more::Debug)]
#[debug("MysqlProbe(…)")] // Does not show the password.
pub(super) struct MysqlProbe {
    dialect: Dialect,
    info: &'static DialectInfo,
    credentials: SharedCredentials,
}

impl MysqlProbe {
    pub(super) fn new(dialect: Dialect, info: &'static DialectInfo, credentials: SharedCredentials) -> Self {
        Self { dialect, info, credentials }
    }

    async fn ask(&self, port: u16, connected: &AtomicBool) -> Result<ProbeAnswer, Error> {
        let options = OptsBuilder::default().ip_or_hostname("127.0.0.1").tcp_port(port);
        let options = options.user(Some("app")).pass(Some(&*self.credentials.get().app));
        // With these values, the driver need not ask the server for them first. With its socket, the driver
        // would bypass the endpoint.
        let options = options.prefer_socket(false).max_allowed_packet(Some(1 << 20)).wait_timeout(Some(60));
        let mut session = Conn::new(options).await?;
        connected.store(true, Ordering::Relaxed);
        session.query_drop("set session lock_wait_timeout = 1").await?;
        let read_only = |why: &str| ProbeAnswer::ReadOnly(why.to_owned());
        let is_locked = self.dialect == Dialect::MariaDb
            && session.query_first(format!("select is_free_lock({BACKUP_MARK})")).await? == Some(true)
            && matches!(session.query_drop(LOCK).await, Err(Error::Server(e)) if e.code == LOCKED);
        let answer = match session.query_drop(WRITE).await {
            _ if is_locked => read_only("a session holds the global read lock, or a backup lock"),
            Err(Error::Server(e)) if e.code == READ_ONLY => read_only("read_only is on"),
            Err(Error::Server(e)) if e.code == READ_ONLY_TRANSACTION => {
                read_only("transaction_read_only is on")
            }
            Err(Error::Server(e)) if e.code == LOCKED => read_only("a session holds the global read lock"),
            Err(Error::Server(e)) if DENIED.contains(&e.code) => ProbeAnswer::Refused(e.message),
            Err(Error::Server(e)) if NOT_FOUND.contains(&e.code) => self.check_commits(&mut session).await?,
            Err(error) => return Err(error),
            Ok(()) => self.check_commits(&mut session).await?,
        };
        // The answer has come: nothing depends on the end of the session.
        let _ = session.disconnect().await;
        Ok(answer)
    }

    /// Commits wait if they need a standby and none is connected, or if no wait of a commit ends.
    async fn check_commits(&self, session: &mut Conn) -> Result<ProbeAnswer, Error> {
        let [ended_waits, _] = self.info.ack_waits;
        let mut ended_at_first = None;
        for poll in 0..=MAX_POLLS {
            if poll > 0 {
                sleep(POLL_INTERVAL).await;
            }
            let rows: Vec<Row> = session.query("show global status like 'Rpl_semi_sync%'").await?;
            let status: BTreeMap<String, String> =
                rows.iter().filter_map(|row| column(row, 0).zip(column(row, 1))).collect();
            let is = |name: &str, value: &str| status.get(name).is_some_and(|found| found == value);
            if !is(self.info.wait_status, "ON") {
                return Ok(ProbeAnswer::Answered);
            }
            let ended = status.get(ended_waits).cloned();
            let has_progress = *ended_at_first.get_or_insert_with(|| ended.clone()) != ended;
            if has_progress || (is(self.info.waiting_commits, "0") && !is(self.info.ack_clients, "0")) {
                return Ok(ProbeAnswer::Answered);
            }
        }
        Ok(ProbeAnswer::WritesWait)
    }
}

#[async_trait]
impl WriterProbe for MysqlProbe {
    async fn run(
        &self,
        mut endpoint: BoxStream,
        tls: Option<&dyn ProbeTls>,
        connected: &AtomicBool,
    ) -> Result<ProbeAnswer, ProbeError> {
        // The driver can't use an existing connection. So the driver connects to a port of this machine.
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.map_err(ProbeError::Connection)?;
        let port = listener.local_addr().map_err(ProbeError::Connection)?.port();
        let forward = async move {
            let (mut driver, _) = listener.accept().await.map_err(ProbeError::Connection)?;
            driver.set_nodelay(true).map_err(ProbeError::Connection)?;
            if let Some(tls) = tls {
                endpoint = forward_login(&mut driver, endpoint, tls).await?;
            }
            // This also forwards the end of the session. Without it, the database logs a broken connection.
            let _ = copy_bidirectional(&mut driver, &mut endpoint).await;
            Ok::<(), ProbeError>(())
        };
        let (answer, forwarded) = tokio::join!(self.ask(port, connected), forward);
        match answer.map_err(EngineError::mysql("answer a probe")) {
            Ok(answer) => Ok(answer),
            Err(error) if is_login_refused(&error) && !error.is_out_of_connections() => {
                Ok(ProbeAnswer::Refused(error.chain()))
            }
            // The driver does not know why a handshake has failed.
            Err(error) => forwarded.and(Err(error.into())),
        }
    }
}
