//! `trine top` shows what the databases of all nodes do, and ends a session.

use trine_api::{Activity, EndSessionRequest, NodeActivity};
use trine_protocol::{DatabaseSession, StatementCost};

use crate::args::TopArgs;
use crate::failure::{CliResult, Failure};
use crate::{connect, print};

/// How many statements are shown, and how many characters of each. The JSON has more.
const MAX_STATEMENTS: usize = 10;
const MAX_CHARACTERS: usize = 120;

pub(crate) async fn top(args: &TopArgs) -> CliResult {
    let client = connect::to_cluster(&args.target)?.client;
    if let Some(named) = args.cancel.as_ref().or(args.end.as_ref()) {
        let parsed = named.split_once('/').and_then(|(node, id)| node.parse().ok().zip(id.parse().ok()));
        let hint = || format!("{named:?} is not a session: write it as `trine top` does, such as n1/4711");
        let (node, id) = parsed.ok_or_else(|| Failure::wrong_use(hint()))?;
        let request = EndSessionRequest::new(node, id, args.cancel.is_some());
        client.end_session(&request).await?;
        if args.target.json {
            print::json(&request)
        } else {
            print::line(request)
        }
        return Ok(());
    }
    let activity = client.activity().await?;
    if args.target.json {
        print::json(&activity)
    } else {
        print::line(lines(&activity, args.all).join("\n"))
    }
    Ok(())
}

fn lines(activity: &Activity, shows_idle: bool) -> Vec<String> {
    let (mut lines, mut sessions, mut costs, mut notes) = (Vec::new(), Vec::new(), Vec::new(), Vec::new());
    for NodeActivity { node, is_primary, problem, activity, .. } in &activity.nodes {
        let count = |state: &str| activity.sessions.iter().filter(|session| session.state == state).count();
        let counts =
            ["active", "idle in transaction", "idle"].map(|state| format!("{} {state}", count(state)));
        let role = if *is_primary { "primary" } else { "standby" };
        lines.push(print::inline(&format!(
            "{node} ({role}): {}",
            problem.clone().unwrap_or(counts.join(", "))
        )));
        let shown =
            activity.sessions.iter().filter(|s| shows_idle || s.state != "idle" || activity.blocks(s));
        sessions.extend(shown.map(|session| session_row(node.as_str(), session)));
        costs.extend(activity.statements.iter().map(|cost| (node, cost)));
        notes.extend(activity.note.iter().filter(|note| !notes.contains(note)).collect::<Vec<_>>());
    }
    let head = ["SESSION", "CLIENT", "USER", "DATABASE", "PROGRAM", "STATE", "FOR", "WAITS FOR", "STATEMENT"];
    lines.extend(table(head, sessions));
    costs.sort_by(|(_, a), (_, b)| b.seconds.total_cmp(&a.seconds));
    let costs = costs.into_iter().take(MAX_STATEMENTS).map(|(node, cost)| {
        let StatementCost { database, statement, calls, seconds, rows, .. } = cost;
        let each = format!("{:.1} ms", seconds * 1000.0 / (*calls).max(1) as f64);
        let (all, calls, rows) = (format!("{seconds:.1} s"), calls.to_string(), rows.to_string());
        [node.to_string(), database.clone(), all, calls, each, rows, statement.clone()]
    });
    lines.extend(table(["NODE", "DATABASE", "TIME", "CALLS", "EACH", "ROWS", "STATEMENT"], costs.collect()));
    lines.extend(notes.into_iter().flat_map(|note| [String::new(), print::inline(note)]));
    lines
}

fn session_row(node: &str, session: &DatabaseSession) -> [String; 9] {
    let blocker = |id: &u64| match *id {
        trine_protocol::DatabaseSession::PREPARED => "a prepared transaction".to_owned(),
        id => format!("{node}/{id}"),
    };
    let blockers: Vec<String> = session.blocked_by.iter().map(blocker).collect();
    [
        format!("{node}/{}", session.id),
        session.client.clone().unwrap_or_default(),
        session.user.clone(),
        session.database.clone(),
        session.application.clone(),
        session.state.clone(),
        format!("{:.0} s", session.seconds),
        if blockers.is_empty() { session.wait.clone().unwrap_or_default() } else { blockers.join(",") },
        session.statement.clone().unwrap_or_default(),
    ]
}

/// A table after an empty line, or nothing. Clients have chosen the texts, so none can steer a terminal.
fn table<const N: usize>(head: [&str; N], rows: Vec<[String; N]>) -> Vec<String> {
    if rows.is_empty() {
        return Vec::new();
    }
    let cell = |text: String| {
        let words = text.split_whitespace().collect::<Vec<_>>().join(" ");
        let mut shown = print::inline(&words.chars().take(MAX_CHARACTERS).collect::<String>());
        shown.extend(words.chars().nth(MAX_CHARACTERS).map(|_| '…').or(words.is_empty().then_some('-')));
        shown
    };
    let rows: Vec<_> = [head.map(str::to_owned)].into_iter().chain(rows).map(|row| row.map(cell)).collect();
    let width = |at: usize| rows.iter().filter_map(|row| row.get(at)).map(|text| text.chars().count()).max();
    let widths: Vec<usize> = (0..N).filter_map(width).collect();
    let line = |row: &[String; N]| {
        let cells: String = row.iter().zip(&widths).map(|(text, width)| format!("{text:width$}  ")).collect();
        cells.trim_end().to_owned()
    };
    [String::new()].into_iter().chain(rows.iter().map(line)).collect()
}
