//! A table whose acknowledged rows are known, and the check of a copy against them.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};

use crate::checks;
use crate::cluster::{Cluster, HEALTHY_WITHIN, TestDatabase};
use crate::mariadb::StandaloneServer;
use crate::redis::{RedisReply, RedisSession};
use crate::store::{TestStore, single_user_value, wait_restorable};
use crate::wait::{now_ns, wait_until};

const ANSWER_WITHIN: Duration = Duration::from_secs(10);
const ROWS_OF_A_COMMIT: u32 = 25;

/// A table with an auto-increment key, a secondary index and some large values. In Redis, it is a hash.
#[derive(Debug)]
pub struct RowLedger<'a> {
    cluster: &'a Cluster,
    writers: String,
    /// The name of the table.
    pub table: String,
    /// The number of the last row that was sent.
    pub last: u32,
    acknowledged: BTreeSet<u32>,
    /// The rows without an answer, which may be there or not.
    unknown: BTreeSet<u32>,
    has_note: bool,
}

/// The value of a row is this text, so many times. Large values don't fit into a page.
fn value(n: u32) -> (String, usize) {
    (format!("{n:07}."), if n.is_multiple_of(50) { 1500 } else { 40 })
}

impl<'a> RowLedger<'a> {
    /// Creates a new, empty table.
    ///
    /// # Errors
    /// The database refuses.
    pub fn create(cluster: &'a Cluster) -> Result<Self> {
        let (table, writers) = (format!("ledger_{}", now_ns() / 1_000_000), cluster.writers()?);
        let create = match cluster.test_database() {
            // A vacuum would write the damaged pages again.
            TestDatabase::Postgres => Some(format!(
                "create table {table} (id serial primary key, n int, pad text) \
                 with (autovacuum_enabled = off); \
                 alter table {table} alter pad set storage external; create index {table}_n on {table} (n)"
            )),
            TestDatabase::Volume(_) => None,
            _ => Some(format!(
                "create table {table} (id int auto_increment primary key, n int, pad text, key by_n (n))"
            )),
        };
        let (acknowledged, unknown) = Default::default();
        create.map(|create| ask(cluster, &writers, &create)).transpose()?;
        Ok(Self { cluster, writers, table, last: 0, acknowledged, unknown, has_note: false })
    }

    /// Tries one commit of new rows.
    ///
    /// # Errors
    /// It is not acknowledged.
    pub fn commit(&mut self) -> Result<()> {
        let (rows, table) = (self.last + 1..=self.last + ROWS_OF_A_COMMIT, &self.table);
        self.last += ROWS_OF_A_COMMIT;
        let values = rows.clone().map(|n| (n, value(n)));
        let statement = if self.cluster.is_on_volume() {
            let fields: Vec<_> =
                values.map(|(n, (text, times))| format!("{n} {}", text.repeat(times))).collect();
            format!("HSET {table} {}", fields.join(" "))
        } else {
            let rows: Vec<_> =
                values.map(|(n, (text, times))| format!("({n}, repeat('{text}', {times}))")).collect();
            format!("insert into {table} (n, pad) values {}", rows.join(", "))
        };
        let answer = ask(self.cluster, &self.writers, &statement);
        if answer.is_ok() { &mut self.acknowledged } else { &mut self.unknown }.extend(rows);
        answer.map(drop)
    }

    /// Writes until 200 more rows are acknowledged.
    ///
    /// # Errors
    /// They are not acknowledged in time.
    pub fn write(&mut self) -> Result<()> {
        (0..200 / ROWS_OF_A_COMMIT)
            .try_for_each(|_| wait_until("a commit", HEALTHY_WITHIN, || self.commit().map(|()| true)))
    }

    /// Deletes some rows and adds a column, so that old pages and the catalog change, too.
    ///
    /// # Errors
    /// The database refuses.
    pub fn change(&mut self) -> Result<()> {
        let (stays, table) = (|n: &u32| n % 40 != 3, &self.table);
        let deleted: Vec<_> = self.acknowledged.iter().filter(|n| !stays(n)).map(u32::to_string).collect();
        self.acknowledged.retain(stays);
        if self.cluster.is_on_volume() {
            return ask(self.cluster, &self.writers, &format!("HDEL {table} {}", deleted.join(" ")))
                .map(drop);
        }
        ask(
            self.cluster,
            &self.writers,
            &format!("delete from {table} where n in ({})", deleted.join(", ")),
        )?;
        self.has_note = true;
        ask(self.cluster, &self.writers, &format!("alter table {table} add note int")).map(drop)
    }

