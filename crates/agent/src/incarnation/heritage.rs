//! The specification that a new consensus group inherits: after a restore, or in a group of one.
//!
//! The nodes start with it as if they had loaded it, and the seed node makes it the first revision.

use std::path::Path;
use std::{fs, io};

use trine_config::{Config, SPECIFICATION_FILE, decode_specification, encode_specification};
use trine_platform::{Disk, FileDisk, error_chain, if_found};
use trine_protocol::{Machines, NodeSpecification, Record, Site, Values};

use super::SwitchError;

/// Reads the specification that the node in this folder has last loaded.
///
/// # Errors
/// The file exists, and can't be read.
pub fn loaded_specification(node_dir: &Path) -> Result<Option<NodeSpecification>, SwitchError> {
    let path = node_dir.join("state").join(SPECIFICATION_FILE);
    let read =
        fs::read(&path).and_then(|text| decode_specification(&text).ok_or(io::Error::other("it is damaged")));
    if_found(read).map_err(SwitchError::io("read", &path))
}

/// Gives the node in this folder the specification with which it starts. Its agent must not run.
///
/// # Errors
/// The file can't be written.
pub fn hand_down(node_dir: &Path, specification: &NodeSpecification) -> Result<(), SwitchError> {
    let mut first = NodeSpecification { version: (0, 0), revision: 0, ..specification.clone() };
    // A machine that was removed stays out. A replacement that was under way ends.
    let revoked = first.members.as_ref().map(|_| specification.machines.revoked.clone()).unwrap_or_default();
    first.machines = Machines { revoked, ..Machines::default() };
    // An order for an upgrade is about the data that the earlier group had, and its revisions end here.
    first.records.retain(|key, _| !key.starts_with("upgrade") && !key.starts_with("history."));
    let (state, text) = (node_dir.join("state"), encode_specification(&first));
    if first == NodeSpecification::default() && !state.join(SPECIFICATION_FILE).exists() {
        return Ok(());
    }
    let written = FileDisk::open(&state).and_then(|disk| disk.write(SPECIFICATION_FILE, text.as_bytes()));
    written.map_err(io::Error::other).map_err(SwitchError::io("write into", &state))
}

/// Removes the values that do not suit this node's file, or that only a file may have. Returns the
/// configuration with all others, and the reason for each removed key.
pub fn fit_specification(config: &Config, specification: &mut NodeSpecification) -> (Config, Values) {
    if let Ok(whole) = config.with_specification(specification) {
        return (whole, Values::new());
    }
    let (mut fitted, mut removed) = (config.clone(), Values::new());
    let all = std::mem::take(&mut specification.values);
    // Twice, because a value may be allowed only together with a later one.
    for (key, value) in all.iter().chain(&all) {
        specification.values.insert(key.clone(), value.clone());
        match config.with_specification(specification) {
            Ok(with_it) => {
                fitted = with_it;
                removed.remove(key);
            }
            Err(error) => {
                specification.values.remove(key);
                removed.insert(key.clone(), error_chain(&error));
            }
        }
    }
    (fitted, removed)
}

/// Lets a leading site take part in the claims after a restore in place, which gives it this id.
pub(super) fn keep_term(specification: &mut NodeSpecification, cluster_id: String) {
    if let Some(record) = specification.records.get_mut(Site::KEY)
        && let Ok(site) = serde_json::from_str::<Site>(record)
        && site.claims_series().is_some()
        && site.generation == specification.version.0
        && site.admits_writers()
    {
        *record = site.restored(cluster_id).entry().1.unwrap_or_default();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::TestNode;

    #[tokio::test(start_paused = true)]
    async fn a_store_names_no_program_and_no_value_that_the_node_refuses() {
        let values = [
            ("engine.bin_dir", "'/tmp'"),
            ("engine.parameters.archive_command", "'true'"),
            ("sync.acks", "4"),
            ("timing.heartbeat_ms", "1000"),
            ("timing.lease_ms", "10000"),
        ];
        let values = values.map(|(key, value)| (key.to_owned(), value.to_owned())).into();
        let mut stored = NodeSpecification { values, ..Default::default() };
        let (config, removed) = fit_specification(&TestNode::new("n1").await.node.config(), &mut stored);
        assert!(stored.values.keys().eq(["timing.heartbeat_ms", "timing.lease_ms"]), "{removed:?}");
        assert_eq!((removed.len(), config.timing.lease.as_secs()), (3, 10));
    }
}
