//! The client that checks whether a writer endpoint serves PostgreSQL.

use std::sync::atomic::{AtomicBool, Ordering};

use async_trait::async_trait;
use tokio_postgres::{Config, Error, NoTls, SimpleQueryMessage};
use trine_engine_core::{EngineError, ProbeAnswer, ProbeError, ProbeTls, SharedCredentials, WriterProbe};
use trine_platform::BoxStream;

/// The options of a probe's session, whatever the role `app` is set to.
const OPTIONS: &str = "-c synchronous_commit=on -c search_path=pg_catalog";

/// Commits an empty message: about 100 bytes of log, and no table. If the write of an earlier probe still
/// waits for the standbys, there is no second write: its session would stay until the standbys are back, and
/// such sessions would use up all connections. The probes of other nodes in the same second do not count.
/// Unlike a row, a message can be written in a read-only transaction.
const WRITE: &str = "select pg_logical_emit_message(true, 'trine', ''), \
    current_setting('transaction_read_only') where not exists (select from \
    pg_stat_get_activity(null) where application_name = 'trine_probe' and wait_event = 'SyncRep' \
    and query_start < now() - interval '0.5 s')";

/// The beginnings of the error codes with which a database that is up refuses a role: its login, its database
/// and its rights.
const REFUSALS: [&str; 3] = ["28", "3D", "42"];

/// The protocol name with which a client begins directly with TLS.
const PROTOCOLS: &[&[u8]] = &[b"postgresql"];

/// A client with the role `app`.
#[derive(Debug)]
pub(crate) struct PostgresProbe(pub(crate) SharedCredentials);

#[async_trait]
impl WriterProbe for PostgresProbe {
    async fn run(
        &self,
        mut endpoint: BoxStream,
        tls: Option<&dyn ProbeTls>,
        connected: &AtomicBool,
    ) -> Result<ProbeAnswer, ProbeError> {
        if let Some(tls) = tls {
            endpoint = tls.encrypt(endpoint, PROTOCOLS).await?;
        }
        let mut config = Config::new();
        config.user("app").password(&self.0.get().app).dbname("app");
        config.application_name("trine_probe").options(OPTIONS);
        let (client, connection) = match config.connect_raw(endpoint, NoTls).await {
            Ok(session) => session,
            Err(error) => return refusal(error),
        };
        connected.store(true, Ordering::Relaxed);
        let write = async move {
            let answer = client.simple_query(WRITE).await;
            // The connection ends when the client is dropped.
            drop(client);
            answer
        };
        let messages = match tokio::join!(write, connection).0 {
            Ok(messages) => messages,
            Err(error) => return refusal(error),
        };
        let read_only = messages.iter().find_map(|message| match message {
            SimpleQueryMessage::Row(row) => row.try_get(1).ok().flatten(),
            _ => None,
        });
        Ok(match read_only {
            Some("off") => ProbeAnswer::Written,
            Some(_) => ProbeAnswer::ReadOnly("default_transaction_read_only is on".to_owned()),
            None => ProbeAnswer::WritesWait,
        })
    }
}

fn refusal(error: Error) -> Result<ProbeAnswer, ProbeError> {
    let refused = error.as_db_error().filter(|e| REFUSALS.iter().any(|c| e.code().code().starts_with(c)));
    match refused.map(|e| e.message().to_owned()) {
        Some(message) => Ok(ProbeAnswer::Refused(message)),
        None => Err(EngineError::sql("answer a probe")(error).into()),
    }
}
