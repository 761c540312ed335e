//! `trine logs`: shows, searches and follows the logs of any node.

use std::time::Duration;

use trine_api::{LogKind, LogQuery};

use crate::args::LogsArgs;
use crate::failure::{CliResult, Failure, error_chain};
use crate::{connect, print};

const POLL_INTERVAL: Duration = Duration::from_millis(500);

pub(crate) async fn logs(args: &LogsArgs) -> CliResult {
    let client = connect::to_cluster(&args.target)?.client;
    let status = client.status().await?;
    let node = args.node.clone().or(status.primary);
    let node = node.ok_or_else(|| Failure::wrong_use("there is no primary").hint("name a node"))?;
    let log = if args.agent { LogKind::Agent } else { LogKind::Database };
    let contains = args.grep.clone().unwrap_or_default();
    let mut query = LogQuery { node, log, lines: Some(args.lines), after: None, contains };
    let mut is_away = false;
    loop {
        let mut is_idle = true;
        match client.logs(&query).await {
            Ok(read) => {
                if !args.target.json {
                    read.lines.iter().for_each(|line| print::line(print::inline(line)));
                } else if query.after.is_none() || !read.lines.is_empty() {
                    print::json(&read);
                }
                (is_idle, is_away) = (read.lines.len() < LogQuery::MAX_LINES, false);
                (query.lines, query.after) = (Some(LogQuery::MAX_LINES), Some(read.cursor));
            }
            Err(error) if query.after.is_none() => return Err(error.into()),
            // People follow a log to see a node restart.
            Err(error) if !std::mem::replace(&mut is_away, true) => print::note(error_chain(&error)),
            Err(_) => {}
        }
        if !args.follow {
            return Ok(());
        }
        if is_idle {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}
