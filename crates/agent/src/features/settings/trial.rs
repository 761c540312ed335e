//! The way back for an agent that does not start with untried values. Such an agent can't reach consensus to
//! hear of a rollback, so it keeps the settled values on its disk.

use std::sync::Arc;

use serde::{Deserialize, Serialize};
use serde_json::json;
use trine_config::{SPECIFICATION_FILE, encode_specification};
use trine_platform::{Disk, DiskError, error_chain};
use trine_protocol::{ClusterState, NodeName, NodeSpecification};

use crate::errors::AgentError;
use crate::restart::RestartReason;

const FILE: &str = "trial.json";

/// An untried revision on this node.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct RevisionTrial {
    revision: u64,
    settled: NodeSpecification,
    /// Why the agent has not started with the revision.
    pub(super) failure: Option<String>,
}

impl RevisionTrial {
    pub(super) fn read(disk: &dyn Disk) -> Option<Self> {
        serde_json::from_slice(&disk.read(FILE).ok()??).ok()
    }

    /// Begins or ends the trial as `state` says, durably. Called before the node loads a revision.
    pub(super) async fn update(
        trial: &mut Option<Self>,
        disk: &Arc<dyn Disk>,
        state: &ClusterState,
        me: &NodeName,
    ) -> Result<(), DiskError> {
        let wanted = &state.specification;
        let untried = wanted.ahead.get(me).copied();
        if untried == trial.as_ref().map(|trial| trial.revision) {
            return Ok(());
        }
        let (revision, values) = (wanted.settled, wanted.values_at(wanted.settled));
        let settled = NodeSpecification { revision, values, ..state.specification_for(me) };
        let new = untried.map(|revision| Self { revision, settled, failure: None });
        let (files, text) = (disk.clone(), new.as_ref().map(|new| json!(new).to_string()));
        let write =
            move || text.map_or_else(|| files.remove(FILE), |text| files.write(FILE, text.as_bytes()));
        disk.blocking().run(write).await?;
        *trial = new;
        Ok(())
    }
}

/// Whether a setting may be the cause.
pub(super) fn is_of_start(error: &AgentError) -> bool {
    use AgentError::{Api, Config, DnsKey, DnsName, Engine, Listen, ListenDns};
    matches!(
        error,
        Api(_) | Config(_) | DnsKey { .. } | DnsName(_) | Engine(_) | Listen { .. } | ListenDns { .. }
    )
}

/// Turns an error that untried values may have caused into one restart with the settled values.
pub(crate) fn fall_back(disk: &dyn Disk, error: AgentError) -> AgentError {
    let Some(mut trial) = RevisionTrial::read(disk).filter(|t| is_of_start(&error) && t.failure.is_none())
    else {
        return error;
    };
    let why = format!("the agent does not start: {}", error_chain(&error));
    tracing::warn!(why, revision = trial.revision, "going back to the settled values");
    trial.failure = Some(why);
    let written = disk.write(SPECIFICATION_FILE, encode_specification(&trial.settled).as_bytes());
    let written = written.and_then(|()| disk.write(FILE, json!(trial).to_string().as_bytes()));
    written.map_or(error, |()| AgentError::Restart(RestartReason::Ordered))
}
