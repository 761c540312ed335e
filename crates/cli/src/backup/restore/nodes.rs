//! The nodes that one restore in place changes: all nodes of a local cluster, or one node of a real one.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use trine_agent::{IncarnationSwitch, NodeLock};
use trine_clone::CloneFolder;
use trine_config::Config;
use trine_solo::SoloFolder;

use crate::args::RestoreArgs;
use crate::failure::{CliResult, Failure};
use crate::local::{self, LocalCluster};
use crate::print;

/// The nodes on this machine.
pub(super) struct Nodes {
    /// `None`: the command is about one node.
    pub(super) local: Option<LocalCluster>,
    /// The node that gets the restored copy.
    pub(super) seed: Config,
    /// The nodes that clone this copy.
    pub(super) others: Vec<Config>,
}

impl Nodes {
    pub(super) fn load(args: &RestoreArgs) -> CliResult<Self> {
        let Some(dir) = &args.dir else {
            let path = args.config.as_ref().ok_or_else(|| {
                Failure::wrong_use("--in-place needs a local cluster's --dir, or a node's --config")
            })?;
            let seed = Config::load(path)?;
            seed.dir.parent().map_or(Ok(()), check_not_solo)?;
            return Ok(Self { local: None, seed, others: Vec::new() });
        };
        check_not_solo(dir)?;
        let cluster = LocalCluster::open(dir)?;
        let mut others = cluster.nodes.iter().map(|node| node.config()).collect::<CliResult<Vec<_>>>()?;
        let first = others.iter().position(may_lead);
        let first =
            first.ok_or_else(|| Failure::failed("no node may lead, so no node can have the first copy"))?;
        Ok(Self { local: Some(cluster), seed: others.remove(first), others })
    }

    pub(super) fn all(&self) -> impl Iterator<Item = &Config> {
        std::iter::once(&self.seed).chain(&self.others)
    }

    /// The folders with the events that `trine events` has shown last.
    pub(super) fn event_folders(&self) -> Vec<PathBuf> {
        match IncarnationSwitch::waiting_origin(&self.seed) {
            Some(_) => vec![self.seed.before_restore_dir(self.seed.incarnation)],
            None => {
                let current = self.all().filter(|node| node.incarnation == self.seed.incarnation);
                current.map(|node| node.dir.clone()).collect()
            }
        }
    }

    /// Checks what a switch needs, before anything is stopped or fetched.
    pub(super) fn check(&self) -> CliResult {
        let user = rustix::process::geteuid().as_raw();
        for node in self.all() {
            if let Some(owner) =
                fs::metadata(node.state_dir()).ok().map(|state| state.uid()).filter(|o| *o != user)
            {
                return Err(Failure::wrong_use(format!(
                    "the agent of {} runs as user number {owner}",
                    node.node
                ))
                .hint("run the command as this user: the agent must own the new files"));
            }
            if CloneFolder::of_node(&node.dir).exists() {
                return Err(Failure::not_safe(format!("{} is a clone whose data is mounted", node.node))
                    .hint("wait until `trine clone status` shows all data, and restart the clone"));
            }
            IncarnationSwitch::check(node)?;
        }
        Ok(())
    }

    /// Completes the switches that an interrupted command has decided. The nodes must be loaded again then.
    pub(super) fn finish_pending(&self) -> CliResult {
        for node in self.all().filter(|node| IncarnationSwitch::is_pending(node)) {
            let _lock = NodeLock::for_restore(node)?;
            IncarnationSwitch::finish_pending(node)?;
            print::note(format!("{}: completed an interrupted restore", node.node));
        }
        Ok(())
    }

    /// Stops a local cluster, and refuses a real node that runs. No agent starts until the result is dropped.
    pub(super) async fn stop(&self) -> CliResult<Vec<NodeLock>> {
        if let Some(cluster) = &self.local {
            print::note(format!("stopping {}", self.seed.cluster));
            local::stop_all(cluster).await?;
        }
        let lock = |node: &Config| {
            let lock = NodeLock::for_restore(node)?;
            // A database outlives a killed agent for a moment, and an older agent takes no lock.
            if let Some(pid) = local::running_process(&node.dir) {
                return Err(Failure::not_safe(format!("{} still runs (process {pid})", node.node))
                    .hint("nothing was changed; stop its agent first"));
            }
            if node.read_incarnation()? != node.incarnation || IncarnationSwitch::is_pending(node) {
                return Err(Failure::not_safe(format!("{} has joined another restore meanwhile", node.node))
                    .hint("look at `trine status` on the other nodes before you run the command again"));
            }
            Ok(lock)
        };
        self.all().map(lock).collect()
    }
}

/// Whether a node can have the first copy of a cluster.
pub(super) fn may_lead(node: &Config) -> bool {
    node.me.voter && node.me.priority > 0
}

/// Refuses the folder of a solo instance. A new incarnation has a new series, which no other instance reads.
fn check_not_solo(dir: &Path) -> CliResult {
    if !SoloFolder::is_at(dir) {
        return Ok(());
    }
    Err(Failure::wrong_use(format!("{} is a solo instance, which can't be restored in place", dir.display()))
        .hint("restore into a new cluster with --from URL --key-file FILE --dir DIR, and copy the data back"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_folder_of_a_solo_instance_is_refused() {
        let parent = tempfile::tempdir().unwrap();
        let dir = parent.path().join("solo");
        assert!(check_not_solo(&dir).is_ok());
        let _folder = SoloFolder::lock(&dir).unwrap();
        fs::write(dir.join("phase"), "").unwrap();
        assert!(check_not_solo(&dir).unwrap_err().message.contains("solo instance"));
    }
}
