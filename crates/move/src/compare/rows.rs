//! Compares the rows of a table in short statements. Each server hashes its own rows, so no value passes
//! through the code that has copied it.

use std::time::Duration;

use tokio::time::Instant;
use trine_engine_core::common::quoting::postgres;

use super::suspects::{Hashes, Key, LOOKS, Suspects};
use crate::error::{MoveResult, answer};
use crate::server::{Row, Server, Session};

/// How long a statement should take, and how many rows it reads.
const CHUNK_TIME: Duration = Duration::from_millis(250);
const CHUNK_ROWS: (u64, u64) = (10, 100_000);
const KEYS_AT_ONCE: usize = 500;
/// A table without a key counts as one row up to this size. A larger one is divided by the hashes of its rows
/// into so many groups that most are untouched between the reads of the two servers.
const SMALL_ROWS: u64 = 10_000;
const GROUPS: u64 = 1 << 15;
/// The scan waits while it has so many suspects, and ends at so many differences.
const MAX_SUSPECTS: usize = 20_000;
const MAX_DIFFERENCES: usize = 1000;

/// How a table of the source is read.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Table {
    /// In PostgreSQL: where to log in.
    pub(crate) database: Option<String>,
    /// With the database, for people.
    pub(crate) label: String,
    /// Without a database and without quotes.
    pub(crate) name: String,
    pub(crate) from: String,
    /// The columns of a unique key, each with the expression for its value as a literal.
    pub(crate) key: Vec<(String, String)>,
    /// The expression for the hash of a row: an integer that is not negative.
    pub(crate) hash: String,
    /// Changes when the rows are rewritten past the log.
    pub(crate) version: String,
}

impl Table {
    fn list(&self, part: fn(&(String, String)) -> &String) -> String {
        self.key.iter().map(|column| part(column).as_str()).collect::<Vec<_>>().join(", ")
    }

    /// The condition that the first columns equal those of `key`, and column `at` has this relation to it.
    fn term(&self, key: &Key, at: usize, sign: &str) -> String {
        let columns = self.key.iter().zip(key).take(at + 1).enumerate();
        let parts = columns
            .map(|(n, ((name, _), value))| format!("{name} {} {value}", if n == at { sign } else { "=" }));
        parts.collect::<Vec<_>>().join(" and ")
    }

    /// Only PostgreSQL uses an index for a comparison of rows.
    fn bound(&self, key: Option<&Key>, side: &str, last: &str) -> String {
        let Some(key) = key else { return "true".to_owned() };
        if self.database.is_some() {
            return format!("({}) {last} ({})", self.list(|c| &c.0), key.join(", "));
        }
        let terms =
            (0..key.len()).map(|at| self.term(key, at, if at + 1 == key.len() { last } else { side }));
        format!("({})", terms.collect::<Vec<_>>().join(" or "))
    }

    fn range(&self, after: Option<&Key>, last: Option<&Key>) -> String {
        format!(
            "from {} where {} and {}",
            self.from,
            self.bound(after, ">", ">"),
            self.bound(last, "<", "<=")
        )
    }

    fn lookup(&self, keys: &[Key]) -> String {
        if let [(name, literal)] = &self.key[..] {
            return format!(
                "select {}, {literal} from {} where {name} in ({})",
                self.hash,
                self.from,
                keys.concat().join(", ")
            );
        }
        let terms: Vec<String> = keys.iter().map(|key| self.term(key, key.len(), "=")).collect();
        format!(
            "select {}, {} from {} where {}",
            self.hash,
            self.list(|c| &c.1),
            self.from,
            terms.join(" or ")
        )
    }

    fn row(&self, key: &Key) -> String {
        format!("select * from {} where {};", self.from, self.term(key, key.len(), "="))
    }

    fn groups(&self, count: u64) -> String {
        let Self { hash, from, .. } = self;
        format!("select concat(count(*), ' ', sum({hash})), {hash} % {count} from {from} group by 2")
    }
}

fn key_of(row: &Row) -> Key {
    (1..row.values.len()).map(|at| row.text(at)).collect()
}

fn hashes(rows: &[Row]) -> Hashes {
    rows.iter().map(|row| (key_of(row), row.text(0))).collect()
}

fn unequal(source: &Hashes, copy: &Hashes) -> Vec<Key> {
    source.keys().chain(copy.keys()).filter(|key| source.get(*key) != copy.get(*key)).cloned().collect()
}

