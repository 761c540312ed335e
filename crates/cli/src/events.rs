//! `trine events` shows what the cluster has decided and why.

use std::time::Duration;

use serde_json::Value;
use tokio::time::sleep;
use trine_api::{Client, EventView};

use crate::args;
use crate::connect;
use crate::failure::CliResult;
use crate::local_time;
use crate::print::{self, Colors};

/// How many events are shown if the arguments say neither a number nor a time.
const DEFAULT_COUNT: u64 = 100;

/// The pause before another node is asked after an error.
const RETRY_DELAY: Duration = Duration::from_millis(500);

/// `trine events`.
pub(crate) async fn events(args: &args::EventsArgs) -> CliResult {
    let client = connect::to_cluster(&args.target)?.client;
    let mut after = match (args.after, args.since) {
        (Some(after), _) => after,
        (None, Some(since)) => {
            let since = u64::try_from(since.as_millisecond()).unwrap_or(0);
            match client.events_since(0, since).await?.first() {
                Some(first) => first.number.saturating_sub(1),
                None => client.status().await?.last_event,
            }
        }
        (None, None) => client.status().await?.last_event.saturating_sub(DEFAULT_COUNT),
    };
    if args.follow {
        return tokio::select! {
            done = follow(&client, args, after) => done,
            _ = tokio::signal::ctrl_c() => Ok(()),
        };
    }
    let mut all = Vec::new();
    loop {
        let page = client.events(after, false).await?;
        let Some(last) = page.last() else { break };
        after = last.number;
        all.extend(page);
    }
    if args.target.json {
        print::json(&serde_json::json!({ "events": all }));
    } else {
        let text: String = all.iter().map(|e| describe(e, Colors::stdout())).collect();
        print::out(&text);
    }
    Ok(())
}

/// Shows new events without end. If a node does not answer, another node is asked.
async fn follow(client: &Client, args: &args::EventsArgs, mut after: u64) -> CliResult {
    // The first request must succeed. Otherwise the command would wait without end after a wrong address or
    // token.
    let mut page = client.events(after, false).await?;
    loop {
        for e in &page {
            after = after.max(e.number);
            if args.target.json {
                print::json(e);
            } else {
                print::out(&describe(e, Colors::stdout()));
            }
        }
        page = match client.events(after, true).await {
            Ok(page) => page,
            Err(_) => {
                sleep(RETRY_DELAY).await;
                Vec::new()
            }
        };
    }
}

fn describe(e: &EventView, colors: Colors) -> String {
    let node = e.node.as_ref().map_or("cluster", |n| n.as_str());
    let head = format!("{:>4}  {}  epoch {}  {node}", e.number, local_time::from_rfc3339(&e.time), e.epoch);
    let mut text = format!("{}  {}\n", colors.dim(&head), colors.bold(&e.kind));
    for line in print::wrap(&e.text, 74, 0) {
        text.push_str(&format!("      {line}\n"));
    }
    if let Some(actor) = &e.actor {
        text.push_str(&format!(
            "        {}\n",
            colors.dim(&format!("asked by {} from {}", actor.name, actor.from))
        ));
    }
    match &e.evidence {
        Value::Object(fields) => {
            for (key, value) in fields {
                for line in print::wrap(&format!("{key}: {}", value_text(value)), 72, 4) {
                    text.push_str(&format!("        {}\n", colors.dim(&line)));
                }
            }
        }
        Value::Null => {}
        other => text.push_str(&format!("        {}\n", colors.dim(&value_text(other)))),
    }
    text
}

fn value_text(value: &Value) -> String {
    match value {
        Value::String(s) => s.clone(),
        other => other.to_string(),
    }
}
