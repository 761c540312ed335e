//! Simulated clocks with different offsets and rates. A clock can be frozen.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, AtomicU32, AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use trine_platform::Clock;
use trine_protocol::{Moment, Patience};

/// The value of `frozen` while the clock runs.
const NOT_FROZEN: u64 = u64::MAX;

/// The clock of one machine. Clones share the same clock.
#[derive(Clone, derive_more::Debug)]
#[debug("SimClock")]
pub(in crate::cluster) struct SimClock {
    inner: Arc<ClockState>,
}

struct ClockState {
    /// The simulation's own time, in nanoseconds.
    time: Arc<AtomicU64>,
    /// What this clock shows at time 0, in nanoseconds.
    offset: u64,
    /// The difference to the rate of true time, in parts per million. Positive: the clock is fast.
    ppm: i64,
    /// The time that a frozen agent sees, in nanoseconds. [`NOT_FROZEN`]: the clock is not frozen.
    frozen: AtomicU64,
    /// The time that the clock has missed while its machine stood still, in nanoseconds.
    missed: AtomicU64,
    /// The error of the wall clock, in milliseconds.
    wall: AtomicI64,
    /// The factor by which the machine counts as slowed by its load.
    strain: AtomicU32,
    /// The factor of the agent's time limits.
    patience: AtomicU32,
}

impl SimClock {
    pub(in crate::cluster) fn new(time: Arc<AtomicU64>, offset: Duration, ppm: i64) -> Self {
        let offset = u64::try_from(offset.as_nanos()).unwrap_or(0);
        let inner = ClockState {
            time,
            offset,
            ppm,
            frozen: AtomicU64::new(NOT_FROZEN),
            missed: AtomicU64::new(0),
            wall: AtomicI64::new(0),
            strain: AtomicU32::new(1),
            patience: AtomicU32::new(1),
        };
        Self { inner: Arc::new(inner) }
    }

    /// Returns what the clock shows, also while it is frozen for the agent.
    pub(in crate::cluster) fn read(&self) -> u64 {
        let time = self.inner.time.load(Relaxed);
        let drift = i128::from(time) * i128::from(self.inner.ppm) / 1_000_000;
        (self.inner.offset + time - self.inner.missed.load(Relaxed))
            .saturating_add_signed(i64::try_from(drift).unwrap_or(0))
    }

    /// Freezes the clock for the agent or lets it run again. A process that does not run does not see the
    /// time pass.
    pub(in crate::cluster) fn freeze(&self, frozen: bool) {
        let at = if frozen { self.read() } else { NOT_FROZEN };
        self.inner.frozen.store(at, Relaxed);
    }

    /// Sets a frozen clock back to where it stopped, so that nothing on the machine notices the pause.
    pub(in crate::cluster) fn hide_pause(&self) {
        self.inner.missed.fetch_add(self.read().saturating_sub(self.inner.frozen.load(Relaxed)), Relaxed);
    }

    pub(in crate::cluster) fn set_strain(&self, factor: u32) {
        self.inner.strain.store(factor, Relaxed);
    }

    /// Changes the wall clock by this many milliseconds.
    pub(in crate::cluster) fn set_wall(&self, by_ms: i64) {
        self.inner.wall.fetch_add(by_ms, Relaxed);
    }
}

impl Clock for SimClock {
    fn now(&self) -> Moment {
        match self.inner.frozen.load(Relaxed) {
            NOT_FROZEN => Moment::from_nanos(self.read()),
            at => Moment::from_nanos(at),
        }
    }

    fn patient(&self, usual: Duration) -> Duration {
        usual.saturating_mul(self.inner.patience.load(Relaxed))
    }

    fn set_patience(&self, patience: Patience) {
        self.inner.patience.store(patience.factor(), Relaxed);
    }

    fn strain(&self, measured: u32) -> u32 {
        measured.max(self.inner.strain.load(Relaxed))
    }

    fn wall(&self) -> Duration {
        // 2026-01-01, so that what people see looks like a time.
        const BEGAN: u64 = 1_767_225_600_000;
        let passed = self.inner.time.load(Relaxed) / 1_000_000;
        Duration::from_millis((BEGAN + passed).saturating_add_signed(self.inner.wall.load(Relaxed)))
    }
}
