//! `trine status`: shows a table that fits into 80 columns, once or continuously.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::io::{self, IsTerminal, Write};
use std::net::IpAddr;
use std::time::Duration;

use comfy_table::{ContentArrangement, Table};
use tokio::time::sleep;
use trine_api::{Client, Health, NodeResources, NodeRole, NodeState, NodeStatus, Status, StoreStatus, Usage};

use crate::alarms;
use crate::args;
use crate::availability;
use crate::connect;
use crate::failure::{CliResult, Failure, error_chain};
use crate::local_time;
use crate::print::{self, Colors};
use crate::progress;
use crate::replica_status;

const WIDTH: usize = 80;
/// The maximum number of client addresses in the output. `--json` shows more.
const MAX_ADDRESSES: usize = 4;
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// `trine status`.
pub(crate) async fn status(args: &args::StatusArgs) -> CliResult {
    let is_own = !args.target.names_files() && args.target.addresses().is_empty();
    let dir = args.target.dir.as_deref().or(is_own.then_some(crate::args::OWN_DIR.as_ref()));
    if let Some(dir) = dir.filter(|dir| crate::replica::is_alone_in(dir)) {
        if args.watch {
            return Err(Failure::wrong_use("--watch is for a cluster, not for the directory of a replica"));
        }
        return crate::replica::status(dir, args.target.json);
    }
    let client = connect::to_cluster(&args.target)?.client;
    if args.watch {
        return tokio::select! {
            done = watch(&client, args.target.json) => done,
            _ = tokio::signal::ctrl_c() => Ok(()),
        };
    }
    let status = client.status().await?;
    if args.target.json {
        print::json(&status);
    } else {
        print::line(shown(&status));
    }
    Ok(())
}

/// Shows the status continuously. On a terminal, it is updated in place; otherwise, each change is printed.
async fn watch(client: &Client, json: bool) -> CliResult {
    let in_place = io::stdout().is_terminal() && !json;
    let screen = in_place.then(Screen::new);
    let mut last = String::new();
    loop {
        let now = client.status().await;
        let text = match &now {
            Ok(status) if json => serde_json::to_string(status).unwrap_or_default(),
            Ok(status) => shown(status),
            Err(e) => {
                let text = error_text(e);
                if json { serde_json::json!({ "error": text }).to_string() } else { text }
            }
        };
        match &screen {
            Some(screen) => {
                let clock = jiff::ZonedDateTime::now().strftime("%H:%M:%S").to_string();
                let hint = Colors::stdout().dim(&format!("{clock}   Ctrl-C to leave"));
                screen.draw(&format!("{text}\n\n{hint}"));
            }
            None if text != last => {
                if !last.is_empty() && !json {
                    print::line("");
                }
                print::line(&text);
            }
            None => {}
        }
        last = text;
        sleep(POLL_INTERVAL).await;
    }
}

fn error_text(e: &trine_api::ClientError) -> String {
    print::wrap(&error_chain(e), WIDTH, 2).join("\n")
}

/// A part of the terminal that is redrawn. The cursor is hidden until this value is dropped.
struct Screen {
    height: std::cell::Cell<usize>,
}

impl Screen {
    fn new() -> Self {
        print::raw("\x1b[?25l");
        Self { height: std::cell::Cell::new(0) }
    }

    /// Redraws the text in one write, as a synchronized update for terminals that support it, so that nothing
    /// flickers.
    fn draw(&self, text: &str) {
        let mut output = "\x1b[?2026h\r".to_owned();
        if self.height.get() > 1 {
            let _ = write!(output, "\x1b[{}A", self.height.get() - 1);
        }
        let text = print::rendered(text);
        let rows: Vec<&str> = text.lines().collect();
        output.push_str(&rows.join("\x1b[K\n"));
        // Erase what is left of a longer text.
        output.push_str("\x1b[K\x1b[J\x1b[?2026l");
        self.height.set(rows.len());
        print::raw(&output);
    }
}

impl Drop for Screen {
    fn drop(&mut self) {
        let mut stdout = io::stdout();
        let _ = stdout.write_all(b"\x1b[?25h\n").and_then(|()| stdout.flush());
    }
}

