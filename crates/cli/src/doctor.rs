//! `trine doctor`: shows what the nodes have found in their databases and on their disks.

use trine_api::{ClusterFinding, FindingSeverity, Findings};
use trine_protocol::NodeName;

use crate::args;
use crate::connect;
use crate::failure::{CliResult, Failure};
use crate::print::{self, Colors};

const WIDTH: usize = 80;
/// The column in which the text of a finding begins.
const INDENT: usize = 9;

/// `trine doctor`.
pub(crate) async fn doctor(args: &args::DoctorArgs) -> CliResult {
    let found = connect::to_cluster(&args.target)?.client.examine().await?;
    if args.target.json {
        print::json(&found);
    } else {
        print::line(lines(&found, Colors::stdout()).join("\n"));
    }
    match found.findings.iter().any(|finding| finding.severity == FindingSeverity::Critical) {
        true => Err(Failure::failed("the cluster has a critical problem")),
        false => Ok(()),
    }
}

/// Formats the findings as lines of at most [`WIDTH`] characters.
fn lines(found: &Findings, colors: Colors) -> Vec<String> {
    let mut lines = crate::alarms::verdict(found.verdict.as_ref(), colors, WIDTH);
    lines.extend(found.verdict.as_ref().map(|_| String::new()));
    for finding in &found.findings {
        lines.extend(describe(finding, false, colors));
        lines.push(String::new());
    }
    let count = |severity, word: &str| {
        let n = found.findings.iter().filter(|f| f.severity == severity).count();
        (n > 0).then(|| format!("{n} {word}{}", if n == 1 { "" } else { "s" }))
    };
    let counts: Vec<String> = count(FindingSeverity::Critical, "critical problem")
        .into_iter()
        .chain(count(FindingSeverity::Warning, "warning"))
        .chain(count(FindingSeverity::Note, "note"))
        .collect();
    let counts = if counts.is_empty() { "nothing found".to_owned() } else { counts.join(", ") };
    lines.extend(print::wrap(&format!("{counts}; examined {}", names(&found.examined)), WIDTH, 2));
    lines
}

/// `is_list`: each place begins a line. Its further lines are statements to paste, and are not wrapped.
pub(crate) fn describe(f: &ClusterFinding, is_list: bool, colors: Colors) -> Vec<String> {
    let (word, colored) = match f.severity {
        FindingSeverity::Critical => ("critical", colors.bad("critical")),
        FindingSeverity::Warning => ("warning", colors.warning("warning")),
        FindingSeverity::Note => ("note", colors.dim("note")),
    };
    let gap = " ".repeat(INDENT - word.len());
    let at = if f.nodes.is_empty() { String::new() } else { format!(" on {}", names(&f.nodes)) };
    let mut head = print::wrap(&format!("{}{at}", f.what), WIDTH - INDENT, 0).into_iter();
    let first = head.next().unwrap_or_default();
    let mut lines = vec![format!("{colored}{gap}{}", colors.bold(&first))];
    let indented = |line: &str| format!("{}{line}", " ".repeat(INDENT));
    let below = |text: &str| print::wrap(text, WIDTH - INDENT, 0).into_iter().map(|line| indented(&line));
    lines.extend(head.map(|line| indented(&line)));
    let more = (f.more > 0).then(|| format!("and {} more", f.more));
    let places: Vec<String> = f.places.iter().cloned().chain(more).collect();
    if is_list {
        for mut place in places.iter().map(|place| place.lines()) {
            lines.extend(place.next().into_iter().flat_map(below));
            lines.extend(place.map(|statement| indented(&format!("    {statement}"))));
        }
    } else if !places.is_empty() {
        lines.extend(below(&places.join(", ")));
    }
    lines.extend(below(&f.why));
    lines.extend(below(&format!("→ {}", f.remedy)));
    lines
}

fn names(nodes: &[NodeName]) -> String {
    nodes.iter().map(NodeName::as_str).collect::<Vec<_>>().join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn finding(severity: FindingSeverity, places: usize) -> ClusterFinding {
        ClusterFinding {
            severity,
            what: "tables without a primary key".into(),
            nodes: vec!["n1".parse().unwrap()],
            places: (0..places).map(|n| format!("a_schema.a_table_of_some_length_{n}")).collect(),
            more: 3,
            why: "For each changed row a standby reads the whole table: it lags, and a failover waits."
                .into(),
            remedy: "alter table … add primary key (…)".into(),
        }
    }

    #[test]
    fn everything_fits_80_columns() {
        let findings = vec![finding(FindingSeverity::Warning, 20), finding(FindingSeverity::Note, 1)];
        let examined = vec!["n1".parse().unwrap(), "n2".parse().unwrap()];
        let lines = lines(&Findings { findings, examined, verdict: None }, Colors::none());
        for line in &lines {
            assert!(line.chars().count() <= WIDTH, "{line}");
        }
        assert_eq!(lines[0], "warning  tables without a primary key on n1");
        assert!(lines.iter().any(|l| l.contains("and 3 more")));
        assert_eq!(lines.last().unwrap(), "1 warning, 1 note; examined n1, n2");
    }

    #[test]
    fn a_statement_stays_on_one_line() {
        let statement = format!("alter table {} replica identity full;", "t".repeat(WIDTH));
        let places = vec![format!("t has no key\n{statement}"), "u is unlogged".to_owned()];
        let finding = ClusterFinding { places, ..finding(FindingSeverity::Warning, 0) };
        let lines = describe(&finding, true, Colors::none());
        assert!(lines[1..4].iter().map(|line| line.trim()).eq(["t has no key", &statement, "u is unlogged"]));
    }

    #[test]
    fn that_nothing_was_found_is_said() {
        let examined = vec!["n1".parse().unwrap()];
        let lines = lines(&Findings { findings: Vec::new(), examined, verdict: None }, Colors::none());
        assert_eq!(lines, ["nothing found; examined n1"]);
    }
}
