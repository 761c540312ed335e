//! Runs one test for nextest with the versions that the round chooses, and appends its wall time, processor
//! time, set-up time and result to a table.
//!
//! Usage: `trine-timed PROGRAM --exact TEST …`, with the table's path in `TRINE_TEST_TIMES`.

use std::os::unix::process::CommandExt as _;
use std::path::PathBuf;
use std::process::{Command, ExitCode};
use std::{env, fs};

use anyhow::{Context as _, Result};
use rustix::process::{Pid, WaitOptions, getpid, set_child_subreaper, wait};
use trine_tests::figures::{SET_UP_VARIABLE, append_line};
use trine_tests::process::{own_id, reaped_seconds};
use trine_tests::wait::{now_ns, seconds_between};

fn main() -> Result<ExitCode> {
    let program = env::args_os().nth(1).context("no program is named")?;
    // nextest also calls the program to list its tests.
    let Some(test) = env::args().skip_while(|word| word != "--exact").nth(1) else {
        return Err(Command::new(program).args(env::args_os().skip(2)).exec().into());
    };
    // The kernel shares the processors among sessions, so in one session the tests would starve each other.
    // nextest's signals then reach only this process, and the test must end with it.
    let mut command = Command::new("setpriv");
    command.args(["--pdeathsig", "KILL", "setsid"]).args(env::args_os().skip(1));
    let package = env::var("CARGO_PKG_NAME")?;
    let versions = trine_tests::round::prepare(&mut command, &package, &test)?.join(" ");
    let table = PathBuf::from(env::var_os("TRINE_TEST_TIMES").context("TRINE_TEST_TIMES is not set")?);
    let set_up_file = table.with_extension(own_id().to_string());

    // Agents and databases outlive their parents. Their time counts for the process that reaps them.
    set_child_subreaper(Some(getpid()))?;
    let began = now_ns();
    let child = Pid::from_child(&command.env(SET_UP_VARIABLE, &set_up_file).spawn()?);
    let status = loop {
        if let Some((_, status)) = wait(WaitOptions::empty())?.filter(|(pid, _)| *pid == child) {
            break status;
        }
    };
    while let Ok(Some(_)) = wait(WaitOptions::NOHANG) {}

    let (wall, processor) = (seconds_between(began, now_ns()), reaped_seconds(own_id())?);
    let steps = fs::read_to_string(&set_up_file).unwrap_or_default();
    let set_up = steps.lines().flat_map(str::parse::<f64>).fold(0.0, |sum, step| sum + step);
    let _ = fs::remove_file(set_up_file);
    let (result, code) = if status.exit_status() == Some(0) {
        ("passed", ExitCode::SUCCESS)
    } else {
        ("failed", ExitCode::FAILURE)
    };
    let times = format!("{wall:.2}\t{processor:.2}\t{set_up:.2}");
    append_line(&table, &format!("{times}\t{package}\t{test}\t{result}\t{versions}"))?;
    if !versions.is_empty() {
        eprintln!("the test was given {versions}");
    }
    if let Some(signal) = status.terminating_signal() {
        eprintln!("signal {signal} has ended the test");
    }
    Ok(code)
}
