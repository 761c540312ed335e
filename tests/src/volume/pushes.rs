//! Clients that push numbered values to one list of Redis, and record the index in the list at which each
//! value was acknowledged.
//!
//! The index makes the check exact: at the end, each acknowledged value must be at exactly this index. So no
//! earlier value has been lost or doubled, and no value was inserted before it later.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use tokio::time::{sleep, timeout};

use crate::dsn::AS_PRINTED;
use crate::namespace::Namespace;
use crate::redis::{RedisReply, RedisSession};
use crate::wait::{now_ns, wait_until, while_running};

/// The key of the list.
const LIST: &str = "ledger";
/// The time limit for a value to be acknowledged after a fault. The limit only ends a test that hangs: it
/// says nothing about the speed of a failover.
const WRITE_TIMEOUT: Duration = Duration::from_secs(40);

/// The answers that the clients received.
#[derive(Debug, Default)]
struct PushResults {
    /// The acknowledged values, by their index in the list, from 0.
    acked: BTreeMap<u64, u64>,
    /// Values that were sent and not answered.
    unknown: BTreeSet<u64>,
    /// Answers other than a number, from Redis or from an endpoint, with the number of times.
    refused: BTreeMap<String, u64>,
    /// Connections that broke, could not be opened, or gave no answer in time, with the number of times.
    broken: BTreeMap<String, u64>,
    /// Indexes at which two values were acknowledged: (index, first value, second value).
    twice: Vec<(u64, u64, u64)>,
    /// When each client got its last acknowledgement. 0: it has got none.
    last_ns: Vec<u64>,
    /// The longest pause of one client.
    longest_gap_ns: u64,
}

/// The options of the clients.
#[derive(Clone, Debug)]
pub struct PushOptions {
    /// One URI for each endpoint, with commas in between.
    pub dsn: String,
    /// The number of concurrent clients.
    pub clients: usize,
    /// The pause of a client after each answer.
    pub pace: Duration,
}

impl PushOptions {
    /// Options for four clients that use these endpoints.
    #[must_use]
    pub fn to(dsn: String) -> Self {
        Self { dsn, clients: 4, pace: Duration::from_millis(5) }
    }
}

/// Clients that run in a network until they are stopped.
#[derive(Debug)]
pub struct PushClients {
    results: Arc<Mutex<PushResults>>,
    stop: Arc<AtomicBool>,
    thread: Mutex<Option<JoinHandle<Result<()>>>>,
}

/// A counter for the values. All clients of a cluster share the counter, so that no two values are equal.
#[derive(Clone, Debug, Default)]
pub struct ValueCounter(Arc<AtomicU64>);

impl PushClients {
    /// Starts the clients, and waits for the first acknowledgement.
    ///
    /// # Errors
    /// No value is acknowledged in time.
    pub fn start(network: &Namespace, how: PushOptions, numbers: &ValueCounter) -> Result<Self> {
        let (results, stop) = (Arc::<Mutex<PushResults>>::default(), Arc::<AtomicBool>::default());
        results.lock().unwrap().last_ns = vec![0; how.clients];
        let (seen, until, numbers) = (Arc::clone(&results), Arc::clone(&stop), numbers.clone());
        let thread = network.spawn(move || {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
            runtime.block_on(async {
                let clients = (0..how.clients).map(|n| client(&how, n, &numbers, &seen, &until));
                futures::future::join_all(clients).await;
            });
            Ok(())
        });
        let pushes = Self { results, stop, thread: Mutex::new(Some(thread)) };
        pushes.wait_acked(1).context("a new client's first value")?;
        Ok(pushes)
    }

    /// Returns the number of values that are acknowledged so far.
    #[must_use]
    pub fn acked(&self) -> usize {
        self.results.lock().unwrap().acked.len()
    }

    /// Waits until `more` further values are acknowledged, and at least one of each client.
    ///
    /// # Errors
    /// The values are not acknowledged in time.
    pub fn wait_acked(&self, more: usize) -> Result<()> {
        let (from, began) = (self.acked(), now_ns());
        wait_until(&format!("{more} more acknowledged values, and one of each client"), WRITE_TIMEOUT, || {
            Ok(self.acked() >= from + more
                && self.results.lock().unwrap().last_ns.iter().all(|at| *at > began))
        })
        .with_context(|| format!("so far: {}", self.summary()))
    }

    /// Ends the clients, after the answers for which they wait. Can be called several times.
    ///
    /// # Errors
    /// The clients don't end in time.
    pub fn stop(&self) -> Result<()> {
        self.stop.store(true, Ordering::Relaxed);
        let Some(thread) = self.thread.lock().unwrap().take() else { return Ok(()) };
        wait_until("the clients to end", Duration::from_secs(30), || Ok(thread.is_finished()))?;
        thread.join().map_err(|_| anyhow::anyhow!("a client panicked"))?
    }

    /// Whether the clients were stopped.
    #[must_use]
    pub fn stopped(&self) -> bool {
        self.stop.load(Ordering::Relaxed)
    }

    /// Returns the errors that the clients received as answers, with the number of times.
    #[must_use]
    pub fn refused(&self) -> BTreeMap<String, u64> {
        self.results.lock().unwrap().refused.clone()
    }

