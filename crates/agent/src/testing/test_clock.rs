//! The clock of a node in a test.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;
use trine_platform::Clock;
use trine_protocol::{Moment, Patience};

/// The time since the boot of the machine when the test begins.
const BOOTED_AGO: Duration = Duration::from_secs(3600);

/// A clock that moves with tokio's time. A test moves both by waiting.
#[derive(Debug)]
pub(crate) struct TestClock {
    began: Instant,
    patience: Mutex<Patience>,
    strain: Option<u32>,
}

impl TestClock {
    /// Starts the clock.
    pub(crate) fn start() -> Self {
        Self { began: Instant::now(), patience: Mutex::default(), strain: None }
    }

    /// Starts a clock that pins the strain.
    pub(crate) fn with_strain(factor: u32) -> Self {
        Self { strain: Some(factor), ..Self::start() }
    }
}

impl Clock for TestClock {
    fn now(&self) -> Moment {
        Moment::ZERO + BOOTED_AGO + self.began.elapsed()
    }

    fn patient(&self, usual: Duration) -> Duration {
        self.patience.lock().limit(usual)
    }

    fn set_patience(&self, patience: Patience) {
        *self.patience.lock() = patience;
    }

    fn strain(&self, measured: u32) -> u32 {
        self.strain.unwrap_or(measured)
    }

    fn wall(&self) -> Duration {
        BOOTED_AGO + self.began.elapsed()
    }
}
