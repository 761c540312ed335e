//! Comparisons of copies that are tables in memory.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use async_trait::async_trait;
use serde_json::{Value, json};
use tokio::sync::watch;
use tokio::time::Instant;
use trine_protocol::NodeName;

use super::*;
use crate::common::json_message::{receive, send};
use crate::{Cursor, Verification};

const ROW_BYTES: u64 = 1 << 20;
const ROWS_AT_ONCE: u64 = 4;

type Hook = fn(&mut Data, &Part);

#[derive(Clone, Default)]
struct Data {
    /// The values of each table's rows. Row 0 is its definition.
    tables: BTreeMap<String, Vec<u64>>,
    damaged: &'static str,
    locked: &'static str,
    /// The row of the table `a` that is [`Content::overwritten`], and the one that is [`Content::unflushed`].
    overwritten: Option<u64>,
    unflushed: Option<u64>,
    /// What the second flush makes of the table `a`.
    flushed: Option<Vec<u64>>,
    flushes: u64,
    is_down: bool,
    /// How long the first rows take.
    stall: Duration,
    /// How long each look at the log's position takes.
    lag: Duration,
    before_read: Option<Hook>,
    reads: Vec<(String, u64)>,
}

/// The table, the first row and the end.
type Part = (String, u64, u64);

#[derive(Clone)]
struct Fake<const PHYSICAL: bool>(Arc<Mutex<Data>>);

const fn entry(row: u64) -> u64 {
    if row == 0 { Content::DEFINITION } else { row + 1 }
}

#[async_trait]
impl<const PHYSICAL: bool> Reader for Fake<PHYSICAL> {
    type Part = Part;
    const IS_PHYSICAL: bool = PHYSICAL;

    async fn version(&mut self) -> Result<String, EngineError> {
        Ok("1".into())
    }

    async fn log_position(&mut self) -> Result<u64, EngineError> {
        let lag = self.0.lock().unwrap().lag;
        if !lag.is_zero() {
            tokio::time::sleep(lag).await;
        }
        if self.0.lock().unwrap().is_down { Err(EngineError::NotRunning) } else { Ok(0) }
    }

    async fn wait_until_readable(&mut self, _: u64) -> Result<(), EngineError> {
        Ok(())
    }

    async fn objects(&mut self) -> Result<Content, EngineError> {
        let mut content = Content::default();
        for name in self.0.lock().unwrap().tables.keys().filter(|_| !PHYSICAL) {
            content.add(xxh3_64(name.as_bytes()), 1);
            content.names.insert(xxh3_64(name.as_bytes()), table_label(name));
        }
        Ok(content)
    }

    async fn tables(&mut self) -> Result<Vec<ComparedTable<Part>>, EngineError> {
        let table = |(name, rows): (&String, &Vec<u64>)| {
            let rows = rows.len() as u64;
            ComparedTable { name: name.clone(), bytes: rows * ROW_BYTES, whole: (name.clone(), 0, rows) }
        };
        Ok(self.0.lock().unwrap().tables.iter().rev().map(table).collect())
    }

    fn split((name, from, end): &Part) -> Option<(Part, u64, Option<Part>)> {
        let to = (from + ROWS_AT_ONCE).min(*end);
        let rest = (to < *end).then(|| (name.clone(), to, *end));
        PHYSICAL.then(|| ((name.clone(), *from, to), (to - from) * ROW_BYTES, rest))
    }

    async fn read_first(&mut self, (name, from, end): Part) -> Result<PartRead<Part>, EngineError> {
        if !PHYSICAL && !self.0.lock().unwrap().tables.contains_key(&name) {
            return Ok(PartRead::Dropped);
        }
        let part = (name.clone(), from, end.min(from + ROWS_AT_ONCE));
        let Ok(content) = self.rows(&part).await else { return Ok(PartRead::NotRead("locked".into())) };
        let has_rest = part.2 < end && (PHYSICAL || !content.is_unreadable());
        Ok(PartRead::Read { rest: has_rest.then_some((name, part.2, end)), part, content })
    }

