//! Clients that append to a list and overwrite registers while faults happen, and record the answers.
//!
//! Most clients connect as an application does, and their pauses are the run's pauses. But they all use the
//! same node. So each node also has a *witness*: a client that prefers this node and gives up soon. Only such
//! clients can hear an old and a new primary at the same time.

mod readers;

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use tokio::time::{sleep, timeout};
use trine_history::list::{Append, Read};
use trine_history::register::{Operation, RegisterOperation};
use trine_history::{OperationOutcome, Span};

use super::engine::TestedEngine;
use super::history::{AnswerRecord, OperationLog};
use super::session::{ClientSession, Failure, WorkloadRequest, WorkloadResponse};
use crate::cluster::Cluster;
use crate::dsn::AS_PRINTED;
use crate::wait::{now_ns, wait_until, while_running};

pub use readers::StrongReaders;

/// The number of clients that append to the list.
const APPENDERS: u32 = 4;
/// The number of clients that write and read registers.
const OVERWRITERS: u32 = 4;
/// The number of clients that are no witnesses. They come first.
const APPLICATIONS: u32 = 5;
/// The number of registers. The number is small, so that several clients use the same register.
const REGISTERS: u32 = 3;
/// The shortest time between two requests of one client.
const PACE: Duration = Duration::from_millis(30);
/// A witness's time limit to open a session. Each address has a third of this time.
const CONNECT: Duration = Duration::from_millis(4500);
/// A witness's time limit for an answer. After it, the outcome of the request is unknown.
const ANSWER: Duration = Duration::from_secs(4);
/// The time limit for writes to be acknowledged again after a fault. The limit only ends a run that hangs: it
/// says nothing about the speed of a failover.
const WRITE_TIMEOUT: Duration = Duration::from_secs(40);
/// The number of values after which a client makes the database reorganise its files.
const COMPACT_EVERY: u64 = 150;

/// The state that all clients share.
#[derive(Debug, Default)]
struct Shared {
    stop: AtomicBool,
    /// The number of acknowledged writes of each client.
    acknowledged: [AtomicU64; (APPENDERS + OVERWRITERS) as usize],
    history: Mutex<OperationLog>,
    /// The place and the value of the last acknowledged append in the list.
    newest_append: Mutex<(usize, u64)>,
}

/// The running clients. Dropping the value ends the clients.
#[derive(Debug)]
pub struct Workload {
    shared: Arc<Shared>,
    thread: Option<JoinHandle<Result<()>>>,
}

impl Workload {
    /// Creates the tables, starts the clients, and waits until writes are acknowledged.
    ///
    /// # Errors
    /// Writes are not acknowledged in time.
    pub fn start(cluster: &Cluster, engine: TestedEngine) -> Result<Self> {
        engine.prepare(cluster, REGISTERS)?;
        let names: Vec<&str> = cluster.nodes().iter().map(|n| n.name.as_str()).collect();
        // Only PostgreSQL's URI has timeouts for a silent machine.
        let printed =
            if engine == TestedEngine::Postgres { Cluster::writers } else { Cluster::balanced_writer };
        let mut dsns = vec![printed(cluster)?; APPLICATIONS as usize];
        for first in 0..names.len() {
            let order: Vec<&str> = names.iter().cycle().skip(first).take(names.len()).copied().collect();
            dsns.push(cluster.writer_at(&order)?);
        }
        let shared = Arc::new(Shared::default());
        let of_clients = Arc::clone(&shared);
        let thread = cluster.client_namespace().spawn(move || {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
            runtime.block_on(async {
                let client = |n: u32| WorkloadClient::new(&of_clients, engine, &dsns, n);
                let appenders = (0..APPENDERS).map(|n| tokio::spawn(appender(client(n))));
                let overwriters = (0..OVERWRITERS).map(|n| tokio::spawn(overwriter(client(n + APPENDERS))));
                for done in appenders.chain(overwriters).collect::<Vec<_>>() {
                    done.await.context("a client failed itself")?;
                }
                Ok(())
            })
        });
        let started = Self { shared, thread: Some(thread) };
        started.wait_acknowledged(20)?;
        Ok(started)
    }

