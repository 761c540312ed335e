//! The one verdict on the cluster, which `trine status`, `trine doctor` and the console show.

use trine_api::{ClusterVerdict, Health, NodeState, Status, Tone, TroubleView};
use trine_protocol::{AlarmKind, SiteStage, TroubleSeverity};

const WAIT: &str = "If this lasts, it becomes an alarm.";

/// A tone, a headline, and what to do.
type Judgement = (Tone, String, String);

/// Judges a status. `since_ms`: since when the probes can't write.
pub(crate) fn verdict(status: &Status, since_ms: Option<u64>) -> ClusterVerdict {
    let (tone, headline, todo) = judge(status);
    ClusterVerdict { tone, headline, todo, since_ms: since_ms.filter(|_| !status.writable) }
}

fn judge(status: &Status) -> Judgement {
    let said = |tone, headline: &str, todo: &str| (tone, headline.to_owned(), todo.to_owned());
    if status.epoch == 0 && status.site.is_none() && !status.troubles.iter().any(is_alarm_of_node) {
        return said(Tone::Busy, "The cluster is being created.", "Start the agents of all nodes.");
    }
    if status.leader.is_none() {
        let here = status.answered_by.as_ref().map_or("This node", |name| name.as_str());
        return said(
            if status.writable { Tone::Unknown } else { Tone::Bad },
            &format!("{here} can't reach a majority of the nodes, so the cluster's state is unknown."),
            "Ask another node. If none answers, start the other agents, or repair the network between them.",
        );
    }
    let follows = status.site.as_ref().filter(|site| site.stage != SiteStage::Leading);
    let writes = match follows {
        Some(site) => format!("{}.", capitalized(&site.text)),
        None if !status.writable => "Clients can't write.".to_owned(),
        None if status.has(AlarmKind::ProbeRefused) => "Whether writes work is unknown.".to_owned(),
        None if status.has(AlarmKind::WriterEndpoint) => "Some writes fail.".to_owned(),
        None if status.has(AlarmKind::BlockedSessions) => "Some clients wait.".to_owned(),
        None => "Writes work.".to_owned(),
    };
    let is_down = follows.is_none() && !status.writable;
    let (tone, what, todo) = of_troubles(status, is_down).unwrap_or_else(|| match follows {
        Some(site) if site.is_well => said(Tone::Good, "", "`trine promote` makes it take writes."),
        Some(site) => said(Tone::Busy, "", site.obstacle.as_deref().unwrap_or(WAIT)),
        None if is_down && status.primary.is_none() => said(Tone::Busy, "A primary is being elected.", WAIT),
        None if is_down => said(Tone::Busy, "", WAIT),
        None => of_rest(status),
    });
    let mut headline = format!("{writes} {what}").trim_end().to_owned();
    if status.paused.is_none() {
        return (tone, headline, todo);
    }
    headline += " Automatic repair is paused.";
    match tone {
        Tone::Warn | Tone::Bad => (tone, headline, todo),
        _ => (Tone::Warn, headline, "Run `trine resume` when you are done.".to_owned()),
    }
}

fn capitalized(text: &str) -> String {
    text.chars().take(1).flat_map(char::to_uppercase).chain(text.chars().skip(1)).collect()
}

fn is_alarm_of_node(trouble: &TroubleView) -> bool {
    trouble.alarm_since_ms.is_some() && trouble.about.is_some()
}

/// Names the trouble that matters most.
fn of_troubles(status: &Status, is_down: bool) -> Option<Judgement> {
    let is_critical = |trouble: &TroubleView| trouble.severity == TroubleSeverity::Critical;
    let present = || status.troubles.iter().filter(|trouble| !trouble.ending);
    let first = present().min_by_key(|trouble| {
        // That new clients fail is the effect of any other critical trouble.
        let is_effect = AlarmKind::of(&trouble.id) == AlarmKind::WriterEndpoint;
        let blocks = AlarmKind::of(&trouble.id) == AlarmKind::BlockedSessions;
        let waits = (trouble.alarm_since_ms.is_none(), trouble.acknowledged_by.is_some());
        (is_down && !is_critical(trouble), is_effect, waits, !is_critical(trouble), !blocks)
    })?;
    let kind = match AlarmKind::of(&first.id) {
        AlarmKind::WriterEndpoint if status.has(AlarmKind::Connections) => AlarmKind::Connections,
        kind => kind,
    };
    // These fail only after the primary has been open for a while, so no failover ends them.
    let is_felt = matches!(AlarmKind::of(&first.id), AlarmKind::WriterEndpoint | AlarmKind::ReadOnly);
    let tone = match first.alarm_since_ms {
        _ if is_down && (is_felt || first.alarm_since_ms.is_some()) => Tone::Bad,
        None => Tone::Busy,
        Some(_) if is_critical(first) => Tone::Bad,
        Some(_) => Tone::Warn,
    };
    let node = first.about.as_ref().map(|node| format!(" ({node})")).unwrap_or_default();
    let more = match present().filter(|other| other.id != first.id && other.alarm_since_ms.is_some()).count()
    {
        0 => String::new(),
        1 => " There is 1 more alarm.".to_owned(),
        count => format!(" There are {count} more alarms."),
    };
    let todo = match &first.acknowledged_by {
        Some(person) => format!("{person} has acknowledged this alarm."),
        None if tone == Tone::Busy => WAIT.to_owned(),
        None => kind.remedy(first.about.as_ref()),
    };
    Some((tone, format!("{}{node}.{more}", kind.facts().title), todo))
}

