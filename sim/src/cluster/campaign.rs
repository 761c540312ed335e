//! Runs many seeds, several at a time.

use std::fmt;
use std::io;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use super::conditions::RunConditions;
use super::operations::draw_operations;
use super::plan::Plan;
use super::product::Product;
use super::runner::PlanRunner;
use super::shrink::shrink_plan;
use super::simulation::RunOutcome;
use super::site_plan::draw_sites;

/// The number of seeds after which the campaign prints its progress.
const PROGRESS_EVERY: u64 = 1000;

/// The number of trace lines that are shown for a failure.
const TRACE_LINES: usize = 60;

/// The seeds to run and the options.
#[derive(Clone, Copy, Debug)]
pub struct Campaign {
    /// The first seed.
    pub from: u64,
    /// The number of seeds.
    pub seeds: u64,
    /// The database product whose behaviour is simulated.
    pub product: Product,
    /// Whether settings and members change during the faults.
    pub changes: bool,
    /// Whether to run each seed twice. The two traces must be the same.
    pub twice: bool,
    /// Whether to continue after a failure.
    pub keep_going: bool,
}

/// The totals of a campaign.
#[derive(Clone, Debug, Default)]
pub struct CampaignTotals {
    /// The number of runs.
    pub runs: u64,
    /// The number of planned faults.
    pub faults: u64,
    /// The number of commits that were acknowledged.
    pub acknowledged: u64,
    /// The number of epochs.
    pub epochs: u64,
    /// The time that passed in the simulations, in milliseconds.
    pub simulated_ms: u64,
    /// The seeds that failed.
    pub failed: Vec<u64>,
    /// The real duration of the campaign.
    pub took: Duration,
}

type Draw = fn(Campaign, u64) -> (Plan, RunConditions);

struct CampaignState {
    next: u64,
    sum: CampaignTotals,
}

impl Campaign {
    /// Runs the seeds, one at a time in each runner, until `stop` is true. For each failure the shortest plan
    /// that still fails is printed.
    ///
    /// # Errors
    /// A run could not be started.
    pub fn run(self, runners: &[PlanRunner], stop: &AtomicBool) -> io::Result<CampaignTotals> {
        self.run_drawn(runners, stop, |campaign, seed| {
            let plan = Plan::from_seed(seed).with_product(campaign.product);
            let plan = if campaign.changes { plan.with_changes() } else { plan };
            let conditions = RunConditions::drawn_for(&plan);
            (plan, conditions)
        })
    }

    /// The same with the runs of [`draw_operations`].
    ///
    /// # Errors
    /// A run could not be started.
    pub fn run_operations(self, runners: &[PlanRunner], stop: &AtomicBool) -> io::Result<CampaignTotals> {
        self.run_drawn(runners, stop, |campaign, seed| {
            let (plan, chores) = draw_operations(seed, campaign.product);
            (plan, RunConditions::with_chores(chores))
        })
    }

    /// The same with the runs of [`draw_sites`].
    ///
    /// # Errors
    /// A run could not be started.
    pub fn run_sites(self, runners: &[PlanRunner], stop: &AtomicBool) -> io::Result<CampaignTotals> {
        self.run_drawn(runners, stop, |_, seed| {
            let (plan, sites) = draw_sites(seed);
            (plan, RunConditions::with_sites(sites))
        })
    }

    fn run_drawn(self, runners: &[PlanRunner], stop: &AtomicBool, draw: Draw) -> io::Result<CampaignTotals> {
        #[allow(clippy::disallowed_methods, reason = "how long the campaign itself takes")]
        let began = Instant::now();
        let state = Mutex::new(CampaignState { next: self.from, sum: CampaignTotals::default() });
        let work = |runner| self.work(runner, draw, &state, stop, began);
        let work = &work;
        std::thread::scope(|scope| {
            let workers: Vec<_> = runners.iter().map(|runner| scope.spawn(move || work(runner))).collect();
            workers
                .into_iter()
                .try_for_each(|w| w.join().unwrap_or_else(|_| Err(io::Error::other("a worker died"))))
        })?;
        let mut sum = state.lock().sum.clone();
        sum.took = began.elapsed();
        Ok(sum)
    }

