//! Compares the cluster with the source while it follows, and once more in the pause.
//!
//! # Invariants
//! - The comparison is complete only if each of the source's present tables was read since it was last
//!   rewritten or copied.
//! - A row stops being a suspect only when it was equal. The pause looks at all that are left.

mod objects;
mod rows;
mod suspects;

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::time::Duration;

use futures::future::LocalBoxFuture;
use tokio::time::{Instant, sleep};
use trine_engine_core::common::safe_fs;
use trine_protocol::SourceComparison;

use self::objects::Differences;
pub(crate) use self::objects::{Catalog, queries};
pub(crate) use self::rows::Table;
use self::rows::{Pair, Scan};
use crate::error::{MoveInError, MoveResult, answer};
use crate::memo::digest;
use crate::state::{Backoff, Move};

/// Work that repeats rests for this multiple of its time.
pub(crate) const REST: u32 = 20;
/// The least time between two comparisons of the objects, and of a table's rows.
const OBJECT_INTERVAL: Duration = Duration::from_secs(5);
const ROW_INTERVAL: Duration = Duration::from_secs(600);
/// For so long, the pause compares the smallest tables once more.
const PAUSE_BUDGET: Duration = Duration::from_millis(500);
/// What the last changes and the agents' steps add to a pause.
const PAUSE_BASE: Duration = Duration::from_millis(1500);
/// Each report has so many differences. The file has all.
const MAX_LISTED: usize = 50;
const LIST_FILE: &str = "differences.txt";

/// The database, and the name in statements.
type TableName = (Option<String>, String);

/// Reads the catalogs of the source and of the cluster. `None`: the copy is about to be replaced.
type ReadCatalogs = fn(&Move) -> LocalBoxFuture<'_, MoveResult<Option<(Catalog, Catalog)>>>;

pub(crate) struct Comparison {
    catalogs: ReadCatalogs,
    /// The request and the copy that it is about.
    about: (u64, u64),
    /// `None`: they are not compared since they have changed.
    objects: Option<Differences>,
    notes: Vec<String>,
    scans: BTreeMap<TableName, Scan>,
    pair: Option<Pair>,
    /// How long the objects have taken.
    took: Duration,
    repeats_at: Option<Instant>,
    told: Option<Instant>,
    /// Whether it only repeats the scan of a table, whose last result holds meanwhile.
    is_silent: bool,
}

#[derive(Clone, Copy)]
enum Step {
    Read,
    Look { is_final: bool },
}

impl Comparison {
    pub(crate) fn new(catalogs: ReadCatalogs) -> Self {
        Self {
            catalogs,
            about: (0, 0),
            objects: None,
            notes: Vec::new(),
            scans: BTreeMap::new(),
            pair: None,
            took: Duration::ZERO,
            repeats_at: None,
            told: None,
            is_silent: false,
        }
    }

    pub(crate) async fn run(&mut self, work: &Move) -> Infallible {
        let mut backoff = Backoff::default();
        loop {
            self.renew(work);
            self.tell(work);
            let about = self.about;
            let round = async {
                work.catch_up().await;
                let outcome = self.round(work).await;
                self.pair = None;
                let pause = backoff
                    .pause(outcome.is_err(), true)
                    .unwrap_or(OBJECT_INTERVAL.max(REST * self.effort()));
                work.set_comparison_problem(outcome.err());
                self.tell(work);
                tokio::select! { () = sleep(pause) => {}, () = work.schema_changed.notified() => {} }
            };
            tokio::select! { () = round => {}, () = work.until(|| work.subject() != about) => {} }
        }
    }

    /// How long the objects and the suspects take.
    fn effort(&self) -> Duration {
        self.scans.values().map(|scan| scan.looked).sum::<Duration>() + self.took
    }

    fn renew(&mut self, work: &Move) {
        if self.about != work.subject() {
            *self = Self { about: work.subject(), ..Self::new(self.catalogs) };
        }
        // A dropped round may have left a statement running.
        self.pair = None;
    }