    /// Returns the answers so far, in one line of text.
    #[must_use]
    pub fn summary(&self) -> String {
        let t = self.results.lock().unwrap();
        let gap = Duration::from_nanos(t.longest_gap_ns);
        let (acked, unknown) = (t.acked.len(), t.unknown.len());
        format!(
            "{acked} acknowledged, {unknown} unanswered, the longest pause {gap:.1?}, {:?} {:?}",
            t.broken, t.refused
        )
    }
}

impl Drop for PushClients {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
    }
}

/// Returns a value as text: its number and a filling, so that the values have many lengths.
fn value(number: u64) -> String {
    format!("{number}:{}", "x".repeat(usize::try_from(number * 37 % 1500).unwrap_or(0)))
}

async fn client(
    how: &PushOptions,
    nth: usize,
    numbers: &ValueCounter,
    results: &Mutex<PushResults>,
    stop: &AtomicBool,
) {
    let is_stopped = || stop.load(Ordering::Relaxed);
    let mut session = None;
    while !is_stopped() {
        let mut open: RedisSession = match session.take() {
            Some(open) => open,
            None => match while_running(is_stopped, RedisSession::connect(&how.dsn, AS_PRINTED)).await {
                Ok(Ok(open)) => open,
                Err(_) => return,
                Ok(Err(e)) => {
                    failed(&mut results.lock().unwrap(), "connect", &e);
                    sleep(Duration::from_millis(5)).await;
                    continue;
                }
            },
        };
        let number = numbers.0.fetch_add(1, Ordering::Relaxed);
        let text = value(number);
        let answer = while_running(is_stopped, open.request(&["RPUSH", LIST, &text]))
            .await
            .unwrap_or_else(|e| Err(e.into()));
        if results.lock().unwrap().take(nth, number, answer) {
            session = Some(open);
            sleep(how.pace).await;
        }
    }
}

impl PushResults {
    /// Records the answer to a value. Returns true if the value was acknowledged.
    fn take(&mut self, client: usize, number: u64, answer: Result<RedisReply>) -> bool {
        match answer {
            Ok(RedisReply::Integer(length)) if length > 0 => {
                let now = now_ns();
                let last = std::mem::replace(&mut self.last_ns[client], now);
                if last > 0 {
                    self.longest_gap_ns = self.longest_gap_ns.max(now - last);
                }
                let place = u64::try_from(length).unwrap_or(0) - 1;
                if let Some(other) = self.acked.insert(place, number) {
                    self.twice.push((place, other, number));
                }
                return true;
            }
            Ok(other) => *self.refused.entry(format!("{other:?}")).or_default() += 1,
            Err(e) => failed(self, "push", &e),
        }
        self.unknown.insert(number);
        false
    }
}

fn failed(results: &mut PushResults, what: &str, e: &anyhow::Error) {
    let late = e.is::<tokio::time::error::Elapsed>();
    if late || e.is::<io::Error>() || e.to_string() == "closed" {
        let why = if late { "no answer" } else { "closed" };
        *results.broken.entry(format!("{what}: {why}")).or_default() += 1;
    } else {
        *results.refused.entry(format!("{what}: {e}")).or_default() += 1;
    }
}

/// Checks that each acknowledged value is at its index of the list, and that each unacknowledged value is in
/// the list at most once.
///
/// # Errors
/// Values are lost, moved, doubled or unknown.
pub fn nothing_lost(network: &Namespace, dsn: &str, all: &[&PushClients]) -> Result<()> {
    let dsn = dsn.to_owned();
    let list = network.block_on(async move || {
        let mut session = RedisSession::connect(&dsn, Duration::from_secs(5)).await?;
        timeout(Duration::from_secs(20), session.request(&["LRANGE", LIST, "0", "-1"])).await?
    })?;
    let RedisReply::Array(list) = list else { bail!("LRANGE answered {list:?}") };
    let mut there = Vec::with_capacity(list.len());
    for item in &list {
        let RedisReply::Bulk(Some(text)) = item else { bail!("an item of the list: {item:?}") };
        let text = std::str::from_utf8(text)?;
        let number: u64 = text.split(':').next().unwrap_or_default().parse().context("an item's number")?;
        ensure!(text == value(number), "value {number} is damaged: {} bytes", text.len());
        there.push(number);
    }
    let mut once = BTreeSet::new();
    for number in &there {
        ensure!(once.insert(*number), "value {number} is there twice");
    }
    let mut places = BTreeMap::new();
    let mut unknown = BTreeSet::new();
    for pushes in all {
        let t = pushes.results.lock().unwrap();
        ensure!(t.twice.is_empty(), "two values were acknowledged at one place of the list: {:?}", t.twice);
        for (place, number) in &t.acked {
            if let Some(other) = places.insert(*place, *number) {
                bail!("values {other} and {number} were both acknowledged as the list's item {place}");
            }
        }
        unknown.extend(t.unknown.iter().copied());
    }
    let lost: Vec<_> = places
        .iter()
        .filter(|(place, number)| there.get(usize::try_from(**place).unwrap_or(0)) != Some(number))
        .collect();
    ensure!(
        lost.is_empty(),
        "LOST: {} of {} acknowledged values are not at their place of the list of {}, the first: {:?}",
        lost.len(),
        places.len(),
        there.len(),
        lost.iter().take(10).collect::<Vec<_>>()
    );
    let known: BTreeSet<u64> = places.values().copied().chain(unknown).collect();
    let strange: Vec<_> = once.difference(&known).collect();
    ensure!(strange.is_empty(), "nobody has sent the values {strange:?}");
    Ok(())
}
