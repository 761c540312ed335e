//! A run as a table in Markdown, which people can also read on a terminal.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use super::record::{StepResult, TargetKind, TortureRecord, seconds};

/// A row of the table: the steps of one kind.
#[derive(Clone, Debug, PartialEq)]
pub struct Row {
    /// The kind of the steps.
    pub label: String,
    /// The number of steps.
    pub count: usize,
    /// The longest time without an acknowledged write of each step, in seconds, sorted.
    pub pauses_s: Vec<f64>,
    /// The time from the end of each fault until the cluster was healthy, in seconds, sorted.
    pub repairs_s: Vec<f64>,
}

/// Returns the percentile: the value that `per_cent` percent of the values do not exceed.
#[must_use]
pub fn percentile(sorted: &[f64], per_cent: usize) -> Option<f64> {
    let last = sorted.len().checked_sub(1)?;
    sorted.get((sorted.len() * per_cent).div_ceil(100).saturating_sub(1).min(last)).copied()
}

/// Returns the rows of the table in their order: the steps by kind. The last row contains all steps.
#[must_use]
pub fn rows(record: &TortureRecord) -> Vec<Row> {
    let mut kinds: BTreeMap<_, Vec<&StepResult>> = BTreeMap::new();
    for step in record.steps.iter().filter(|s| !s.kinds.is_empty()) {
        kinds.entry((step.rank(), step.label())).or_default().push(step);
    }
    let row = |label: &str, steps: &[&StepResult]| {
        let sorted = |mut values: Vec<f64>| {
            values.sort_by(f64::total_cmp);
            values
        };
        Row {
            label: label.to_owned(),
            count: steps.len(),
            pauses_s: sorted(steps.iter().map(|s| s.pause_s).collect()),
            repairs_s: sorted(steps.iter().filter_map(|s| s.repaired_s).collect()),
        }
    };
    let mut rows: Vec<Row> = kinds.iter().map(|((_, label), steps)| row(label, steps)).collect();
    rows.push(row("all", &kinds.into_values().flatten().collect::<Vec<_>>()));
    rows
}

/// Returns the outcome of the run in one sentence.
#[must_use]
pub fn verdict(record: &TortureRecord) -> String {
    match record.wrong.len() {
        0 => "Nothing lost, nothing contradicted, the cluster came back each time.".to_owned(),
        n => format!("{n} things are WRONG."),
    }
}

/// Returns the whole report as Markdown.
#[must_use]
pub fn markdown(record: &TortureRecord) -> String {
    let mut text =
        format!("# Torture of {}: {} faults, seed {}\n\n", record.engine.name(), record.faults, record.seed);
    let _ = writeln!(text, "{}. {}.\n", record.began, record.machine);
    let _ = writeln!(
        text,
        "**{}** {} faults in {} steps and {:.0} s; {} acknowledged writes, {} reads, {} writes of which no \
         client knows what became. The worst client had a write acknowledged in {:.2} % of the slots of \
         100 ms, faults that take the majority away included.\n",
        verdict(record),
        record.faults,
        record.steps.len(),
        record.seconds,
        record.writes,
        record.reads,
        record.unknown,
        record.availability * 100.0,
    );
    text.push_str(&restores(record));
    for wrong in record.wrong.iter().take(20) {
        let _ = writeln!(text, "- WRONG: {wrong}");
    }
    if !record.wrong.is_empty() {
        text.push('\n');
    }
    text.push_str(
        "Pause: the longest time between two acknowledged writes of the worst client, from the fault on; \
         where no majority is left it includes the time that the fault lasted. Repair: from the fault's end \
         until the cluster was healthy. In seconds.\n\n",
    );
    text.push_str(&table(record));
    text.push_str(
        "\nA fault is effective if its outcome was seen. A kind that the plan has left without an effect is \
         repeated alone.\n\n",
    );
    let mut lines = vec![["kind", "planned", "repeated", "effective"].map(str::to_owned).to_vec()];
    for (kind, count) in &record.effects.0 {
        let numbers = [count.planned, count.repeated, count.effective].map(|number| number.to_string());
        lines.push(std::iter::once(kind.description().to_owned()).chain(numbers).collect());
    }
    text + &aligned(&lines)
}

/// Cuts each absolute path down to its last part. A recorded run says nothing about a machine's folders.
#[must_use]
pub fn without_paths(text: &str) -> String {
    let words = text.split_inclusive([' ', '"', '\'', '`', '(', '=', '\n']);
    let is_path = |word: &str| word.starts_with('/') || word.starts_with("file:/");
    words.map(|word| word.rsplit_once('/').filter(|_| is_path(word)).map_or(word, |(_, name)| name)).collect()
}

