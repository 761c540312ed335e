//! The clock that measures leases, and stretches time limits under load.

use std::fmt;
use std::time::{Duration, SystemTime};

use trine_protocol::{Moment, Patience};

use crate::patience;

/// The time, as the agent reads it. Timers (`tokio::time`) may only decide *when to look*. Only
/// [`Clock::now`] decides whether a deadline has passed.
pub trait Clock: Send + Sync + fmt::Debug + 'static {
    /// The time since this machine was booted, including the time in suspend.
    fn now(&self) -> Moment;

    /// The wall clock: the time since the Unix epoch. For people to read; no rule depends on it.
    fn wall(&self) -> Duration;

    /// The wall clock in milliseconds since the Unix epoch, as events and reports contain it.
    fn wall_ms(&self) -> u64 {
        u64::try_from(self.wall().as_millis()).unwrap_or(u64::MAX)
    }

    /// Returns the time limit that is `usual` without load. For each limit whose end kills something, or
    /// makes it begin anew.
    fn patient(&self, usual: Duration) -> Duration {
        patience::patient(usual)
    }

    /// Sets the factor of [`Self::patient`]. By default it holds for the whole process, so the clocks of
    /// nodes that share a process override both methods.
    fn set_patience(&self, patience: Patience) {
        patience::set_patience(patience);
    }

    /// Returns the factor by which this machine counts as slowed, if the agent has `measured` this one. The
    /// cluster's patience follows from it. Tests pin it, and the simulation varies it.
    fn strain(&self, measured: u32) -> u32 {
        measured
    }
}

/// The clock `CLOCK_BOOTTIME`. Unlike `CLOCK_MONOTONIC`, it goes on while the machine is suspended. The
/// leases on the other nodes also go on during that time.
#[derive(Clone, Copy, Debug, Default)]
pub struct BootClock;

impl Clock for BootClock {
    fn now(&self) -> Moment {
        let t = rustix::time::clock_gettime(rustix::time::ClockId::Boottime);
        Moment::from_nanos(nanos(&t))
    }

    #[expect(clippy::disallowed_methods, reason = "this call goes through libc, so a test can shift it")]
    fn wall(&self) -> Duration {
        SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default()
    }

    fn strain(&self, measured: u32) -> u32 {
        patience::PINNED_STRAIN.unwrap_or(measured)
    }
}

fn nanos(t: &rustix::time::Timespec) -> u64 {
    u64::try_from(t.tv_sec).unwrap_or(0) * 1_000_000_000 + u64::try_from(t.tv_nsec).unwrap_or(0)
}
