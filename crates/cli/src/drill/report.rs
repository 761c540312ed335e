//! Formats the results of a drill in 80 columns.

use trine_api::DrillSessionCounts;
use trine_drill::DrillReport;

use crate::print;

const WIDTH: usize = 80;

/// Formats the report for a terminal.
pub(super) fn lines(report: &DrillReport) -> Vec<String> {
    let mut lines = vec![
        format!("drill of {}, {}, {} clients", report.cluster, report.began, report.clients),
        String::new(),
    ];
    lines.push(format!("{:<42} {:>8} {:>7} {:>9}  {}", "STEP", "RTO", "AIM", "REPAIRED", "RESULT"));
    for s in &report.steps {
        let mut what = print::wrap(&s.what, 42, 2).into_iter();
        let repaired = s.repaired_s.map_or_else(|| "-".to_owned(), |r| format!("{r:.1} s"));
        let result = match (s.repaired_s, s.is_good()) {
            (None, _) => "NOT BACK",
            (_, true) => "good",
            (_, false) => "MISSED",
        };
        let pause = format!("{:.2} s", s.pause_s);
        let aim = format!("{:.1} s", s.aim_s);
        let first = what.next().unwrap_or_default();
        lines.push(format!("{first:<42} {pause:>8} {aim:>7} {repaired:>9}  {result}"));
        lines.extend(what);
        lines.extend(s.sessions.iter().flat_map(session_lines));
    }
    match &report.under_way {
        Some(what) => {
            lines.extend(print::wrap(&format!("{what}: requested; its end is not known"), WIDTH, 2))
        }
        None if report.steps.is_empty() => lines.push("nothing was done to the cluster".to_owned()),
        None => {}
    }
    lines.push(String::new());
    if let Some(v) = &report.verified {
        let text = format!(
            "RPO: {} of {} acknowledged rows lost; {} rows without an answer",
            v.lost, v.acknowledged, v.unknown
        );
        lines.push(text);
    }
    for problem in &report.problems {
        lines.extend(print::wrap(&format!("! {problem}"), WIDTH, 2));
    }
    lines.extend(print::wrap(
        "RTO: the longest time between two acknowledged rows of the worst client. REPAIRED: from the \
         beginning of the step until all nodes were healthy again.",
        WIDTH,
        0,
    ));
    lines
}

fn session_lines(counts: &DrillSessionCounts) -> Vec<String> {
    let mut texts =
        vec![format!("sessions: {}; errors of the drill's clients: {}", counts.moves, counts.errors)];
    texts.extend(counts.moves.ended.values().map(ToString::to_string));
    texts.extend(counts.uncounted.iter().map(|node| format!("{node} gave no count, or its agent restarted")));
    texts.iter().flat_map(|text| print::wrap(text, WIDTH - 4, 2)).map(|line| format!("    {line}")).collect()
}

#[cfg(test)]
mod tests {
    use trine_drill::{DrillStepResult, VerifiedRows};

    use super::*;

    fn report() -> DrillReport {
        let step = |what: &str, pause_s, aim_s| DrillStepResult {
            what: what.into(),
            pause_s,
            aim_s,
            repaired_s: Some(3.21),
            sessions: Some(DrillSessionCounts { errors: 3, ..DrillSessionCounts::default() }),
        };
        DrillReport {
            cluster: "demo".into(),
            began: "2026-01-01 00:00 UTC".into(),
            clients: 4,
            steps: vec![
                step("database of standby n2 killed", 0.031, 2.0),
                step("database of primary of-a-rather-long-name killed, another-long-name leads", 1.234, 5.0),
            ],
            under_way: None,
            verified: Some(VerifiedRows { acknowledged: 4711, lost: 0, unknown: 3 }),
            problems: Vec::new(),
        }
    }

    #[test]
    fn it_fits_80_columns() {
        let lines = lines(&report());
        assert!(lines.iter().all(|l| l.chars().count() <= WIDTH), "{}", lines.join("\n"));
        let text = lines.join("\n");
        for part in ["0.03 s", "1.23 s", "3.2 s", "good", "0 of 4711", "clients: 3", "another-long-name"] {
            assert!(text.contains(part), "{part} is missing in\n{text}");
        }
        let mut not_back = report();
        not_back.steps[1].repaired_s = None;
        assert!(super::lines(&not_back).join("\n").contains("NOT BACK"));
    }

    #[test]
    fn a_released_report_has_no_counts_of_sessions() {
        let step = r#"{"what":"switchover","pause_s":0.4,"aim_s":2.0,"repaired_s":0.6}"#;
        let old = DrillReport { steps: vec![serde_json::from_str(step).unwrap()], ..report() };
        assert!(!lines(&old).concat().contains("sessions"));
    }

    #[test]
    fn a_step_that_was_interrupted_is_reported() {
        let none = DrillReport { steps: Vec::new(), ..report() };
        assert!(lines(&none).join("\n").contains("nothing was done"));
        let begun = DrillReport { under_way: Some("switchover".into()), ..none };
        let text = lines(&begun).join("\n");
        assert!(text.contains("switchover: requested") && !text.contains("nothing was done"), "{text}");
    }
}
