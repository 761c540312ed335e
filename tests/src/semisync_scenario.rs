//! Scenarios that run on both MariaDB and MySQL.

use anyhow::{Result, ensure};

use crate::cluster::{Options, TestDatabase};
use crate::scenario::{Scenario, scenario};

/// Creates two tests of each function, one on MariaDB and one on MySQL. Each function takes the database as
/// its argument.
#[macro_export]
macro_rules! on_both {
    ($($name:ident),+ $(,)?) => {
        mod mariadb {
            $(#[test] fn $name() { super::$name($crate::cluster::TestDatabase::Mariadb); })+
        }
        mod mysql {
            $(#[test] fn $name() { super::$name($crate::cluster::TestDatabase::Mysql); })+
        }
    };
}

/// Runs a scenario on one of the two databases.
pub fn scenario_on(
    database: TestDatabase,
    name: &str,
    options: Options,
    body: impl FnOnce(&Scenario) -> Result<()>,
) {
    let letter = if database == TestDatabase::Mysql { 'y' } else { 'm' };
    scenario(&format!("{letter}-{name}"), &options.with(database), |s| {
        s.cluster.wait_healthy()?;
        first_copies_came_at_once(s)?;
        body(s)
    });
}

/// Checks that both standbys got their first copies without a failure, although both ask for a copy at the
/// same moment. No fault has happened yet.
fn first_copies_came_at_once(s: &Scenario) -> Result<()> {
    for node in s.cluster.nodes() {
        let said = node.agent_log();
        let failed = |line: &&str| {
            line.contains("can't copy the primary's data") && !line.contains("is not the primary")
        };
        let failed: Vec<&str> = said.lines().filter(failed).collect();
        ensure!(failed.is_empty(), "the first copy of {} failed: {failed:?}", node.name);
    }
    Ok(())
}
