//! `trine local down`: stops all processes of a local cluster, and checks that they have ended.

use std::path::Path;
use std::time::Duration;
use std::{fs, io};

use rustix::process::Signal;
use tokio::time::{Instant, sleep};
use trine_clone::CloneFolder;
use trine_platform::if_found;

use crate::args::DownArgs;
use crate::create::io_failure;
use crate::failure::{CliResult, Failure, SUDO_HINT, error_chain};
use crate::print;

use super::cluster::{ClusterRecord, LocalCluster, LocalNode, REMOVED, canonical_path};
use super::processes::{self, Component, Process};

/// How long a killed process may take to end. After this time, it hangs in the kernel.
const KILL_TIMEOUT: Duration = Duration::from_secs(20);
/// How long a database may continue without its agent before it is killed.
const ORPHAN_TIMEOUT: Duration = Duration::from_secs(2);
/// How long the databases may take to stop for a restore.
const STOP_TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Stops a local cluster.
pub(crate) async fn down(args: &DownArgs) -> CliResult {
    let dir = canonical_path(&args.dir)?;
    if let Some(record) = ClusterRecord::read(&dir)?.filter(|r| !r.complete && args.wipe) {
        // The creation of the cluster was interrupted, so no process has run.
        return wipe(&LocalCluster::of(dir, record)).await;
    }
    let cluster = LocalCluster::open(&args.dir)?;
    let lock = cluster.lock()?;
    let killed = stop_nodes_and_replicas(&cluster, Duration::from_secs(args.timeout)).await?;
    if killed.is_empty() {
        print::note(format!("stopped {}", cluster.dir.display()));
    } else {
        print::note(format!("stopped {}; had to kill {}", cluster.dir.display(), killed.join(", ")));
    }
    drop(lock);
    if args.wipe { wipe(&cluster).await } else { Ok(()) }
}

/// Stops all nodes of a local cluster, and unmounts the volumes that killed agents have left.
pub(crate) async fn stop_all(cluster: &LocalCluster) -> CliResult {
    let _lock = cluster.lock()?;
    stop_nodes_and_replicas(cluster, STOP_TIMEOUT).await.map(drop)
}

/// The nodes stop first, so that the autoscaling starts no further replica.
async fn stop_nodes_and_replicas(cluster: &LocalCluster, timeout: Duration) -> CliResult<Vec<String>> {
    let mut killed = stop(&cluster.nodes.iter().collect::<Vec<_>>(), timeout).await?;
    killed.extend(stop(&cluster.replicas().iter().collect::<Vec<_>>(), timeout).await?);
    for node in cluster.nodes.iter().chain(&cluster.replicas()) {
        super::mounts::unmount_all(&node.dir)?;
    }
    Ok(killed)
}

/// The id of a process of the node in `dir`, if one runs.
pub(crate) fn running_process(dir: &Path) -> Option<u32> {
    processes::of_node(dir).first().map(|(process, _)| process.pid)
}

/// Stops all processes of the nodes. Agents get SIGTERM, and stop their databases. Databases without an
/// agent, and everything that still runs after `timeout`, get SIGKILL. Returns the processes that were
/// killed.
pub(crate) async fn stop(nodes: &[&LocalNode], timeout: Duration) -> CliResult<Vec<String>> {
    let deadline = Instant::now() + timeout;
    let mut asked: Vec<u32> = Vec::new();
    // A guard ends a moment after its agent. Therefore, a database counts as left behind only after a while.
    let mut orphaned_since: Option<Instant> = None;
    let mut seen: Vec<(Process, Component)> = Vec::new();
    loop {
        let found = find_processes(nodes, &mut seen)?;
        if seen.is_empty() {
            nodes.iter().for_each(|n| n.remove_pid_file());
            end_containers(nodes)?;
            return Ok(Vec::new());
        }
        let mut agents = found.iter().filter(|(_, component)| *component == Component::Agent).peekable();
        let is_orphaned = agents.peek().is_none();
        for (agent, _) in agents {
            if !asked.contains(&agent.pid) && agent.signal(Signal::TERM) {
                asked.push(agent.pid);
            }
        }
        orphaned_since = if is_orphaned { orphaned_since.or_else(|| Some(Instant::now())) } else { None };
        if Instant::now() >= deadline || orphaned_since.is_some_and(|t| t.elapsed() >= ORPHAN_TIMEOUT) {
            break;
        }
        sleep(POLL_INTERVAL).await;
    }
    let mut what = Vec::new();
    for node in nodes {
        for (_, component) in processes::of_node(&node.dir) {
            let text = format!("the {component} of {}", node.name);
            if !what.contains(&text) {
                what.push(text);
            }
        }
    }
    kill(nodes).await?;
    Ok(what)
}

