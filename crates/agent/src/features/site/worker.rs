//! Runs `trine follow-server`, which does the work of a move from a running server.
//!
//! The worker uses the database's own tools, so it is a process. It gets each new record as a line of JSON,
//! and prints its reports likewise. It kills its process group when its input ends, also after a crash of the
//! agent.

use std::io;
use std::process::Stdio;
use std::sync::Arc;
use std::time::Duration;

use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::process::Command;
use tokio::time::sleep;
use trine_engine_core::guard::own_program;
use trine_protocol::{ApplyOutcome, Epoch, LateWrites, Record as _, Site, SiteReport, SiteSource, SiteStage};

use super::Effects;
use crate::shared::Core;

/// The file in a node's folder with the source's URL and password.
pub const SOURCE_FILE: &str = "source.url";

const INTERVAL: Duration = Duration::from_millis(50);
const RESTART_PAUSE: Duration = Duration::from_secs(2);

/// A worker does one job. Another job needs another process.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Job {
    /// The epoch of the primary on which it works. `None`: it runs a standby of the source.
    epoch: Option<Epoch>,
    is_cancelled: bool,
}

fn job(node: &Core, effects: &dyn Effects) -> Option<(Job, Site)> {
    let state = node.state();
    let site = state.site().filter(|site| site.source != SiteSource::Store)?;
    let epoch = node.serving.epoch().filter(|epoch| *epoch == state.epoch && state.is_open());
    let is_due = (epoch.is_some() || site.holds_elections()) && effects.has_disks();
    is_due.then_some((Job { epoch, is_cancelled: site.stage == SiteStage::Cancelled }, site))
}

/// Never returns.
pub(super) async fn supervise(node: &Arc<Core>, effects: &dyn Effects) {
    let mut states = node.consensus.state();
    loop {
        drop(
            states.wait_for(|state| state.site().is_some_and(|site| site.source != SiteSource::Store)).await,
        );
        let Some((began, _)) = job(node, effects) else {
            node.site.report.send_replace(SiteReport::default());
            sleep(INTERVAL).await;
            continue;
        };
        node.site.has_foreign_server.send_replace(began.epoch.is_none());
        let ended = run(node, effects, began).await;
        node.site.has_foreign_server.send_replace(false);
        if let Err(error) = ended {
            node.update_site_report(|report| {
                *report = SiteReport::default();
                report.problem = Some(format!("the migration worker has exited: {error}. See log/move.log"));
            });
            sleep(RESTART_PAUSE).await;
        }
    }
}

/// Returns when the worker has ended.
async fn run(node: &Arc<Core>, effects: &dyn Effects, began: Job) -> io::Result<()> {
    let config = node.config();
    let path = config.dir.join("log/move.log");
    let log = std::fs::OpenOptions::new().create(true).append(true).open(&path)?;
    trine_platform::make_private(&path);
    let mut command = Command::from(own_program::command(own_program::PATH));
    command.args(["follow-server", "--config"]).arg(&config.file).process_group(0);
    let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(log).spawn()?;
    let (mut input, output) = child.stdin.take().zip(child.stdout.take()).ok_or(io::ErrorKind::BrokenPipe)?;
    let (mut lines, mut told) = (BufReader::new(output).lines(), None);
    let talk = async {
        while let Some((_, site)) = job(node, effects).filter(|(now, _)| *now == began) {
            if told.replace(site.clone()).as_ref() != Some(&site) {
                input.write_all(format!("{}\n", serde_json::json!(site)).as_bytes()).await?;
            }
            tokio::select! {
                line = lines.next_line() => {
                    let line = line?.ok_or(io::ErrorKind::UnexpectedEof)?;
                    if let Ok(new) = serde_json::from_str::<SiteReport>(&line) {
                        if new.is_clean && site.stage == SiteStage::Leading {
                            return Ok(Some(new));
                        }
                        node.update_site_report(|report| *report = new);
                    }
                }
                () = sleep(INTERVAL) => {}
            }
        }
        Ok(None)
    };
    let clean = match talk.await {
        Ok(Some(clean)) => clean,
        ended => {
            drop(input);
            return child.wait().await.and(ended.map(drop));
        }
    };
    // The worker watches the source for longer than the record lasts. It says no more unless it sees a write.
    let watcher = node.clone();
    tokio::spawn(async move {
        let last = lines.next_line().await.ok().flatten();
        drop(input);
        drop(child.wait().await);
        if let Some(text) = last.and_then(|line| serde_json::from_str::<SiteReport>(&line).ok()?.problem) {
            record_late_writes(&watcher, text).await;
        }
    });
    node.update_site_report(|report| *report = clean);
    std::future::pending().await
}

async fn record_late_writes(node: &Core, text: String) {
    loop {
        let state = node.state();
        let late = LateWrites::new(&state, text.clone());
        if LateWrites::of(&state).as_ref() == Some(&late) {
            return;
        }
        let outcome = node.propose(super::record_change(&state, text.clone(), late.entry())).await;
        // A person may end the alarm before the next look at the state.
        if matches!(outcome, Some(ApplyOutcome::Applied(_))) {
            return;
        }
        sleep(4 * INTERVAL).await;
    }
}

/// Removes the source's password when the move is over.
pub(super) async fn forget_source(node: &Core) {
    let path = node.config().dir.join(SOURCE_FILE);
    drop(node.host.blocking().run(move || std::fs::remove_file(path)).await);
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::features::site::record_change;
    use crate::testing::{TestNode, finish, wait_for};

    #[tokio::test(start_paused = true)]
    async fn an_alarm_that_a_person_ends_at_once_does_not_come_back() {
        let t = TestNode::new("n1").await;
        let end = async {
            let state = wait_for(t.node.consensus.state(), |state| LateWrites::of(state).is_some()).await;
            t.consensus.apply(record_change(&state, "ends".to_owned(), (LateWrites::KEY.to_owned(), None)));
        };
        finish(async { tokio::join!(record_late_writes(&t.node, "writes".to_owned()), end) }).await;
        assert_eq!(LateWrites::of(&t.node.state()), None);
    }
}
