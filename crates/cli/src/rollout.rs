//! Shows the progress of a change until it is done.

use std::time::Duration;

use tokio::time::Instant;
use trine_api::{Accepted, Client, NodeState, RestartRequest, RolloutStatus, Status};

use crate::args::RestartArgs;
use crate::failure::{CliResult, Failure, error_chain};
use crate::{connect, print, wait};

const INTERVAL: Duration = Duration::from_millis(100);

/// Waits for the rollout of `revision`. Gives up when one step takes longer than `patience`.
pub(crate) async fn follow(client: &Client, revision: u64, patience: Duration) -> CliResult<RolloutStatus> {
    let (began, mut shown, mut since) = (Instant::now(), String::new(), Instant::now());
    loop {
        let (step, detail) = match client.rollout(revision).await {
            Ok(RolloutStatus { step: Some(step), rolled_back, .. }) => (step, rolled_back),
            Ok(RolloutStatus { rolled_back: Some(why), .. }) => {
                return Err(Failure::failed(format!("revision {revision} was {why}")));
            }
            Ok(done) => {
                for node in &done.away {
                    print::note(format!("{node} is away, and gets the change when it is back"));
                }
                return Ok(done);
            }
            // The node that answers may be the one that restarts.
            Err(error) => ("the cluster does not answer".to_owned(), Some(error_chain(&error))),
        };
        if step != shown {
            print::note(format!("{:6.1} s  {step}", began.elapsed().as_secs_f64()));
            (shown, since) = (step, Instant::now());
        } else if since.elapsed() > patience {
            let detail = detail.map(|detail| format!(" ({detail})")).unwrap_or_default();
            return Err(Failure::failed(format!("revision {revision} is not done: {step}{detail}"))
                .hint("the cluster goes on without this command: see `trine status`"));
        }
        tokio::time::sleep(INTERVAL).await;
    }
}

/// A rollout can end with its switchover. A script's next step needs the former primary as a standby.
pub(crate) async fn await_former_primary(client: &Client, before: &Status, timeout: Duration) -> CliResult {
    let Some(former) = before.primary.as_ref().filter(|name| wait::runs(before, name)) else { return Ok(()) };
    let is_away = |s: &Status| s.node(former).is_none_or(|n| n.state == NodeState::Unreachable);
    let is_done = |s: &Status| s.epoch == before.epoch || wait::runs(s, former) || is_away(s);
    wait::until_done(client, &Accepted::default(), &is_done, None, timeout).await.map(drop)
}

/// `trine restart`.
pub(crate) async fn restart(args: &RestartArgs) -> CliResult {
    let client = connect::to_cluster(&args.options.target)?.client;
    let (before, timeout) = (client.status().await?, Duration::from_secs(args.options.timeout));
    let ordered = client.restart(&RestartRequest { node: args.node.clone() }).await?;
    let done = follow(&client, ordered.revision, timeout).await?;
    await_former_primary(&client, &before, timeout).await?;
    let after = client.status().await?;
    let mut chosen =
        before.nodes.iter().filter(|node| args.node.as_ref().is_none_or(|name| *name == node.name));
    let pid_after = |name| after.node(name)?.database_pid;
    if let Some(same) =
        chosen.find(|node| node.database_pid.is_some() && node.database_pid == pid_after(&node.name))
    {
        return Err(Failure::failed(format!("the database of {} has not restarted", same.name))
            .hint("see `trine events`"));
    }
    match &args.node {
        _ if args.options.target.json => print::json(&done),
        Some(node) => print::line(format!("the database of {node} has restarted")),
        None => print::line("all databases have restarted"),
    }
    Ok(())
}
