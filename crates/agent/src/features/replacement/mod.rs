//! Replaces volumes and machines without a person. The leader of consensus sees to machines, and each
//! node to its own volumes.

mod context;
mod machine;
mod spare;
mod this_host;
mod volume;

use std::ffi::OsString;
use std::path::Path;
use std::time::Duration;

use trine_config::Config;
use trine_platform::ConfiguredProgram;
use trine_protocol::{ApplyOutcome, Change, Replacement, ReplacementStep};

pub(crate) use context::Context;
pub(crate) use machine::provide_machine;
pub use spare::unusable_spares;
pub(crate) use this_host::ThisHost;
pub(crate) use volume::run_volume_replacement;

/// The pause between two looks.
const INTERVAL: Duration = Duration::from_secs(1);

/// Returns whether the step is known to be taken. Otherwise the caller looks at the state again.
async fn take(node: &Context, step: ReplacementStep) -> bool {
    tracing::info!(?step, "a replacement takes a step");
    matches!(node.propose(Change::Replace(step)).await, Some(ApplyOutcome::Applied(_)))
}

/// Runs the operator's program, and returns the last line that it has printed.
async fn run_program(
    config: &Config,
    command: &[String],
    of: &Replacement,
    more: &[(&str, String)],
    input: &str,
) -> Result<String, String> {
    let (path, args) = command.split_first().ok_or("trine.toml names no program")?;
    let common = [
        ("TRINE_CLUSTER", config.cluster.clone()),
        ("TRINE_ID", of.id.clone()),
        ("TRINE_NODE", of.node.to_string()),
        ("TRINE_ZONE", config.member(&of.node).map(|member| member.zone.clone()).unwrap_or_default()),
        ("TRINE_PART", of.part.to_string()),
        ("TRINE_REASON", of.reason.to_string()),
    ];
    let mut environment: Vec<(OsString, OsString)> = std::env::vars_os().collect();
    environment.extend(common.iter().chain(more).map(|(name, value)| (name.into(), value.into())));
    let program =
        ConfiguredProgram { path: Path::new(path), args, environment, timeout: config.replace.timeout };
    let printed = program.run(input.as_bytes()).await.map_err(|error| error.to_string())?;
    Ok(printed.trim().lines().next_back().unwrap_or_default().trim().to_owned())
}
