//! Clients that write through an endpoint until they are stopped, and record the answers. They work with
//! every database. By default they have only the timeouts of their URI, and try its addresses in their order.

mod mariadb;
mod postgres;
mod redis;
mod session;

use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use anyhow::Result;
use serde::{Deserialize, Serialize};
use tokio::time::{sleep, timeout};

use mariadb::MariadbWriter;
use postgres::PostgresWriter;
pub use postgres::connect;
use redis::RedisWriter;
pub use session::{Acknowledgement, WriterSession};

use crate::dsn::AS_PRINTED;
use crate::wait::{now_ns, while_running};
use crate::writer_report::{Ack, SessionEnd, WriterReport};
use crate::{mariadb as mariadb_client, redis as redis_client};

/// The options of a writer.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct WriterOptions {
    /// The URI to write to, with one or more hosts.
    pub dsn: String,
    /// The table. It is created if it is missing.
    pub table: String,
    /// The number of concurrent clients.
    pub clients: usize,
    /// The first id. Writers that share a table each need a range of their own.
    pub first_id: i64,
    /// The shortest time between two inserts of one client, in milliseconds.
    pub pace_ms: u64,
    /// The client's own time limit for a login at one host, in milliseconds. 0: only what the URI says.
    pub connect_timeout_ms: u64,
    /// The client's own time limit for the answer to an insert, in milliseconds. 0: none. An insert without
    /// an answer counts as unknown.
    pub answer_timeout_ms: u64,
    /// `statement_timeout` of the sessions, in milliseconds. 0: no timeout.
    pub statement_timeout_ms: u64,
    /// Also read after every insert. A read is an answer of the primary, too.
    pub reads: bool,
    /// Reconnect whenever a session ends. Otherwise, each client has one session, and stops when that session
    /// ends.
    pub reconnect: bool,
    /// `synchronous_commit` of the sessions. `None`: the server's own setting.
    pub synchronous_commit: Option<String>,
}

impl Default for WriterOptions {
    fn default() -> Self {
        Self {
            dsn: String::new(),
            table: "ledger".into(),
            clients: 4,
            first_id: 0,
            pace_ms: 10,
            connect_timeout_ms: 0,
            answer_timeout_ms: 0,
            statement_timeout_ms: 0,
            reads: false,
            reconnect: true,
            synchronous_commit: None,
        }
    }
}

/// Returns a time limit of [`WriterOptions`].
fn limit(milliseconds: u64) -> Duration {
    if milliseconds == 0 { AS_PRINTED } else { Duration::from_millis(milliseconds) }
}

/// What a running writer has seen so far.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub struct WriterProgress {
    /// Acknowledged inserts.
    pub acked: u64,
    /// Inserts that were sent and not answered, or not with OK.
    #[serde(default)]
    pub unknown: u64,
    /// The id after the highest id that was sent.
    pub sent: i64,
    /// When the client that has waited longest got its last acknowledgement, in nanoseconds since boot. 0: a
    /// client has got none.
    pub last_ack_ns: u64,
    /// Whether a session has ended that must not reconnect.
    pub ended: bool,
}

/// The counters behind [`WriterProgress`], and the flag that ends the clients.
#[derive(Debug, Default)]
pub struct WriterState {
    acked: AtomicU64,
    unknown: AtomicU64,
    sent: AtomicI64,
    /// By the client's number.
    last_acks_ns: Mutex<Vec<u64>>,
    ended: AtomicBool,
    stop: AtomicBool,
}

impl WriterState {
    /// Returns what was seen so far.
    #[must_use]
    pub fn progress(&self) -> WriterProgress {
        WriterProgress {
            acked: self.acked.load(Ordering::Relaxed),
            unknown: self.unknown.load(Ordering::Relaxed),
            sent: self.sent.load(Ordering::Relaxed),
            last_ack_ns: self.last_acks_ns.lock().unwrap().iter().copied().min().unwrap_or(0),
            ended: self.ended.load(Ordering::Relaxed),
        }
    }

    /// Ends each client after its current request.
    pub fn stop(&self) {
        self.stop.store(true, Ordering::Relaxed);
    }

    fn stopped(&self) -> bool {
        self.stop.load(Ordering::Relaxed)
    }

    fn record_sent(&self, id: i64) {
        self.sent.fetch_max(id + 1, Ordering::Relaxed);
    }

    fn record_acknowledged(&self, client: usize, at_ns: u64) {
        self.acked.fetch_add(1, Ordering::Relaxed);
        self.last_acks_ns.lock().unwrap()[client] = at_ns;
    }

    fn record_unknown(&self) {
        self.unknown.fetch_add(1, Ordering::Relaxed);
    }

    /// Treats a missing answer like any other error.
    async fn within<T>(&self, time: Duration, what: impl Future<Output = Result<T>>) -> Result<T> {
        while_running(|| self.stopped(), timeout(time, what)).await??
    }
}

/// Creates the table. Waits up to `within` for the endpoint.
///
/// # Errors
/// The table can't be created in time. Returns the last error.
pub async fn prepare(options: &WriterOptions, within: Duration) -> Result<()> {
    let deadline = now_ns() + u64::try_from(within.as_nanos())?;
    loop {
        let once = async {
            match DatabaseKind::of(&options.dsn) {
                DatabaseKind::Postgres => PostgresWriter::prepare(options).await,
                DatabaseKind::Mariadb => MariadbWriter::prepare(options).await,
                DatabaseKind::Redis => RedisWriter::prepare(options).await,
            }
        };
        match timeout(Duration::from_secs(10), once).await.unwrap_or_else(|e| Err(e.into())) {
            Ok(()) => return Ok(()),
            Err(e) if now_ns() > deadline => return Err(e.context("making the table through the endpoint")),
            Err(_) => sleep(Duration::from_millis(50)).await,
        }
    }
}

