//! Adds and removes read replicas while this node leads consensus.

use std::ffi::OsString;
use std::time::Duration;

use futures::future::join_all;
use trine_autoscaling::{MANAGED_PREFIX, RemovalReason, ScalingAction, ScalingRecord};
use trine_config::{AutoscalingConfig, ScalingHook};
use trine_platform::{ConfiguredProgram, ProgramError, shorten};
use trine_protocol::{EventKind, Evidence, Moment, NodeName};

use super::{Context, INTERVAL, records};
use crate::features::store::series_name;

/// How long a new leader waits before it acts. In this time all replicas report to it, and the proposals of
/// the former leader are committed or given up.
const SETTLE_TIME: Duration = Duration::from_secs(5);

/// How long consensus may take to confirm that this node knows all records.
const READ_TIMEOUT: Duration = Duration::from_secs(3);

/// The maximum length of a hook's error in events, in bytes.
const MAX_ERROR_BYTES: usize = 400;

/// How much of the replica token identifies it in a hook's output. The output may end within the token.
const TOKEN_START_BYTES: usize = 12;

/// Does one action after the other. Returns if the autoscaling is not configured.
pub(super) async fn scale(node: &Context) {
    let mut leader = node.consensus.leader();
    let (mut leader_since, mut last_event): (Moment, u64) = (node.clock.now(), 0);
    loop {
        node.ticks.wait(INTERVAL).await;
        let Some(config) = &node.config().autoscaling else { return };
        last_event = records::read(node, last_event);
        let now = node.clock.now();
        if leader.has_changed().unwrap_or(false) || !node.consensus.is_leader() {
            leader.mark_unchanged();
            leader_since = now;
        }
        if now.since(leader_since) < SETTLE_TIME || next_action(node).is_none() {
            continue;
        }
        // A node that only believes that it leads must not act, nor one that lacks a record.
        if node.consensus.read(READ_TIMEOUT).await.is_err() || !node.consensus.is_leader() {
            continue;
        }
        last_event = records::read(node, last_event);
        match next_action(node) {
            Some(ScalingAction::Add(count)) => add(node, config, count).await,
            Some(ScalingAction::Confirm(name)) => {
                let text = format!("the read replica {name} has registered");
                records::write(node, &name, ScalingRecord::Started, text).await;
            }
            Some(ScalingAction::Drain(name)) => {
                node.registry.autoscaler(|autoscaler| autoscaler.drain(node.clock.now(), &name));
                let text = format!("the autoscaling drains the read replica {name}: {}", load(node, config));
                node.record_event(EventKind::ConfigurationChange, text, Evidence::new()).await;
            }
            Some(ScalingAction::Remove(name, reason)) => remove(node, config, &name, reason).await,
            None => {}
        }
    }
}

fn next_action(node: &Context) -> Option<ScalingAction> {
    let state = node.state();
    if state.paused.is_some() || state.members.is_empty() {
        return None;
    }
    let is_steady = state.is_open() && node.cluster_view.borrow().reports.len() == state.members.len();
    node.registry.autoscaler(|autoscaler| autoscaler.decide(node.clock.now(), is_steady))?
}

/// The reason of a change, for people.
fn load(node: &Context, config: &AutoscalingConfig) -> String {
    let (metric, target) = (config.policy.metric.as_str(), config.policy.target);
    let describe = |value: Option<f64>, desired: usize| match value {
        Some(value) => format!("{metric} {value:.1}, target {target}, desired replicas {desired}"),
        None => format!("desired replicas {desired}"),
    };
    node.registry.autoscaler(|a| describe(a.value(), a.desired())).unwrap_or_default()
}