    /// Waits until `more` further writes are acknowledged, and at least one of each client.
    ///
    /// # Errors
    /// The writes are not acknowledged in time.
    pub fn wait_acknowledged(&self, more: u64) -> Result<()> {
        let counts = || self.shared.acknowledged.each_ref().map(|count| count.load(Ordering::Relaxed));
        let from = counts();
        wait_until(&format!("{more} more acknowledged writes"), WRITE_TIMEOUT, || {
            let new: Vec<u64> = counts().iter().zip(from).map(|(now, from)| now - from).collect();
            ensure!(!new.contains(&0), "a client does not recover; the new writes of each: {new:?}");
            Ok(new.iter().sum::<u64>() >= more)
        })
    }

    /// Returns what the clients have seen so far.
    #[must_use]
    pub fn history(&self) -> OperationLog {
        self.shared.history.lock().unwrap().clone()
    }

    /// Ends the clients, and returns everything that they saw.
    ///
    /// # Errors
    /// A client itself has failed.
    pub fn stop(mut self) -> Result<OperationLog> {
        self.shared.stop.store(true, Ordering::Relaxed);
        let thread = self.thread.take().context("the clients' thread")?;
        thread.join().map_err(|_| anyhow::anyhow!("the clients' thread panicked"))??;
        Ok(self.history())
    }
}

impl Drop for Workload {
    fn drop(&mut self) {
        self.shared.stop.store(true, Ordering::Relaxed);
    }
}

/// Returns the time of the request in nanoseconds since boot, and the primary's list.
///
/// # Errors
/// The list can't be read, or is damaged.
pub fn read_list(cluster: &Cluster, engine: TestedEngine) -> Result<(u64, Vec<u64>)> {
    cluster.as_client(async move |dsn| Ok((now_ns(), engine.list(&dsn).await?))).context("reading the list")
}

/// One client, with its own values and its own session.
struct WorkloadClient {
    shared: Arc<Shared>,
    engine: TestedEngine,
    number: u32,
    dsn: String,
    next: u64,
    session: Option<Box<dyn ClientSession>>,
}

impl WorkloadClient {
    fn new(shared: &Arc<Shared>, engine: TestedEngine, dsns: &[String], number: u32) -> Self {
        let dsn = dsns[number as usize].clone();
        Self {
            shared: Arc::clone(shared),
            engine,
            number,
            dsn,
            next: u64::from(number + 1) * 1_000_000_000,
            session: None,
        }
    }

    fn is_witness(&self) -> bool {
        self.number >= APPLICATIONS
    }

    /// Waits for an answer. Only a witness gives up after `limit`.
    async fn wait<T>(&self, limit: Duration, answer: impl Future<Output = T>) -> Option<T> {
        let answer = timeout(if self.is_witness() { limit } else { AS_PRINTED }, answer);
        while_running(|| self.shared.stop.load(Ordering::Relaxed), answer).await.ok()?.ok()
    }

    fn value(&mut self) -> u64 {
        self.next += 1;
        self.next
    }

    fn record<T>(&self, what: impl FnOnce(&mut OperationLog) -> T) -> T {
        what(&mut self.shared.history.lock().unwrap())
    }

    fn failed(&self, what: &str, kind: &str) {
        self.record(|h| *h.errors.entry(format!("{what}: {kind}")).or_default() += 1);
    }

    /// Returns the open session, or a new session as soon as one can be opened. `None`: the run is over.
    async fn session(&mut self) -> Option<Box<dyn ClientSession>> {
        while !self.shared.stop.load(Ordering::Relaxed) {
            if let Some(session) = self.session.take() {
                return Some(session);
            }
            let each = if self.is_witness() { CONNECT / 3 } else { AS_PRINTED };
            match self.wait(CONNECT, self.engine.open(&self.dsn, each)).await {
                Some(Ok(session)) => return Some(session),
                Some(Err(failure)) => self.failed("connect", &failure.kind),
                None => self.failed("connect", "timeout"),
            }
            sleep(Duration::from_millis(10)).await;
        }
        None
    }

