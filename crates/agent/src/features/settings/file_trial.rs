//! The way back from a `trine.toml` that `trine node prepare` has replaced. Some values fail only in a real
//! start, and a platform gives them to each node that restarts.

use std::path::Path;
use std::sync::Arc;
use std::{fs, io};

use trine_config::CONFIG_FILE;
use trine_engine_core::ProcessState;
use trine_platform::{Blocking, error_chain, shorten};

use super::Context;
use super::trial::is_of_start;
use crate::errors::AgentError;
use crate::restart::RestartReason;

/// In a node's folder: the earlier `trine.toml`, until the database has started with the new one.
pub const PROVEN_CONFIG_FILE: &str = "trine.proven.toml";
/// In a node's folder: why it has refused the newest settings.
pub const REFUSAL_FILE: &str = "refused-settings";

const MAX_REASON_BYTES: usize = 350;

fn go_back(dir: &Path, why: &str) -> io::Result<()> {
    fs::rename(dir.join(PROVEN_CONFIG_FILE), dir.join(CONFIG_FILE))?;
    tracing::warn!(why, "going back to the earlier trine.toml");
    // A full disk may take only the file's name, which is enough.
    drop(fs::write(dir.join(REFUSAL_FILE), why));
    Ok(())
}

/// Turns an error that a new file may have caused into one restart with the earlier file.
pub(crate) fn fall_back_to_file(dir: &Path, error: AgentError) -> AgentError {
    let is_back = is_of_start(&error) && go_back(dir, &error_chain(&error)).is_ok();
    if is_back { AgentError::Restart(RestartReason::Ordered) } else { error }
}

/// Returns when the database has started, or has failed to.
pub(crate) async fn judge_file(node: Arc<Context>) {
    let dir = node.config().dir.clone();
    if let Ok(why) = fs::read_to_string(dir.join(REFUSAL_FILE)) {
        node.files.refusal.get_or_init(|| shorten(&why, MAX_REASON_BYTES));
    }
    if !dir.join(PROVEN_CONFIG_FILE).exists() {
        return;
    }
    let (mut inspections, mut reconciler) = (node.inspection.subscribe(), node.reconciler.subscribe());
    let failure = tokio::select! {
        _ = inspections.wait_for(|seen| seen.process == ProcessState::Running) => None,
        Ok(state) = reconciler.wait_for(|state| state.start_failure().is_some()) => state.start_failure(),
    };
    let Some(why) = failure else {
        return drop(Blocking::Threads.run(move || fs::remove_file(dir.join(PROVEN_CONFIG_FILE))).await);
    };
    if Blocking::Threads.run(move || go_back(&dir, &why)).await.is_ok() {
        node.restart.send_replace(Some(RestartReason::Ordered));
    }
}
