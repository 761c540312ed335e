//! Detects a disk that hangs or fails. A primary on such a disk can't commit, and another node should lead.

use std::io::{self, ErrorKind};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use rustix::io::Errno;
use tokio::time::{Instant, sleep};
use trine_platform::{Disk, error_chain};

use super::fence;
use crate::node::{FenceReason, Node};

/// The pause between two probes. A probe writes a small file durably.
const PROBE_INTERVAL: Duration = Duration::from_secs(1);

/// After this time without an answer, the disk counts as hung. On a busy disk, a write takes tenths of a
/// second.
const HANG_TIMEOUT: Duration = Duration::from_secs(5);

/// After this number of errors in a row, the disk counts as failed.
const MAX_ERRORS: u32 = 3;

/// Probes the disk again and again. Each write runs on its own thread, because it may never return.
pub(crate) async fn run_disk_probe(node: Arc<Node>, disk: Arc<dyn Disk>) {
    let mut errors = 0;
    loop {
        node.ticks.wait(PROBE_INTERVAL).await;
        let (disk, blocking) = (disk.clone(), disk.blocking());
        let began = Instant::now();
        let mut write = pin!(blocking.run(move || disk.write("probe", b"alive\n")));
        let done = loop {
            tokio::select! {
                done = &mut write => break done,
                () = sleep(HANG_TIMEOUT) => {
                    let seconds = began.elapsed().as_secs_f64();
                    let why = format!("its disk has not finished a small write for {seconds:.1} s");
                    if !fence_primary(&node, &why) {
                        tracing::warn!(since = ?began.elapsed(), "the disk hangs: a small write does not \
                            finish");
                    }
                }
            }
        };
        node.task_metrics.disk_probes.observe(began.elapsed());
        let result = done.as_ref().copied().map_err(|error| error.source.to_string());
        node.investigation.record_write(node.clock.now(), result);
        match done {
            Ok(()) => errors = 0,
            Err(error) => {
                tracing::warn!(error = error_chain(&error), "a small write to the disk has failed");
                errors = if is_failure(&error.source) { errors + 1 } else { 0 };
                if errors >= MAX_ERRORS {
                    let why =
                        format!("its disk has refused {errors} small writes in a row: {}", error.source);
                    fence_primary(&node, &why);
                }
            }
        }
    }
}

/// Fences this node if it is the primary. Returns whether it was.
fn fence_primary(node: &Arc<Node>, why: &str) -> bool {
    let leading = node.reconciler.borrow().leading;
    if let Some(epoch) = leading {
        fence(node, epoch, FenceReason::Disk, why);
    }
    leading.is_some()
}

/// Whether the error shows that the disk fails. A full disk is the duty of the disk space monitor. Too many
/// open files, or too little memory, say nothing about the disk.
fn is_failure(error: &io::Error) -> bool {
    let is_full = matches!(error.kind(), ErrorKind::StorageFull | ErrorKind::QuotaExceeded);
    let is_short = matches!(Errno::from_io_error(error), Some(Errno::MFILE | Errno::NFILE | Errno::NOMEM));
    !is_full && !is_short
}