/// Kills all processes of the nodes at once, and waits until none is left.
pub(crate) async fn kill(nodes: &[&LocalNode]) -> CliResult<usize> {
    let deadline = Instant::now() + KILL_TIMEOUT;
    let mut killed = 0;
    let mut seen: Vec<(Process, Component)> = Vec::new();
    loop {
        let found = find_processes(nodes, &mut seen)?;
        if seen.is_empty() {
            nodes.iter().for_each(|n| n.remove_pid_file());
            return Ok(killed + end_containers(nodes)?);
        }
        if killed == 0 {
            killed = found.len();
        }
        // As in a power cut, no process sees another one end.
        for signal in [Signal::STOP, Signal::KILL] {
            for (p, _) in &found {
                p.signal(signal);
            }
        }
        if Instant::now() >= deadline {
            let pids: Vec<String> =
                seen.iter().map(|(p, _)| format!("{} ({})", p.pid, p.program())).collect();
            return Err(Failure::failed(format!("these processes can't be killed: {}", pids.join(", ")))
                .hint("they belong to another user, or hang in the kernel on a broken disk"));
        }
        sleep(POLL_INTERVAL / 5).await;
    }
}

/// Ends the containers of the nodes. The processes in a container are not children of the node's processes,
/// so they must be ended separately when the guard was killed.
fn end_containers(nodes: &[&LocalNode]) -> CliResult<usize> {
    let mut count = 0;
    // Each view of a read replica has a container of its own.
    let folders = |node: &LocalNode| {
        let views = fs::read_dir(trine_replica::ReplicaFolder::path_in(&node.dir)).into_iter().flatten();
        views.flatten().map(|entry| entry.path()).chain([node.dir.clone()]).collect::<Vec<_>>()
    };
    for (node, dir) in nodes.iter().flat_map(|node| folders(node).into_iter().map(move |dir| (node, dir))) {
        count += trine_description::end_containers(&dir).map_err(|left| {
            Failure::failed(format!(
                "the container of {} can't be ended: processes {left:?} are left",
                node.name
            ))
            .hint("only root can end a container of the machine's daemon")
        })?;
    }
    Ok(count)
}

/// Finds the processes of the nodes. `seen` also keeps earlier processes that still hold their files: a
/// process that is ending has no command line, so it can't be found again.
fn find_processes(
    nodes: &[&LocalNode],
    seen: &mut Vec<(Process, Component)>,
) -> CliResult<Vec<(Process, Component)>> {
    let found: Vec<(Process, Component)> = nodes.iter().flat_map(|n| processes::of_node(&n.dir)).collect();
    if found.iter().any(|(process, component)| *component == Component::Agent && process.is_protected()) {
        return Err(Failure::failed("the cluster runs as another user").hint(SUDO_HINT));
    }
    seen.retain(|(p, _)| p.is_there() && found.iter().all(|(f, _)| f.pid != p.pid));
    seen.extend(found.iter().cloned());
    Ok(found)
}

/// Removes all files that `trine local up` has created, and the folder if it is then empty.
pub(crate) async fn wipe(cluster: &LocalCluster) -> CliResult {
    let gone = |result: io::Result<()>, path: &Path| {
        if_found(result).map(drop).map_err(|e| io_failure("remove", path, &e))
    };
    for node in cluster.nodes.iter().chain(&cluster.replicas()) {
        // Unmount the volume first. A live volume shows the node's data a second time. The mount point of a
        // volume whose server has ended can't be removed.
        super::mounts::unmount_all(&node.dir)?;
        if let Err(error) = CloneFolder::of_node(&node.dir).release().await {
            print::note(format!("! {}", error_chain(&error)));
        }
        gone(fs::remove_dir_all(&node.dir), &node.dir)?;
    }
    let _ = fs::remove_dir(cluster.replicas_dir());
    for folder in ["ca", REMOVED].map(|name| cluster.dir.join(name)) {
        gone(fs::remove_dir_all(&folder), &folder)?;
    }
    // Remove the record last, so that this function can be called again after an error.
    for name in ["cluster.json.new", "cluster.json"] {
        let path = cluster.dir.join(name);
        gone(fs::remove_file(&path), &path)?;
    }
    match fs::remove_dir(&cluster.dir) {
        Ok(()) => print::note(format!("removed {}", cluster.dir.display())),
        Err(_) => print::note(format!(
            "removed the cluster; {} stays, because it contains other files",
            cluster.dir.display()
        )),
    }
    Ok(())
}
