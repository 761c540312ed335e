//! What the engines log. They log on threads of their own, so there is one subscriber for the process.

use std::io::{self, Write};
use std::sync::Mutex;

use tracing_subscriber::filter::LevelFilter;
use tracing_subscriber::prelude::*;
use tracing_subscriber::{EnvFilter, fmt};

static WARNINGS: Mutex<Vec<u8>> = Mutex::new(Vec::new());

struct Warnings;

impl Write for Warnings {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        WARNINGS.lock().unwrap().write(line)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Prints what `RUST_LOG` asks for, and keeps all warnings. A second call does nothing.
pub(crate) fn start() {
    let printed = fmt::layer().with_test_writer().with_filter(EnvFilter::from_default_env());
    let kept = fmt::layer().with_ansi(false).with_writer(|| Warnings).with_filter(LevelFilter::WARN);
    tracing_subscriber::registry().with(printed).with(kept).try_init().ok();
}

/// Checks that one warning so far contains all these texts.
#[track_caller]
pub(crate) fn assert_warned(texts: &[&str]) {
    let all = String::from_utf8_lossy(&WARNINGS.lock().unwrap()).into_owned();
    let is_it = |line: &str| texts.iter().all(|text| line.contains(text));
    assert!(all.lines().any(is_it), "no warning has {texts:?}:\n{all}");
}