/// Judges a cluster that takes writes, and has no trouble.
fn of_rest(status: &Status) -> Judgement {
    let nodes = || status.nodes.iter();
    let warnings = || nodes().filter_map(|node| Some(node.resources.as_ref()?.warnings));
    let (tone, what, todo) = if let Some(node) = nodes().find(|node| node.state != NodeState::Running) {
        return (Tone::Busy, format!("{} is {}.", node.name, node.state), WAIT.to_owned());
    } else if status.health != Health::Healthy {
        (Tone::Busy, "The cluster is not healthy yet.", WAIT)
    } else if status.caution.is_some() {
        (Tone::Busy, "The cluster is cautious.", "This ends by itself, or with `trine resume`.")
    } else if warnings().any(|count| count > Some(0)) {
        (Tone::Warn, "The last examination has warnings.", "Run `trine doctor`.")
    } else if status.store.as_ref().is_none_or(|store| store.last_backup_ms.is_none()) {
        (Tone::Unknown, "No backup is known.", "Standbys do not bring back deleted data, but a store does.")
    } else if warnings().any(|count| count.is_none()) {
        (Tone::Unknown, "Not all nodes were examined yet.", "Wait a minute, or run `trine doctor`.")
    } else {
        (Tone::Good, "All is well.", "There is nothing to do.")
    };
    (tone, what.to_owned(), todo.to_owned())
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, from_value, json};

    use super::*;

    /// The tone and the headline for a cluster with these changes and alarms.
    fn judged(changes: Value, alarms: &[&str]) -> (Tone, String) {
        let trouble = |id: &&str| {
            let (severity, about) = (AlarmKind::of(id).facts().severity, id.split('/').nth(1));
            json!({"id": id, "severity": severity, "about": about, "text": "", "since_ms": 1,
                "alarm_since_ms": 2})
        };
        let mut status = json!({"cluster": "c", "engine": "postgres", "epoch": 2, "primary": "n1",
            "leader": "n1", "answered_by": "n2", "health": "healthy", "writable": true, "paused": null,
            "sync": {"standbys": [], "acks": 1}, "endpoints": {"writer": [], "reader": [], "api": []},
            "nodes": [], "troubles": alarms.iter().map(trouble).collect::<Vec<_>>()});
        status.as_object_mut().unwrap().extend(changes.as_object().unwrap().clone());
        let verdict = verdict(&from_value(status).unwrap(), None);
        (verdict.tone, verdict.headline)
    }

    #[test]
    fn the_verdict_names_the_cause_and_gives_no_false_all_clear() {
        let down = || json!({"writable": false, "health": "unavailable"});
        for (changes, alarms, tone, headline) in [
            (json!({}), &[][..], Tone::Unknown, "Writes work. No backup is known."),
            (json!({"health": "degraded"}), &[], Tone::Busy, "Writes work. The cluster is not healthy yet."),
            (down(), &[], Tone::Busy, "Clients can't write."),
            (
                json!({"writable": false, "leader": null}),
                &[],
                Tone::Bad,
                "n2 can't reach a majority of the nodes, so the cluster's state is unknown.",
            ),
            (
                down(),
                &["writer-endpoint", "connections/n1"],
                Tone::Bad,
                "Clients can't write. Connections are running out. There is 1 more alarm.",
            ),
            (
                down(),
                &["lag/n2", "writer-endpoint", "wraparound-close"],
                Tone::Bad,
                "Clients can't write. Transaction ID wraparound is imminent. There are 2 more alarms.",
            ),
            (
                json!({"paused": "disks"}),
                &["disk-filling/n3"],
                Tone::Warn,
                "Writes work. A disk is filling up (n3). Automatic repair is paused.",
            ),
        ] {
            assert_eq!(judged(changes, alarms), (tone, headline.to_owned()));
        }
    }
}
