//! The folders and processes of nodes that join or leave a local cluster.

use trine_api::Status;
use trine_protocol::NodeName;

use super::cluster::{ClusterRecord, LocalCluster, REMOVED};
use super::{mounts, node};
use crate::create::{create_folder, io_failure, rename_durably};
use crate::failure::{CliResult, Failure};
use crate::print;

/// The address and the zone for a node: those that it has, or else ones that no node has.
pub(crate) fn free_place(status: &Status, name: &NodeName) -> Option<(String, String)> {
    if let Some(node) = status.node(name) {
        return Some((node.address.clone(), node.zone.clone()));
    }
    let mut addresses = (1..100).map(|number| format!("127.0.0.{number}"));
    let address = addresses.find(|address| status.nodes.iter().all(|node| node.address != *address))?;
    let zone =
        ('a'..='z').map(String::from).find(|zone| status.nodes.iter().all(|node| node.zone != *zone))?;
    Some((address, zone))
}

impl LocalCluster {
    /// Refuses a name whose folder is in use for something else.
    pub(crate) fn check_name(&self, name: &NodeName) -> CliResult {
        let dir = self.dir.join(name.as_str());
        if self.node(name).is_err()
            && (dir.exists() || dir == self.replicas_dir() || name.as_str() == REMOVED)
        {
            return Err(Failure::wrong_use(format!("{} is in use: choose another name", dir.display())));
        }
        Ok(())
    }

    /// Starts a node whose folder is ready, now and with each `trine local up`.
    pub(crate) async fn take_in(&mut self, name: &NodeName) -> CliResult {
        self.change_nodes(|nodes| nodes.push(name.clone()))?;
        node::start(self, self.node(name)?).await
    }

    /// Ends the processes of a node, if there is one of this name, and moves its folder away.
    pub(crate) async fn put_aside(&mut self, name: &NodeName) -> CliResult {
        let Ok(old) = self.node(name).cloned() else { return Ok(()) };
        node::kill(&old).await?;
        mounts::unmount_all(&old.dir)?;
        self.change_nodes(|nodes| nodes.retain(|other| other != name))?;
        let removed = self.dir.join(REMOVED);
        let mut places = (1..u32::MAX).map(|number| removed.join(format!("{name}-{number}")));
        if let Some(place) = places.find(|place| !place.exists()).filter(|_| old.dir.exists()) {
            create_folder(&removed, 0o755)?;
            rename_durably(&old.dir, &place).map_err(|e| io_failure("move", &old.dir, &e))?;
            print::note(format!("the old directory of {name} is kept in {}", place.display()));
        }
        Ok(())
    }

    fn change_nodes(&mut self, change: impl FnOnce(&mut Vec<NodeName>)) -> CliResult {
        let _lock = self.lock()?;
        // Another command may have added a node meanwhile.
        let mut record = ClusterRecord::read(&self.dir)?.unwrap_or_else(|| self.record.clone());
        change(&mut record.nodes);
        record.nodes.sort();
        record.write(&self.dir)?;
        *self = Self::of(self.dir.clone(), record);
        Ok(())
    }
}