/// The width for the table: that of the terminal, but at most 120 columns. [`WIDTH`] if the terminal's width
/// is unknown or less than 40 columns.
fn width() -> usize {
    Table::new().width().map(usize::from).filter(|w| *w >= 40).map_or(WIDTH, |w| w.min(120))
}

/// The status with the operations that it has no other line for.
fn shown(status: &Status) -> String {
    use trine_protocol::OperationKind::{MajorUpgrade, Rebuild, Rotation, Upgrade};
    let mut all = lines(status, Colors::stdout(), width());
    if let Some(site) = &status.site {
        crate::follow::add_to_status(&mut all, status, site, width());
    }
    let others = status
        .operations
        .iter()
        .filter(|o| matches!((o.kind, &o.node), (Upgrade | MajorUpgrade | Rotation, None) | (Rebuild, _)));
    all.splice(1..1, others.flat_map(|operation| print::wrap(&operation.text, width(), 2)));
    all.splice(1..1, alarms::verdict(status.verdict.as_ref(), Colors::stdout(), width()));
    all.join("\n")
}

/// Names the copies that wait for a comparison. A site that only follows compares nothing.
fn unproved(s: &Status) -> Option<String> {
    let waiting = s.nodes.iter().filter(|n| n.proof == Some(trine_protocol::Proof::Unproved));
    let names: Vec<&str> = waiting.map(|n| n.name.as_str()).collect();
    let running = s.nodes.iter().find_map(|n| n.verification.as_ref()).filter(|v| v.running);
    let progress = running.map_or_else(String::new, |v| {
        format!(" ({} of {} done)", print::bytes(v.done_bytes), print::bytes(v.total_bytes))
    });
    (!names.is_empty() && s.primary.is_some())
        .then(|| format!("unproved until compared with the other copies: {}{progress}", names.join(", ")))
}

/// Formats the status as lines of at most `width` characters.
pub(crate) fn lines(s: &Status, colors: Colors, width: usize) -> Vec<String> {
    let health = match s.health {
        Health::Healthy => colors.good("healthy"),
        Health::Degraded => colors.warning("degraded"),
        Health::Unavailable => colors.bad("unavailable"),
    };
    let primary = s.primary.as_ref().map_or_else(|| "no primary".to_owned(), |p| format!("primary {p}"));
    let mut lines =
        vec![format!("{}  {}  {health}  epoch {}  {primary}", colors.bold(&s.cluster), s.engine, s.epoch)];
    lines.push(sync(s));
    if let Some(ms) = s.nodes.iter().find_map(|n| n.flow_delay_ms) {
        let text =
            format!("flow control delays each commit by {ms} ms, because no standby replays fast enough");
        lines.extend(print::wrap(&text, width, 2));
    }
    lines.extend(unproved(s).iter().flat_map(|text| print::wrap(text, width, 2)));
    lines.extend(s.availability.as_ref().and_then(availability::headline));
    lines.extend(s.store.iter().flat_map(|store| print::wrap(&backups(store), width, 2)));
    let replacement = s.replacement.iter().filter(|text| !s.alarms.contains(text));
    lines.extend(replacement.flat_map(|text| print::wrap(text, width, 2)));
    if let Some(trine_api::RolloutStatus { revision, step: Some(step), .. }) = &s.rollout {
        lines.extend(print::wrap(&format!("revision {revision} is under way: {step}"), width, 2));
    }
    lines.extend(
        restraints(s).iter().flat_map(|text| print::wrap(text, width, 2)).map(|l| colors.warning(&l)),
    );
    lines.push(String::new());
    lines.extend(table(s, colors, width));
    for n in &s.nodes {
        if let Some(p) = n.progress.as_ref().filter(|p| !p.what.is_empty()) {
            lines.extend(print::wrap(&format!("{}: {}", n.name, progress::describe_copy(p)), width, 4));
        }
        // A problem that is a trouble, too, is shown only once, below.
        let problem = n.problem.as_ref().map(|problem| format!("{}: {problem}", n.name));
        if let Some(problem) = problem.filter(|text| !s.troubles.iter().any(|t| t.text == *text)) {
            lines.extend(print::wrap(&problem, width, 4).iter().map(|l| colors.warning(l)));
        }
    }
    lines.extend(resources(s).iter().flat_map(|text| print::wrap(text, width, 4)));
    lines.extend(replica_status::lines(s, colors, width));
    if let Some(sessions) = sessions(s) {
        lines.extend(print::wrap(&sessions, width, 4));
    }
    lines.extend(alarms::summary(s, colors, width));
    lines.extend(alarms::lost_majority(s, colors, width));
    lines
}

