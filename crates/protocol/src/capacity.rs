//! Everything that can run out: when this is a problem, and how long the rest lasts.

use std::collections::{BTreeMap, VecDeque};
use std::fmt::Write as _;
use std::time::Duration;

use crate::{AlarmKind, Moment, Problem};

/// Something of which there is only so much.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Resource {
    /// The bytes of a file system.
    DiskSpace,
    /// The inodes of a file system.
    Inodes,
    /// The memory of the machine, or of the control group.
    Memory,
    /// The connections of a database, or the sessions of an endpoint.
    Connections,
    /// Transaction IDs, multixact IDs or multixact members, until PostgreSQL refuses writes.
    Wraparound,
    /// The values of a sequence or of an `AUTO_INCREMENT` column.
    Sequence,
    /// The WAL that a replication slot with a consumer may retain.
    Slot,
    /// The same for a slot without a consumer.
    IdleSlot,
    /// Prepared statements, the connections of one account, or the agent's file descriptors.
    Handles,
}

/// A row of the table. All shares are in percent.
struct Thresholds {
    warning: (AlarmKind, u64),
    critical: Option<(AlarmKind, u64)>,
    /// From this share on, steady growth counts, too. Below it, a bulk import may grow as fast as it likes.
    forecast: Option<u64>,
    is_bytes: bool,
}

impl Resource {
    const fn thresholds(self) -> Thresholds {
        use AlarmKind as A;
        let (warning, critical, forecast, is_bytes) = match self {
            Self::DiskSpace => ((A::DiskFilling, 90), Some((A::DiskNearlyFull, 97)), Some(75), true),
            Self::Inodes => ((A::DiskFilling, 90), Some((A::DiskNearlyFull, 97)), Some(75), false),
            Self::Memory => ((A::Memory, 95), None, None, true),
            Self::Connections => ((A::Connections, 90), None, None, false),
            Self::Wraparound => ((A::Wraparound, 50), Some((A::WraparoundClose, 90)), Some(50), false),
            Self::Sequence => ((A::Sequence, 80), None, Some(50), false),
            Self::Slot => ((A::Slot, 80), None, None, true),
            Self::IdleSlot => ((A::Slot, 50), None, None, true),
            Self::Handles => ((A::Limit, 90), None, None, false),
        };
        Thresholds { warning, critical, forecast, is_bytes }
    }
}

/// The times over which growth is measured, the longest first.
const WINDOWS: [Duration; 3] = [Duration::from_hours(2), Duration::from_mins(10), Duration::from_mins(1)];

/// A forecast raises a problem only if it reaches at most this many windows ahead: a burst of one minute says
/// nothing about tomorrow.
const REACH: u32 = 12;

/// With less time left, a problem is critical.
const URGENT: Duration = Duration::from_mins(30);

/// A problem lasts until the share is this many points below its threshold.
const MARGIN: u64 = 2;

/// One measurement of a resource.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Supply {
    /// The row of the table.
    pub resource: Resource,
    /// What was measured, for people. It also tells two supplies of one resource apart.
    pub name: String,
    /// The amount in use.
    pub used: u64,
    /// The amount with which something fails.
    pub limit: u64,
    /// Who uses it, as a sentence. Empty: this is unknown.
    pub consumer: String,
}

impl Supply {
    /// Creates a measurement whose consumer is unknown.
    pub fn new(resource: Resource, name: impl Into<String>, used: u64, limit: u64) -> Self {
        Self { resource, name: name.into(), used, limit, consumer: String::new() }
    }

    /// The connections of an account or a database with a limit of its own. A limit below ten is meant to be
    /// reached.
    #[must_use]
    pub fn of_own_limit(whose: &str, used: u64, limit: u64) -> Option<Self> {
        (limit >= 10).then(|| Self::new(Resource::Handles, format!("connections of {whose}"), used, limit))
    }

    /// The share in use, in percent.
    #[must_use]
    pub fn percent(&self) -> u64 {
        let percent = (u128::from(self.used) * 100).checked_div(self.limit.into()).unwrap_or(0);
        u64::try_from(percent).unwrap_or(u64::MAX)
    }

    /// Whether a problem is so near that it pays to look for the consumer.
    #[must_use]
    pub fn is_scarce(&self) -> bool {
        let row = self.resource.thresholds();
        self.percent() + MARGIN >= row.forecast.unwrap_or(row.warning.1)
    }