    fn work(
        self,
        runner: &PlanRunner,
        draw: Draw,
        state: &Mutex<CampaignState>,
        stop: &AtomicBool,
        began: Instant,
    ) -> io::Result<()> {
        loop {
            let seed = {
                let mut state = state.lock();
                let enough = !self.keep_going && !state.sum.failed.is_empty();
                let stopped = enough || stop.load(Relaxed);
                if state.next >= self.from.saturating_add(self.seeds) || stopped {
                    return Ok(());
                }
                state.next += 1;
                state.next - 1
            };
            let (plan, conditions) = draw(self, seed);
            let run = |plan: &Plan| runner.run_with(plan, &conditions);
            let outcome = run(&plan)?;
            let failure = self.failure(&run, &plan, &outcome)?;
            let mut state = state.lock();
            let sum = &mut state.sum;
            sum.runs += 1;
            sum.faults +=
                (plan.steps.len() + conditions.sites.as_ref().map_or(0, |sites| sites.events.len())) as u64;
            sum.acknowledged += outcome.acknowledged;
            sum.epochs += outcome.epoch;
            sum.simulated_ms += outcome.simulated_ms;
            if let Some(failure) = failure {
                sum.failed.push(seed);
                println!("seed {seed} FAILS: {failure}");
            }
            if sum.runs.is_multiple_of(PROGRESS_EVERY) {
                println!("{} seeds, {:.1} a second", sum.runs, rate(sum.runs, began.elapsed()));
            }
        }
    }

    fn failure(
        self,
        run: &dyn Fn(&Plan) -> io::Result<RunOutcome>,
        plan: &Plan,
        outcome: &RunOutcome,
    ) -> io::Result<Option<String>> {
        if !outcome.failures.is_empty() {
            let fails = |plan: &Plan| run(plan).is_ok_and(|o| !o.failures.is_empty());
            let short = shrink_plan(plan, fails);
            let outcome = if short == *plan { outcome.clone() } else { run(&short)? };
            let lines: Vec<&str> = outcome.story.lines().collect();
            let last = lines
                .iter()
                .skip(lines.len().saturating_sub(TRACE_LINES))
                .fold(String::new(), |t, l| t + l + "\n");
            return Ok(Some(format!("the shortest plan that does:\n{short}{last}{outcome}")));
        }
        if !self.twice {
            return Ok(None);
        }
        let again = run(plan)?;
        Ok((again.digest != outcome.digest)
            .then(|| format!("two runs differ, first in\n{}", difference(outcome, &again))))
    }
}

fn rate(runs: u64, took: Duration) -> f64 {
    runs as f64 / took.as_secs_f64().max(0.001)
}

/// Returns the first lines in which two traces differ.
fn difference(one: &RunOutcome, two: &RunOutcome) -> String {
    let one = one.story.lines().map(Some).chain(std::iter::repeat(None));
    let pair = one.zip(two.story.lines().map(Some).chain([None])).find(|(a, b)| a != b);
    let line = |l: Option<&str>| l.unwrap_or("(the end)").to_owned();
    pair.map_or_else(
        || "what is not kept of them".to_owned(),
        |(a, b)| format!("  {}\n  {}", line(a), line(b)),
    )
}

impl fmt::Display for CampaignTotals {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{} seeds in {:.0} s, {:.1} a second: {} hours of clusters, {} faults, {} epochs, {} commits \
             acknowledged, {} seeds failed",
            self.runs,
            self.took.as_secs_f64(),
            rate(self.runs, self.took),
            self.simulated_ms / 3_600_000,
            self.faults,
            self.epochs,
            self.acknowledged,
            self.failed.len()
        )
    }
}
