//! The progress of a backup, a restore or a check.

use indicatif::{ProgressBar, ProgressFinish, ProgressStyle};

/// A bar that shows only on a terminal, and disappears when it is dropped. `total` is in bytes.
pub(super) fn bytes_bar(message: &'static str, total: Option<u64>) -> ProgressBar {
    let template = match total {
        Some(_) => "  {msg} {bar:24} {bytes:>10} of {total_bytes}, {eta} left",
        None => "  {msg} {bytes}",
    };
    let style = ProgressStyle::with_template(template).unwrap_or_else(|_| ProgressStyle::default_bar());
    let bar = total.map_or_else(ProgressBar::no_length, ProgressBar::new);
    bar.with_style(style.progress_chars("━╸─")).with_message(message).with_finish(ProgressFinish::AndClear)
}
