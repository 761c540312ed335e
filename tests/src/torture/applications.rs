//! Clients that behave like applications: savepoints, long and prepared transactions, DDL, bulk loads, long
//! readers and storms of logins. Each has to get through again after each fault, and no transaction may stay
//! in part.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use futures::future::{join_all, try_join_all};
use tokio::time::{Instant, sleep, timeout};

use crate::cluster::Cluster;
use crate::wait::wait_until;
use crate::{checks, mariadb, writer};

/// The setting without which PostgreSQL prepares no transaction.
pub(super) const PREPARED_TRANSACTIONS: &str = "engine.parameters.max_prepared_transactions=10";

const HABITS: [Habit; 7] =
    [Habit::Import, Habit::Long, Habit::Prepared, Habit::Migration, Habit::Bulk, Habit::Report, Habit::Storm];

/// The rows of each transaction in `torture_batches`.
const BATCH: usize = 100;

/// The time limits of a login at one address, and of a whole round.
const CONNECT: Duration = Duration::from_secs(3);
const ROUND: Duration = Duration::from_secs(20);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Habit {
    Import,
    Long,
    Prepared,
    Migration,
    Bulk,
    Report,
    Storm,
}

impl Habit {
    /// The statements of one round. `batch` is new in each round.
    fn statements(self, is_mysql: bool, batch: u64) -> Vec<String> {
        let row = format!("insert into torture_batches (batch) values ({batch})");
        let rows = format!("{row}{}", format!(", ({batch})").repeat(BATCH - 1));
        let pause = if is_mysql { "select sleep(1)" } else { "select pg_sleep(1)" };
        let texts: Vec<&str> = match self {
            Self::Import => {
                [vec!["begin"], ["savepoint s", &row].repeat(BATCH), vec![pause, "commit"]].concat()
            }
            Self::Long => vec!["begin", &rows, pause, pause, "commit"],
            Self::Prepared if is_mysql => {
                vec![
                    "xa start 'torture'",
                    &rows,
                    "xa end 'torture'",
                    "xa prepare 'torture'",
                    pause,
                    "xa commit 'torture'",
                ]
            }
            Self::Prepared => {
                vec!["begin", &rows, "prepare transaction 'torture'", pause, "commit prepared 'torture'"]
            }
            Self::Migration => vec![
                "drop table if exists torture_migrated",
                "create table torture_migrated (id int primary key, a int)",
                "insert into torture_migrated values (1, 1), (2, 2)",
                "alter table torture_migrated add b int default 7",
                "create index torture_a on torture_migrated (a)",
            ],
            Self::Bulk => vec![
                "delete from torture_bulk",
                "insert into torture_bulk select a.n * 100 + b.n, repeat('x', 100) from torture_numbers a, \
                 torture_numbers b",
            ],
            Self::Report => vec!["begin", "select count(*) from torture_bulk", pause, pause, pause, "commit"],
            Self::Storm => vec!["select 1"],
        };
        texts.into_iter().map(str::to_owned).collect()
    }

    /// The pause after a round that took this long. A standby of MariaDB applies a bulk load more slowly than
    /// the primary commits it, so on a slow machine it would never catch up behind a fixed pause.
    fn pause(self, round: Duration) -> Duration {
        match self {
            Self::Bulk => (5 * round).clamp(Duration::from_secs(1), ROUND),
            Self::Storm => Duration::from_secs(3),
            _ => Duration::from_secs(1),
        }
    }

    async fn round(self, dsn: &str, batch: u64) -> Result<()> {
        let is_mysql = mariadb::is_mariadb(dsn);
        if self == Self::Prepared {
            // A fault may have left the one before.
            let _ = run(dsn, &[resolve(is_mysql).to_owned()]).await;
        }
        let statements = self.statements(is_mysql, batch);
        let sessions = if self == Self::Storm { 30 } else { 1 };
        try_join_all((0..sessions).map(|_| run(dsn, &statements))).await.map(drop)
    }
}

fn resolve(is_mysql: bool) -> &'static str {
    if is_mysql { "xa commit 'torture'" } else { "commit prepared 'torture'" }
}

async fn run(dsn: &str, statements: &[String]) -> Result<()> {
    if mariadb::is_mariadb(dsn) {
        let mut session = mariadb::connect(dsn, CONNECT).await?;
        for statement in statements {
            mariadb::text_rows(&mut session, statement).await?;
        }
        return Ok(session.disconnect().await?);
    }
    let (session, _) = writer::connect(dsn, CONNECT).await?;
    for statement in statements {
        session.batch_execute(statement).await?;
    }
    Ok(())
}

