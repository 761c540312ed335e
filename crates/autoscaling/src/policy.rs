//! The settings of the autoscaling.

use std::time::Duration;

/// What the autoscaling tracks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ScalingMetric {
    /// How busy the processors of a machine are, in percent.
    Cpu,
    /// The number of sessions of a database.
    Connections,
}

impl ScalingMetric {
    /// The name in the configuration and in the status.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Cpu => "cpu",
            Self::Connections => "connections",
        }
    }
}

/// The settings of the autoscaling.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ScalingPolicy {
    /// What is tracked.
    pub metric: ScalingMetric,
    /// The mean that the metric should have over the databases that serve reads. At least 1.
    pub target: u32,
    /// The smallest number of replicas, whoever has made them.
    pub min: usize,
    /// The largest number of replicas, whoever has made them. At least `min`.
    pub max: usize,
    /// The time over which the metric is averaged.
    pub window: Duration,
    /// The time after a scale-out in which the load causes no other one.
    pub scale_out_cooldown: Duration,
    /// The time after any change in which the load causes no scale-in.
    pub scale_in_cooldown: Duration,
    /// Whether replicas are removed when the load falls.
    pub scale_in: bool,
    /// How long a new replica may take until its first report.
    pub start_timeout: Duration,
    /// How long the sessions of a replica may go on after the replica was chosen for removal.
    pub drain_timeout: Duration,
}
