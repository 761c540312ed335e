//! Goes through the tables of all copies part by part, at a pace and from a cursor.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::{Instant, sleep};
use trine_protocol::NodeName;
use xxhash_rust::xxh3::xxh3_64;

use super::comparison::{Comparison, Subject};
use super::remote::{RequestedContent, ReturnedContent};
use super::suspected_differences::{Nodes, SuspectedDifferences, is_split};
use super::{BATCH_PARTS, ComparedTable, Content, PartRead, Reader};
use crate::{Cursor, EngineError, Remedy};

/// With a pace: the pause after each part, as a multiple of the time that the part took.
const PAUSE_FACTOR: u32 = 19;
/// The standbys' time for a batch counts up to this, or to the primary's own. Beyond that, they lag or have
/// died, and a pause would only keep the other copies unproved.
const STANDBY_WORK: Duration = Duration::from_millis(500);
/// A small database must not wait, so a comparison begins without pauses: for the bytes of this many seconds
/// of its pace, and for at most this much work.
const ALLOWED_SECONDS: u32 = 8;
const ALLOWED_WORK: Duration = Duration::from_secs(10);
/// Each question waits for the standbys to catch up, so it covers up to [`BATCH_PARTS`], or so many bytes.
const BATCH_BYTES: u64 = 4 << 20;
/// How long suspicions wait for a flush, which costs a busy database much. The cursor waits with them.
const FLUSH_INTERVAL: Duration = Duration::from_secs(900);
/// A copy that has lost this many votes raises no further suspicion, because each takes seconds to confirm.
const MAX_LOST_VOTES: usize = 5;

/// The part of a comparison that reads the tables.
pub(super) struct Walk<'w, 'a, R: Reader> {
    comparison: &'w mut Comparison<'a, R>,
    /// The tables that are still to be read, by their items.
    tables: BTreeMap<String, ComparedTable<R::Part>>,
    /// What is known of the tables, by their items.
    subjects: BTreeMap<String, Subject>,
    lost_votes: BTreeMap<NodeName, usize>,
    /// The parts that the standbys have yet to read.
    batch: Vec<Piece<R::Part>>,
    /// The suspicions that wait for a flush.
    waiting: Vec<(Piece<R::Part>, SuspectedDifferences)>,
    flushed: Instant,
    /// When the work on the batch began.
    began: Instant,
    /// What is left of the allowance: of the time that bytes take at the pace, and of the work.
    allowance: (Duration, Duration),
}

/// A part that was cut from a table.
struct Piece<P> {
    item: String,
    part: P,
    bytes: u64,
    /// The content on this node. `None`: it is not read yet, or the reading has failed.
    own: Option<Content>,
}

impl<'w, 'a, R: Reader> Walk<'w, 'a, R> {
    /// Lists the tables of all copies. `odd` has the names of the objects that differ, and their nodes.
    pub(super) async fn new(
        comparison: &'w mut Comparison<'a, R>,
        odd: &BTreeMap<String, Nodes>,
    ) -> Result<Self, EngineError> {
        let mut listed = comparison.own.tables().await?;
        for (node, has) in comparison.query_standbys(&RequestedContent::Tables, false).await? {
            match has {
                ReturnedContent::Tables(more) => listed.extend(more),
                other => {
                    let why = if let ReturnedContent::Failed(why) = other { why } else { String::new() };
                    comparison.report_failure(&mut Subject::new("the list of tables"), &node, &why);
                }
            }
        }
        let only = comparison.progress.borrow().only.clone();
        let (mut tables, mut subjects) = (BTreeMap::<_, ComparedTable<_>>::new(), BTreeMap::new());
        for table in listed {
            let (item, label) = (R::item(&table), R::label(&table));
            let is_named = |what: &String| *what == label || what.starts_with(&format!("{label} ("));
            if (only.is_empty() || only.iter().any(is_named))
                && tables.get(&item).is_none_or(|known| known.bytes < table.bytes)
            {
                subjects.insert(
                    item.clone(),
                    Subject { odd: odd.get(&label).cloned().unwrap_or_default(), label },
                );
                tables.insert(item, table);
            }
        }
        let (now, allowance) = (Instant::now(), (Duration::from_secs(ALLOWED_SECONDS.into()), ALLOWED_WORK));
        let (lost_votes, batch, waiting) = Default::default();
        Ok(Self {
            comparison,
            tables,
            subjects,
            lost_votes,
            batch,
            waiting,
            flushed: now,
            began: now,
            allowance,
        })
    }

