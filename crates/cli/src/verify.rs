//! `trine verify`: compares the copies of the data, and a cluster with the server that it follows.

use std::io::IsTerminal as _;
use std::time::Duration;

use indicatif::ProgressBar;
use tokio::time::{Instant, sleep};
use trine_api::{NodeRole, Request, Status, VerificationStatus};
use trine_protocol::SourceComparison;

use crate::args::VerifyArgs;
use crate::connect;
use crate::failure::{CliResult, Failure};
use crate::follow::{compared, comparison_lines};
use crate::print;
use crate::progress::bytes_bar;

const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// How long the requested comparison may take to appear in the status.
const START_TIMEOUT: Duration = Duration::from_secs(10);

/// `trine verify`.
pub(crate) async fn verify(args: &VerifyArgs) -> CliResult {
    let client = connect::to_cluster(&args.target)?.client;
    let source = compared(&client, true, args.timeout).await?;
    if let Some(found) = source.as_ref().filter(|_| !args.target.json) {
        comparison_lines(found)
            .into_iter()
            .chain(found.allows(None).then(|| found.text()))
            .for_each(print::line);
    }
    let before = client.status().await?;
    let accepted = client.request(&Request::Verify).await?;
    let old = latest(&before).map_or(0, |v| if v.running && !v.paced { v.number - 1 } else { v.number });
    let asked = Instant::now();
    let deadline = asked + Duration::from_secs(args.timeout);
    let (bar, mut found) = (bar(&accepted.message), Vec::new());
    loop {
        let status = client.status().await;
        let now = status.as_ref().ok().filter(|s| s.epoch == before.epoch).and_then(latest);
        match now {
            Some(v) if v.number > old && !v.paced => {
                found.clone_from(&v.differences);
                show(bar.as_ref(), v);
                if !v.running {
                    if let Some(bar) = &bar {
                        bar.finish_and_clear();
                    }
                    return print_result(args, v, source.as_ref());
                }
            }
            _ if status.as_ref().is_ok_and(|s| s.epoch != before.epoch) => {
                found.iter().for_each(|difference| print::note(print::inline(difference)));
                return Err(Failure::failed(
                    "another node leads now: the comparison has outvoted the primary, or was interrupted",
                )
                .hint("see `trine events`, then run `trine verify` again"));
            }
            _ if asked.elapsed() > START_TIMEOUT => {
                return Err(
                    Failure::failed("the primary did not begin").hint("see its agent's log, then retry")
                );
            }
            _ => {}
        }
        if Instant::now() >= deadline {
            return Err(Failure::failed(format!("not done within {} s", args.timeout))
                .hint("the comparison continues: run `trine verify` again; --timeout waits longer"));
        }
        sleep(POLL_INTERVAL).await;
    }
}

fn latest(status: &Status) -> Option<&VerificationStatus> {
    status.nodes.iter().filter(|n| n.role == NodeRole::Primary).find_map(|n| n.verification.as_ref())
}

fn bar(message: &str) -> Option<ProgressBar> {
    if !std::io::stderr().is_terminal() {
        print::note(format!("  {message}"));
        return None;
    }
    Some(bytes_bar(message, Some(0)))
}

fn show(bar: Option<&ProgressBar>, now: &VerificationStatus) {
    if let Some(bar) = bar {
        bar.set_length(now.total_bytes.max(now.done_bytes));
        bar.set_position(now.done_bytes);
    }
}

fn print_result(args: &VerifyArgs, v: &VerificationStatus, source: Option<&SourceComparison>) -> CliResult {
    if args.target.json {
        #[derive(serde::Serialize)]
        struct Both<'a> {
            #[serde(flatten)]
            copies: &'a VerificationStatus,
            #[serde(skip_serializing_if = "Option::is_none")]
            source: Option<&'a SourceComparison>,
        }
        print::json(&Both { copies: v, source });
    } else {
        for line in v.differences.iter().chain(&v.left_out) {
            print::line(print::inline(line));
        }
    }
    if source.is_some_and(|found| !found.allows(None)) {
        return Err(Failure::failed("the cluster differs from the source").hint(
            "fix this with `trine sql` or `trine follow --copy-again`, or promote with --accept-differences",
        ));
    }
    if let Some(problem) = &v.problem {
        return Err(Failure::failed(format!("the comparison is not complete: {problem}")));
    }
    if v.unrepaired > 0 {
        let hint = if v.problems.is_empty() {
            "`trine events` and `trine status` show what happens to them"
        } else {
            "`trine doctor` says what to do"
        };
        return Err(Failure::failed(format!("{} differences are not repaired", v.unrepaired)).hint(hint));
    }
    if !args.target.json {
        let bytes = print::bytes(v.total_bytes);
        let how = if v.differences.is_empty() { "equal" } else { "equal again" };
        match v.copies {
            0 | 1 if v.total_bytes == 0 => print::line("there is no other copy to compare with"),
            0 | 1 => print::line(format!("{bytes} are readable; there was no other copy to compare with")),
            copies => print::line(format!("{copies} copies of {bytes} are {how}")),
        }
    }
    Ok(())
}