    async fn rows(&mut self, part @ (name, from, to): &Part) -> Result<Content, EngineError> {
        let stall = std::mem::take(&mut self.0.lock().unwrap().stall);
        if !stall.is_zero() {
            tokio::time::sleep(stall).await;
        }
        let data = &mut *self.0.lock().unwrap();
        data.reads.push((name.clone(), *from));
        if let Some(hook) = data.before_read {
            hook(data, part);
        }
        if data.locked == name {
            return Err(EngineError::Timeout("get a lock"));
        }
        let mut content = Content { bytes: (to - from) * ROW_BYTES, ..Content::default() };
        match data.tables.get(name).filter(|_| data.damaged != name) {
            Some(rows) => {
                let rows = (*from..*to).filter_map(|row| Some((entry(row), *rows.get(row as usize)?)));
                content.entries = rows.collect();
                content.bytes = content.entries.len() as u64 * ROW_BYTES;
            }
            None => content.add(Content::UNREADABLE, 1),
        }
        content.overwritten.extend(data.overwritten.map(entry));
        content.unflushed.extend(data.unflushed.map(entry));
        Ok(content)
    }

    async fn flush(&mut self) -> Result<u64, EngineError> {
        let data = &mut *self.0.lock().unwrap();
        data.flushes += 1;
        if let Some(rows) = data.flushed.clone().filter(|_| data.flushes == 2) {
            data.tables.insert("a".into(), rows);
        }
        Ok(data.flushes)
    }
}

fn node(number: usize) -> NodeName {
    format!("n{number}").parse().unwrap()
}

/// Copies with the tables `a`, `b` and `c`, of 12 rows each. The first is the primary's.
struct Copies<const PHYSICAL: bool> {
    all: Vec<Fake<PHYSICAL>>,
    progress: watch::Sender<Verification>,
    pace: Option<u64>,
}

type Logical = Copies<false>;
type Physical = Copies<true>;

impl<const PHYSICAL: bool> Copies<PHYSICAL> {
    fn new(count: usize) -> Self {
        let tables = ["a", "b", "c"].map(|name| (name.to_owned(), vec![7; 12])).into();
        let data = Data { tables, ..Data::default() };
        let all = (0..count).map(|_| Fake(Arc::new(Mutex::new(data.clone())))).collect();
        Self { all, progress: watch::Sender::default(), pace: None }
    }

    fn with(self, number: usize, change: impl FnOnce(&mut Data)) -> Self {
        change(&mut self.all[number - 1].0.lock().unwrap());
        self
    }

    fn set(self, number: usize, table: &str, row: usize, value: u64) -> Self {
        self.with(number, |data| data.tables.get_mut(table).unwrap()[row] = value)
    }

    fn given(self, change: impl FnOnce(&mut Verification)) -> Self {
        self.progress.send_modify(change);
        self
    }

    fn comparison<'a>(&'a self, me: &'a NodeName) -> Comparison<'a, Fake<PHYSICAL>> {
        let standby = |(at, reader): (usize, &Fake<PHYSICAL>)| {
            let (here, there) = tokio::io::duplex(1 << 16);
            tokio::spawn(serve(Box::new(there), reader.clone()));
            (node(at + 1), RemoteReader::new(Box::new(here)))
        };
        let (own, others) = (self.all[0].clone(), self.all.iter().enumerate().skip(1).map(standby).collect());
        Comparison { me, own, others, max_bytes_per_s: self.pace, progress: &self.progress }
    }

    async fn run(&self) -> Verification {
        self.comparison(&node(1)).run().await.unwrap();
        self.progress.borrow().clone()
    }

    /// Checks the differences, and the nodes that were compared.
    async fn finds(&self, differences: &[&str], compared: &str) {
        let seen = self.run().await;
        let names =
            |nodes: &BTreeSet<NodeName>| nodes.iter().map(NodeName::as_str).collect::<Vec<_>>().join(" ");
        let text = |d: &crate::Difference| format!("{}: {:?} {}", d.what, d.outcome, names(&d.nodes));
        assert_eq!(seen.differences.iter().map(text).collect::<Vec<_>>(), differences);
        assert_eq!((names(&seen.compared).as_str(), seen.left_out), (compared, Vec::new()));
    }

