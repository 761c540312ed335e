//! The agent's own connections to the database, over its unix socket.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::task::JoinHandle;
use tokio::time::timeout;
use tokio_postgres::tls::NoTlsStream;
use tokio_postgres::{AsyncMessage, Client, Config, Connection, NoTls};
use trine_engine_core::EngineError;
use trine_platform::{BootClock, Clock as _};

/// The database in which the agent works.
pub(super) const HOME: &str = "postgres";

/// A connection to the database. Dropping the session closes the connection.
#[derive(Debug)]
pub(super) struct PgSession {
    pub(super) client: Client,
    /// Such a session is in another database than was asked for. It must not be kept: nobody can create a
    /// database while a session is in its template.
    pub(super) is_stand_in: bool,
    notices: Arc<Mutex<Vec<String>>>,
    task: JoinHandle<()>,
}

impl Drop for PgSession {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// Options that override the settings of the user, the database and the role: the agent's statements have no
/// time limit, and its commits obey the sync rule. The owner of a database can't give the session another
/// role, and no policy of row security runs in it.
pub(super) const OPTIONS: &str = "-c statement_timeout=0 -c lock_timeout=0 \
    -c idle_in_transaction_session_timeout=0 \
    -c synchronous_commit=on -c default_transaction_read_only=off -c client_min_messages=warning \
    -c search_path=pg_catalog -c default_transaction_isolation=read\\ committed -c role=none \
    -c standard_conforming_strings=on -c row_security=off -c local_preload_libraries=";

/// The first version with `transaction_timeout`. An older one refuses a connection with this option.
pub(super) const TRANSACTION_TIMEOUT_SINCE: u32 = 17;

/// The time limits that [`OPTIONS`] can't lift, with their first versions.
const NEWER_TIMEOUTS: [(u32, &str); 2] =
    [(14, "idle_session_timeout"), (TRANSACTION_TIMEOUT_SINCE, "transaction_timeout")];

/// How long connecting may take. A database that has not let the agent in by then counts as not answering.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

impl PgSession {
    /// Connects with a role and its password.
    pub(super) async fn login(
        sockets: &Path,
        port: u16,
        account: (&str, &str),
        database: &str,
    ) -> Result<Self, EngineError> {
        Self::start(config(account, database).host_path(sockets).port(port).connect(NoTls)).await
    }

    /// Connects as `app`, without the agent's options.
    pub(super) async fn as_client(sockets: &Path, port: u16, password: &str) -> Result<Self, EngineError> {
        let mut config = config(("app", password), "app");
        Self::start(config.options("").host_path(sockets).port(port).connect(NoTls)).await
    }

    async fn start<S: AsyncRead + AsyncWrite + Unpin + Send + 'static>(
        connect: impl Future<Output = Result<(Client, Connection<S, NoTlsStream>), tokio_postgres::Error>>,
    ) -> Result<Self, EngineError> {
        let (client, mut connection) = timeout(BootClock.patient(CONNECT_TIMEOUT), connect)
            .await
            .map_err(|_| EngineError::Timeout("accept the agent's connection"))?
            .map_err(EngineError::sql("accept the agent's connection"))?;
        let version = connection.parameter("server_version").unwrap_or_default();
        let major = version.split(|c: char| !c.is_ascii_digit()).next().and_then(|major| major.parse().ok());
        let notices = Arc::new(Mutex::new(Vec::new()));
        let heard = Arc::clone(&notices);
        let task = tokio::spawn(async move {
            while let Some(Ok(message)) = std::future::poll_fn(|cx| connection.poll_message(cx)).await {
                if let AsyncMessage::Notice(n) = message {
                    let mut heard = heard.lock();
                    if heard.len() < 100 {
                        heard.push(n.message().chars().take(1000).collect::<String>());
                    }
                }
            }
        });
        let session = Self { client, is_stand_in: false, notices, task };
        let known = NEWER_TIMEOUTS.iter().filter(|(since, _)| major >= Some(*since));
        let lift: String = known.map(|(_, name)| format!("set {name} = 0;")).collect();
        if !lift.is_empty() {
            let action = "accept the agent's connection";
            let lifted = timeout(BootClock.patient(CONNECT_TIMEOUT), session.run(action, &lift)).await;
            lifted.map_err(|_| EngineError::Timeout(action))??;
        }
        Ok(session)
    }

    /// The warnings that the database has sent in this session.
    pub(super) fn notices(&self) -> Vec<String> {
        self.notices.lock().clone()
    }

    /// Runs statements without parameters.
    pub(super) async fn run(&self, action: &'static str, statements: &str) -> Result<(), EngineError> {
        self.client.batch_execute(statements).await.map_err(EngineError::sql(action))
    }
}

fn config((role, password): (&str, &str), database: &str) -> Config {
    let mut config = Config::new();
    config.user(role).password(password).dbname(database).application_name("trine_agent").options(OPTIONS);
    // A missing library of the whole server must be noticed. That of one database is no fault of this node.
    // Only a superuser may set the option.
    if database != HOME && role == "trine" {
        config.options(format!("{OPTIONS} -c session_preload_libraries="));
    }
    config
}