    /// Sends one request. Keeps the session if there is an answer.
    async fn request(
        &mut self,
        mut session: Box<dyn ClientSession>,
        asked: u64,
        request: WorkloadRequest,
    ) -> (Span, Option<WorkloadResponse>) {
        let answer = self
            .wait(ANSWER, session.request(request))
            .await
            .unwrap_or_else(|| Err(Failure::unknown("timeout")));
        let at = now_ns();
        let write = request.value();
        match answer {
            Ok(response) if response.let_through => {
                self.record(|h| h.let_through.push(write.map_or(-1, |v| i64::try_from(v).unwrap_or(-1))));
                (Span::unknown(asked), None)
            }
            Ok(response) => {
                let (by, client) = (response.by, (!self.is_witness()).then_some(self.number));
                self.record(|h| {
                    h.answers.push(AnswerRecord { asked, at, by, write: write.is_some(), client })
                });
                if let WorkloadRequest::Append(value) = request {
                    let mut newest = self.shared.newest_append.lock().unwrap();
                    *newest = (response.length, value).max(*newest);
                }
                if write.is_some() {
                    self.shared.acknowledged[self.number as usize].fetch_add(1, Ordering::Relaxed);
                }
                self.session = Some(session);
                (Span::answered(asked, at), Some(response))
            }
            Err(failure) => {
                self.failed(if write.is_some() { "write" } else { "read" }, &failure.kind);
                if failure.impossible {
                    self.record(|h| h.impossible.push(format!("{request:?} at {at}: {}", failure.kind)));
                }
                let outcome =
                    if failure.refused { OperationOutcome::Refused } else { OperationOutcome::Unknown };
                (Span { asked, outcome }, None)
            }
        }
    }

    /// Waits until `PACE` has passed since the last request.
    async fn wait_pace(&self, since: u64) {
        sleep(PACE.saturating_sub(Duration::from_nanos(now_ns().saturating_sub(since)))).await;
    }
}

async fn appender(mut me: WorkloadClient) {
    while let Some(session) = me.session().await {
        let value = me.value();
        // The append is recorded before it is sent, because the value may be in the list before the answer
        // arrives.
        let asked = now_ns();
        let place = me.record(|h| {
            h.appends.push(Append { value, span: Span::unknown(asked) });
            h.appends.len() - 1
        });
        let (span, response) = me.request(session, asked, WorkloadRequest::Append(value)).await;
        me.record(|h| {
            h.appends[place].span = span;
            h.reads.extend(response.map(|r| Read { length: r.length, last: Some(value), span }));
        });
        me.wait_pace(asked).await;
        if value.is_multiple_of(3)
            && let Some(session) = me.session().await
        {
            let (span, response) = me.request(session, now_ns(), WorkloadRequest::ReadList).await;
            me.record(|h| h.reads.extend(response.map(|r| Read { length: r.length, last: r.value, span })));
            me.wait_pace(span.asked).await;
        }
        if value.is_multiple_of(COMPACT_EVERY)
            && let Some(mut session) = me.session.take()
            && me.wait(ANSWER, session.compact()).await.is_some()
        {
            // Only now: a late answer must not be taken for the answer to a later request.
            me.session = Some(session);
        }
    }
}

async fn overwriter(mut me: WorkloadClient) {
    while let Some(session) = me.session().await {
        let value = me.value();
        // Each turn writes the next register. The register that is read is not always the one that was just
        // written.
        let key = u32::try_from(value % u64::from(REGISTERS)).unwrap_or(0);
        let other = u32::try_from(value / u64::from(REGISTERS) % u64::from(REGISTERS)).unwrap_or(0);
        let asked = now_ns();
        let place = me.record(|h| {
            let operations = h.registers.entry(key).or_default();
            operations
                .push(Operation { action: RegisterOperation::Write(value), span: Span::unknown(asked) });
            operations.len() - 1
        });
        let (span, _) = me.request(session, asked, WorkloadRequest::Write { key, value }).await;
        me.record(|h| {
            if let Some(operation) = h.registers.get_mut(&key).and_then(|all| all.get_mut(place)) {
                operation.span = span;
            }
        });
        me.wait_pace(asked).await;
        // The read is repeated until it is answered. So after each failure, a read comes before the next
        // write, and sees a value that the write would hide.
        while let Some(session) = me.session().await {
            let (span, response) = me.request(session, now_ns(), WorkloadRequest::Read(other)).await;
            me.wait_pace(span.asked).await;
            if let Some(response) = response {
                let read = Operation { action: RegisterOperation::Read(response.value), span };
                me.record(|h| h.registers.entry(other).or_default().push(read));
                break;
            }
        }
    }
}
