//! `trine alarms`: shows what is wrong with the cluster and what is known about it, and acknowledges alarms.

use trine_api::{ClusterVerdict, Request, Status, Tone, TroubleView};
use trine_protocol::{AlarmKind, TroubleSeverity};

use crate::args;
use crate::connect;
use crate::failure::CliResult;
use crate::local_time;
use crate::print::{self, Colors};

const WIDTH: usize = 80;

/// The maximum number of troubles in `trine status`.
const MAX_IN_SUMMARY: usize = 4;

/// `trine alarms`.
pub(crate) async fn alarms(args: &args::AlarmsArgs) -> CliResult {
    if let Some(args::AlarmsCommand::Acknowledge(args)) = &args.command {
        return acknowledge(args).await;
    }
    let status = connect::to_cluster(&args.target)?.client.status().await?;
    if args.target.json {
        print::json(&serde_json::json!({ "troubles": status.troubles }));
    } else {
        print::line(lines(&status, Colors::stdout()).join("\n"));
    }
    Ok(())
}

async fn acknowledge(args: &args::AcknowledgeArgs) -> CliResult {
    let client = connect::to_cluster(&args.target)?.client;
    let known = client.status().await?.troubles.into_iter().map(|trouble| trouble.id);
    let meant = known.filter(|id| id.eq_ignore_ascii_case(&args.id)).max_by_key(|id| *id == args.id);
    client.request(&Request::Acknowledge { trouble: meant.unwrap_or_else(|| args.id.clone()) }).await?;
    let text = format!("{} is acknowledged", args.id);
    if args.target.json {
        print::json(&serde_json::json!({ "done": true, "message": text }));
    } else {
        print::line(print::inline(&text));
    }
    Ok(())
}

/// Formats the agent's verdict. It says what to do only if a person is needed.
pub(crate) fn verdict(verdict: Option<&ClusterVerdict>, colors: Colors, width: usize) -> Vec<String> {
    let Some(ClusterVerdict { tone, headline, todo, since_ms }) = verdict else { return Vec::new() };
    let since =
        since_ms.map(|ms| format!(" Writes stopped at {}.", local_time::from_ms(ms))).unwrap_or_default();
    let paint = match tone {
        Tone::Good => Colors::good,
        Tone::Bad => Colors::bad,
        Tone::Warn => Colors::warning,
        Tone::Busy | Tone::Unknown => Colors::bold,
    };
    let headline =
        print::wrap(&format!("{headline}{since}"), width, 2).into_iter().map(|line| paint(colors, &line));
    let todo = matches!(tone, Tone::Warn | Tone::Bad).then(|| print::wrap(&format!("→ {todo}"), width, 2));
    headline.chain(todo.into_iter().flatten()).collect()
}

/// Formats the troubles for `trine status`: one short paragraph for each. Those that need a person most come
/// first, and those whose cause is gone are left out, unless they still count for the health.
pub(crate) fn summary(status: &Status, colors: Colors, width: usize) -> Vec<String> {
    let is_critical = |t: &TroubleView| t.severity == TroubleSeverity::Critical && t.alarm_since_ms.is_some();
    let mut troubles: Vec<_> = status.troubles.iter().filter(|t| !t.ending || is_critical(t)).collect();
    troubles.sort_by_key(|t| (t.alarm_since_ms.is_none(), t.acknowledged_by.is_some()));
    let describe = |t: &TroubleView| paragraph(t, &format!("{} ({})", t.text, state_of(t)), colors, width);
    let mut lines: Vec<String> = troubles.iter().copied().take(MAX_IN_SUMMARY).flat_map(describe).collect();
    if troubles.len() > MAX_IN_SUMMARY {
        let text = format!("and {} more: see `trine alarms`", troubles.len() - MAX_IN_SUMMARY);
        lines.push(colors.dim(&text));
    }
    lines
}

/// Without a majority, no alarm can be raised or ended.
pub(crate) fn lost_majority(s: &Status, colors: Colors, width: usize) -> Vec<String> {
    let by = s.answered_by.as_ref().map_or_else(|| "the answering node".to_owned(), ToString::to_string);
    let text = format!("{by} can't reach a majority of the voters: this status may be old");
    print::wrap(&text, width, 2).iter().filter(|_| s.leader.is_none()).map(|l| colors.warning(l)).collect()
}

/// Formats everything that is known about the troubles, in lines of at most [`WIDTH`] characters.
fn lines(status: &Status, colors: Colors) -> Vec<String> {
    let mut all = vec![lost_majority(status, colors, WIDTH)];
    all.extend(status.troubles.is_empty().then(|| summary(status, colors, WIDTH)));
    all.extend(status.troubles.iter().map(|trouble| details(trouble, colors)));
    all.retain(|paragraph| !paragraph.is_empty());
    if all.is_empty() {
        return vec!["no alarms, and nothing is being investigated".to_owned()];
    }
    all.join(&String::new())
}

