//! A client for each node's reader endpoint. Each read must have all appends that were acknowledged before.
//!
//! A read asks for the place of the newest such append, because the length alone could be that of a history
//! which has lost an election. Reads are not compared with each other or with the final list: a standby may
//! show a commit before the others do, and that commit may never be acknowledged.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use anyhow::{Result, ensure};
use futures::future::join_all;
use tokio::time::{sleep, timeout};
use tokio_postgres::SimpleQueryMessage;

use super::{ANSWER, CONNECT, PACE, Shared, WRITE_TIMEOUT, Workload};
use crate::cluster::{Cluster, TestDatabase};
use crate::sql::SecretsFile;
use crate::torture::session::Failure;
use crate::wait::{now_ns, wait_until};
use crate::{mariadb, writer};

/// Sessions are renewed, because one that has moved to the primary stays there.
const READS_OF_A_SESSION: usize = 200;

/// Readers that end with their workload. Its history gets their errors and their wrong answers.
#[derive(Debug)]
pub struct StrongReaders(Arc<Vec<Reader>>);

impl StrongReaders {
    /// Starts the readers. The database must have its own replication.
    ///
    /// # Errors
    /// A node's secrets can't be read.
    pub fn start(cluster: &Cluster, workload: &Workload) -> Result<Self> {
        let scheme = if cluster.test_database() == TestDatabase::Postgres { "postgresql" } else { "mysql" };
        let mut readers = Vec::new();
        for node in cluster.nodes() {
            let password = SecretsFile::read(&node.dir)?.app_password;
            readers.push(Reader {
                shared: Arc::clone(&workload.shared),
                node: node.name.clone(),
                uri: format!("{scheme}://app:{password}@{}:6433/app", node.address),
                ..Reader::default()
            });
        }
        let readers = Arc::new(readers);
        let running = Arc::clone(&readers);
        drop(cluster.client_namespace().spawn(move || {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
            runtime.block_on(join_all(running.iter().map(Reader::run)));
            Ok(())
        }));
        Ok(Self(readers))
    }

    /// Waits until each reader has got another answer from a standby.
    ///
    /// # Errors
    /// One has not in time.
    pub fn wait_standbys(&self) -> Result<()> {
        self.0.iter().try_for_each(|reader| {
            let from = reader.by_standbys.load(Ordering::Relaxed);
            wait_until(&format!("a standby's answer through {}", reader.node), 2 * WRITE_TIMEOUT, || {
                Ok(reader.by_standbys.load(Ordering::Relaxed) > from)
            })
        })
    }

    /// Says how many reads were judged.
    pub(crate) fn summary(&self) -> String {
        let all: u64 = self.0.iter().map(|reader| reader.answers.load(Ordering::Relaxed)).sum();
        let by_standbys: u64 = self.0.iter().map(|reader| reader.by_standbys.load(Ordering::Relaxed)).sum();
        format!("{all} strong reads, of which standbys have answered {by_standbys}")
    }
}

#[derive(Debug, Default)]
struct Reader {
    shared: Arc<Shared>,
    node: String,
    uri: String,
    answers: AtomicU64,
    by_standbys: AtomicU64,
}

impl Reader {
    fn goes_on(&self) -> bool {
        !self.shared.stop.load(Ordering::Relaxed)
    }

    async fn run(&self) {
        while self.goes_on() {
            if let Err(error) = self.session().await {
                let kind = format!("strong read: {}", Failure::of_connecting(&error).kind);
                *self.shared.history.lock().unwrap().errors.entry(kind).or_default() += 1;
            }
            sleep(PACE).await;
        }
    }

    async fn session(&self) -> Result<()> {
        if mariadb::is_mariadb(&self.uri) {
            let mut conn = mariadb::connect(&self.uri, CONNECT).await?;
            let ask = async |sql: String| anyhow::Ok(mariadb::text_rows(&mut conn, &sql).await?.concat());
            return self.read("@@read_only", "val", ask).await;
        }
        let (client, _) = writer::connect(&self.uri, CONNECT).await?;
        let ask = async |sql: String| {
            let mut fields: Vec<Option<String>> = Vec::new();
            for message in client.simple_query(&sql).await? {
                if let SimpleQueryMessage::Row(row) = message {
                    fields.extend((0..row.len()).map(|index| row.get(index).map(str::to_owned)));
                }
            }
            anyhow::Ok(fields)
        };
        self.read("pg_is_in_recovery()", "value", ask).await
    }

    async fn read(
        &self,
        is_standby: &str,
        column: &str,
        mut ask: impl AsyncFnMut(String) -> Result<Vec<Option<String>>>,
    ) -> Result<()> {
        for _ in (0..READS_OF_A_SESSION).take_while(|_| self.goes_on()) {
            let (place, value) = *self.shared.newest_append.lock().unwrap();
            let sql = format!(
                "select {is_standby}, (select {column} from torture_list where pos = {place}), \
                 (select length from torture_end), (select max(pos) from torture_list)"
            );
            let asked = now_ns();
            let row = timeout(ANSWER, ask(sql)).await??;
            if let Err(wrong) = judge(&row, place, value) {
                let wrong = format!("a strong read through {}, sent at {asked}, {wrong}: {row:?}", self.node);
                self.shared.history.lock().unwrap().impossible.push(wrong);
            }
            let by_standby = matches!(row.first().and_then(Option::as_deref), Some("t" | "1" | "ON"));
            self.answers.fetch_add(1, Ordering::Relaxed);
            self.by_standbys.fetch_add(u64::from(by_standby), Ordering::Relaxed);
            sleep(PACE).await;
        }
        Ok(())
    }
}

fn judge(row: &[Option<String>], place: usize, value: u64) -> Result<()> {
    ensure!(row.get(1) == Some(&Some(value.to_string())), "misses the acknowledged {value} at {place}");
    ensure!(row.get(2) == row.get(3), "sees a part of an append");
    Ok(())
}