    pub(super) async fn run(mut self) -> Result<(), EngineError> {
        let progress = self.comparison.progress;
        let start = Some(progress.borrow().clone()).filter(|v| v.only.is_empty()).unwrap_or_default().cursor;
        let tables = self.tables.split_off(&start.item);
        let done = self.tables.values().map(|table| table.bytes).sum();
        progress.send_modify(|v| {
            (v.done, v.total) = (done, done + tables.values().map(|t| t.bytes).sum::<u64>())
        });
        for (item, table) in tables {
            if self.comparison.others.is_empty() {
                break;
            }
            let resumed = rest_of(&start).filter(|_| start.item == item);
            let mut offset = if resumed.is_some() { start.offset } else { 0 };
            progress.send_modify(|v| v.done = v.done.saturating_add(offset));
            let mut next = resumed.map(|rest| R::resume(&table.whole, rest));
            let mut may_restart = true;
            loop {
                self.pass(&item, offset, next.as_ref()).await?;
                let is_first = next.is_none();
                match self.cut(&item, next.take().unwrap_or_else(|| table.whole.clone())).await? {
                    Cut::Read(piece, rest) => {
                        (offset, next) = (offset.saturating_add(piece.bytes.max(1)), rest);
                        self.batch.push(piece);
                    }
                    // The table may only have been altered since the part was cut.
                    Cut::Dropped if !is_first && std::mem::take(&mut may_restart) => continue,
                    Cut::Dropped | Cut::Skipped => {}
                }
                if next.is_none() {
                    break;
                }
            }
        }
        self.compare_batch().await?;
        self.settle().await
    }

    /// Called before each part: compares what was read before it, if that is enough, and moves the cursor.
    /// `rest` is `None` at the beginning of a table.
    async fn pass(&mut self, item: &str, offset: u64, rest: Option<&R::Part>) -> Result<(), EngineError> {
        let bytes: u64 = self.batch.iter().map(|piece| piece.bytes).sum();
        if !self.batch.is_empty() && self.batch.len() < BATCH_PARTS && bytes < BATCH_BYTES {
            return Ok(());
        }
        let pause = self.compare_batch().await?;
        if self.flushed.elapsed() > FLUSH_INTERVAL {
            self.settle().await?;
        }
        let cursor = cursor_at(item, offset, rest);
        self.comparison.progress.send_modify(|v| {
            if self.waiting.is_empty() && v.only.is_empty() && v.comparing.len() > 1 && cursor > v.cursor {
                v.cursor = cursor;
            }
        });
        if !pause.is_zero() {
            sleep(pause).await;
        }
        self.began = Instant::now();
        Ok(())
    }

    /// Reads the beginning of `part`. If this node can't, a standby says where the beginning ends.
    async fn cut(&mut self, item: &str, part: R::Part) -> Result<Cut<R::Part>, EngineError> {
        let comparison = &mut *self.comparison;
        let Some(subject) = self.subjects.get_mut(item) else { return Ok(Cut::Skipped) };
        let is_odd = |node: &NodeName| subject.odd.contains(node);
        if comparison.others.is_empty() || is_odd(comparison.me) && comparison.others.keys().all(is_odd) {
            return Ok(Cut::Skipped);
        }
        let cut = |part, bytes, own, rest| Cut::Read(Piece { item: item.to_owned(), part, bytes, own }, rest);
        if let Some((first, bytes, rest)) = R::split(&part) {
            return Ok(cut(first, bytes, None, rest));
        }
        let own = match comparison.own.read_first(part.clone()).await? {
            PartRead::Read { part, content, rest } if R::IS_PHYSICAL || !content.is_unreadable() => {
                return Ok(cut(part, content.bytes, Some(content), rest));
            }
            own => own,
        };
        for has in comparison.query_standbys(&RequestedContent::First(part), false).await?.into_values() {
            if let ReturnedContent::First(PartRead::Read { part, content, rest }) = has
                && !content.is_unreadable()
            {
                return Ok(cut(part, content.bytes, None, rest));
            }
        }
        Ok(match own {
            PartRead::Read { part, content, rest } => cut(part, content.bytes, Some(content), rest),
            PartRead::Dropped => Cut::Dropped,
            PartRead::NotRead(why) => {
                comparison.progress.send_modify(|v| v.left_out.push(format!("{}: {why}", subject.label)));
                Cut::Skipped
            }
        })
    }

    /// Compares the parts of the batch. Returns the pause that the pace asks for.
    async fn compare_batch(&mut self) -> Result<Duration, EngineError> {
        let mut batch = std::mem::take(&mut self.batch);
        if batch.is_empty() {
            return Ok(Duration::ZERO);
        }
        let unread: Vec<_> = batch.iter_mut().filter(|piece| piece.own.is_none()).collect();
        let parts: Vec<_> = unread.iter().map(|piece| piece.part.clone()).collect();
        for (piece, own) in unread.into_iter().zip(self.comparison.own.rows_of_each(&parts).await) {
            piece.own = own;
        }
        let parts = batch.iter().map(|piece| piece.part.clone()).collect();
        let own = self.began.elapsed();
        let answers = self.comparison.query_standbys(&RequestedContent::Sums(parts), false).await?;
        let work = self.began.elapsed().min(own + own.max(STANDBY_WORK));
        let bytes = batch.iter().map(|piece| piece.bytes).sum::<u64>();
        // A table that has been dropped or truncated since the listing costs no pause.
        let read: u64 =
            batch.iter().map(|piece| piece.own.as_ref().map_or(piece.bytes, |own| own.bytes)).sum();
        for (at, piece) in batch.into_iter().enumerate() {
            let sum = |has: &_| if let ReturnedContent::Sums(sums) = has { *sums.get(at)? } else { None };
            let mut sums: BTreeMap<_, _> =
                answers.iter().map(|(node, has)| (node.clone(), sum(has))).collect();
            sums.insert(self.comparison.me.clone(), piece.own.as_ref().map(Content::sum));
            self.judge(piece, &sums).await?;
        }
        self.comparison.progress.send_modify(|v| v.done = v.done.saturating_add(bytes));
        let Some(pace) = self.comparison.max_bytes_per_s else { return Ok(Duration::ZERO) };
        let beyond = |left: &mut Duration, cost: Duration| {
            cost.saturating_sub(std::mem::replace(left, left.saturating_sub(cost)))
        };
        let at_pace = Duration::try_from_secs_f64(read as f64 / pace.max(1) as f64).unwrap_or_default();
        Ok(beyond(&mut self.allowance.0, at_pace).max(beyond(&mut self.allowance.1, work) * PAUSE_FACTOR))
    }

