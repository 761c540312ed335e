//! The figures of the volume, for the metrics. The database on it is unknown, and is asked nothing.

use std::fs;
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use trine_engine_core::Measurements;
use trine_engine_core::guard::blocking;

use super::state::EngineState;

impl EngineState {
    /// Measures the open volume, unless an earlier measurement is still under way.
    pub(super) async fn measure(self: &Arc<Self>) -> Option<Measurements> {
        let this = Arc::clone(self);
        let measured = self.measurements.run(&self.threads, |running| async move {
            let measured = blocking(move || this.measure_now()).await;
            drop(running);
            measured
        });
        measured.await
    }

    fn measure_now(&self) -> Option<Measurements> {
        let volume = self.volume().ok()?;
        let end = volume.log_end().lsn;
        let log_size = end.saturating_sub(volume.log_start());
        Some(Measurements {
            log_size: Some(log_size),
            space: vec![(trine_platform::DiskRole::Log, "the volume's log".to_owned(), log_size)],
            log_written: Some(end),
            checkpoint_age: self.checkpoint_age(),
            ..Measurements::default()
        })
    }

    fn checkpoint_age(&self) -> Option<Duration> {
        let written = fs::metadata(self.paths.copy.join("checkpoint")).and_then(|file| file.modified());
        let written = written.ok()?.duration_since(UNIX_EPOCH).ok()?;
        Some(self.clock.wall().saturating_sub(written))
    }
}
