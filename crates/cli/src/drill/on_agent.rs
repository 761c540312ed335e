//! Lets an agent run the drill, for an operator whose token may not read the database's password.

use std::time::Duration;

use tokio::time::{Instant, sleep};
use trine_api::{Client, DrillState, Request};

use super::report;
use crate::args::DrillArgs;
use crate::failure::{CliResult, Failure};
use crate::print;

const INTERVAL: Duration = Duration::from_millis(500);

pub(super) async fn drill(client: &Client, args: &DrillArgs) -> CliResult {
    let begun =
        client.request(&Request::StartDrill { primary: args.primary, node: args.node.clone() }).await?;
    print::note(format!("{}; an agent runs it, so Ctrl-C does not end it", begun.message));
    let (mut shown, mut last_seen) = (0, Instant::now());
    while last_seen.elapsed() <= Duration::from_secs(args.timeout) {
        sleep(INTERVAL).await;
        let mut drills = client.drills().await?.into_iter();
        let Some(drill) = drills.find(|drill| begun.message.split(' ').any(|word| word == drill.id)) else {
            continue;
        };
        drill.steps.iter().skip(shown).for_each(|step| print::note(&step.text));
        (shown, last_seen) = (shown.max(drill.steps.len()), Instant::now());
        if drill.state == DrillState::Running {
            continue;
        }
        match drill.report.and_then(|report| serde_json::from_value::<trine_api::DrillReport>(report).ok()) {
            Some(report) if args.target.json => print::json(&report),
            Some(report) => print::line(report::lines(&report).join("\n")),
            None => {}
        }
        return drill.problem.map_or(Ok(()), |problem| Err(Failure::failed(problem)));
    }
    Err(Failure::failed("the agent that runs the drill does not answer").hint("see `trine status`"))
}
