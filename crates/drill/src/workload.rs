//! The clients of a drill. They write rows into a table of their own, and remember which rows were
//! acknowledged. They have only the timeouts of their connection string, so they wait as an application does.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep, timeout};
use trine_api::VerifiedRows;

use crate::error::DrillError;
use crate::session::{DrillDatabase, DrillSession};
use crate::session_error::{DrillSessionError, DrillStatementError};

const CLIENTS: u8 = 4;
/// The minimum time between two rows of one client.
const WRITE_INTERVAL: Duration = Duration::from_millis(20);
/// How long the creation of the table may take, and the last rows after the clients were told to stop.
const STATEMENT_TIMEOUT: Duration = Duration::from_secs(5);
/// How long the endpoint may take to open a session, before and after the steps of the drill.
const SESSION_TIMEOUT: Duration = Duration::from_secs(60);
/// How long the first row of each client may take. The first address may be out of this machine's reach.
const FIRST_ROW_TIMEOUT: Duration = Duration::from_secs(10);

/// What the clients have written.
#[derive(Debug, Default)]
struct WriteLog {
    /// The acknowledged rows, in any order.
    acknowledged: Vec<i64>,
    /// The times of the acknowledgements, by the client's number.
    times: BTreeMap<u8, Vec<Instant>>,
    /// The number of rows that were sent and not acknowledged.
    unknown: usize,
    /// The number of rows whose answer is awaited.
    pending: usize,
}

/// The running clients of a drill.
pub(crate) struct Workload {
    database: Arc<dyn DrillDatabase>,
    log: Arc<Mutex<WriteLog>>,
    stop: Arc<AtomicBool>,
    tasks: Vec<JoinHandle<()>>,
}

impl Workload {
    /// Creates the table with this label, and starts the clients.
    ///
    /// # Errors
    /// No session can be opened, the user may not create a table, or the table of another drill exists.
    pub(crate) async fn open(database: Arc<dyn DrillDatabase>, label: &str) -> Result<Self, DrillError> {
        let mut client = session(&*database).await?;
        match timeout(STATEMENT_TIMEOUT, client.create_table(label)).await {
            Ok(Ok(())) => {}
            Ok(Err(DrillStatementError::AlreadyExists)) => {
                let (location, remove) = database.location();
                return Err(DrillError::TableExists { location, remove });
            }
            Ok(Err(e)) => return Err(DrillError::CreateTable(e)),
            Err(_) => {
                return Err(DrillError::CreateTable(DrillStatementError::Failed(
                    "no answer in time".to_owned(),
                )));
            }
        }
        let (log, stop) = (Arc::default(), Arc::new(AtomicBool::new(false)));
        let tasks = (0..CLIENTS)
            .map(|n| tokio::spawn(write(Arc::clone(&database), n, Arc::clone(&log), Arc::clone(&stop))))
            .collect();
        Ok(Self { database, log, stop, tasks })
    }

    /// What contains all rows of the drill, and the statement that removes it.
    pub(crate) fn location(&self) -> (&'static str, &'static str) {
        self.database.location()
    }

    /// The number of clients.
    pub(crate) fn clients(&self) -> usize {
        self.tasks.len()
    }

    /// The number of writes that have failed or got no answer.
    pub(crate) fn errors(&self) -> usize {
        self.with_log(|t| t.unknown)
    }

    /// Waits until each client writes, before anything is done to the cluster.
    pub(crate) async fn wait_writing(&self) -> Result<(), DrillError> {
        let is_writing = self.have_all_written(None, FIRST_ROW_TIMEOUT).await;
        if is_writing { Ok(()) } else { Err(DrillError::NotWriting(FIRST_ROW_TIMEOUT)) }
    }

    /// The longest time between two acknowledged rows of one client that ended after `since` or has not ended
    /// yet.
    pub(crate) fn longest_pause(&self, since: Instant) -> Duration {
        let of_client = |at: &Vec<Instant>| longest_pause(&[at, &[Instant::now()][..]].concat(), since);
        self.with_log(|t| t.times.values().map(of_client).max().unwrap_or_default())
    }

    /// Waits until each client has a row that was acknowledged after `since`. The cluster may be healthy
    /// before its clients have reconnected.
    pub(crate) async fn wait_written(&self, since: Instant) -> Result<(), DrillError> {
        let is_writing = self.have_all_written(Some(since), SESSION_TIMEOUT).await;
        if is_writing { Ok(()) } else { Err(DrillError::StillNotWriting(SESSION_TIMEOUT)) }
    }

    async fn have_all_written(&self, since: Option<Instant>, within: Duration) -> bool {
        let writing = |t: &WriteLog| t.times.values().filter(|at| at.last().copied() > since).count();
        let wait = async {
            while self.with_log(writing) < self.clients() {
                sleep(WRITE_INTERVAL).await;
            }
        };
        timeout(within, wait).await.is_ok()
    }

