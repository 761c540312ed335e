//! What the tasks of a worker share. They run on one thread.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::io::Write as _;
use std::time::Duration;

use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep};
use trine_config::{Config, SECRETS_FILE, Secrets};
use trine_platform::{BootClock, Clock as _};
use trine_protocol::{Position, Site, SiteReport, SourceComparison};

use crate::error::{MoveInError, MoveResult, answer};
use crate::memo::Memo;
use crate::server::{Server, Session};

const POLL_INTERVAL: Duration = Duration::from_millis(25);

pub(crate) struct Move {
    pub(crate) config: Config,
    pub(crate) source: Server,
    /// What the names of the move's objects begin with.
    pub(crate) name: String,
    /// In PostgreSQL: what this worker gives to the role `trine_move`.
    pub(crate) password: String,
    sites: watch::Receiver<Site>,
    report: RefCell<SiteReport>,
    comparison_problem: RefCell<Option<String>>,
    pub(crate) memo: RefCell<Memo>,
    /// How often the comparison has become void.
    copies: Cell<u64>,
    /// The copy has all that the source had at this time.
    fresh: Cell<Option<Instant>>,
    /// The words, in lower case, of statements that may have computed other rows here than on the source.
    pub(crate) rewritten: RefCell<BTreeSet<String>>,
    pub(crate) schema_changed: Notify,
    /// Whether the comparison has seen a schema on the source that the copy may lack.
    pub(crate) is_schema_stale: Cell<bool>,
    /// Whether this round has done more on the source than to ask.
    pub(crate) has_burdened: Cell<bool>,
    /// How long the steps of the pause have taken that are not the comparison's.
    pub(crate) rehearsed: Cell<Duration>,
}

impl Move {
    pub(crate) fn new(config: Config, source: Server, sites: watch::Receiver<Site>) -> Self {
        Self {
            name: format!("trine_move_{:.8}", config.cluster_id.replace('-', "")),
            config,
            source,
            sites,
            password: format!("{:032x}", rand::random::<u128>()),
            report: RefCell::default(),
            comparison_problem: RefCell::default(),
            memo: RefCell::default(),
            copies: Cell::default(),
            fresh: Cell::default(),
            rewritten: RefCell::default(),
            schema_changed: Notify::new(),
            is_schema_stale: Cell::default(),
            has_burdened: Cell::default(),
            rehearsed: Cell::default(),
        }
    }

    pub(crate) fn site(&self) -> Site {
        self.sites.borrow().clone()
    }

    /// Changes the report, and gives it to the agent.
    pub(crate) fn report(&self, change: impl FnOnce(&mut SiteReport)) {
        change(&mut self.report.borrow_mut());
        let mut report = self.report.borrow().clone();
        report.problem = report.problem.or(self.comparison_problem.borrow().clone());
        report.comparison.iter_mut().for_each(|found| found.is_complete &= report.progress.is_none());
        let _ = writeln!(std::io::stdout(), "{}", serde_json::json!(report));
    }

    pub(crate) fn set_comparison_problem(&self, error: Option<MoveInError>) {
        error.iter().for_each(log);
        self.comparison_problem.replace(error.map(|error| error.message));
    }

    pub(crate) fn progress(&self, text: String) {
        self.report(|report| report.progress = Some(text));
    }

    pub(crate) fn is_source_open(&self) -> bool {
        self.report.borrow().obstacle.is_some()
    }

    pub(crate) fn void_comparison(&self) {
        self.copies.update(|copies| copies + 1);
        self.fresh.set(None);
        self.report(|report| {
            (report.fresh_ms, report.obstacle, report.comparison) =
                (None, None, Some(SourceComparison::default()))
        });
    }

    /// What a comparison must be about.
    pub(crate) fn subject(&self) -> (u64, u64) {
        (self.sites.borrow().orders.comparisons, self.copies.get())
    }

    pub(crate) fn has_all_of(&self, time: Instant) {
        self.fresh.set(Some(time));
        let age = u64::try_from(time.elapsed().as_millis()).unwrap_or(u64::MAX);
        self.report(|report| report.fresh_ms = Some(BootClock.wall_ms().saturating_sub(age)));
    }

    /// Waits until the copy has all that the source has now.
    pub(crate) async fn catch_up(&self) {
        let now = Instant::now();
        self.until(|| self.fresh.get() >= Some(now)).await;
    }

    pub(crate) async fn until(&self, is_so: impl Fn() -> bool) {
        while !is_so() {
            sleep(POLL_INTERVAL).await;
        }
    }

    pub(crate) fn reach(&self, term: u64, position: Position) {
        self.report(|report| report.reached = Some((term, position)));
    }

    pub(crate) async fn remember(&self, target: &mut Session, change: impl FnOnce(&mut Memo)) -> MoveResult {
        let mut memo = self.memo.borrow().clone();
        change(&mut memo);
        if memo != *self.memo.borrow() {
            memo.save(target).await?;
            self.memo.replace(memo);
        }
        Ok(())
    }

    /// Runs the statements that have waited for the promotion.
    pub(crate) async fn open_cluster(&self) -> MoveResult {
        let due = self.memo.borrow().opening.clone();
        for (database, statement) in due {
            let mut session = self.target()?.open(database.as_deref()).await?;
            // Clients may have dropped the object by now.
            answer(session.run(statement).await)?.err().iter().for_each(log);
        }
        Ok(())
    }

    pub(crate) fn secrets(&self) -> MoveResult<Secrets> {
        Ok(Secrets::load(&self.config.dir.join(SECRETS_FILE))?)
    }

    /// The database of this node, for statements that may run the source's code.
    pub(crate) fn confined_target(&self) -> MoveResult<Server> {
        if self.source.dialect.is_some() {
            self.target()
        } else {
            Ok(Server::of_node(&self.config, "trine_move", &self.password))
        }
    }

    /// The database of this node.
    pub(crate) fn target(&self) -> MoveResult<Server> {
        Ok(Server::of_node(&self.config, "trine", &self.secrets()?.superuser_password))
    }
}

/// Writes a line of `log/move.log`.
pub(crate) fn log(text: &impl ToString) {
    let time = jiff::Timestamp::from_millisecond(BootClock.wall_ms().cast_signed()).unwrap_or_default();
    let _ = writeln!(std::io::stderr(), "{time:.3} {}", text.to_string().replace(char::is_control, " "));
}

/// The source does not continue the copy, which may now be the only one.
pub(crate) fn stranded(why: impl std::fmt::Display) -> MoveInError {
    MoveInError::failed(format!(
        "{why}. The cluster keeps its copy. If the source has all data, run `trine follow --copy-again`"
    ))
}

/// Doubles the pause with each failure in a row.
#[derive(Default)]
pub(crate) struct Backoff(u32);

impl Backoff {
    /// `is_costly`: whether an attempt burdens the source.
    pub(crate) fn pause(&mut self, has_failed: bool, is_costly: bool) -> Option<Duration> {
        self.0 = if has_failed { self.0 + u32::from(is_costly || self.0 < 2) } else { 0 };
        has_failed.then(|| Duration::from_secs(1 << self.0.min(if is_costly { 9 } else { 2 })))
    }
}
