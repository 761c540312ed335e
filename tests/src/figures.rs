//! What tests measure and do not judge, because it depends on the machine and on its other work.

use std::fs::File;
use std::io::Write as _;
use std::path::Path;

use crate::wait::{now_ns, seconds_between};

/// The variable with the file in which a test adds up its set-up time for `trine-timed`.
pub const SET_UP_VARIABLE: &str = "TRINE_TEST_SET_UP";

/// Reports a figure beside its aim. `bench/scenarios.sh` runs the scenario alone, and collects these lines.
pub fn measure(what: &str, value: f64, aim: f64) {
    let missed = if value > aim { ": missed" } else { "" };
    println!("figure: | {what} | {value:.2} | {aim}{missed} |");
}

/// Runs a step, and counts its time as the test's set-up.
pub(crate) fn set_up<T>(step: impl FnOnce() -> T) -> T {
    let began = now_ns();
    let result = step();
    if let Some(file) = std::env::var_os(SET_UP_VARIABLE) {
        append_line(file.as_ref(), &seconds_between(began, now_ns()).to_string()).expect("the file of times");
    }
    result
}

/// Appends a line with one write, so that the lines of several processes do not mix.
///
/// # Errors
/// The file can't be written.
pub fn append_line(file: &Path, line: &str) -> std::io::Result<()> {
    File::options().create(true).append(true).open(file)?.write_all(format!("{line}\n").as_bytes())
}