#[derive(Debug, Default)]
struct Shared {
    stop: AtomicBool,
    /// The number of complete rounds of each habit, and its last error.
    rounds: [(AtomicU64, std::sync::Mutex<String>); HABITS.len()],
}

/// The running clients. Dropping the value ends them.
#[derive(Debug)]
pub(super) struct Applications {
    shared: Arc<Shared>,
    thread: Option<JoinHandle<Result<Vec<u64>>>>,
}

impl Applications {
    pub(super) fn start(cluster: &Cluster) -> Result<Self> {
        let printed = cluster.writers()?;
        let dsn = if mariadb::is_mariadb(&printed) { cluster.balanced_writer()? } else { printed };
        let numbers: Vec<String> = (0..100).map(|n| format!("({n})")).collect();
        for statement in [
            "create table torture_batches (id serial primary key, batch bigint not null)",
            "create table torture_bulk (id int primary key, filler varchar(100))",
            "create table torture_numbers (n int primary key)",
            &format!("insert into torture_numbers values {}", numbers.join(", ")),
        ] {
            checks::select(cluster, &dsn, statement, ROUND)?;
        }
        let (shared, reader) = (Arc::new(Shared::default()), cluster.endpoints()?.reader);
        let own = Arc::clone(&shared);
        let thread = cluster.client_namespace().spawn(move || {
            let client = async |(place, habit): (usize, Habit)| {
                let (dsn, (rounds, error)) =
                    (if habit == Habit::Report { &reader } else { &dsn }, &own.rounds[place]);
                let (mut batch, mut committed) = ((place as u64) << 32, Vec::new());
                while !own.stop.load(Ordering::Relaxed) {
                    batch += 1;
                    let begun = Instant::now();
                    match timeout(ROUND, habit.round(dsn, batch))
                        .await
                        .unwrap_or_else(|late| Err(late.into()))
                    {
                        Ok(()) => {
                            rounds.fetch_add(1, Ordering::Relaxed);
                            let writes = matches!(habit, Habit::Import | Habit::Long | Habit::Prepared);
                            committed.extend(writes.then_some(batch));
                        }
                        Err(failure) => *error.lock().unwrap() = format!("{failure:#}"),
                    }
                    sleep(habit.pause(begun.elapsed())).await;
                }
                committed
            };
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
            Ok(runtime.block_on(join_all(HABITS.into_iter().enumerate().map(client))).concat())
        });
        let started = Self { shared, thread: Some(thread) };
        started.wait_served().map(|()| started)
    }

    /// Waits until each client has completed another round.
    pub(super) fn wait_served(&self) -> Result<()> {
        let counts = || self.shared.rounds.each_ref().map(|(rounds, _)| rounds.load(Ordering::Relaxed));
        let from = counts();
        wait_until("a round of each application", 3 * ROUND, || {
            let stuck = counts().iter().zip(from).position(|(now, from)| *now == from);
            let Some(place) = stuck else { return Ok(true) };
            anyhow::bail!(
                "{:?} does not get through: {}",
                HABITS[place],
                self.shared.rounds[place].1.lock().unwrap()
            )
        })
    }

    /// Ends the clients. Checks that each acknowledged transaction is there, and each other one whole or not.
    pub(super) fn stop(mut self, cluster: &Cluster) -> Result<()> {
        self.shared.stop.store(true, Ordering::Relaxed);
        let ended = self.thread.take().context("the applications' thread")?.join();
        let committed = ended.map_err(|_| anyhow::anyhow!("the applications' thread panicked"))??;
        let dsn = cluster.writers()?;
        let _ = checks::select(cluster, &dsn, resolve(mariadb::is_mariadb(&dsn)), ROUND);
        let rows = checks::select(
            cluster,
            &dsn,
            "select batch, count(*) from torture_batches group by batch",
            ROUND,
        )?;
        let partial = rows.iter().find(|row| row[1] != Some(BATCH.to_string()));
        ensure!(partial.is_none(), "a transaction is there in part: {partial:?}");
        let lost = committed.iter().find(|batch| !rows.iter().any(|row| row[0] == Some(batch.to_string())));
        ensure!(lost.is_none(), "LOST: the acknowledged transaction {lost:?} of an application");
        Ok(())
    }
}

impl Drop for Applications {
    fn drop(&mut self) {
        self.shared.stop.store(true, Ordering::Relaxed);
    }
}