    /// Looks closer at a part if its sums differ. `None`: the node has failed to read it.
    async fn judge(
        &mut self,
        piece: Piece<R::Part>,
        sums: &BTreeMap<NodeName, Option<u64>>,
    ) -> Result<(), EngineError> {
        let Some(subject) = self.subjects.get_mut(&piece.item) else { return Ok(()) };
        let lost = self.lost_votes.iter().filter(|(_, lost)| **lost >= MAX_LOST_VOTES);
        subject.odd.extend(lost.map(|(node, _)| node.clone()));
        if is_split(sums, &subject.odd) || sums.values().flatten().count() < 2 {
            let what = RequestedContent::Rows(piece.part.clone());
            let suspects = self.comparison.suspect(&what, subject).await?;
            return self.confirm(Piece { own: None, ..piece }, suspects, false).await;
        }
        if subject.odd.is_empty() && piece.own.is_some_and(|own| own.is_unreadable()) {
            let text = format!("{}: no copy can read all of it", subject.label);
            self.comparison.progress.send_modify(|v| {
                if v.left_out.last() != Some(&text) {
                    v.left_out.push(text);
                }
            });
        }
        Ok(())
    }

    async fn confirm(
        &mut self,
        piece: Piece<R::Part>,
        mut suspects: SuspectedDifferences,
        is_flushed: bool,
    ) -> Result<(), EngineError> {
        let comparison = &mut *self.comparison;
        let Some(subject) = self.subjects.get_mut(&piece.item) else { return Ok(()) };
        let what = RequestedContent::Rows(piece.part.clone());
        if !comparison.confirm(&what, subject, &mut suspects, is_flushed).await? {
            self.waiting.push((piece, suspects));
            return Ok(());
        }
        let mut found = suspects.vote(comparison.me, &comparison.progress.borrow(), R::IS_PHYSICAL);
        // One difference of a copy is enough: every part of a large table may differ.
        found.retain(|odd| !odd.nodes.is_subset(&subject.odd));
        for odd in found {
            let named = odd.entries.keys().find_map(|entry| suspects.names.get(entry).cloned());
            let how = named.unwrap_or_else(|| odd.describe(if R::IS_PHYSICAL { "page" } else { "row" }));
            comparison.report(format!("{} ({how})", subject.label), &odd.nodes, odd.outcome);
            // A later table may show that a primary has data of a user.
            let is_lost = odd.outcome == Remedy::Rebuild || R::IS_PHYSICAL && odd.outcome == Remedy::Primary;
            for node in odd.nodes {
                *self.lost_votes.entry(node.clone()).or_default() += usize::from(is_lost);
                subject.odd.insert(node);
            }
        }
        Ok(())
    }

    /// Judges the suspicions that wait for a flush.
    async fn settle(&mut self) -> Result<(), EngineError> {
        if !self.waiting.is_empty() {
            self.comparison.flush().await?;
        }
        for (piece, suspects) in std::mem::take(&mut self.waiting) {
            self.confirm(piece, suspects, true).await?;
        }
        self.flushed = Instant::now();
        Ok(())
    }
}

enum Cut<P> {
    /// A piece, and the rest of its table.
    Read(Piece<P>, Option<P>),
    Dropped,
    Skipped,
}

/// The cursor before `rest`. It has a checksum, so that a garbled one skips nothing.
fn cursor_at<P: serde::Serialize>(item: &str, offset: u64, rest: Option<&P>) -> Cursor {
    let json = rest.and_then(|rest| serde_json::to_string(rest).ok());
    let part = json.map(|json| format!("{} {json}", checksum(item, offset, &json))).unwrap_or_default();
    Cursor { item: item.to_owned(), offset, part }
}

/// What is left of the cursor's table. `None`: all of it.
fn rest_of<P: serde::de::DeserializeOwned>(cursor: &Cursor) -> Option<P> {
    let (sum, json) = cursor.part.split_once(' ')?;
    serde_json::from_str(json).ok().filter(|_| sum == checksum(&cursor.item, cursor.offset, json))
}

fn checksum(item: &str, offset: u64, json: &str) -> String {
    format!("{:016x}", xxh3_64(format!("{item} {offset} {json}").as_bytes()))
}