    fn reads(&self) -> Vec<(String, u64)> {
        std::mem::take(&mut self.all[0].0.lock().unwrap().reads)
    }
}

const ALL: &str = "n1 n2 n3";

#[tokio::test(start_paused = true)]
async fn two_witnesses_outvote_a_copy() {
    Logical::new(3).finds(&[], ALL).await;
    Logical::new(3).set(2, "a", 5, 1).finds(&["table a (different rows): Rebuild n2"], ALL).await;
    Logical::new(3).set(1, "a", 5, 1).finds(&["table a (different rows): Primary n1"], ALL).await;
    let undecided = ["table a (different rows): Undecided n1 n2 n3"];
    Logical::new(3).set(1, "a", 5, 1).set(2, "a", 5, 2).finds(&undecided, ALL).await;
    Logical::new(2).set(2, "a", 5, 1).finds(&["table a (different rows): Undecided n1 n2"], "n1 n2").await;
    let cloned = Logical::new(3).given(|v| v.clones = [(node(3), node(1))].into());
    cloned.set(1, "a", 5, 1).set(3, "a", 5, 1).finds(&undecided, ALL).await;
}

#[tokio::test(start_paused = true)]
async fn a_person_decides_on_what_a_user_may_have_made_on_one_node() {
    let add = |data: &mut Data| drop(data.tables.insert("d".into(), vec![1]));
    Logical::new(3).with(1, add).finds(&["table d: Person n1"], ALL).await;
    Logical::new(3).with(2, add).finds(&["table d: Person n2"], ALL).await;
    Logical::new(3).set(1, "a", 0, 1).finds(&["table a (has a different definition): Person n1"], ALL).await;
    Physical::new(3)
        .set(1, "a", 0, 1)
        .finds(&["table a (has a different definition): Primary n1"], ALL)
        .await;
}

#[tokio::test(start_paused = true)]
async fn tables_and_sizes_come_from_all_copies() {
    let short = Physical::new(3).with(1, |data| data.tables.get_mut("b").unwrap().truncate(8));
    short.finds(&["table b (at least 4 pages fewer): Primary n1"], ALL).await;
    let long = Physical::new(3).with(3, |data| data.tables.get_mut("b").unwrap().push(7));
    long.finds(&["table b (at least 1 page more): Rebuild n3"], ALL).await;
    let remove = |data: &mut Data| drop(data.tables.remove("b"));
    Physical::new(3).with(1, remove).finds(&["table b (can't be read on all nodes): Primary n1"], ALL).await;
    let both = ["table b: Person n1", "table b (at least 1 row fewer): Undecided n1 n2 n3"];
    Logical::new(3).with(1, remove).set(2, "b", 9, 1).finds(&both, ALL).await;
}

#[tokio::test(start_paused = true)]
async fn what_one_copy_cannot_read_is_its_difference() {
    let (damage, what) = (|data: &mut Data| data.damaged = "b", "table b (can't be read on all nodes)");
    Logical::new(3).with(1, damage).finds(&[&format!("{what}: Primary n1")], ALL).await;
    Logical::new(3).with(3, damage).finds(&[&format!("{what}: Rebuild n3")], ALL).await;
    // The only copy that can be read is never given up.
    let undecided = format!("{what}: Undecided n1 n2 n3");
    Logical::new(3).with(1, damage).with(2, damage).finds(&[&undecided], ALL).await;
    Physical::new(3).with(2, damage).with(3, damage).finds(&[&undecided], ALL).await;
    Logical::new(3).with(2, damage).with(3, damage).finds(&[&format!("{what}: Person n1")], ALL).await;
    let seen = Physical::new(2).with(1, damage).with(2, damage).run().await;
    assert!(
        seen.differences.is_empty() && seen.left_out == ["table b: no copy can read all of it"],
        "{seen:?}"
    );
}

