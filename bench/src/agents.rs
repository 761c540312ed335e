//! The processor time and the memory that the agents of a cluster use.

use anyhow::Result;
use trine_tests::Cluster;
use trine_tests::process::processor_seconds;

use crate::process_use::memory_mib;

/// The process ids of a cluster's agents.
pub(crate) struct Agents {
    primary: u32,
    standbys: Vec<u32>,
}

impl Agents {
    pub(crate) fn of(cluster: &Cluster) -> Result<Self> {
        let standbys = cluster.status()?.standbys();
        let standbys = standbys.iter().map(|name| cluster.agent(name)).collect::<Result<_>>()?;
        Ok(Self { primary: cluster.agent(&cluster.primary()?)?, standbys })
    }

    /// The processor time used so far, in seconds: by the primary's agent, and by a standby's agent on
    /// average.
    pub(crate) fn processor_time(&self) -> Result<[f64; 2]> {
        let standbys = self.standbys.iter().map(|pid| processor_seconds(*pid)).sum::<Result<f64>>()?;
        Ok([processor_seconds(self.primary)?, standbys / self.standbys.len() as f64])
    }

    /// The highest peak memory use of any agent, in MiB.
    pub(crate) fn peak_memory_mib(&self) -> Result<f64> {
        let mut most = 0.0_f64;
        for pid in self.standbys.iter().chain([&self.primary]) {
            most = most.max(memory_mib(*pid, "status", "VmHWM:")?);
        }
        Ok(most)
    }
}

/// The processor time that the agents used for a number of commits.
#[derive(Default)]
pub(crate) struct ProcessorTime {
    pub(crate) commits: f64,
    /// Processor time in seconds: of the primary's agent, and of a standby's agent on average.
    pub(crate) seconds: [f64; 2],
}

impl ProcessorTime {
    /// The processor time for each commit, in microseconds, in the same order as `seconds`.
    pub(crate) fn per_commit(&self) -> [f64; 2] {
        self.seconds.map(|s| s / self.commits * 1e6)
    }
}
