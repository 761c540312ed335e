//! What a round chooses for one test: the versions of the databases, the disk, and the dose.

use std::process::Command;
use std::{env, fs};

use anyhow::{Context as _, Result, ensure};

const VERSIONS: &str = include_str!("../lists/versions.txt");
const OWN_SERVERS: &str = include_str!("../lists/own-servers.txt");
const REAL_DISK: &str = include_str!("../lists/real-disk.txt");
const TURN_VARIABLE: &str = "TRINE_TEST_TURN";

/// The first value, or under `make soak` the second.
pub fn dose<T>(in_a_round: T, in_a_soak: T) -> T {
    if env::var("NEXTEST_PROFILE").is_ok_and(|profile| profile == "soak") { in_a_soak } else { in_a_round }
}

/// An index below `choices` that the running test's name and the round decide.
#[must_use]
pub fn turn(choices: usize) -> usize {
    env::var(TURN_VARIABLE).map_or(0, |turn| turn.parse::<usize>().unwrap() % choices)
}

fn lines(list: &str) -> impl Iterator<Item = Vec<&str>> {
    list.lines().filter(|line| !line.is_empty() && !line.starts_with('#')).map(|l| l.split(' ').collect())
}

fn is_listed(list: &str, package: &str, test: &str) -> bool {
    lines(list).any(|line| line[0] == package && test.starts_with(line[1]))
}

fn turn_of(test: &str, round: u16) -> usize {
    crc32fast::hash(test.as_bytes()) as usize + usize::from(round)
}

/// The version of each database in this turn. A test gets all of them, so nobody must know which it uses.
fn versions_in(turn: usize) -> impl Iterator<Item = &'static str> {
    lines(VERSIONS).map(move |line| line[turn % line.len()])
}

/// Gives the process of a test what the round in `TRINE_TEST_ROUND` chooses for it. `TRINE_TEST_VERSION`
/// names one version instead. Returns the versions that are not the first of their database.
///
/// # Errors
/// A variable has a wrong value, or a version is not installed.
pub fn prepare(command: &mut Command, package: &str, test: &str) -> Result<Vec<&'static str>> {
    let round = env::var("TRINE_TEST_ROUND").ok().map(|round| round.parse()).transpose();
    let round = round.context("ROUND must be a number below 65536")?;
    let turn = turn_of(test, round.unwrap_or(0));
    // The versions repeat after 12 rounds. Without a shift, each would always meet the same cases.
    command.env(TURN_VARIABLE, (turn + turn / 12).to_string());
    if is_listed(REAL_DISK, package, test) {
        command.env_remove("TRINE_TEST_DIR");
    }
    let mut versions: Vec<&str> = match env::var("TRINE_TEST_VERSION") {
        Ok(wanted) => {
            let known = lines(VERSIONS).flatten().find(|name| *name == wanted);
            vec![known.with_context(|| format!("tests/lists/versions.txt has no version {wanted}"))?]
        }
        Err(_) if round.is_some() => versions_in(turn).collect(),
        Err(_) => Vec::new(),
    };
    versions.retain(|name| name.contains('-') && !is_listed(OWN_SERVERS, package, test));
    let mut path = env::var("PATH")?;
    for name in &versions {
        let folder = format!("/var/cache/trine-{name}");
        ensure!(fs::exists(&folder)?, "{folder} is missing: run `bash scripts/install.sh {name}`");
        if name.starts_with("mysql") {
            command.env("TRINE_TEST_MYSQL", folder);
            continue;
        }
        // trine and the harness take the newest PostgreSQL, but the first clients and MariaDB in PATH.
        path = format!("{folder}/bin:{path}");
        if name.starts_with("mariadb") {
            // This leads the plain servers to their plugins. trine does not pass it on.
            command.env("MY_BASEDIR_VERSION", folder);
        }
    }
    command.env("PATH", path);
    Ok(versions)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn four_rounds_give_a_test_each_version() {
        let all: BTreeSet<_> = lines(VERSIONS).flatten().collect();
        for test in ["a", "failover::power::the_power_fails"] {
            let given = (7..11).flat_map(|round| versions_in(turn_of(test, round)));
            assert_eq!(given.collect::<BTreeSet<_>>(), all);
        }
    }

    #[test]
    fn one_round_gives_each_version_to_some_tests() {
        let given: Vec<_> = (0..100).flat_map(|n| versions_in(turn_of(&format!("test_{n}"), 1))).collect();
        for name in lines(VERSIONS).flatten() {
            assert!(given.iter().filter(|other| **other == name).count() >= 10, "{name}");
        }
    }
}