    async fn round(&mut self, work: &Move) -> MoveResult {
        loop {
            // A change that is on its way is gone in the next look.
            let mut found = self.read_objects(work).await?;
            for _ in 0..2 {
                if found.as_ref().is_some_and(|all| !all.is_empty()) && found != self.objects {
                    work.catch_up().await;
                    let again = self.read_objects(work).await?;
                    found = found.zip(again).map(|(first, again)| {
                        again.into_iter().filter(|(name, _)| first.contains_key(name)).collect()
                    });
                }
            }
            self.objects = found;
            if self.objects.is_some() {
                break;
            }
            self.tell(work);
            work.catch_up().await;
        }
        let mut scans = self.scans.keys().cloned().collect::<Vec<_>>();
        self.settle(work, &scans, false).await?;
        // A change past the log, on either side, shows only in a new scan.
        if self.repeats_at.is_some_and(|at| at < Instant::now()) {
            self.repeats_at = None;
            scans.retain(|name| self.scans.get(name).is_some_and(|scan| scan.difference().is_none()));
            for name in scans {
                let mut again = Self {
                    about: self.about,
                    pair: self.pair.take(),
                    is_silent: true,
                    ..Self::new(self.catalogs)
                };
                again
                    .scans
                    .extend(self.scans.get(&name).map(|scan| (name.clone(), Scan::new(scan.table.clone()))));
                again.settle(work, &[name], false).await?;
                self.scans.append(&mut again.scans);
                self.pair = again.pair;
            }
        }
        let took: Duration = self.scans.values().map(|scan| scan.took).sum();
        self.repeats_at.get_or_insert(Instant::now() + ROW_INTERVAL.max(REST * took));
        Ok(())
    }

    /// Also brings the list of the tables up to date. `None`: the copy is about to be replaced.
    async fn read_objects(&mut self, work: &Move) -> MoveResult<Option<Differences>> {
        let began = Instant::now();
        let Some((source, copy)) = (self.catalogs)(work).await? else { return Ok(None) };
        let found = source.differences(&copy, &work.memo.borrow().spellings);
        let (mut old, rewritten) = (std::mem::take(&mut self.scans), work.rewritten.take());
        for table in source.tables {
            let name = (table.database.clone(), table.from.clone());
            let is_valid =
                |scan: &Scan| scan.table == table && !rewritten.contains(&table.name.to_lowercase());
            let scan = old.remove(&name).filter(is_valid).unwrap_or_else(|| Scan::new(table));
            self.scans.insert(name, scan);
        }
        (self.notes, self.took) = (source.notes, began.elapsed());
        Ok(Some(found))
    }

    /// Reads these tables to their ends, and judges their suspects.
    async fn settle(&mut self, work: &Move, names: &[TableName], is_final: bool) -> MoveResult {
        let mut left = names.to_vec();
        while !left.is_empty() {
            let mut looking = Duration::ZERO;
            for name in std::mem::take(&mut left) {
                looking += self.advance(work, &name, is_final).await?;
                left.extend(self.scans.get(&name).is_some_and(|scan| !scan.is_done()).then_some(name));
            }

            if !is_final && !left.is_empty() {
                sleep(looking.min(OBJECT_INTERVAL)).await;
                work.catch_up().await;
            }
        }
        Ok(())
    }

    /// Reads a table as far as it may, and takes one look at its suspects. Returns the time of this look.
    async fn advance(&mut self, work: &Move, name: &TableName, is_final: bool) -> MoveResult<Duration> {
        let is = |this: &Self, what: &dyn Fn(&Scan) -> bool| this.scans.get(name).is_some_and(what);
        // The table may have gone since it was listed. Then it is not listed in the next round.
        let refusal = self.scans.get_mut(name).and_then(|scan| scan.refusal.take());
        while is(self, &Scan::can_go_on) {
            let began = Instant::now();
            self.step(work, name, Step::Read).await?;
            if !is_final && work.is_source_open() {
                sleep(began.elapsed() / 2).await;
            }
        }
        let began = Instant::now();
        if is(self, &|scan| {
            scan.suspects.len() > 0 && !(scan.is_costly() && scan.is_done() && scan.difference().is_some())
        }) {
            self.step(work, name, Step::Look { is_final }).await?;
        }
        if let Some(scan) = self.scans.get_mut(name) {
            scan.looked = if scan.suspects.len() > 0 { began.elapsed() } else { Duration::ZERO };
            scan.is_unsure = scan.refusal.is_some() && refusal.is_none() && !is_final;
            if scan.is_unsure {
                work.schema_changed.notify_one();
            }
        }
        Ok(began.elapsed())
    }

