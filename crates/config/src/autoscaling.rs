//! `[autoscaling]`: when read replicas are added and removed, and by which programs.

use std::path::PathBuf;
use std::time::Duration;

use toml::Spanned;
use trine_autoscaling::{ScalingMetric, ScalingPolicy};

use super::ConfigError;
use super::check::Checker;
use super::file::AutoscalingTable;

/// The largest `autoscaling.max`, as in Amazon Aurora.
const MAX_REPLICAS: i64 = 15;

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

impl AutoscalingConfig {
    /// A hash by which the nodes compare their settings. The arguments of a hook may contain a secret.
    pub fn fingerprint(&self) -> u64 {
        let Self { policy: p, up, down, hook_timeout } = self;
        let times = [
            p.window,
            p.scale_out_cooldown,
            p.scale_in_cooldown,
            p.start_timeout,
            p.drain_timeout,
            *hook_timeout,
        ];
        let hooks = [up, down].map(|hook| (hook.program.to_string_lossy(), &hook.args));
        let numbers = (p.target, p.min, p.max, times.map(|time| time.as_secs()));
        let all = serde_json::json!((p.metric.as_str(), p.scale_in, numbers, hooks));
        xxhash_rust::xxh3::xxh3_64(all.to_string().as_bytes())
    }
}

/// A program that starts or removes a read replica.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ScalingHook {
    /// The absolute path of the program.
    pub program: PathBuf,
    /// The arguments.
    pub args: Vec<String>,
}

impl Checker<'_> {
    pub(super) fn autoscaling(
        &self,
        t: &AutoscalingTable,
        has_store: bool,
    ) -> Result<AutoscalingConfig, ConfigError> {
        let refuse = |allowed| self.value_error(&t.metric, "autoscaling.metric", t.metric.get_ref(), allowed);
        let (metric, most, unit) = match t.metric.get_ref().as_str() {
            _ if !has_store => return Err(refuse("read replicas need a store: set store.url")),
            "cpu" => (ScalingMetric::Cpu, 100, " (percent)"),
            "connections" => (ScalingMetric::Connections, 100_000, " (sessions of one database)"),
            _ => return Err(refuse("use \"cpu\" or \"connections\"")),
        };
        let seconds = |value: &Option<Spanned<i64>>, key: &str, default: u64, least: i64, most: i64| {
            let key = format!("autoscaling.{key}");
            self.number(value.as_ref(), &key, default, least..=most, " (seconds)").map(Duration::from_secs)
        };
        let max: usize = self.number(Some(&t.max), "autoscaling.max", 0, 0..=MAX_REPLICAS, "")?;
        let start_timeout = seconds(&t.start_timeout_s, "start_timeout_s", 900, 10, 86_400)?;
        // Otherwise the next leader could run `down` while `up` still runs on another node.
        let longest_hook = start_timeout.as_secs();
        Ok(AutoscalingConfig {
            policy: ScalingPolicy {
                metric,
                target: self.number(Some(&t.target), "autoscaling.target", 1, 1..=most, unit)?,
                min: self.number(t.min.as_ref(), "autoscaling.min", 0, 0..=*t.max.get_ref(), " (the max)")?,
                max,
                window: seconds(&t.window_s, "window_s", 60, 2, 3600)?,
                scale_out_cooldown: seconds(&t.scale_out_cooldown_s, "scale_out_cooldown_s", 300, 0, 86_400)?,
                scale_in_cooldown: seconds(&t.scale_in_cooldown_s, "scale_in_cooldown_s", 300, 0, 86_400)?,
                scale_in: !t.disable_scale_in,
                start_timeout,
                drain_timeout: seconds(&t.drain_timeout_s, "drain_timeout_s", 300, 10, 86_400)?,
            },
            up: self.hook(&t.up, "autoscaling.up")?,
            down: self.hook(&t.down, "autoscaling.down")?,
            hook_timeout: seconds(
                &t.hook_timeout_s,
                "hook_timeout_s",
                longest_hook.min(300),
                1,
                longest_hook.cast_signed(),
            )?,
        })
    }

    fn hook(&self, command: &Spanned<Vec<String>>, key: &str) -> Result<ScalingHook, ConfigError> {
        match command.get_ref().split_first() {
            Some((program, args)) if program.starts_with('/') => {
                Ok(ScalingHook { program: program.into(), args: args.to_vec() })
            }
            _ => {
                let allowed = "use a list of the program's absolute path and its arguments";
                Err(self.value_error(command, key, command.get_ref(), allowed))
            }
        }
    }
}