#[tokio::test(start_paused = true)]
async fn a_lock_neither_proves_nor_condemns_a_copy() {
    let lock = |data: &mut Data| data.locked = "b";
    let what = format!("table b (can't be read now: {})", EngineError::Timeout("get a lock"));
    Logical::new(3).with(1, lock).finds(&[&format!("{what}: Busy n1")], "n2 n3").await;
    Logical::new(3).with(2, lock).finds(&[&format!("{what}: Busy n2")], "n1 n3").await;
    let both = [2, 3].map(|n| format!("{what}: Busy n{n}"));
    Logical::new(3).with(2, lock).with(3, lock).finds(&[&both[0], &both[1]], "").await;
}

#[tokio::test(start_paused = true)]
async fn a_difference_of_one_copy_hides_nothing() {
    let two = Logical::new(3).set(2, "a", 1, 1).set(2, "a", 5, 1).set(3, "a", 11, 1);
    two.finds(&["table a (different rows): Rebuild n2", "table a (different rows): Rebuild n3"], ALL).await;
    let add = |data: &mut Data| data.tables.extend((0..30).map(|n| (format!("t{n}"), vec![1])));
    let seen = Logical::new(3).with(1, add).set(3, "c", 1, 1).run().await;
    assert!(seen.more == 10 && seen.differences.last().unwrap().nodes == [node(3)].into(), "{seen:?}");
}

#[tokio::test(start_paused = true)]
async fn what_the_log_changes_is_no_difference() {
    let busy: Hook = |data, _| data.tables.get_mut("a").unwrap()[5] = data.reads.len() as u64 + 100;
    Logical::new(3).with(1, |data| data.before_read = Some(busy)).finds(&[], ALL).await;
    let late: Hook =
        |data, _| data.tables.get_mut("a").unwrap()[5] = if data.reads.len() < 14 { 1 } else { 7 };
    Logical::new(3).with(2, |data| data.before_read = Some(late)).finds(&[], ALL).await;
    Physical::new(3).set(2, "a", 5, 1).with(3, |data| data.overwritten = Some(5)).finds(&[], ALL).await;
    Physical::new(3).set(2, "a", 5, 1).with(2, |data| data.flushed = Some(vec![7; 12])).finds(&[], ALL).await;
}

#[tokio::test(start_paused = true)]
async fn the_cursor_waits_for_what_waits_for_a_flush() {
    let unflushed = || Physical::new(3).set(2, "a", 5, 1).with(2, |data| data.unflushed = Some(5));
    let copies = unflushed().with(2, |data| data.flushed = Some(vec![7; 12]));
    copies.finds(&[], ALL).await;
    let cursor = copies.progress.borrow().cursor.clone();
    assert_eq!((cursor.item.as_str(), cursor.offset), ("a", 4 * ROW_BYTES));
    unflushed().finds(&["table a (different pages): Rebuild n2"], ALL).await;
}

#[tokio::test(start_paused = true)]
async fn a_comparison_resumes_at_its_cursor() {
    let stop: Hook = |data, part| data.is_down |= *part == ("b".into(), 8, 12);
    let stopped = Logical::new(3).with(2, |data| data.before_read = Some(stop));
    stopped.finds(&[], "n1 n3").await;
    let stopped = stopped.with(2, |data| data.is_down = false).with(3, |data| data.before_read = Some(stop));
    let seen = stopped.given(|v| *v = Verification::default()).run().await;
    assert!(seen.compared.is_empty() && seen.comparing.is_empty(), "{seen:?}");
    let first_read = async |cursor: Cursor| {
        let copies = Logical::new(3).given(|v| v.cursor = cursor);
        let seen = copies.run().await;
        assert!(
            seen.compared.len() == 3 && seen.cursor.item == "c" && seen.done == 36 * ROW_BYTES,
            "{seen:?}"
        );
        copies.reads().remove(0)
    };
    let cursor = seen.cursor;
    assert_eq!(first_read(cursor.clone()).await, ("b".into(), 8));
    let garbled = cursor.part.replace(",8,", ",9,");
    assert_eq!(first_read(Cursor { part: garbled, ..cursor.clone() }).await, ("b".into(), 0));
    assert_eq!(first_read(Cursor { item: "a".into(), ..cursor.clone() }).await, ("a".into(), 0));
    assert_eq!(first_read(Cursor { item: "a, dropped".into(), ..cursor }).await, ("b".into(), 0));
}

