//! The nodes that one restore changes: all nodes of a local cluster, or one node of a real one.

use std::path::Path;

use trine_agent::NodeLock;
use trine_config::Config;
use trine_restore::{Nodes, may_lead};
use trine_solo::SoloFolder;

use crate::args::RestoreArgs;
use crate::failure::{CliResult, Failure};
use crate::local::LocalCluster;
use crate::place::Place;
use crate::{local, print};

/// The nodes that the arguments name, and their local cluster. `None`: the command is about one node.
pub(super) fn load(args: &RestoreArgs) -> CliResult<(Nodes, Option<LocalCluster>)> {
    args.dir.as_deref().map_or(Ok(()), check_not_solo)?;
    let cluster = match Place::here(args.config.as_deref(), args.dir.as_deref())? {
        Place::Local(cluster) => cluster,
        place => {
            let seed = place.config()?;
            seed.dir.parent().map_or(Ok(()), check_not_solo)?;
            return Ok((Nodes { seed, others: Vec::new() }, None));
        }
    };
    let mut others = cluster.nodes.iter().map(|node| node.config()).collect::<CliResult<Vec<_>>>()?;
    let first = others.iter().position(may_lead);
    let first =
        first.ok_or_else(|| Failure::failed("no node may lead, so no node can have the first copy"))?;
    Ok((Nodes { seed: others.remove(first), others }, Some(cluster)))
}

/// The node that gets the first copy of a new cluster.
pub(super) fn one(args: &RestoreArgs) -> CliResult<Config> {
    let hint = "name the new cluster's place with --dir, --out or --config, or use --dry-run";
    match Place::here(args.config.as_deref(), None) {
        Ok(Place::Node(config)) => Ok(*config),
        Ok(_) => Err(Failure::wrong_use("this machine has no node of a new cluster").hint(hint)),
        Err(failure) => Err(failure.add_hint(hint)),
    }
}

/// Stops a local cluster, and refuses a real node that runs. No agent starts until the result is dropped.
pub(super) async fn stop(nodes: &Nodes, local: Option<&LocalCluster>) -> CliResult<Vec<NodeLock>> {
    if let Some(cluster) = local {
        print::note(format!("stopping {}", nodes.seed.cluster));
        local::stop_all(cluster).await?;
    }
    Ok(nodes.lock(local::running_process)?)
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
        std::fs::write(dir.join("phase"), "").unwrap();
        assert!(check_not_solo(&dir).unwrap_err().message.contains("solo instance"));
    }
}
