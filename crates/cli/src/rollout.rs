//! Shows the progress of a change until it is done.

use std::time::Duration;

use tokio::time::Instant;
use trine_api::{Client, RolloutStatus};

use crate::failure::{CliResult, Failure, error_chain};
use crate::print;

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