/// Returns the paragraph about the restores. Empty if there were none.
fn restores(record: &TortureRecord) -> String {
    let all = &record.restored;
    let open = || all.iter().map(|restore| restore.allowed.1 - restore.allowed.0);
    let Some(most_open) = open().max() else { return String::new() };
    let count = |kind| all.iter().filter(|restore| restore.kind == kind).count();
    let mut text = format!(
        "{} restores from the store passed their checks: {} random times, {} random positions, and {} \
         positions at the ends of epochs. For {} of them, the checks allow only one list. For the others, \
         they leave open at most {most_open} of the last values.",
        all.len(),
        count(TargetKind::Time),
        count(TargetKind::Position),
        count(TargetKind::EpochEnd),
        open().filter(|open| *open == 0).count(),
    );
    let mut lacks: Vec<f64> =
        all.iter().filter_map(|r| r.lack_ms).map(|ms| seconds(ms * 1_000_000)).collect();
    lacks.sort_by(f64::total_cmp);
    if let Some((median, worst)) = percentile(&lacks, 50).zip(lacks.last()) {
        let _ = write!(
            text,
            " A restored time lacks what was acknowledged in its last {median:.2} s (median), and \
             {worst:.2} s at worst."
        );
    }
    let refused = all.iter().filter(|r| r.is_refused).count();
    if refused > 0 {
        let _ = write!(text, " Times whose marks were lost, refused with both sides: {refused}.");
    }
    text + "\n\n"
}

/// Returns only the table.
#[must_use]
pub fn table(record: &TortureRecord) -> String {
    let head = ["fault", "times", "pause: median", "90 %", "worst", "repair: median", "worst"];
    let mut lines: Vec<Vec<String>> = vec![head.map(str::to_owned).to_vec()];
    for row in rows(record) {
        let of = |sorted: &[f64], per_cent, digits: usize| {
            percentile(sorted, per_cent).map_or_else(|| "-".to_owned(), |v| format!("{v:.digits$}"))
        };
        lines.push(vec![
            row.label.clone(),
            row.count.to_string(),
            of(&row.pauses_s, 50, 2),
            of(&row.pauses_s, 90, 2),
            of(&row.pauses_s, 100, 2),
            of(&row.repairs_s, 50, 1),
            of(&row.repairs_s, 100, 1),
        ]);
    }
    aligned(&lines)
}

/// Returns a table with columns of equal width. The first line is its head.
fn aligned(lines: &[Vec<String>]) -> String {
    let width = |column: usize| lines.iter().map(|l| l[column].chars().count()).max().unwrap_or(0);
    let widths: Vec<usize> = (0..lines[0].len()).map(width).collect();
    let mut text = String::new();
    for (number, line) in lines.iter().enumerate() {
        for (cell, (column, width)) in line.iter().zip(widths.iter().enumerate()) {
            let _ = if column == 0 {
                write!(text, "| {cell:<width$} ")
            } else {
                write!(text, "| {cell:>width$} ")
            };
        }
        text.push_str("|\n");
        if number == 0 {
            for (column, width) in widths.iter().enumerate() {
                let _ = write!(text, "| {}{} ", "-".repeat(width - 1), if column == 0 { "-" } else { ":" });
            }
            text.push_str("|\n");
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::torture::kind::{FaultKind, FaultTarget};

    fn record() -> TortureRecord {
        let step = |kind, pause_s, repaired_s| StepResult {
            kinds: vec![kind],
            on: Some(FaultTarget::Primary),
            pause_s,
            repaired_s: Some(repaired_s),
            ..StepResult::default()
        };
        let steps = vec![
            step(FaultKind::NodeLost, 1.2, 4.0),
            step(FaultKind::AgentKilled, 0.9, 2.0),
            step(FaultKind::NodeLost, 1.4, 6.0),
            step(FaultKind::NodeLost, 1.3, 5.0),
        ];
        TortureRecord { faults: 4, steps, ..TortureRecord::default() }
    }

    #[test]
    fn rows_are_by_kind_with_all_at_the_end() {
        let rows = rows(&record());
        let labels: Vec<&str> = rows.iter().map(|r| r.label.as_str()).collect();
        assert_eq!(labels, ["agent killed, primary", "node lost, primary", "all"]);
        assert_eq!(rows[1].pauses_s, [1.2, 1.3, 1.4]);
        assert_eq!(percentile(&rows[1].pauses_s, 50), Some(1.3));
        assert_eq!(percentile(&rows[1].pauses_s, 90), Some(1.4));
        assert_eq!(percentile(&[], 50), None);
    }

    #[test]
    fn the_table_has_equal_lines() {
        let table = table(&record());
        let widths: Vec<usize> = table.lines().map(|l| l.chars().count()).collect();
        assert_eq!(widths.len(), 5);
        assert!(widths.windows(2).all(|w| w[0] == w[1]), "{table}");
    }

    #[test]
    fn no_path_is_recorded() {
        let text = r#"["Flip of /a/n1/data/16","at https://10.77.0.1:6400 (file:///a/objects), n1/wal"]"#;
        assert_eq!(without_paths(text), r#"["Flip of 16","at https://10.77.0.1:6400 (objects), n1/wal"]"#);
    }

    #[test]
    fn what_is_wrong_is_said_loudly() {
        let r = TortureRecord { wrong: vec!["the list: 7 is lost".to_owned()], ..record() };
        assert!(markdown(&r).contains("WRONG: the list: 7 is lost"));
        assert!(verdict(&record()).contains("Nothing lost"));
    }
}
