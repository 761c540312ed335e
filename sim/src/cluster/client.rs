//! The clients. They send requests through the endpoints, and record the answers with their times.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use rand::RngExt;
use rand::rngs::StdRng;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::time::{sleep, timeout};
use trine_history::list::{Append, Read};
use trine_history::register::{Operation, RegisterOperation};
use trine_history::{OperationOutcome, Span};
use trine_platform::{BoxStream, Network};

use super::machine::network::SimNetwork;
use super::world::Shared;

/// How long a client waits for a connection or an answer.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);

/// The number of registers.
const REGISTERS: u64 = 3;

/// Everything that the clients saw.
#[derive(Debug, Default)]
pub(super) struct ClientHistory {
    pub(super) appends: Vec<Append>,
    pub(super) reads: Vec<Read>,
    /// Reads on standbys. They may be out of date, but must not show data that is lost later.
    pub(super) standby_reads: Vec<Read>,
    pub(super) registers: BTreeMap<u64, Vec<Operation>>,
    next: u64,
    /// For each client: when it sent the last append that was acknowledged.
    pub(super) served: BTreeMap<usize, u64>,
    pub(super) writes: Vec<ServedWrite>,
    /// Whether the clients must end.
    pub(super) stop: bool,
}

impl ClientHistory {
    /// Keeps only the writes, for runs in which reads may be stale.
    pub(super) fn forget_reads(&mut self) {
        self.reads.clear();
        self.standby_reads.clear();
        self.registers.clear();
    }
}

/// An acknowledged append: for which client, through which node, and when.
#[derive(Debug)]
pub(super) struct ServedWrite {
    pub(super) client: usize,
    pub(super) node: usize,
    pub(super) at: u64,
}

/// The history, shared by all clients.
pub(super) type SharedHistory = Arc<Mutex<ClientHistory>>;

/// A simulated client.
pub(super) struct Client {
    pub(super) number: usize,
    pub(super) world: Shared,
    pub(super) history: SharedHistory,
    pub(super) writers: Vec<SocketAddr>,
    pub(super) readers: Vec<SocketAddr>,
    pub(super) only_reads: bool,
    pub(super) rng: StdRng,
}

/// A request of a client.
enum ClientRequest {
    Append(u64),
    List,
    Write(u64, u64),
    Read(u64),
}

impl Client {
    /// Runs until the clients must end.
    pub(super) async fn run(mut self) {
        let network = SimNetwork::of(self.world.clone(), usize::MAX);
        let mut after: Option<usize> = None;
        while !self.history.lock().stop {
            let standby = self.only_reads || (self.number == 0 && self.rng.random_bool(0.3));
            let endpoints = if standby { &self.readers } else { &self.writers };
            // After a failure, a driver tries the next address of its list. Behind a firewall, clients always
            // do: each must meet the fault, and each node must get a chance to serve.
            let node =
                after.map_or(self.rng.random_range(0..endpoints.len()), |last| (last + 1) % endpoints.len());
            let Some(endpoint) = endpoints.get(node).copied() else { return };
            let served = match timeout(REQUEST_TIMEOUT, network.connect(endpoint)).await {
                Ok(Ok(stream)) => self.session(stream, node, standby).await,
                _ => None,
            };
            if !standby {
                after = (served.is_none() || self.world.lock().firewall.is_some()).then_some(node);
            }
            let pause = self.rng.random_range(10..150);
            sleep(Duration::from_millis(pause)).await;
        }
    }