/// A session of each server, in one database.
pub(super) struct Pair {
    server: Server,
    pub(super) database: Option<String>,
    source: Session,
    copy: Session,
}

impl Pair {
    pub(super) async fn open(server: &Server, target: &Server, database: Option<&str>) -> MoveResult<Self> {
        let (mut source, mut copy) = tokio::try_join!(server.open(database), target.open(database))?;
        if database.is_some() {
            // The planner reads the functions of indexes, which may need their clients' path. Before version
            // 12, the last digits of a float were written in another way.
            let settings = format!(
                "set extra_float_digits = {}; set default_transaction_read_only = on; \
                 select set_config('search_path', {}, false)",
                if source.version < 120_000 { 0 } else { 3 },
                postgres::literal(&source.search_path().await?)
            );
            tokio::try_join!(source.run(&settings), copy.run(&settings))?;
        }
        Ok(Self { server: server.clone(), database: database.map(str::to_owned), source, copy })
    }

    async fn both(&mut self, table: &Table, query: &str) -> MoveResult<(Vec<Row>, Vec<Row>)> {
        let names = [table.name.as_str()];
        let source = self.server.politely(self.source.id, &names, self.source.rows(query));
        let (source, copy) = tokio::join!(source, self.copy.rows(query));
        Ok((source?, copy?))
    }

    async fn hashes(&mut self, table: &Table, query: &str) -> MoveResult<(Hashes, Hashes)> {
        self.both(table, query).await.map(|(source, copy)| (hashes(&source), hashes(&copy)))
    }
}

/// The comparison of one table.
#[derive(Default)]
pub(super) struct Scan {
    pub(super) table: Table,
    after: Option<Key>,
    chunk: u64,
    /// Without a key: into how many groups the table is divided.
    groups: u64,
    is_read: bool,
    is_cut_short: bool,
    /// Whether the last look has cleared a suspect.
    is_shrinking: bool,
    pub(super) rows: u64,
    /// How long the reading has taken, and the last look at the suspects that are left.
    pub(super) took: Duration,
    pub(super) looked: Duration,
    pub(super) suspects: Suspects,
    /// The first row with other values, and the columns in which it differs.
    example: Option<(Key, Vec<String>)>,
    pub(super) refusal: Option<String>,
    /// Whether the refusal has come only once.
    pub(super) is_unsure: bool,
}

impl Scan {
    pub(super) fn new(table: Table) -> Self {
        Self { table, chunk: 1000, ..Self::default() }
    }

    fn differing(&self) -> usize {
        self.suspects.differing().count()
    }

    /// A query for each row that differs.
    pub(super) fn queries(&self) -> impl Iterator<Item = String> {
        let keys = self.suspects.differing().filter(|_| self.groups == 0).take(MAX_DIFFERENCES);
        keys.map(|key| self.table.row(key))
    }

    pub(super) fn can_go_on(&self) -> bool {
        !self.is_read && !self.is_cut_short && self.refusal.is_none() && self.suspects.len() < MAX_SUSPECTS
    }

    /// Whether a look at the suspects reads a large table as a whole.
    pub(super) fn is_costly(&self) -> bool {
        self.groups > 1
    }

    /// Whether no more is left for the pause than a look at the rows that never rest.
    pub(super) fn is_done(&self) -> bool {
        let is_little_left = if self.is_costly() {
            self.suspects.len() == 0 || !self.is_shrinking
        } else {
            self.suspects.len() < MAX_SUSPECTS
        };
        self.refusal.is_some()
            || self.is_cut_short
            || self.is_read && self.suspects.are_judged() && (is_little_left || self.differing() > 0)
    }

    pub(super) fn difference(&self) -> Option<String> {
        if let Some(why) = &self.refusal {
            return Some(format!(" can't be read in {why}"));
        }
        let counts =
            self.suspects.counts().into_iter().zip(["missing", "only in the cluster", "with other values"]);
        let parts: Vec<String> =
            counts.filter(|(count, _)| *count > 0).map(|(count, what)| format!("{count} {what}")).collect();
        let least = if self.differing() >= MAX_DIFFERENCES { "at least " } else { "" };
        let details = if self.groups > 0 { String::new() } else { format!(": {least}{}", parts.join(", ")) };
        let columns = self.example.as_ref().filter(|(_, names)| !names.is_empty());
        let columns =
            columns.map_or(String::new(), |(_, names)| format!(", such as in {}", names.join(", ")));
        (!parts.is_empty()).then(|| format!(" differ{details}{columns}"))
    }

