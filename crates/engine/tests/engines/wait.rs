//! Waits until an engine has reached a state.

use std::time::Duration;

use tokio::time::{sleep, timeout};
use trine_description::Instance;
use trine_engine_core::engine::*;
use trine_engine_core::{Measurements, ProcessState};

/// How long a state may take. The limit only ends a test that hangs.
pub(crate) const LIMIT: Duration = Duration::from_secs(60);

/// The pause between two looks.
const PAUSE: Duration = Duration::from_millis(10);

/// Waits until `test` returns true. `what` is for the message if this takes too long.
pub(crate) async fn wait_until<F: Future<Output = bool>>(what: &str, mut test: impl FnMut() -> F) {
    let reached = async {
        while !test().await {
            sleep(PAUSE).await;
        }
    };
    assert!(timeout(LIMIT, reached).await.is_ok(), "waited too long: {what}");
}

/// Waits until no process of the database is left.
pub(crate) async fn wait_stopped(instance: &Instance) {
    let mut state = instance.process();
    let stopped = state.wait_for(|s| *s == ProcessState::Stopped);
    timeout(LIMIT, stopped).await.unwrap().unwrap();
}

/// The figures of a database. Measures again if the machine is too busy for an answer in time.
pub(crate) async fn measure(engine: &dyn Engine) -> Measurements {
    let measured = async {
        loop {
            if let Some(measured) = engine.measure().await {
                return measured;
            }
            sleep(PAUSE).await;
        }
    };
    timeout(LIMIT, measured).await.expect("the database reports no figures")
}