/// What the databases and their machines use: one line for each figure that some node knows.
fn resources(s: &Status) -> Vec<String> {
    let line = |label: &str, figure: &dyn Fn(&NodeResources) -> Option<String>| {
        let of_nodes: Vec<_> =
            s.nodes.iter().map(|n| (&n.name, n.resources.as_ref().and_then(figure))).collect();
        let first = of_nodes.iter().find_map(|(_, figure)| figure.as_ref())?;
        if of_nodes.iter().all(|(_, figure)| figure.as_ref() == Some(first)) {
            return Some(format!("{label}: {first}"));
        }
        let each = of_nodes
            .iter()
            .map(|(name, figure)| format!("{name} {}", figure.as_deref().unwrap_or("unknown")));
        Some(format!("{label}: {}", each.collect::<Vec<_>>().join(", ")))
    };
    let share = |Usage { used, limit }| {
        format!("{} % of {}", used.saturating_mul(100) / limit.max(1), print::bytes(limit))
    };
    let version = |r: &NodeResources| {
        let pending = r.installed_version.as_ref().map(|new| format!(" ({new} waits for `trine upgrade`)"));
        Some(r.database_version.clone()? + &pending.unwrap_or_default())
    };
    let all = [
        line("version", &version),
        line("size", &|r| r.database_bytes.map(print::bytes)),
        line("disk", &|r| r.disk.map(share)),
        line("memory", &|r| r.memory.map(share)),
        line("connections", &|r| r.connections.map(|Usage { used, limit }| format!("{used} of {limit}"))),
    ];
    all.into_iter().flatten().collect()
}

/// What the cluster refrains from.
fn restraints(s: &Status) -> Vec<String> {
    let until = s.paused_until_ms.map(|ms| format!(" until {}", local_time::from_ms(ms))).unwrap_or_default();
    let pause = s.paused.iter().map(|reason| format!("paused{until}: {reason}"));
    let caution = s.caution.iter().map(|why| {
        format!(
            "caution: {why}. Replacements, rollouts and switchovers from a slow primary wait until the \
             cluster has been well for caution.end_after_s, or until `trine resume`"
        )
    });
    let zones = s.avoided_zones.keys().map(|zone| crate::zone::describe(s, zone));
    pause.chain(caution).chain(zones).chain(s.held_repairs.iter().cloned()).collect()
}

fn backups(store: &StoreStatus) -> String {
    let behind = format!("the store is {:.1} s behind", store.behind_seconds);
    match (store.restorable_to_ms, &store.backup_on) {
        (Some(time_ms), _) => {
            let verified = store.last_verified_ms.map_or_else(
                || "not verified yet".to_owned(),
                |time_ms| format!("last verified {}", local_time::from_ms(time_ms)),
            );
            format!("backups: restorable to {}, {behind}, {verified}", local_time::from_ms(time_ms))
        }
        (None, Some(node)) => format!("backups: {node} makes a base backup, {behind}"),
        (None, None) => format!("backups: not known to be restorable, {behind}"),
    }
}

fn sync(s: &Status) -> String {
    let names: Vec<&str> = s.sync.standbys.iter().map(|n| n.as_str()).collect();
    let rule = match (names.len(), s.sync.acks) {
        (_, 0) if s.has_open_primary() => "commits wait for no standby".to_owned(),
        (_, 0) => "no standby can acknowledge commits".to_owned(),
        (n, acks) if n == acks => format!("commits wait for {}", names.join(" and ")),
        (_, acks) => format!("commits wait for {acks} of {}", names.join(", ")),
    };
    let others: Vec<&str> = s.nodes.iter().filter(|n| !n.voter).map(|n| n.name.as_str()).collect();
    if others.is_empty() { rule } else { format!("{rule}; without a vote: {}", others.join(", ")) }
}

