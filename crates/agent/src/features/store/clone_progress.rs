//! Watches whether a clone gets the data that it still lacks. Another process serves the clone's files, and
//! writes its progress to a file.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use trine_clone::CloneFolder;
use trine_engine_core::Finding;
use trine_platform::{Blocking, error_chain, strip_os_error_codes};

use crate::shared::{Core, ProblemSource};

/// The time between two checks.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Keeps the problem of a clone current. Returns when the clone has all of its data.
pub(crate) async fn run_clone_monitor(node: Arc<Core>, folder: CloneFolder) {
    loop {
        let folder = folder.clone();
        let progress =
            Blocking::Threads.run(move || (!folder.is_hydrated()).then(|| folder.progress())).await;
        node.store.is_hydrating.store(progress.is_some(), Ordering::Relaxed);
        let problem = match &progress {
            None => None,
            Some(Ok(progress)) => progress.problem.clone(),
            Some(Err(error)) => Some(error_chain(error)),
        };
        let text = problem.map(|why| format!("the clone can't fetch its missing data: {why}"));
        if node.problems.set(ProblemSource::Clone, text) {
            node.report_now.notify_one();
        }
        if progress.is_none() {
            return;
        }
        node.ticks.wait(CHECK_INTERVAL).await;
    }
}

/// A finding of `trine doctor` about a clone that does not get its data.
pub(crate) fn clone_finding(node: &Core) -> Option<Finding> {
    let problem = node.problems.get(ProblemSource::Clone)?;
    let what = "a clone does not get its data";
    let why = "A query that needs missing data waits while the parent's store is down. Other errors fail it.";
    let remedy = "repair the store or the disk. `trine clone status` shows how much is missing.";
    Finding::warning(what, vec![strip_os_error_codes(&problem)], why, remedy)
}