/// The kind of database to which a DSN leads.
enum DatabaseKind {
    Postgres,
    Mariadb,
    Redis,
}

impl DatabaseKind {
    fn of(dsn: &str) -> Self {
        match dsn {
            dsn if mariadb_client::is_mariadb(dsn) => Self::Mariadb,
            dsn if redis_client::is_redis(dsn) => Self::Redis,
            _ => Self::Postgres,
        }
    }
}

/// Returns the statement that reads the id of each row in a writer's table, and the node and the epoch that
/// wrote the row. If the database does not know these, the node is empty and the epoch is 0.
#[must_use]
pub fn rows_sql(dsn: &str, table: &str) -> String {
    match DatabaseKind::of(dsn) {
        DatabaseKind::Mariadb => format!("select number, '', 0 from {table}"),
        _ => format!("select id, node, epoch from {table}"),
    }
}

/// Runs the clients until [`WriterState::stop`], or until the only session has ended, and returns what the
/// clients saw.
pub async fn run(options: WriterOptions, live: Arc<WriterState>) -> WriterReport {
    match DatabaseKind::of(&options.dsn) {
        DatabaseKind::Postgres => run_as::<PostgresWriter>(options, live).await,
        DatabaseKind::Mariadb => run_as::<MariadbWriter>(options, live).await,
        DatabaseKind::Redis => run_as::<RedisWriter>(options, live).await,
    }
}

async fn run_as<L: WriterSession>(options: WriterOptions, live: Arc<WriterState>) -> WriterReport {
    let report = Arc::new(Mutex::new(WriterReport {
        table: options.table.clone(),
        clients: options.clients,
        start_ns: now_ns(),
        ..WriterReport::default()
    }));
    *live.last_acks_ns.lock().unwrap() = vec![0; options.clients];
    let clients: Vec<_> = (0..options.clients)
        .map(|n| tokio::spawn(client::<L>(options.clone(), n, Arc::clone(&live), Arc::clone(&report))))
        .collect();
    for c in clients {
        if let Err(e) = c.await {
            let mut r = report.lock().unwrap();
            *r.errors.entry(format!("the client itself failed: {e}")).or_default() += 1;
        }
    }
    let mut report = std::mem::take(&mut *report.lock().unwrap());
    report.end_ns = now_ns();
    report
}

async fn client<L: WriterSession>(
    options: WriterOptions,
    number: usize,
    live: Arc<WriterState>,
    report: Arc<Mutex<WriterReport>>,
) {
    let step = i64::try_from(options.clients).unwrap_or(1);
    let mut id = options.first_id + i64::try_from(number).unwrap_or(0);
    let answer = limit(options.answer_timeout_ms);
    let mut session: Option<L> = None;
    let failed = |e: &anyhow::Error, what: &str| {
        let mut r = report.lock().unwrap();
        *r.errors.entry(format!("{what}: {}", L::kind(e))).or_default() += 1;
        if !options.reconnect {
            r.ended.get_or_insert(SessionEnd {
                sqlstate: L::code(e),
                message: format!("{e:#}"),
                at_ns: now_ns(),
            });
            live.ended.store(true, Ordering::Relaxed);
        }
    };
    while !live.stopped() {
        let mut open_session = match session.take() {
            Some(s) => s,
            None => match live.within(AS_PRINTED, L::open(&options, number)).await {
                Ok(s) => s,
                Err(e) => {
                    failed(&e, "connect");
                    if !options.reconnect {
                        return;
                    }
                    sleep(Duration::from_millis(5)).await;
                    continue;
                }
            },
        };
        let sent_ns = now_ns();
        live.record_sent(id);
        match live.within(answer, open_session.write(id)).await {
            Ok(Acknowledgement { node, epoch, not_replicated }) => {
                let acked_ns = now_ns();
                let ack = Ack { id, client: number, sent_ns, acked_ns, node, epoch };
                let mut r = report.lock().unwrap();
                if not_replicated {
                    r.let_through.push(id);
                } else {
                    r.acks.push(ack);
                    live.record_acknowledged(number, acked_ns);
                }
            }
            Err(e) => {
                report.lock().unwrap().unknown.push(id);
                live.record_unknown();
                failed(&e, "insert");
                id += step;
                if !options.reconnect {
                    return;
                }
                continue;
            }
        }
        id += step;
        if options.reads {
            let sent_ns = now_ns();
            match live.within(answer, open_session.read()).await {
                Ok(Acknowledgement { node, epoch, .. }) => {
                    report.lock().unwrap().reads.push(Ack {
                        id: -1,
                        client: number,
                        sent_ns,
                        acked_ns: now_ns(),
                        node,
                        epoch,
                    });
                }
                Err(e) => {
                    failed(&e, "read");
                    if !options.reconnect {
                        return;
                    }
                    continue;
                }
            }
        }
        session = Some(open_session);
        let rest =
            Duration::from_millis(options.pace_ms).saturating_sub(Duration::from_nanos(now_ns() - sent_ns));
        if !rest.is_zero() {
            sleep(rest).await;
        }
    }
}