    /// Stops the clients, and checks that every acknowledged row exists.
    pub(crate) async fn verify(&self) -> Result<VerifiedRows, DrillError> {
        self.stop.store(true, Ordering::Relaxed);
        let deadline = Instant::now() + STATEMENT_TIMEOUT;
        while self.tasks.iter().any(|t| !t.is_finished()) && Instant::now() < deadline {
            sleep(WRITE_INTERVAL).await;
        }
        self.tasks.iter().for_each(JoinHandle::abort);
        let mut client = session(&*self.database).await?;
        let last = self.with_log(|t| t.acknowledged.iter().copied().max().unwrap_or(0));
        let there = timeout(SESSION_TIMEOUT, client.ids(last)).await;
        let there: BTreeSet<i64> = there.map_err(|_| DrillError::NoAnswer)?.map_err(DrillError::ReadTable)?;
        Ok(self.with_log(|t| VerifiedRows {
            acknowledged: t.acknowledged.len(),
            lost: t.acknowledged.iter().filter(|id| !there.contains(id)).count(),
            unknown: t.unknown + t.pending,
        }))
    }

    /// Removes everything that the drill has created.
    pub(crate) async fn clean_up(&self) -> Result<(), DrillError> {
        self.stop.store(true, Ordering::Relaxed);
        let mut client = session(&*self.database).await?;
        drop_table(&mut *client).await
    }

    fn with_log<T>(&self, read: impl FnOnce(&WriteLog) -> T) -> T {
        read(&self.log.lock())
    }
}

impl Drop for Workload {
    fn drop(&mut self) {
        self.tasks.iter().for_each(JoinHandle::abort);
    }
}

/// The longest time between two successive times of which the later is not before `since`. `at` must be
/// sorted.
fn longest_pause(at: &[Instant], since: Instant) -> Duration {
    let pairs = at.iter().zip(at.iter().skip(1)).filter(|(_, b)| **b >= since);
    pairs.map(|(a, b)| b.duration_since(*a)).max().unwrap_or_default()
}

/// Removes the table that a drill could not remove itself, because the drill was killed or had no connection.
/// `label` is the label of this table. The table of another drill stays.
///
/// # Errors
/// [`DrillError`]: the table may still exist.
pub async fn remove_table(database: &dyn DrillDatabase, label: &str) -> Result<(), DrillError> {
    let mut client = session(database).await?;
    let found = timeout(SESSION_TIMEOUT, client.label()).await;
    let found = found.map_err(|_| DrillError::NoAnswer)?.map_err(DrillError::ReadTable)?;
    if found.as_deref() == Some(label) { drop_table(&mut *client).await } else { Ok(()) }
}

async fn drop_table(client: &mut dyn DrillSession) -> Result<(), DrillError> {
    let dropped = timeout(SESSION_TIMEOUT, client.remove_table()).await;
    dropped.map_err(|_| DrillError::NoAnswer)?.map_err(DrillError::DropTable)
}

/// Opens a session, and tries again until [`SESSION_TIMEOUT`] is over.
async fn session(database: &dyn DrillDatabase) -> Result<Box<dyn DrillSession>, DrillError> {
    let deadline = Instant::now() + SESSION_TIMEOUT;
    loop {
        match database.open(0).await {
            Ok(client) => return Ok(client),
            Err(DrillSessionError::Refused(_)) if Instant::now() < deadline => {
                sleep(Duration::from_millis(100)).await;
            }
            Err(e) => return Err(e.into()),
        }
    }
}

/// Runs one client: it writes one row after the other, and opens a new session when the old one is lost.
async fn write(
    database: Arc<dyn DrillDatabase>,
    number: u8,
    log: Arc<Mutex<WriteLog>>,
    stop: Arc<AtomicBool>,
) {
    let mut id = i64::from(number);
    let mut open: Option<Box<dyn DrillSession>> = None;
    let note = |what: &dyn Fn(&mut WriteLog)| what(&mut log.lock());
    while !stop.load(Ordering::Relaxed) {
        let Some(mut client) = open.take() else {
            open = database.open_as_application().await.ok();
            if open.is_none() {
                sleep(Duration::from_millis(10)).await;
            }
            continue;
        };
        let sent = Instant::now();
        note(&|t| t.pending += 1);
        let answer = client.insert(id).await;
        note(&|t| t.pending -= 1);
        match answer {
            Ok(()) => {
                note(&|t| {
                    t.acknowledged.push(id);
                    t.times.entry(number).or_default().push(Instant::now());
                });
                open = Some(client);
                sleep(WRITE_INTERVAL.saturating_sub(sent.elapsed())).await;
            }
            // The row was refused, or the session was lost. It may exist or not, and is not sent again.
            Err(_) => note(&|t| t.unknown += 1),
        }
        id += i64::from(CLIENTS);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pause_counts_when_it_ends_after_the_fault() {
        let start = Instant::now();
        let at: Vec<Instant> = [0, 500, 520, 900, 910].map(|ms| start + Duration::from_millis(ms)).to_vec();
        let since = |ms| start + Duration::from_millis(ms);
        assert_eq!(longest_pause(&at, since(0)), Duration::from_millis(500));
        assert_eq!(longest_pause(&at, since(600)), Duration::from_millis(380));
        assert_eq!(longest_pause(&at, since(2000)), Duration::ZERO);
    }
}