    /// Checks that a copy has each acknowledged row once and with its value, and no row that was deleted.
    fn check(&self, ask: impl Fn(&str) -> Result<String>) -> Result<()> {
        let (table, filter) = (&self.table, if self.has_note { "where note is null" } else { "" });
        let (by_table, by_index) = match self.cluster.test_database() {
            TestDatabase::Postgres => (
                format!("select coalesce(string_agg(n || ' ' || pad, ' '), '') from {table} {filter}"),
                // An index-only scan also depends on the visibility map.
                format!(
                    "set enable_seqscan = off; set enable_bitmapscan = off; \
                     select coalesce(string_agg(n::text, ' '), '') from {table} where n > 0"
                ),
            ),
            TestDatabase::Volume(_) => (format!("HGETALL {table}"), format!("HKEYS {table}")),
            _ => (
                format!("select n, pad from app.{table} {filter}"),
                format!("select n from app.{table} force index (by_n) where n > 0"),
            ),
        };
        let rows = ask(&by_table)?;
        let words: Vec<&str> = rows.split_whitespace().collect();
        for row in words.chunks(2) {
            let (text, times) = value(row[0].parse()?);
            ensure!(row.get(1) == Some(&&*text.repeat(times)), "row {} has a wrong value", row[0]);
        }
        self.check_numbers(words.iter().copied().step_by(2))?;
        self.check_numbers(ask(&by_index)?.split_whitespace()).context("through the index")
    }

    fn check_numbers<'n>(&self, numbers: impl Iterator<Item = &'n str>) -> Result<()> {
        let mut found = BTreeSet::new();
        for n in numbers {
            let n: u32 = n.parse()?;
            ensure!(found.insert(n), "row {n} is there twice");
        }
        let (lost, all) = (&self.acknowledged - &found, self.acknowledged.len());
        ensure!(lost.is_empty(), "LOST: {} of {all} acknowledged rows, from {:?}", lost.len(), lost.first());
        let extra = &(&found - &self.acknowledged) - &self.unknown;
        ensure!(extra.is_empty(), "these rows were deleted or never sent: {extra:?}");
        Ok(())
    }

    /// Checks the rows at one endpoint.
    ///
    /// # Errors
    /// It does not answer, or a row is wrong.
    pub fn check_at(&self, dsn: &str) -> Result<()> {
        self.check(|statement| ask(self.cluster, dsn, statement))
    }

    /// Checks the rows at the writer endpoint, the reader endpoint, and the instance endpoint of each node
    /// that runs a database.
    ///
    /// # Errors
    /// One does not answer, or a row is wrong.
    pub fn check_endpoints(&self) -> Result<()> {
        let (endpoints, primary) = (self.cluster.endpoints()?, self.cluster.primary()?);
        self.check_at(&self.writers).context("at the writer endpoint")?;
        self.check_at(&endpoints.reader).context("at the reader endpoint")?;
        ensure!(endpoints.instances.len() == self.cluster.nodes().len(), "a node has no instance endpoint");
        for (node, dsn) in self.cluster.nodes().iter().zip(&endpoints.instances) {
            if !self.cluster.is_on_volume() || node.name == primary {
                self.check_at(dsn).with_context(|| format!("at the instance endpoint of {}", node.name))?;
            }
        }
        Ok(())
    }

    /// Checks the rows in a restore of the latest state.
    ///
    /// # Errors
    /// The restore fails, or a row is wrong.
    pub fn check_restore(&self, store: &TestStore) -> Result<()> {
        wait_restorable(self.cluster)?;
        let new = store.restore(self.cluster, "latest")?;
        let data = new.node("n1").data();
        let checked = match new.test_database() {
            TestDatabase::Postgres => self.check(|query| single_user_value(&data, query)),
            TestDatabase::Volume(_) => {
                new.nodes().iter().try_for_each(|node| new.start_node(&node.name))?;
                let dsn = new.wait_healthy().and_then(|_| new.writers()).with_context(|| new.describe())?;
                self.check(|command| ask(&new, &dsn, command))
            }
            database => {
                let is_mysql = database == TestDatabase::Mysql;
                let mut server =
                    if is_mysql { StandaloneServer::start_mysql } else { StandaloneServer::start }(&data)?;
                let session = server.local()?;
                self.check(|query| Ok(session.rows(query)?.concat().join(" ")))
            }
        };
        checked.context("in a restore")
    }
}

/// Runs a statement, or a command of Redis. Returns all values of the answer, with spaces in between.
fn ask(cluster: &Cluster, dsn: &str, statement: &str) -> Result<String> {
    if !cluster.is_on_volume() {
        let rows = checks::select(cluster, dsn, statement, ANSWER_WITHIN)?;
        return Ok(rows.into_iter().flatten().flatten().collect::<Vec<_>>().join(" "));
    }
    let (dsn, command) = (dsn.to_owned(), statement.to_owned());
    let reply = cluster.client_namespace().block_on(async move || {
        let mut session = RedisSession::connect(&dsn, ANSWER_WITHIN).await?;
        tokio::time::timeout(ANSWER_WITHIN, session.request(&command.split(' ').collect::<Vec<_>>())).await?
    })?;
    let RedisReply::Array(values) = reply else { return Ok(String::new()) };
    let text = |value| match value {
        RedisReply::Bulk(Some(bytes)) => Ok(String::from_utf8(bytes)?),
        other => bail!("{other:?} is no text"),
    };
    Ok(values.into_iter().map(text).collect::<Result<Vec<_>>>()?.join(" "))
}