fn details(t: &TroubleView, colors: Colors) -> Vec<String> {
    let mut lines = paragraph(t, &t.text, colors, WIDTH);
    let mut below = |text: &str| {
        let wrapped = print::wrap(text, WIDTH - 2, 2);
        lines.extend(wrapped.iter().map(|line| format!("  {}", colors.dim(line))));
    };
    below(AlarmKind::of(&t.id).facts().title);
    below(&format!("{}, {}, {}", t.id, t.severity, state_of(t)));
    for (name, value) in &t.evidence {
        below(&format!("{name}: {value}"));
    }
    for check in t.checks.iter().filter(|check| !check.ok) {
        below(&format!("{}, seen from {}: {}", check.check, check.node, check.text));
    }
    below(&AlarmKind::of(&t.id).remedy(t.about.as_ref()));
    below(&format!("what to do: {}", trine_notify::runbook(&t.id)));
    lines
}

/// Marks an alarm with `!`, and a trouble that is not an alarm yet with `?`. Only an alarm that nobody takes
/// care of is red.
fn paragraph(t: &TroubleView, text: &str, colors: Colors, width: usize) -> Vec<String> {
    let is_alarm = t.alarm_since_ms.is_some();
    let lines = print::wrap(&format!("{} {text}", if is_alarm { "!" } else { "?" }), width, 2);
    let is_urgent = is_alarm && !t.ending && t.acknowledged_by.is_none();
    lines.iter().map(|line| if is_urgent { colors.bad(line) } else { colors.warning(line) }).collect()
}

fn state_of(t: &TroubleView) -> String {
    let since = local_time::from_ms(t.since_ms);
    match (&t.acknowledged_by, t.alarm_since_ms) {
        _ if t.ending => format!("since {since}, over unless it comes back"),
        (Some(by), _) => format!("since {since}, acknowledged by {by}"),
        (None, Some(_)) => format!("since {since}"),
        (None, None) => format!("under investigation since {since}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn trouble(id: &str, alarm_since_ms: Option<u64>) -> TroubleView {
        serde_json::from_value(serde_json::json!({
            "id": id, "severity": "warning", "about": "n2", "since_ms": 1_798_000_000_000_u64,
            "alarm_since_ms": alarm_since_ms,
            "text": "n2: its database does not receive the primary's log, and nobody knows why",
            "evidence": {"report of n2": "follows epoch 4, not connected"},
            "checks": [
                {"node": "n1", "check": "database n2", "ok": false, "text": "connection refused ".repeat(9)},
                {"node": "n3", "check": "agent n2", "ok": true, "text": "answers within 3 ms"},
            ],
        }))
        .unwrap()
    }

    #[test]
    fn the_summary_begins_with_what_needs_a_person() {
        let mut known = trouble("disk-space/n3", Some(1_798_000_060_000));
        (known.text, known.acknowledged_by) = ("n3 is full".to_owned(), Some("alice".to_owned()));
        let mut alarm = trouble("standby-lost/n2", Some(1_798_000_060_000));
        alarm.text = "n2 is lost".to_owned();
        let mut status: Status = serde_json::from_value(serde_json::json!({
            "cluster": "demo", "engine": "postgres", "epoch": 4, "primary": "n1", "health": "degraded",
            "paused": null, "sync": {"standbys": [], "acks": 1},
            "endpoints": {"writer": [], "reader": [], "api": []}, "nodes": [],
        }))
        .unwrap();
        assert!(lines(&status, Colors::none())[0].contains("can't reach a majority"), "an all-clear");
        status.troubles = vec![trouble("lag/n2", None), known, alarm];
        let shown = summary(&status, Colors::none(), WIDTH);
        assert!(shown[0].starts_with("! n2 is lost (since "), "{shown:?}");
        assert!(shown[1].starts_with("! n3") && shown[1].ends_with("by alice)"), "{shown:?}");
        assert!(shown[2].starts_with("? n2") && !shown.last().unwrap().contains("more"), "{shown:?}");
        status.troubles = (0..9).map(|n| trouble(&format!("lag/n{n}"), None)).collect();
        let shown = summary(&status, Colors::none(), WIDTH);
        assert_eq!(shown.last().unwrap(), "and 5 more: see `trine alarms`");
        status.troubles = vec![TroubleView { ending: true, ..trouble("lag/n2", Some(1)) }];
        assert!(summary(&status, Colors::none(), WIDTH).is_empty());
        assert!(lines(&status, Colors::none()).concat().contains("over unless"));
    }

    #[test]
    fn what_is_known_fits_80_columns() {
        let mut acknowledged = trouble("standby-lost/n2", Some(1_798_000_060_000));
        acknowledged.acknowledged_by = Some("alice".to_owned());
        let lines: Vec<String> = [acknowledged, trouble("lag/n2", None)]
            .iter()
            .flat_map(|trouble| details(trouble, Colors::none()))
            .collect();
        for line in &lines {
            assert!(line.chars().count() <= WIDTH, "{line}");
        }
        let text = lines.join("\n");
        for part in [
            "! n2: its database",
            "? n2: its database",
            "standby-lost/n2, warning, since 20",
            "acknowledged by alice",
            "under investigation since",
            "report of n2: follows epoch 4",
            "database n2, seen from n1: connection refused",
            "A standby is lost",
            "If a rebuild is in progress, wait.",
            "what to do: /usr/share/doc/trine/docs/alarms.md#standby-lost\n",
        ] {
            assert!(text.contains(part), "{part} is missing in\n{text}");
        }
    }
}