    async fn step(&mut self, work: &Move, name: &TableName, step: Step) -> MoveResult {
        let Some(scan) = self.scans.get_mut(name) else { return Ok(()) };
        let mut pair = match self.pair.take().filter(|pair| pair.database == name.0) {
            Some(pair) => pair,
            None => Pair::open(&work.source, &work.confined_target()?, name.0.as_deref()).await?,
        };
        let outcome = match step {
            Step::Read => Box::pin(scan.read(&mut pair)).await,
            Step::Look { is_final } => Box::pin(scan.look_again(&mut pair, is_final)).await,
        };
        match answer(outcome).map_err(|error| error.at(format!("can't compare {}", scan.table.label)))? {
            Ok(()) => self.pair = Some(pair),
            Err(why) => (scan.refusal, scan.is_unsure) = (Some(why), true),
        }
        if !self.is_silent
            && scan.refusal.is_none()
            && self.told.is_none_or(|told| told.elapsed().as_secs() > 0)
        {
            self.tell(work);
        }
        Ok(())
    }

    /// The last comparison, when the source takes no writes and the copy has caught up.
    pub(crate) async fn finish(&mut self, work: &Move) -> MoveResult {
        self.renew(work);
        self.objects = self.read_objects(work).await?;
        let mut small: Vec<&mut Scan> = self.scans.values_mut().collect();
        small.sort_by_key(|scan| scan.took);
        let mut sum = Duration::ZERO;
        for scan in small {
            sum += scan.took;
            if sum < PAUSE_BUDGET {
                *scan = Scan::new(scan.table.clone());
            }
        }
        self.settle(work, &self.scans.keys().cloned().collect::<Vec<_>>(), true).await?;
        self.pair = None;
        work.set_comparison_problem(None);
        work.report(|report| report.progress = None);
        let found = self.tell(work);
        let is_allowed = found.allows(work.site().orders.accepted.as_deref());
        if is_allowed { Ok(()) } else { Err(MoveInError::failed(found.text())) }
    }

    fn tell(&mut self, work: &Move) -> SourceComparison {
        let mut all = self.objects.clone().unwrap_or_default();
        let scans = || self.scans.values().filter(|scan| !scan.is_unsure);
        all.extend(
            scans()
                .filter_map(|scan| Some((format!("the rows of {}", scan.table.label), scan.difference()?))),
        );
        let lines: Vec<String> = all.iter().map(|(name, text)| format!("{name}{text}")).collect();
        // Only this file has keys, because they are values of rows.
        let text: String =
            lines.iter().cloned().chain(scans().flat_map(Scan::queries)).map(|line| line + "\n").collect();
        drop(safe_fs::write(&work.config.dir.join(LIST_FILE), text.as_bytes(), 0o600, None, false));
        let mut found = SourceComparison::default();
        found.number = self.about.0;
        found.tables = self.scans.len() as u64;
        found.compared_tables = scans().filter(|scan| scan.is_done()).count() as u64;
        found.compared_rows = scans().map(|scan| scan.rows).sum();
        found.is_complete =
            self.objects.is_some() && found.compared_tables == found.tables && self.about == work.subject();
        found.difference_count = lines.len() as u64;
        found.differences = lines.into_iter().take(MAX_LISTED).collect();
        found.digest = format!("{:016x}", digest(&all.keys().collect::<Vec<_>>()));
        found.notes = self.notes.iter().take(MAX_LISTED).cloned().collect();
        let again = scans().map(|scan| scan.took).sum::<Duration>().min(PAUSE_BUDGET);
        let pause = PAUSE_BASE + again + self.effort() + work.rehearsed.get();
        found.pause_ms = u64::try_from(pause.as_millis()).unwrap_or(u64::MAX);
        work.report(|report| report.comparison = Some(found.clone()));
        self.told = Some(Instant::now());
        found
    }
}