    /// Sends requests over one connection, until an answer does not come or a limit is reached. `None`:
    /// the session has failed.
    async fn session(&mut self, stream: BoxStream, node: usize, standby: bool) -> Option<()> {
        let (read, mut write) = tokio::io::split(stream);
        let mut lines = BufReader::new(read).lines();
        let requests = if standby && !self.only_reads { 3 } else { 40 };
        for _ in 0..requests {
            if self.history.lock().stop {
                return None;
            }
            let pause = self.rng.random_range(0..50);
            sleep(Duration::from_millis(pause)).await;
            let request = if standby { ClientRequest::List } else { self.next_request() };
            let line = match request {
                ClientRequest::Append(value) => format!("append {value}\n"),
                ClientRequest::List => "list\n".to_owned(),
                ClientRequest::Write(key, value) => format!("write {key} {value}\n"),
                ClientRequest::Read(key) => format!("read {key}\n"),
            };
            let asked = self.world.lock().now;
            let index = self.record_request(&request, asked);
            timeout(REQUEST_TIMEOUT, write.write_all(line.as_bytes())).await.ok()?.ok()?;
            let Ok(Ok(Some(answer))) = timeout(REQUEST_TIMEOUT, lines.next_line()).await else { return None };
            let now = self.world.lock().now;
            if !self.record_answer(&request, index, asked, now, &answer, standby) {
                return None;
            }
            if matches!(request, ClientRequest::Append(_)) {
                self.history.lock().writes.push(ServedWrite { client: self.number, node, at: now });
            }
        }
        Some(())
    }

    fn next_request(&mut self) -> ClientRequest {
        let kind = self.rng.random_range(0..10);
        let key = self.rng.random_range(0..REGISTERS);
        let mut history = self.history.lock();
        match kind {
            0..=4 => {
                history.next += 1;
                ClientRequest::Append(history.next)
            }
            5 | 6 => ClientRequest::List,
            7 => {
                history.next += 1;
                ClientRequest::Write(key, history.next)
            }
            _ => ClientRequest::Read(key),
        }
    }

    /// Records a write before it is sent, because it may take effect from that moment. Returns the index of
    /// the entry.
    fn record_request(&self, request: &ClientRequest, asked: u64) -> usize {
        let mut history = self.history.lock();
        let span = Span::unknown(asked);
        match *request {
            ClientRequest::Append(value) => {
                history.appends.push(Append { value, span });
                history.appends.len() - 1
            }
            ClientRequest::Write(key, value) => {
                let of_key = history.registers.entry(key).or_default();
                of_key.push(Operation { action: RegisterOperation::Write(value), span });
                of_key.len() - 1
            }
            ClientRequest::List | ClientRequest::Read(_) => 0,
        }
    }

    /// Records an answer. Returns `false` if the session is of no more use.
    fn record_answer(
        &self,
        request: &ClientRequest,
        index: usize,
        asked: u64,
        now: u64,
        answer: &str,
        standby: bool,
    ) -> bool {
        let mut history = self.history.lock();
        let words: Vec<&str> = answer.split(' ').collect();
        let number = |at: usize| words.get(at).and_then(|w| w.parse::<u64>().ok()).filter(|n| *n > 0);
        let outcome = if words.first() == Some(&"refused") {
            OperationOutcome::Refused
        } else {
            OperationOutcome::Answered(now)
        };
        let span = Span { asked, outcome };
        match *request {
            ClientRequest::Append(_) => {
                if let Some(append) = history.appends.get_mut(index) {
                    append.span = span;
                }
                if span.is_answered() {
                    history.served.insert(self.number, asked);
                }
            }
            ClientRequest::Write(key, _) => {
                if let Some(operation) = history.registers.entry(key).or_default().get_mut(index) {
                    operation.span = span;
                }
            }
            ClientRequest::List if words.first() == Some(&"list") => {
                let length = usize::try_from(number(1).unwrap_or(0)).unwrap_or(0);
                let read = Read { length, last: number(2), span };
                if standby { history.standby_reads.push(read) } else { history.reads.push(read) }
            }
            ClientRequest::Read(key) if words.first() == Some(&"value") => {
                let action = RegisterOperation::Read(number(1));
                history.registers.entry(key).or_default().push(Operation { action, span });
            }
            // An answer that begins with `perhaps` is marked as uncertain, so it is not checked.
            ClientRequest::List | ClientRequest::Read(_) => {}
        }
        outcome != OperationOutcome::Refused
    }
}