    /// Reads the next part of the table. May be dropped at any time.
    pub(super) async fn read(&mut self, pair: &mut Pair) -> MoveResult {
        let began = Instant::now();
        if self.table.key.is_empty() || self.groups > 0 {
            self.read_groups(pair).await?
        } else {
            self.read_chunk(pair).await?
        }
        let next = if began.elapsed() < CHUNK_TIME { self.chunk * 2 } else { self.chunk * 2 / 3 };
        (self.chunk, self.took) = (next.clamp(CHUNK_ROWS.0, CHUNK_ROWS.1), self.took + began.elapsed());
        Ok(())
    }

    async fn read_groups(&mut self, pair: &mut Pair) -> MoveResult {
        let beyond = format!("select 1 from {} limit 1 offset {SMALL_ROWS}", self.table.from);
        self.groups = if pair.source.rows(beyond).await?.is_empty() { 1 } else { GROUPS };
        let (source, copy) = pair.hashes(&self.table, &self.table.groups(self.groups)).await?;
        self.rows = source.values().filter_map(|sum| sum.split(' ').next()?.parse::<u64>().ok()).sum();
        self.suspects.add(unequal(&source, &copy));
        self.is_read = true;
        Ok(())
    }

    async fn read_chunk(&mut self, pair: &mut Pair) -> MoveResult {
        let Self { table, chunk, .. } = &*self;
        let (columns, literals, hash) = (table.list(|c| &c.0), table.list(|c| &c.1), &table.hash);
        let rest = table.range(self.after.as_ref(), None);
        let ends = format!(
            "select 0, {literals} from (select {columns} {rest} order by {columns} limit 1 offset {chunk}) k"
        );
        let last = pair.source.rows(ends).await?.first().map(key_of);
        let range = table.range(self.after.as_ref(), last.as_ref());
        let (source, copy) = pair.both(table, &format!("select count(*) n, sum({hash}) s {range}")).await?;
        let rows = source.first().map_or(Ok(0), |row| row.number::<u64>(0))?;
        if source != copy {
            let sum = copy.first().map_or(Ok(0), |row| row.number::<u64>(0))?;
            if sum > 10 * CHUNK_ROWS.1 {
                // The copy has rows of its own, or sorts in another way. Groups need no order, and little
                // memory.
                self.suspects = Suspects::default();
                return self.read_groups(pair).await;
            }
            let (source, copy) = pair.hashes(table, &format!("select {hash}, {literals} {range}")).await?;
            self.suspects.add(unequal(&source, &copy));
        }
        (self.rows, self.is_read, self.after) = (self.rows + rows, last.is_none(), last);
        Ok(())
    }

    /// Looks at the suspects again. `is_final`: nothing is on its way any more.
    pub(super) async fn look_again(&mut self, pair: &mut Pair, is_final: bool) -> MoveResult {
        // The sum of a group does not come back by chance.
        let weight = if is_final {
            LOOKS
        } else if self.is_costly() {
            LOOKS / 3
        } else {
            1
        };
        let before = self.suspects.len();
        for keys in self.suspects.keys().chunks(if self.groups > 0 { usize::MAX } else { KEYS_AT_ONCE }) {
            let query =
                if self.groups > 0 { self.table.groups(self.groups) } else { self.table.lookup(keys) };
            self.suspects.see(keys, &pair.hashes(&self.table, &query).await?, weight);
        }
        self.is_shrinking = self.suspects.len() < before;
        self.is_cut_short = !self.is_read && self.differing() >= MAX_DIFFERENCES;
        let changed = self.suspects.first_changed().filter(|_| self.groups == 0).cloned();
        self.example.take_if(|(key, _)| changed.as_ref() != Some(&*key));
        if let Some(key) = changed.filter(|_| self.example.is_none()) {
            let (source, copy) =
                answer(pair.both(&self.table, &self.table.row(&key)).await)?.unwrap_or_default();
            let mut names = Vec::new();
            if let (Some(a), Some(b)) = (source.first(), copy.first()) {
                names.extend(a.names.iter().filter(|name| a.named(name) != b.named(name)).cloned());
            }
            self.example = Some((key, names));
        }
        Ok(())
    }
}