/// Lists the addresses of the clients at all endpoints.
fn sessions(s: &Status) -> Option<String> {
    let mut from: BTreeMap<IpAddr, usize> = BTreeMap::new();
    let counts = s.nodes.iter().map(|n| &n.sessions).map(|at| at.writer + at.reader + at.instance);
    let mut others: usize = counts.sum();
    for client in s.nodes.iter().flat_map(|n| &n.sessions.from) {
        *from.entry(client.address).or_default() += client.sessions;
        others = others.saturating_sub(client.sessions);
    }
    let mut from: Vec<(IpAddr, usize)> = from.into_iter().collect();
    from.sort_by_key(|(_, sessions)| Reverse(*sessions));
    others += from.iter().skip(MAX_ADDRESSES).map(|(_, sessions)| sessions).sum::<usize>();
    let shown = from.iter().take(MAX_ADDRESSES);
    let mut parts: Vec<String> =
        shown.map(|(address, sessions)| format!("{sessions} from {address}")).collect();
    if others > 0 {
        parts.push(format!("{others} from elsewhere"));
    }
    (!parts.is_empty()).then(|| format!("sessions: {}", parts.join(", ")))
}

fn table(s: &Status, colors: Colors, width: usize) -> Vec<String> {
    // Use two spaces between the columns if there is enough room.
    let roomy = plain_table(s, 2, ContentArrangement::Disabled, width);
    let fits = roomy.iter().all(|l| l.chars().count() <= width);
    let mut lines = if fits { roomy } else { plain_table(s, 1, ContentArrangement::Dynamic, width) };
    // Add the colours last, so that they do not count as width.
    if let Some(head) = lines.first_mut() {
        *head = colors.dim(head);
    }
    for line in lines.iter_mut().skip(1) {
        for n in &s.nodes {
            if line.starts_with(&format!("{} ", n.name)) {
                let word = n.state.as_str();
                let colored = match n.state {
                    NodeState::Running => colors.good(word),
                    NodeState::Unreachable | NodeState::Failed => colors.bad(word),
                    _ => colors.warning(word),
                };
                *line = line.replacen(word, &colored, 1);
                break;
            }
        }
    }
    lines
}

fn plain_table(s: &Status, gap: u16, arrangement: ContentArrangement, width: usize) -> Vec<String> {
    let mut table = Table::new();
    table.load_style(comfy_table::presets::NOTHING);
    table.set_content_arrangement(arrangement);
    table.set_width(u16::try_from(width).unwrap_or(u16::MAX));
    table.set_header(["NODE", "ZONE", "ADDRESS", "ROLE", "STATE", "EPOCH", "POSITION", "LAG"]);
    for n in &s.nodes {
        table.add_row([
            n.name.to_string(),
            n.zone.clone(),
            n.address.clone(),
            if n.role == NodeRole::None { "-".to_owned() } else { n.role.to_string() },
            n.state.to_string(),
            n.data_epoch.map_or_else(|| "-".to_owned(), |e| e.to_string()),
            n.position.clone().unwrap_or_else(|| "-".to_owned()),
            lag(n),
        ]);
    }
    let count = table.column_count();
    for (i, column) in table.column_iter_mut().enumerate() {
        column.set_padding((0, if i + 1 < count { gap } else { 0 }));
    }
    table.to_string().lines().map(|l| l.trim_end().to_owned()).collect()
}