    fn describe(&self, left: Option<Duration>) -> String {
        let show = |n: u64| if self.resource.thresholds().is_bytes { format_bytes(n) } else { n.to_string() };
        let rest = show(self.limit.saturating_sub(self.used));
        let mut text =
            format!("{}: {} % used, {rest} of {} left", self.name, self.percent(), show(self.limit));
        let _ = match left.filter(|_| self.used < self.limit).map(|left| left.as_secs().div_ceil(60)) {
            Some(minutes @ ..120) => write!(text, ", enough for about {minutes} min"),
            Some(minutes @ ..2880) => write!(text, ", enough for about {} h", minutes / 60),
            Some(minutes) => write!(text, ", enough for about {} days", minutes / 1440),
            None => Ok(()),
        };
        if self.consumer.is_empty() { text } else { format!("{text}. {}", self.consumer) }
    }
}

/// What is remembered of one supply.
#[derive(Debug, Default)]
struct History {
    samples: VecDeque<(Moment, u64)>,
    /// Whether the share has reached the threshold of the warning, and that of the critical problem.
    is_above: [bool; 2],
}

impl History {
    fn record(&mut self, now: Moment, used: u64) {
        self.samples.push_back((now, used));
        while self.samples.get(1).is_some_and(|(at, _)| now.since(*at) >= WINDOWS[0]) {
            self.samples.pop_front();
        }
    }

    /// How long `rest` lasts at the rate of the slower half of `window`. So a single jump is no growth.
    fn time_left(&self, window: Duration, rest: u64) -> Option<Duration> {
        let last = self.samples.back()?;
        let before = |age: Duration| {
            let newer = self.samples.partition_point(|(at, _)| last.0.since(*at) >= age);
            self.samples.get(newer.checked_sub(1)?)
        };
        let lasts = |from: &(Moment, u64), to: &(Moment, u64)| {
            let growth = to.1.checked_sub(from.1)? as f64;
            Duration::try_from_secs_f64(to.0.since(from.0).as_secs_f64() * rest as f64 / growth).ok()
        };
        let (first, middle) = (before(window)?, before(window / 2)?);
        Some(lasts(first, middle)?.max(lasts(middle, last)?))
    }
}

/// Turns the measurements of one node into problems.
#[derive(Debug, Default)]
pub struct CapacityMonitor(BTreeMap<(Resource, String), History>);

impl CapacityMonitor {
    /// Takes all present supplies, each with the time of its measurement. Returns their problems, those of
    /// the fullest first. A critical problem comes in addition to its warning, which is not over yet.
    pub fn judge(&mut self, mut supplies: Vec<(Moment, Supply)>) -> Vec<Problem> {
        supplies.sort_by_key(|(_, supply)| std::cmp::Reverse(supply.percent()));
        let (mut known, mut problems) = (std::mem::take(&mut self.0), Vec::new());
        for (at, supply) in supplies {
            let (key, row) = ((supply.resource, supply.name.clone()), supply.resource.thresholds());
            let mut history = known.remove(&key).unwrap_or_default();
            if history.samples.back().is_none_or(|(last, _)| *last < at) {
                history.record(at, supply.used);
            }
            let rest = supply.limit.saturating_sub(supply.used);
            let estimates = || WINDOWS.into_iter().filter_map(|w| Some((w, history.time_left(w, rest)?)));
            let near = estimates().filter(|(window, left)| *left <= *window * REACH).map(|(_, left)| left);
            let near = near.min().filter(|_| row.forecast.is_some_and(|from| supply.percent() >= from));
            let left = near.or_else(|| estimates().next().map(|(_, left)| left));
            let levels = [(Some(row.warning), Duration::MAX), (row.critical, URGENT)];
            for ((level, within), is_above) in levels.into_iter().zip(&mut history.is_above) {
                let Some((kind, threshold)) = level else { continue };
                *is_above = supply.percent() >= if *is_above { threshold - MARGIN } else { threshold };
                if *is_above || near.is_some_and(|near| near < within) {
                    problems.push(Problem::new(kind, supply.describe(left)));
                }
            }
            self.0.insert(key, history);
        }
        problems
    }
}

/// Formats a number of bytes: `0 B`, `12 kB`, `3.4 GB`.
#[must_use]
pub fn format_bytes(n: u64) -> String {
    let mut value = n as f64;
    let mut unit = "B";
    for next in ["kB", "MB", "GB", "TB"] {
        if value < 1000.0 {
            break;
        }
        value /= 1000.0;
        unit = next;
    }
    if unit == "B" || value >= 10.0 { format!("{value:.0} {unit}") } else { format!("{value:.1} {unit}") }
}
