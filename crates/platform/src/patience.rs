//! The patience of this process, which all its real clocks share.

use std::sync::LazyLock;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use trine_protocol::Patience;

static FACTOR: AtomicU32 = AtomicU32::new(1);

/// The strain that a test has pinned, so that the load of its neighbours changes no time limit.
pub(crate) static PINNED_STRAIN: LazyLock<Option<u32>> = LazyLock::new(|| {
    let text = std::env::var("TRINE_TEST_STRAIN").ok().filter(|text| !text.is_empty())?;
    text.parse()
        .inspect(|strain| tracing::info!(strain, "TRINE_TEST_STRAIN takes the place of the measured load"))
        .inspect_err(|_| tracing::warn!(text, "TRINE_TEST_STRAIN is ignored: it must be a whole number"))
        .ok()
});

/// [`Clock::set_patience`](crate::Clock::set_patience) of the [`BootClock`](crate::BootClock).
pub fn set_patience(patience: Patience) {
    FACTOR.store(patience.factor(), Ordering::Relaxed);
}

/// [`Clock::patient`](crate::Clock::patient) of the [`BootClock`](crate::BootClock).
#[must_use]
pub fn patient(usual: Duration) -> Duration {
    usual.saturating_mul(FACTOR.load(Ordering::Relaxed))
}
