//! Reads from `/proc` what the agent and the database get done, and how long they wait for a processor. The
//! figures of the whole machine would take a noisy neighbour for the node's own load.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::time::Duration;

use trine_protocol::NodeWork;

/// The unit of processor times in `/proc` (`USER_HZ`).
const TICKS_A_SECOND: f64 = 100.0;

/// A node counts as using this share of a processor at least, so that a few idle waits weigh little.
const MIN_CORES: f64 = 0.005;

/// Sums since the start of the processes. Those of a process include its children that have ended.
#[derive(Debug, Default)]
pub(super) struct Usage {
    ticks: u64,
    disk_bytes: u64,
    writes: u64,
    /// The nanoseconds that each thread has run, and has waited for a processor.
    threads: BTreeMap<u64, (u64, u64)>,
    /// The ticks that the machine has worked, and that its hypervisor has withheld.
    machine: (u64, u64),
}

impl Usage {
    pub(super) fn read(database: Option<u32>) -> Self {
        let mut usage = Self::default();
        let agent = std::process::id();
        let mut open: Vec<u64> = database.into_iter().chain([agent]).map(u64::from).collect();
        let mut seen = BTreeSet::new();
        while let Some(pid) = open.pop() {
            if seen.insert(pid) {
                open.extend(usage.add_process(pid, pid == u64::from(agent)));
            }
        }
        // In a container, even root may lack the right to this file of another user.
        if database.is_some_and(|pid| read(&format!("{pid}/io")).is_empty()) {
            let machine = read("vmstat");
            usage.disk_bytes = 1024 * (field(&machine, "pgpgin") + field(&machine, "pgpgout"));
        }
        if let [_, user, nice, system, _, _, _, _, steal, ..] =
            numbers(read("stat").lines().next().unwrap_or_default()).as_slice()
        {
            usage.machine = (user + nice + system, *steal);
        }
        usage
    }

    /// Returns the children of the process.
    fn add_process(&mut self, pid: u64, is_agent: bool) -> Vec<u64> {
        let (stat, io) = (read(&format!("{pid}/stat")), read(&format!("{pid}/io")));
        // `utime`, `stime`, `cutime` and `cstime`. The name before them may contain anything.
        let after_name = stat.rsplit(')').next().unwrap_or_default();
        self.ticks += numbers(after_name).iter().skip(11).take(4).sum::<u64>();
        // The kernel charges a small write with a whole folio of the page cache, which may have megabytes.
        self.disk_bytes += field(&io, "read_bytes:") + field(&io, "write_bytes:").min(field(&io, "wchar:"));
        // Most write calls of the agent go to sockets.
        self.writes += if is_agent { 0 } else { field(&io, "syscw:") };
        let mut children = Vec::new();
        let threads = fs::read_dir(format!("/proc/{pid}/task")).into_iter().flatten().flatten();
        for thread in threads.filter_map(|entry| entry.file_name().to_str()?.parse::<u64>().ok()) {
            if let [ran, waited, ..] = numbers(&read(&format!("{pid}/task/{thread}/schedstat"))).as_slice() {
                self.threads.insert(thread, (*ran, *waited));
            }
            if is_agent || thread == pid {
                children.extend(numbers(&read(&format!("{pid}/task/{thread}/children"))));
            }
        }
        children
    }

    /// Returns the work since `before`, and by which factor waits for a processor have stretched it.
    pub(super) fn since(&self, before: &Self, passed: Duration) -> (NodeWork, f64) {
        let rate = |now: u64, then: u64| now.saturating_sub(then) as f64 / passed.as_secs_f64().max(0.001);
        let (mut ran, mut waited) = (0.0_f64, 0.0_f64);
        for (thread, now) in &self.threads {
            let then = before.threads.get(thread).copied().unwrap_or_default();
            ran += rate(now.0, then.0) / 1e9;
            waited += rate(now.1, then.1) / 1e9;
        }
        // Ticks are too coarse to say much about an idle machine.
        let worked = rate(self.machine.0, before.machine.0).max(TICKS_A_SECOND / 10.0);
        let stolen = rate(self.machine.1, before.machine.1) / worked;
        let work = NodeWork {
            cores: rate(self.ticks, before.ticks) / TICKS_A_SECOND,
            disk_bytes: rate(self.disk_bytes, before.disk_bytes),
            writes: rate(self.writes, before.writes),
        };
        (work, 1.0 + waited / ran.max(MIN_CORES) + stolen)
    }
}

/// The file of a process that has just ended counts as empty.
fn read(name: &str) -> String {
    fs::read_to_string(format!("/proc/{name}")).unwrap_or_default()
}

fn numbers(text: &str) -> Vec<u64> {
    text.split_ascii_whitespace().map(|word| word.parse().unwrap_or(0)).collect()
}

fn field(text: &str, name: &str) -> u64 {
    text.lines().find_map(|line| line.strip_prefix(name)?.trim().parse().ok()).unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_thread_that_has_ended_hides_no_wait() {
        let second = 1_000_000_000;
        let before = Usage { threads: [(1, (0, 0)), (2, (second, 99 * second))].into(), ..Usage::default() };
        let now = Usage { ticks: 100, threads: [(1, (second, 9 * second))].into(), ..Usage::default() };
        let (work, stretch) = now.since(&before, Duration::from_secs(2));
        assert_eq!((work.cores, stretch), (0.5, 10.0));
    }
}
