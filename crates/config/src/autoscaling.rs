//! `[autoscaling]`: when read replicas are added and removed, and by which programs.

use std::path::PathBuf;
use std::time::Duration;

use trine_autoscaling::{ScalingMetric, ScalingPolicy};

use super::ConfigError;
use super::fields::Fields;

/// The settings of the autoscaling. They must be the same on every node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AutoscalingConfig {
    /// When replicas are added and removed.
    pub policy: ScalingPolicy,
    /// The program that starts a replica.
    pub up: ScalingHook,
    /// The program that removes a replica.
    pub down: ScalingHook,
    /// The time limit of both programs. 5 minutes by default.
    pub hook_timeout: Duration,
}

impl AutoscalingConfig {}

/// A program that starts or removes a read replica.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ScalingHook {
    /// The absolute path of the program.
    pub program: PathBuf,
    /// The arguments.
    pub args: Vec<String>,
}

impl Fields<'_> {
    pub(super) fn autoscaling(&self, has_store: bool) -> Result<Option<AutoscalingConfig>, ConfigError> {
        if !self.tables.contains_key("autoscaling") {
            return Ok(None);
        }
        let is_cpu = self.get::<String>("autoscaling.metric")? == "cpu";
        if !has_store {
            return Err(self.refuse("autoscaling.metric", "read replicas need a store: set store.url"));
        }
        let policy = ScalingPolicy {
            metric: if is_cpu { ScalingMetric::Cpu } else { ScalingMetric::Connections },
            target: self.get("autoscaling.target")?,
            min: self.get("autoscaling.min")?,
            max: self.get("autoscaling.max")?,
            window: self.duration("autoscaling.window_s")?,
            scale_out_cooldown: self.duration("autoscaling.scale_out_cooldown_s")?,
            scale_in_cooldown: self.duration("autoscaling.scale_in_cooldown_s")?,
            scale_in: !self.get::<bool>("autoscaling.disable_scale_in")?,
            start_timeout: self.duration("autoscaling.start_timeout_s")?,
            drain_timeout: self.duration("autoscaling.drain_timeout_s")?,
        };
        if is_cpu && policy.target > 100 {
            return Err(self.refuse("autoscaling.target", "use 1 to 100 (percent)"));
        }
        if policy.min > policy.max {
            return Err(self.refuse("autoscaling.min", format!("use 0 to {} (the max)", policy.max)));
        }
        // Otherwise the next leader could run `down` while `up` still runs on another node.
        let longest = policy.start_timeout.as_secs();
        let hook_timeout: u64 = self.get_or("autoscaling.hook_timeout_s", longest.min(300).cast_signed())?;
        if hook_timeout > longest {
            return Err(self.refuse("autoscaling.hook_timeout_s", format!("use 1 to {longest} (seconds)")));
        }
        let hook = |key| self.command(key).map(|(program, args)| ScalingHook { program, args });
        let (up, down) = (hook("autoscaling.up")?, hook("autoscaling.down")?);
        Ok(Some(AutoscalingConfig { policy, up, down, hook_timeout: Duration::from_secs(hook_timeout) }))
    }
}
