//! Tells a database that is busy with its files from one that hangs. The time that a stop or a recovery takes
//! grows with the memory and the data, so no fixed limit fits it.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::time::Duration;

use tokio::time::sleep;
use trine_platform::{BootClock, Clock as _};

use crate::guard::{blocking, process_tree};

const INTERVAL: Duration = Duration::from_secs(1);

/// Fewer bytes within one interval may be messages in a log, or a retry that fails.
const MIN_BYTES: u64 = 128 << 10;

/// What a process and its descendants have done so far.
#[derive(Debug, Default)]
pub(super) struct Work {
    bytes: u64,
    /// The threads that wait for a disk, and how often each has been woken. A flush moves no counter of
    /// bytes, but its thread wakes whenever a part is written.
    waiting: BTreeMap<u32, u64>,
    /// The threads that run, or wait for a processor.
    running: BTreeSet<u32>,
    /// Whether a signal has stopped one of the processes.
    is_frozen: bool,
}

impl Work {
    pub(super) async fn of(process: Option<u32>) -> Self {
        blocking(move || process.into_iter().fold(Self::default(), Self::add)).await
    }

    /// Whether a start gets on. It may compute for long, as when it prepares a large cache. What the other
    /// processes do beside a frozen one does not help.
    pub(super) fn gets_on(&self, before: &Self) -> bool {
        !self.is_frozen && (self.is_beyond(before) || !self.running.is_disjoint(&before.running))
    }

    fn add(mut self, process: u32) -> Self {
        let counters = fs::read_to_string(format!("/proc/{process}/io")).unwrap_or_default();
        let counters = counters.lines().filter_map(|line| line.split_once(": "));
        let moved =
            counters.filter(|(name, _)| ["rchar", "wchar", "read_bytes", "write_bytes"].contains(name));
        self.bytes += moved.filter_map(|(_, bytes)| bytes.parse::<u64>().ok()).sum::<u64>();
        let threads = fs::read_dir(format!("/proc/{process}/task")).into_iter().flatten().flatten();
        for thread in threads.filter_map(|entry| entry.file_name().to_str()?.parse::<u32>().ok()) {
            let state = state(process, thread);
            self.running.extend((state == Some('R')).then_some(thread));
            self.is_frozen |= state == Some('T');
            if state == Some('D') {
                self.waiting.extend(process_tree::context_switches(thread).map(|woken| (thread, woken)));
            }
        }
        process_tree::children(process).into_iter().fold(self, Self::add)
    }

    fn is_beyond(&self, before: &Self) -> bool {
        self.bytes.abs_diff(before.bytes) >= MIN_BYTES
            || self
                .waiting
                .iter()
                .any(|(thread, woken)| before.waiting.get(thread).is_some_and(|n| n != woken))
    }
}

fn state(process: u32, thread: u32) -> Option<char> {
    let stat = fs::read_to_string(format!("/proc/{process}/task/{thread}/stat")).ok()?;
    stat.rsplit_once(") ")?.1.chars().next()
}

/// Whether a signal has stopped the `process` itself.
pub(super) async fn is_frozen(process: u32) -> bool {
    blocking(move || state(process, process) == Some('T')).await
}

/// Returns when the `process` and its descendants have not worked on files for `limit`, or there is none.
pub async fn stalled(process: impl Fn() -> Option<u32>, limit: Duration) {
    let (mut before, mut idle) = (None, Duration::ZERO);
    while idle < BootClock.patient(limit) {
        sleep(INTERVAL).await;
        let now = Work::of(process()).await;
        let has_worked = before.as_ref().is_some_and(|before| now.is_beyond(before));
        (before, idle) = (Some(now), if has_worked { Duration::ZERO } else { idle + INTERVAL });
    }
}

/// Waits for `work` as long as the `process` makes progress. `None`: it has [`stalled`].
pub async fn while_working<T>(
    process: impl Fn() -> Option<u32>,
    limit: Duration,
    work: impl Future<Output = T>,
) -> Option<T> {
    tokio::select! {
        done = work => Some(done),
        () = stalled(process, limit) => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_child_that_writes_is_waited_for_and_one_that_sleeps_is_not() {
        let outlasts_limit = async |script: &str| {
            let mut shell = tokio::process::Command::new("sh");
            let mut child = shell.args(["-c", script]).kill_on_drop(true).spawn().unwrap();
            let process = child.id();
            while_working(|| process, 3 * INTERVAL, child.wait()).await.is_some()
        };
        let writes = "for i in $(seq 25); do head -c 1000000 /dev/zero > /dev/null; sleep 0.2; done";
        assert_eq!(tokio::join!(outlasts_limit(writes), outlasts_limit("exec sleep 100")), (true, false));
    }
}
