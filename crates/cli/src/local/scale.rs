//! `trine local scale`, and the hooks of a local cluster's autoscaling.

use std::path::Path;
use std::time::Duration;

use tokio::time::{Instant, sleep};
use toml::{Table, Value};
use trine_api::{ReplicaState, ReplicaStatus};
use trine_protocol::NodeName;

use super::cluster::{LocalCluster, LocalNode, StartedAgent};
use super::replica;
use crate::args::{LocalReplicaArgs, ScaleArgs};
use crate::failure::{CliResult, Failure};
use crate::print;

const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// How long a new replica may take until its first report.
const REGISTER_TIMEOUT: Duration = Duration::from_secs(60);
/// The largest number of `trine local scale`.
const MAX_COUNT: u8 = 15;

/// `trine local scale`: the replicas `r1` to `rN` serve, and those with higher numbers are removed.
pub(crate) async fn scale(args: &ScaleArgs) -> CliResult {
    let cluster = LocalCluster::open(&args.dir)?;
    let names = (1..=MAX_COUNT).filter_map(|number| format!("r{number}").parse::<NodeName>().ok());
    let mut wanted: Vec<LocalNode> = names.map(|name| cluster.replica(&name)).collect();
    let others = wanted.split_off(usize::from(args.count).min(wanted.len()));
    let others: Vec<&LocalNode> = others.iter().filter(|other| other.dir.exists()).collect();
    // A cluster that does not run gets its error below.
    if !wanted.is_empty() && cluster.nodes.iter().any(|node| node.agent().is_some()) {
        crate::replica_link::require_choice(&cluster.client()?).await?;
    }
    let lock = cluster.lock()?;
    replica::remove(&others).await?;
    others.iter().for_each(|other| print::note(format!("removed {}", other.name)));
    drop(lock);
    let is_serving = |status: &ReplicaStatus| status.state == ReplicaState::Serving;
    start_and_wait(&cluster, &wanted, is_serving, print::note, Duration::from_secs(args.timeout)).await?;
    wanted.iter().for_each(|replica| print::note(format!("{} serves", replica.name)));
    Ok(())
}

/// `trine local start-replica`. Returns when the replica has registered.
pub(crate) async fn start_replica(args: &LocalReplicaArgs) -> CliResult {
    let cluster = LocalCluster::open(&args.dir)?;
    start_and_wait(&cluster, &[cluster.replica(&name(args)?)], |_| true, drop, REGISTER_TIMEOUT).await
}

/// `trine local remove-replica`. It is no error if there is no such replica.
pub(crate) async fn remove_replica(args: &LocalReplicaArgs) -> CliResult {
    let cluster = LocalCluster::open(&args.dir)?;
    let _lock = cluster.lock()?;
    replica::remove(&[&cluster.replica(&name(args)?)]).await
}

/// Lets an autoscaling without hooks start processes on this machine. `dir` is the cluster's folder.
pub(super) fn add_hooks(settings: &mut Table, dir: &Path) -> CliResult {
    let Some(Value::Table(autoscaling)) = settings.get_mut("autoscaling") else { return Ok(()) };
    let program = std::env::current_exe().map_err(|e| Failure::with_cause("can't find this program", &e))?;
    for (hook, command) in [("up", "start-replica"), ("down", "remove-replica")] {
        let (program, dir) = (program.to_string_lossy(), dir.to_string_lossy());
        autoscaling.entry(hook).or_insert_with(|| vec![&*program, "local", command, "--dir", &*dir].into());
    }
    Ok(())
}

fn name(args: &LocalReplicaArgs) -> CliResult<NodeName> {
    match (&args.name, std::env::var("TRINE_REPLICA")) {
        (Some(name), _) => Ok(name.clone()),
        (None, Ok(name)) => name.parse().map_err(|e| Failure::wrong_use(format!("TRINE_REPLICA: {e}"))),
        (None, Err(_)) => Err(Failure::wrong_use("the replica's name is missing")),
    }
}

async fn start_and_wait(
    cluster: &LocalCluster,
    replicas: &[LocalNode],
    is_ready: impl Fn(&ReplicaStatus) -> bool,
    show_progress: fn(String),
    timeout: Duration,
) -> CliResult {
    if replicas.is_empty() {
        return Ok(());
    }
    let (client, lock) = (cluster.client()?, cluster.lock()?);
    if cluster.nodes.iter().all(|node| node.agent().is_none()) {
        let dir = cluster.dir.display();
        return Err(
            Failure::failed(format!("{dir} does not run")).hint(format!("trine local up --dir {dir}"))
        );
    }
    let mut started: Vec<StartedAgent> = Vec::new();
    for replica in replicas {
        started.extend(replica::start(cluster, replica)?);
    }
    drop(lock);
    let (deadline, mut shown) = (Instant::now() + timeout, None);
    loop {
        if let Some(failure) = started.iter_mut().find_map(StartedAgent::ended) {
            return Err(failure);
        }
        let known = client.status().await.map(|status| status.replicas).unwrap_or_default();
        let late = replicas.iter().find_map(|replica| match known.iter().find(|s| s.name == replica.name) {
            Some(status) if is_ready(status) => None,
            Some(ReplicaStatus { problem: Some(problem), .. }) => Some((replica, problem.as_str())),
            _ => Some((replica, "starting")),
        });
        let Some((replica, state)) = late else { return Ok(()) };
        let text = format!("{}: {state}", replica.name);
        if Instant::now() >= deadline {
            return Err(Failure::failed(format!("not ready after {} s: {text}", timeout.as_secs()))
                .hint(format!("the replica goes on; its log is {}", replica.log().display())));
        }
        if shown.replace(text.clone()).as_ref() != Some(&text) {
            show_progress(text);
        }
        sleep(POLL_INTERVAL).await;
    }
}
