//! The read replicas and the autoscaling in `trine status`.

use comfy_table::{ContentArrangement, Table};
use trine_api::{AutoscalingStatus, Status};

use crate::print::{self, Colors};

/// Formats the replicas as lines of at most `width` characters. Empty if there is nothing to say.
pub(crate) fn lines(s: &Status, colors: Colors, width: usize) -> Vec<String> {
    let mut lines = Vec::new();
    if !s.replicas.is_empty() {
        lines.push(String::new());
        let mut rows = table(s, width).into_iter();
        lines.extend(rows.next().map(|head| colors.dim(&head)).into_iter().chain(rows));
    }
    lines.extend(s.autoscaling.iter().flat_map(|scaling| print::wrap(&autoscaling(scaling), width, 2)));
    let problems =
        s.replicas.iter().filter_map(|r| Some(format!("read replica {}: {}", r.name, r.problem.as_ref()?)));
    let problems = problems.chain(s.autoscaling.iter().filter_map(|scaling| scaling.problem.clone()));
    // A problem that is a trouble, too, is shown only once, below.
    for problem in problems.filter(|text| !s.troubles.iter().any(|trouble| trouble.text == *text)) {
        lines.extend(print::wrap(&problem, width, 4).iter().map(|line| colors.warning(line)));
    }
    lines
}

fn table(s: &Status, width: usize) -> Vec<String> {
    let mut table = Table::new();
    table.load_style(comfy_table::presets::NOTHING);
    table.set_content_arrangement(ContentArrangement::Dynamic);
    table.set_width(u16::try_from(width).unwrap_or(u16::MAX));
    table.set_header(["REPLICA", "ADDRESS", "STATE", "STALENESS", "SESSIONS", "CPU", "WEIGHT"]);
    for r in &s.replicas {
        table.add_row([
            r.name.to_string(),
            r.address.rsplit_once(':').map_or(r.address.as_str(), |(host, _)| host).to_owned(),
            r.state.as_str().to_owned(),
            r.staleness_seconds.map_or_else(|| "-".to_owned(), |seconds| format!("{seconds:.1} s")),
            r.connections.to_string(),
            r.cpu_percent.map_or_else(|| "-".to_owned(), |percent| format!("{percent:.0} %")),
            format!("{:.2}", r.weight),
        ]);
    }
    let count = table.column_count();
    for (i, column) in table.column_iter_mut().enumerate() {
        column.set_padding((0, if i + 1 < count { 2 } else { 0 }));
    }
    table.to_string().lines().map(|line| line.trim_end().to_owned()).collect()
}

fn autoscaling(scaling: &AutoscalingStatus) -> String {
    let AutoscalingStatus { metric, target, min, max, desired, .. } = scaling;
    let unit = if metric == "cpu" { " %" } else { "" };
    let value = scaling.value.map_or_else(|| "unknown".to_owned(), |value| format!("{value:.1}{unit}"));
    let names: Vec<&str> = scaling.awaited.iter().map(|name| name.as_str()).collect();
    let awaited = if names.is_empty() { String::new() } else { format!("; waits for {}", names.join(", ")) };
    let replicas = format!("desired replicas {desired} ({min} to {max})");
    format!("autoscaling: {metric} {value}, target {target}{unit}; {replicas}{awaited}")
}