fn lag(n: &NodeStatus) -> String {
    if n.role != NodeRole::Standby {
        return "-".to_owned();
    }
    match (n.lag_bytes, n.lag_seconds) {
        (None, None) => "-".to_owned(),
        (Some(0), None | Some(0.0)) => "0".to_owned(),
        (bytes, seconds) => {
            let bytes = bytes.map(print::bytes);
            let seconds = seconds.filter(|s| *s >= 0.05).map(|s| format!("{s:.1} s"));
            let parts: Vec<String> = bytes.into_iter().chain(seconds).collect();
            if parts.is_empty() { "0".to_owned() } else { parts.join(", ") }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn example() -> Status {
        let node = |name: &str, role: &str, state: &str| {
            serde_json::json!({"name": name, "zone": "eu-central-1a", "address": "192.168.100.101",
            "role": role,
                "state": state, "agent_pid": 1, "guard_pid": 2, "database_pid": 3, "database_port": 6500,
                "data_dir": "/d", "data_epoch": 12, "position": "12/3A/C0FFEE00", "lag_bytes": 123_456_789,
                "resources": {"database_version": "18.4", "installed_version": "18.6",
                    "disk": (role != "none").then(|| serde_json::json!({"used": 920, "limit": 1000}))},
                "lag_seconds": 12.5, "sessions": {"writer": 7, "reader": 2, "from": [
                    {"address": "10.0.0.7", "sessions": 5}, {"address": "fd00::7", "sessions": 1}]}})
        };
        serde_json::from_value(serde_json::json!({
            "cluster": "demo", "engine": "postgres", "epoch": 12, "primary": "n1", "health": "degraded",
            "paused": "disks",
            "sync": {"standbys": ["n2", "n3"], "acks": 1}, "endpoints": {"writer": [], "reader": [],
            "api": []},
            "nodes": [node("n1", "primary", "running"), node("n2", "standby", "rejoining"), node("n3",
            "none", "unreachable")],
            "availability": {"month": "2026-12", "up_minutes": 40000, "down_minutes": 1, "unknown_minutes": 7,
                "percent": 99.99750006, "seconds_without_writes": 61, "planned_seconds": 2},
            "replicas": [{"name": "auto-0badcafe", "address": "192.168.100.104:6401", "state": "stale",
                "staleness_seconds": 123.45, "connections": 1000, "cpu_percent": 100, "weight": 0,
                "managed": true, "problem": "its data is too old"}],
            "autoscaling": {"metric": "cpu", "target": 70, "value": 91.2, "min": 0, "max": 15, "desired": 2},
            "alarms": [],
            "troubles": [{"id": "node-down/n3", "severity": "warning", "since_ms": 1, "alarm_since_ms": 2,
                "text": "n3 has not been heard of for 1234 seconds, and the two others hold all of the data"}]
        }))
        .unwrap()
    }

    #[test]
    fn a_problem_that_is_a_trouble_is_shown_once() {
        let mut status = example();
        let text = "n2: its database does not start";
        status.nodes[1].problem = Some("its database does not start".to_owned());
        let trouble = serde_json::json!({"id": "goal-fails/n2", "severity": "warning", "about": "n2",
            "text": text, "since_ms": 1_798_000_000_000_u64});
        for troubles in [vec![], vec![serde_json::from_value(trouble).unwrap()]] {
            status.troubles = troubles;
            let shown = lines(&status, Colors::none(), 80).join("\n");
            assert_eq!(shown.matches(text).count(), 1, "{shown}");
        }
    }

    #[test]
    fn everything_fits_80_columns() {
        let lines = lines(&example(), Colors::none(), 80);
        for line in &lines {
            assert!(line.chars().count() <= 80, "{line}");
        }
        let text = lines.join("\n");
        for part in [
            "demo",
            "degraded",
            "epoch 12",
            "1 of n2, n3",
            "availability in 2026-12: 99.997 %, 61 s without writes",
            "paused: disks",
            "version: 18.4 (18.6 waits for `trine upgrade`)",
            "disk: n1 92 % of 1.0 kB, n2 92 % of 1.0 kB, n3 unknown",
            "unreachable",
            "! n3",
            "may be old",
            "auto-0badcafe  192.168.100.104  stale",
            "read replica auto-0badcafe: its data is too old",
            "autoscaling: cpu 91.2 %, target 70 %; desired replicas 2 (0 to 15)",
            "sessions: 15 from 10.0.0.7, 3 from fd00::7, 9 from elsewhere",
        ] {
            assert!(text.contains(part), "{part} is missing in\n{text}");
        }
    }
}
