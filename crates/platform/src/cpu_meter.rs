//! Measures how busy the machine's processors are.

use std::fs;

/// Measures how busy the machine's processors are, from `/proc/stat`.
#[derive(Debug, Default)]
pub struct CpuMeter {
    /// The idle time and all time at the last reading, in clock ticks.
    last: Option<(u64, u64)>,
}

impl CpuMeter {
    /// Returns the use of all processors since the last call, from 0 to 100. `None`: this is the first call,
    /// no time has passed, or the machine does not tell.
    pub fn percent(&mut self) -> Option<f64> {
        self.update(&fs::read_to_string("/proc/stat").ok()?)
    }

    fn update(&mut self, stat: &str) -> Option<f64> {
        // The times of guests follow these eight, and are a part of the first two.
        let words = stat.lines().next()?.split_whitespace().skip(1).take(8);
        let times: Vec<u64> = words.map(|word| word.parse().ok()).collect::<Option<_>>()?;
        let (idle, all) = (times.get(3)? + times.get(4)?, times.iter().sum::<u64>());
        let (idle_before, all_before) = self.last.replace((idle, all))?;
        let passed = all.checked_sub(all_before).filter(|ticks| *ticks > 0)?;
        let busy = passed.saturating_sub(idle.saturating_sub(idle_before));
        Some(100.0 * busy as f64 / passed as f64)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn waiting_for_a_disk_is_idle_time() {
        let mut meter = CpuMeter::default();
        assert_eq!(meter.update("cpu  10 0 10 100 0 0 0 0 5 0\ncpu0 1"), None);
        assert_eq!(meter.update("cpu  30 0 15 150 25 0 0 0 25 0\n"), Some(25.0));
    }
}