#[tokio::test(start_paused = true)]
async fn the_pace_begins_after_an_allowance() {
    for (rows_per_s, seconds) in [(16, 0), (1, 24)] {
        let (copies, began) =
            (Copies { pace: Some(rows_per_s * ROW_BYTES), ..Logical::new(3) }, Instant::now());
        copies.finds(&[], ALL).await;
        assert_eq!(began.elapsed(), Duration::from_secs(seconds));
    }
}

#[tokio::test(start_paused = true)]
async fn tables_that_are_truncated_after_the_listing_cost_no_pause() {
    let truncates =
        |data: &mut Data| data.before_read = Some(|data, _| data.tables.values_mut().for_each(Vec::clear));
    let (copies, began) = (Copies { pace: Some(ROW_BYTES), ..Physical::new(2) }, Instant::now());
    copies.with(1, truncates).with(2, truncates).finds(&[], "n1 n2").await;
    assert_eq!(began.elapsed(), Duration::ZERO);
}

#[tokio::test(start_paused = true)]
async fn small_parts_share_the_wait_for_a_standby() {
    let seconds = async |tables: u64| {
        let small = |data: &mut Data| data.tables = (0..tables).map(|n| (n.to_string(), vec![7])).collect();
        let (copies, began) = (Logical::new(2).with(1, small).with(2, small), Instant::now());
        copies.with(2, |data| data.lag = Duration::from_secs(1)).finds(&[], "n1 n2").await;
        began.elapsed().as_secs()
    };
    assert_eq!(seconds(ROWS_AT_ONCE).await, seconds(1).await);
}

#[tokio::test(start_paused = true)]
async fn own_work_earns_a_pause_and_the_wait_for_a_standby_does_not() {
    for (number, seconds) in [(1, 30 + 20 * 19), (2, 30)] {
        let (copies, began) = (Copies { pace: Some(16 * ROW_BYTES), ..Logical::new(3) }, Instant::now());
        copies.with(number, |data| data.stall = Duration::from_secs(30)).finds(&[], ALL).await;
        assert_eq!(began.elapsed().as_secs(), seconds);
    }
}

#[tokio::test(start_paused = true)]
async fn the_beginnings_name_the_standbys_that_differ_from_the_primary() {
    let copies = Logical::new(4).set(2, "a", 1, 1).set(3, "b", 0, 1).set(4, "c", 1, 1);
    let found = copies.comparison(&node(1)).beginnings(|table| table == "a").await.unwrap();
    assert_eq!(
        found.into_values().collect::<Vec<_>>(),
        [Some("table a".into()), Some("table b".into()), None]
    );
}

#[tokio::test(start_paused = true)]
async fn a_node_of_0_3_0_is_left_out_and_gets_the_answers_that_it_knows() {
    let (copies, me) = (Logical::new(3), node(1));
    let mut comparison = copies.comparison(&me);
    let (here, mut old) = tokio::io::duplex(1 << 16);
    let mut inner = comparison.others.insert(node(3), RemoteReader::new(Box::new(here))).unwrap();
    tokio::spawn(async move {
        loop {
            let question: Value = receive(&mut old).await.unwrap();
            if !["version", "things"].map(Value::from).contains(&question["what"]) {
                return;
            }
            let what = serde_json::from_value(question["what"].clone()).unwrap();
            let (place, has) = inner.request(&what, 0, false).await.unwrap();
            send(&mut old, &json!({"place": place, "has": {"Ok": has}})).await.unwrap();
        }
    });
    comparison.run().await.unwrap();
    let seen = copies.progress.borrow().clone();
    assert!(seen.differences.is_empty() && seen.compared == [node(1), node(2)].into(), "{seen:?}");

    let (mut old, there) = tokio::io::duplex(1 << 16);
    tokio::spawn(serve(Box::new(there), copies.all[1].clone()));
    send(&mut old, &json!({"what": {"rows": ["a", 1, 2]}, "place": 0, "each": true})).await.unwrap();
    let each = json!({"bytes": ROW_BYTES, "entries": {"2": 7}, "names": {}});
    assert_eq!(receive::<Value>(&mut old).await.unwrap(), json!({"place": 0, "has": {"Ok": {"each": each}}}));
}
