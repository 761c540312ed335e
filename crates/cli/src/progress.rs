//! Shows on stderr what the nodes are doing while a command waits. A terminal shows progress bars; otherwise,
//! each change is a line.

use std::collections::BTreeMap;
use std::io::IsTerminal;
use std::time::Duration;

use indicatif::{MultiProgress, ProgressBar, ProgressFinish, ProgressStyle};
use trine_api::{NodeRole, NodeStatus, Status};
use trine_protocol::NodeName;

use crate::print;

/// The progress display, with one line for each node.
pub(crate) struct ProgressDisplay {
    nodes: Vec<NodeName>,
    bars: Option<Bars>,
    printed: BTreeMap<NodeName, String>,
}

struct Bars {
    // Dropped last, because it owns the lines of the bars.
    bars: BTreeMap<NodeName, ProgressBar>,
    _all: MultiProgress,
}

const LINE: &str = "  {prefix:<8} {spinner} {msg}";
const COPY: &str = "  {prefix:<8} {spinner} {bar:24} {bytes:>10} of {total_bytes}, {eta} left  {msg}";

impl ProgressDisplay {
    /// Creates the display for these nodes.
    pub(crate) fn new(nodes: impl IntoIterator<Item = NodeName>) -> Self {
        let nodes: Vec<NodeName> = nodes.into_iter().collect();
        let bars = std::io::stderr().is_terminal().then(|| {
            let all = MultiProgress::new();
            let bars = nodes.iter().map(|name| {
                let bar = all.add(ProgressBar::new_spinner());
                bar.set_style(style(LINE));
                bar.set_prefix(name.to_string());
                bar.enable_steady_tick(Duration::from_millis(120));
                (name.clone(), bar)
            });
            Bars { bars: bars.collect(), _all: all }
        });
        Self { nodes, bars, printed: BTreeMap::new() }
    }

    /// Shows `what` for all nodes, before anything else is known.
    pub(crate) fn show_all(&mut self, what: &str) {
        for name in self.nodes.clone() {
            self.update(&name, what, None);
        }
    }

    /// Shows what each node is doing now.
    pub(crate) fn show(&mut self, status: &Status) {
        for name in self.nodes.clone() {
            if let Some(node) = status.node(&name) {
                let copied = node.progress.as_ref().and_then(|p| Some((p.done_bytes, p.total_bytes?)));
                self.update(&name, &describe_node(node), copied);
            }
        }
    }

    /// Shows the final state, which stays on the terminal.
    pub(crate) fn finish(mut self, status: &Status) {
        self.show(status);
        for bar in self.bars.iter().flat_map(|b| b.bars.values()) {
            bar.set_style(style(LINE));
            bar.finish();
        }
    }

    fn update(&mut self, name: &NodeName, what: &str, copied: Option<(u64, u64)>) {
        let what = &*print::inline(what);
        if let Some(bar) = self.bars.as_ref().and_then(|b| b.bars.get(name)) {
            match copied {
                Some((done, total)) => {
                    bar.set_style(style(COPY));
                    // The database may grow while it is copied. The bar must not show more than 100 %.
                    bar.set_length(total.max(done));
                    bar.set_position(done);
                }
                None => bar.set_style(style(LINE)),
            }
            bar.set_message(what.to_owned());
        } else if self.printed.get(name).is_none_or(|printed| printed != what) {
            print::note(format!("  {name}: {what}"));
            self.printed.insert(name.clone(), what.to_owned());
        }
    }
}

/// Describes in a few words what a node is doing.
pub(crate) fn describe_node(node: &NodeStatus) -> String {
    let role = if node.role == NodeRole::None { String::new() } else { format!("{}, ", node.role) };
    let base = match &node.progress {
        Some(p) if p.what.is_empty() => "about to copy".to_owned(),
        Some(p) => p.what.clone(),
        None => format!("{role}{}", node.state),
    };
    match &node.problem {
        Some(problem) => format!("{base}: {problem}"),
        None => base,
    }
}

fn style(template: &str) -> ProgressStyle {
    let style = ProgressStyle::with_template(template).unwrap_or_else(|_| ProgressStyle::default_spinner());
    style.progress_chars("━╸─")
}

/// Describes the progress of a copy, for example `cloning from n1, 45 % of 2.6 GB`.
pub(crate) fn describe_copy(p: &trine_api::ProgressStatus) -> String {
    match p.total_bytes {
        Some(total) if total > 0 => {
            let percent = p.done_bytes.min(total).saturating_mul(100) / total;
            format!("{}, {percent} % of {}", p.what, print::bytes(total))
        }
        _ if p.done_bytes > 0 => format!("{}, {}", p.what, print::bytes(p.done_bytes)),
        _ => p.what.clone(),
    }
}

/// A bar that shows only on a terminal, and disappears when it is dropped. `total` is in bytes.
pub(crate) fn bytes_bar(message: &str, total: Option<u64>) -> ProgressBar {
    let template = match total {
        Some(_) => "  {msg} {bar:24} {bytes:>10} of {total_bytes}, {eta} left",
        None => "  {msg} {bytes}",
    };
    let style = ProgressStyle::with_template(template).unwrap_or_else(|_| ProgressStyle::default_bar());
    let bar = total.map_or_else(ProgressBar::no_length, ProgressBar::new);
    bar.with_style(style.progress_chars("━╸─"))
        .with_message(message.to_owned())
        .with_finish(ProgressFinish::AndClear)
}

/// Like [`bytes_bar`], for a log of `total` transactions.
pub(crate) fn transactions_bar(total: u64) -> ProgressBar {
    let style = ProgressStyle::with_template("  {msg} {bar:24} {pos:>10} of {len} transactions, {eta} left");
    let style = style.unwrap_or_else(|_| ProgressStyle::default_bar());
    bytes_bar("log", Some(total)).with_style(style.progress_chars("━╸─"))
}