async fn add(node: &Context, config: &AutoscalingConfig, count: usize) {
    let (mut names, why) = (Vec::new(), load(node, config));
    for _ in 0..count {
        let Ok(name) = format!("{MANAGED_PREFIX}{:08x}", rand::random::<u32>()).parse::<NodeName>() else {
            break;
        };
        // The record comes first: no machine may exist that the next leader does not know.
        let text = format!("the autoscaling adds the read replica {name}: {why}");
        if !node.consensus.is_leader() || !records::write(node, &name, ScalingRecord::Requested, text).await {
            break;
        }
        names.push(name);
    }
    join_all(names.iter().map(|name| start(node, config, name))).await;
}

async fn start(node: &Context, config: &AutoscalingConfig, name: &NodeName) {
    if let Err(error) = run_hook(node, config, &config.up, name).await {
        let why = shorten(&format!("can't start the read replica {name}: {error}"), MAX_ERROR_BYTES);
        node.registry.autoscaler(|autoscaler| autoscaler.start_failed(node.clock.now(), name, why.clone()));
        node.record_event(EventKind::Failure, why, Evidence::new()).await;
    }
}

async fn remove(node: &Context, config: &AutoscalingConfig, name: &NodeName, reason: RemovalReason) {
    if reason == RemovalReason::NeverReported {
        let seconds = config.policy.start_timeout.as_secs();
        let why = format!(
            "the read replica {name} has not reported within {seconds} s: check what autoscaling.up starts"
        );
        node.registry.autoscaler(|autoscaler| autoscaler.start_failed(node.clock.now(), name, why));
    }
    match run_hook(node, config, &config.down, name).await {
        Ok(()) => {
            // Without this record, the hook runs again.
            let text = format!("the autoscaling has removed the read replica {name}: {reason}");
            records::write(node, name, ScalingRecord::Removed, text).await;
        }
        Err(error) => {
            let why = shorten(&format!("can't remove the read replica {name}: {error}"), MAX_ERROR_BYTES);
            node.registry.autoscaler(|autoscaler| autoscaler.removal_failed(node.clock.now(), name, why));
        }
    }
}

/// Runs a hook in the agent's environment, which may have the credentials of a cloud.
async fn run_hook(
    node: &Context,
    autoscaling: &AutoscalingConfig,
    hook: &ScalingHook,
    name: &NodeName,
) -> Result<(), ProgramError> {
    let config = &node.config();
    let token = trine_api::replica_token(&node.secrets.borrow().clone().api_token, &config.cluster_id);
    let own: [(&str, OsString); 7] = [
        ("TRINE_REPLICA", name.as_str().into()),
        ("TRINE_CLUSTER", config.cluster.as_str().into()),
        ("TRINE_SERIES", series_name(&node.state()).into()),
        ("TRINE_STORE", config.store.as_ref().map(|store| store.url.to_string()).unwrap_or_default().into()),
        ("TRINE_API", config.api_urls().join(",").into()),
        ("TRINE_CA_FILE", config.ca_cert().into()),
        ("TRINE_REPLICA_TOKEN", token.as_str().into()),
    ];
    let environment = std::env::vars_os().chain(own.map(|(name, value)| (name.into(), value))).collect();
    tracing::info!(replica = %name, program = %hook.program.display(), "a hook of the autoscaling runs");
    let timeout = autoscaling.hook_timeout;
    let ended =
        ConfiguredProgram { path: &hook.program, args: &hook.args, environment, timeout }.run(&[]).await;
    let ended = ended.map(drop).map_err(|error| hide_token(error, &token));
    ended.inspect_err(|error| tracing::warn!(replica = %name, %error, "a hook of the autoscaling has failed"))
}

/// Removes the replica token from a hook's output. The output goes into the status, the events and the
/// notifications, whose readers need no token.
fn hide_token(mut error: ProgramError, token: &str) -> ProgramError {
    if let ProgramError::Failed { output, .. } = &mut error {
        let start = token.get(..TOKEN_START_BYTES).unwrap_or(token);
        let words: Vec<&str> =
            output.split(' ').map(|word| if word.contains(start) { "***" } else { word }).collect();
        *output = words.join(" ");
    }
    error
}
