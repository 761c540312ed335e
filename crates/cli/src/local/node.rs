//! Kills and starts single nodes of a local cluster.

use std::fs;
use std::time::Duration;

use tokio::time::{Instant, sleep};
use trine_agent::disks::NodeDisk;
use trine_api::{Accepted, Client, Status};
use trine_config::{CONFIG_FILE, SPECIFICATION_FILE};
use trine_platform::DiskRole;
use trine_protocol::NodeSpecification;

use crate::args::{LocalNodeArgs, StartNodeArgs};
use crate::client::node_api_url;
use crate::create::{create_file, create_folder, io_failure, rename_durably};
use crate::failure::CliResult;
use crate::{print, wait};

use super::cluster::{LocalCluster, LocalNode};
use super::{down, ports};

/// How long the command checks whether a new agent ends early. It stops when the agent answers.
const START_TIMEOUT: Duration = Duration::from_secs(5);

/// Kills all processes of a node at once.
pub(crate) async fn kill_node(args: &LocalNodeArgs) -> CliResult {
    let cluster = LocalCluster::open(&args.dir)?;
    let node = cluster.node(&args.node)?;
    let killed = down::kill(&[node]).await?;
    match killed {
        0 => print::note(format!("{} was not running", node.name)),
        n => print::note(format!("killed {n} processes of {}", node.name)),
    }
    Ok(())
}

/// Starts a node's agent.
pub(crate) async fn start_node(args: &StartNodeArgs) -> CliResult {
    let cluster = LocalCluster::open(&args.node.dir)?;
    let node = cluster.node(&args.node.node)?;
    start(&cluster, node).await?;
    if args.wait {
        let client = cluster.client()?;
        let runs = |status: &Status| wait::runs(status, &node.name) && node.is_shown_in(status);
        let timeout = Duration::from_secs(args.timeout);
        wait::until_done(&client, &Accepted::default(), &runs, Some(&node.name), timeout).await?;
    }
    Ok(())
}

/// Starts a node's agent if it does not run. Returns when the agent answers, or after [`START_TIMEOUT`] if
/// it has not ended.
pub(crate) async fn start(cluster: &LocalCluster, node: &LocalNode) -> CliResult {
    let config = node.config()?;
    let lock = cluster.lock()?;
    if let Some(agent) = node.running_agent()? {
        print::note(format!("{} already runs (process {})", node.name, agent.pid));
        return Ok(());
    }
    ports::check(&config)?;
    let mut started = node.start()?;
    drop(lock);
    let client = Client::new(&[node_api_url(&config)], None, Some(&config.ca_cert()))?;
    let deadline = Instant::now() + START_TIMEOUT;
    while Instant::now() < deadline {
        if let Some(failure) = started.ended() {
            node.remove_pid_file();
            return Err(failure);
        }
        if client.status().await.is_ok() {
            break;
        }
        sleep(Duration::from_millis(50)).await;
    }
    print::note(format!("started {}", node.name));
    Ok(())
}

/// Kills all processes of a node, without a message.
pub(crate) async fn kill(node: &LocalNode) -> CliResult {
    down::kill(&[node]).await.map(drop)
}

/// Renames the consensus state of a stopped node, so that the node joins the cluster again. The node's data
/// stays, and is compared with the primary's.
pub(crate) async fn replace_state(cluster: &LocalCluster, node: &LocalNode) -> CliResult {
    let state = node.dir.join("state");
    let disk = NodeDisk::of(&crate::disk::file_config(&node.dir.join(CONFIG_FILE))?, DiskRole::State);
    disk.settle()?;
    if state.exists() {
        let place = |name: &str| disk.aside(name).map_or_else(|| node.dir.join(name), |at| at.join("state"));
        let mut names = (1..u32::MAX).map(|number| format!("state.replaced-{number}"));
        let name = names.find(|name| !place(name).exists()).unwrap_or_else(|| "state.replaced".to_owned());
        let old_state = place(&name);
        if disk.known().is_some() {
            disk.set_aside(&name)?;
        } else {
            rename_durably(&state, &old_state).map_err(|e| io_failure("move", &state, &e))?;
        }
        // The members in the node's file may all have left.
        if let Ok(text) = fs::read_to_string(old_state.join(SPECIFICATION_FILE))
            && serde_json::from_str::<NodeSpecification>(&text).is_ok()
        {
            create_folder(&state, 0o700)?;
            create_file(&state.join(SPECIFICATION_FILE), &text, 0o600)?;
        }
        print::note(format!("the old state of {} is kept in {}", node.name, old_state.display()));
    }
    start(cluster, node).await
}
