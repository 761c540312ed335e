//! `trine node join`: makes this machine a node.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use trine_api::{Accepted, Client, Status};
use trine_protocol::NodeName;

use super::join_file::JoinFile;
use crate::args::{ClusterArgs, JoinArgs, OWN_DIR};
use crate::failure::{CliResult, Failure};
use crate::local::LocalNode;
use crate::{connect, print, rollout, wait};

/// The time for the reports of both ends of a stream to reach every node.
const REPORT_DELAY: Duration = Duration::from_millis(500);

pub(crate) async fn join(args: &JoinArgs) -> CliResult {
    let config = JoinFile::read(&args.file)?.unpack(args.dir.as_deref())?;
    let (name, command) = (&config.node, format!("trine agent --config {}", config.file.display()));
    print::note(format!("{} is the directory of {name}", config.dir.display()));
    if args.no_start {
        print::line(format!("Next: delete {}, and run: {command}", args.file.display()));
        return Ok(());
    }
    let node = LocalNode { name: name.clone(), dir: config.dir.clone() };
    let has_service = config.dir == Path::new(OWN_DIR)
        && Path::new("/run/systemd/system").exists()
        && systemctl(&["cat", "trine"]);
    let mut started = None;
    if has_service && !systemctl(&["enable", "--now", "trine"]) {
        return Err(Failure::failed("the service trine does not start")
            .hint("`sudo trine check` and `sudo journalctl -u trine` say why"));
    } else if !has_service && node.running_agent()?.is_none() {
        started = Some(node.start()?);
        print::note(format!("started the agent. After a reboot, a service of yours must run: {command}"));
    }
    let ended = async {
        loop {
            if let Some(failure) = started.as_mut().and_then(|agent| agent.ended()) {
                return failure;
            }
            if has_service && systemctl(&["is-failed", "trine"]) {
                return Failure::failed("the agent has ended").hint("`sudo journalctl -u trine` says why");
            }
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
    };
    let target = ClusterArgs { config: Some(config.file.clone()), ..ClusterArgs::default() };
    let client = connect::to_cluster(&target)?.client;
    let text = tokio::select! {
        text = wait_until_in(&client, name, Duration::from_secs(args.timeout)) => text?,
        failure = ended => return Err(failure),
    };
    print::line(format!("{text}\nDelete {}: it has the cluster's secrets.", args.file.display()));
    Ok(())
}

fn systemctl(arguments: &[&str]) -> bool {
    Command::new("systemctl").args(arguments).output().is_ok_and(|output| output.status.success())
}

/// Waits until a new node streams, and has the vote that it is to get. Returns a sentence about it.
pub(super) async fn wait_until_in(client: &Client, name: &NodeName, timeout: Duration) -> CliResult<String> {
    wait::until_running(client, name, timeout).await?;
    tokio::time::sleep(REPORT_DELAY).await;
    rollout::follow(client, 0, timeout).await?;
    let runs = |status: &Status| wait::runs(status, name);
    let status = wait::until_done(client, &Accepted::default(), &runs, None, timeout).await?;
    let vote = if status.node(name).is_some_and(|node| node.voter) { "with" } else { "without" };
    Ok(format!("{name} has joined {}, {vote} a vote. `trine endpoints` has the new URIs.", status.cluster))
}
