//! `trine backup`: asks a node for a base backup, and waits for it.

use std::time::Duration;

use tokio::time::{Instant, sleep};
use trine_api::{BackupRequest, BackupStatus, Client};
use trine_protocol::NodeName;

use crate::args::CreateBackupArgs;
use crate::connect;
use crate::failure::{CliResult, Failure};
use crate::print;
use crate::progress::bytes_bar;

const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// How long the node may be silent about the backup. Its agent has restarted then, or its machine is lost.
const MAX_SILENCE: Duration = Duration::from_secs(15);

pub(super) async fn create(args: &CreateBackupArgs) -> CliResult {
    let request = BackupRequest { name: args.name.clone(), full: args.full };
    if let Some(flaw) = request.flaw() {
        return Err(Failure::wrong_use(flaw));
    }
    let client = connect::to_cluster(&args.target)?.client;
    let status = client.status().await?;
    // Without a shipper, the node itself says what is missing.
    let shipper = status.store.as_ref().map(|store| &store.shipper);
    let node = args.node.as_ref().or(shipper).or(status.answered_by.as_ref());
    let (node, url) = node.and_then(|node| Some((node, status.api_url(node)?))).ok_or_else(|| {
        Failure::wrong_use("the cluster has no such node").hint("`trine status` lists the nodes")
    })?;
    // The other nodes learn of the backup's end later.
    let client = client.for_url(url)?;
    let accepted = client.start_backup(&request).await?;
    print::note(format!("{node} makes the backup; it goes on if you press Ctrl-C"));
    let ended = wait(&client, node, accepted.requested_ms).await?;
    if args.target.json {
        print::json(&ended);
    }
    match ended {
        BackupStatus { problem: Some(problem), .. } => {
            Err(Failure::failed(format!("the backup has failed: {problem}")))
        }
        BackupStatus { damage: Some(damage), .. } => Err(Failure::failed(format!(
            "the backup is complete, but the files of {node} are damaged: {damage}"
        ))
        .hint(format!("run `trine node rebuild {node}`, then `trine backup --node {node}`"))),
        _ if args.target.json => Ok(()),
        BackupStatus { id, read_bytes, stored_bytes, .. } => {
            let name = request.name.or(id).unwrap_or_default();
            let (read, stored) = (print::bytes(read_bytes), print::bytes(stored_bytes));
            print::line(format!("backup {name} is complete: {read} read, {stored} stored"));
            Ok(())
        }
    }
}

async fn wait(client: &Client, node: &NodeName, requested_ms: u64) -> CliResult<BackupStatus> {
    let bar = bytes_bar("read", None);
    let mut heard = Instant::now();
    while heard.elapsed() < MAX_SILENCE {
        let backup = client.status().await.ok().and_then(|status| status.node(node)?.backup.clone());
        match backup.filter(|backup| backup.requested_ms == requested_ms) {
            Some(backup) if backup.has_ended() => return Ok(backup),
            Some(backup) => {
                bar.set_position(backup.read_bytes);
                heard = Instant::now();
            }
            None => {}
        }
        sleep(POLL_INTERVAL).await;
    }
    Err(Failure::failed(format!("{node} no longer reports on the backup"))
        .hint("`trine backup list` shows whether the backup is complete"))
}
