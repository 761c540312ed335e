//! Finds global settings that somebody has changed since the database was started. Such a change holds only
//! for this node, and only until its database ends.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use trine_engine_core::common::files::write_readable;
use trine_engine_core::common::parameters::Parameters;
use trine_engine_core::common::safe_fs;
use trine_engine_core::{EngineError, Finding};

use super::dialect::Dialect;
use super::dialect_info::DialectInfo;
use super::session::{MysqlSession, column};
use super::state::Mysql;

/// The settings that the agent itself changes while the database runs.
const AGENT_SETTINGS: &[&str] = &[
    "read_only",
    "super_read_only",
    "sync_relay_log",
    "event_scheduler",
    "innodb_max_dirty_pages_pct",
    "clone_valid_donor_list",
    "clone_max_data_bandwidth",
    "init_connect",
    "innodb_strict_mode",
    "skip_slave_start",
    "binlog_expire_logs_seconds",
    "expire_logs_days",
];
/// The beginnings of the names of settings that change by themselves.
const VOLATILE_PREFIXES: [&str; 3] = ["gtid_", "timestamp", "innodb_redo_log_"];

/// All global settings that a process of the database had when it was started, or got from the agent.
#[derive(Debug, Serialize, Deserialize)]
struct StartSettings {
    process: u32,
    variables: BTreeMap<String, String>,
}

/// Returns the global settings of the running database, not those of the session.
pub(super) async fn global(session: &mut MysqlSession) -> Result<BTreeMap<String, String>, EngineError> {
    let rows = session.rows("show its settings", "show global variables").await?;
    // Settings whose value is not text are left out. They do not matter here.
    Ok(rows.iter().filter_map(|row| Some((column(row, 0)?, column(row, 1)?))).collect())
}

impl Mysql {
    /// Saves the settings right after a start. They are used only for what a person is told.
    pub(super) async fn save_variables(&self) -> Result<(), EngineError> {
        let mut session = self.session().await?;
        let started = StartSettings { process: self.database_pid()?, variables: global(&mut session).await? };
        self.return_session(session);
        let text = serde_json::to_string(&started).unwrap_or_default();
        write_readable(&self.paths.variables(), &text)
    }

    fn start_settings(&self) -> Option<StartSettings> {
        let started: StartSettings =
            serde_json::from_slice(&std::fs::read(self.paths.variables()).ok()?).ok()?;
        (self.database_pid().ok() == Some(started.process)).then_some(started)
    }

    /// Notes that the agent itself has set `name`, and with it the settings that depend on it.
    pub(super) fn expect_variable(
        &self,
        name: &str,
        before: &Parameters,
        after: &Parameters,
    ) -> Result<(), EngineError> {
        let Some(mut started) = self.start_settings() else { return Ok(()) };
        let old = started.variables.clone();
        // If somebody has set the same value before, only its history shows another name of the setting.
        let is_alias = |other: &str| {
            (old.get(other), after.get(other)) == (old.get(name), after.get(name))
                && name.split('_').any(|word| other.contains(word))
        };
        let set = after
            .clone()
            .into_iter()
            .filter(|(other, now)| before.get(other) != Some(now) || is_alias(other));
        started.variables.extend(set);
        write_readable(&self.paths.variables(), &serde_json::to_string(&started).unwrap_or_default())
    }

    pub(super) async fn altered_settings(&self) -> Result<Parameters, EngineError> {
        let mut session = self.session().await?;
        let now = global(&mut session).await?;
        self.return_session(session);
        let then = self.start_settings().map(|started| started.variables).unwrap_or_default();
        Ok(altered(self.config.dialect, self.info(), &then, &now))
    }

    /// Returns the finding for the settings that have changed since the start.
    pub(super) fn changed_variables(&self, now: &Parameters) -> Option<Finding> {
        changed(self.config.dialect, self.info(), &self.start_settings()?.variables, now)
    }

    /// Returns the finding for what `SET PERSIST` has written.
    pub(super) fn persisted_variables(&self) -> Option<Finding> {
        let text = safe_fs::read(&self.paths.data.join("mysqld-auto.cnf")).ok()?;
        let sections: BTreeMap<String, serde_json::Value> = serde_json::from_slice(&text).ok()?;
        let all = sections.values().filter_map(serde_json::Value::as_object).flatten();
        Finding::note(
            "settings that were written by SET PERSIST",
            all.filter(|(_, entry)| entry.get("Value").is_some()).map(|(name, _)| name.clone()).collect(),
            "No start reads them, and the other nodes do not have them.",
            "to keep one: `trine set engine.parameters.NAME=VALUE`. Then delete data/mysqld-auto.cnf.",
        )
    }
}

/// Returns the present values of the settings that a person has changed.
fn altered(dialect: Dialect, info: &DialectInfo, then: &Parameters, now: &Parameters) -> Parameters {
    // `diagnose.rs` checks the settings that the cluster needs.
    let is_own = |name: &str| {
        AGENT_SETTINGS.contains(&name)
            || [info.ack_setting, info.wait_setting, info.compression_setting].contains(&name)
            || VOLATILE_PREFIXES.iter().any(|m| name.starts_with(m))
            || dialect.settings().fixed.iter().any(|(fixed, ..)| *fixed == name)
    };
    let mut now = now.clone();
    now.retain(|name, now| !is_own(name) && then.get(name).is_some_and(|then| then != now));
    now
}

fn changed(dialect: Dialect, info: &DialectInfo, then: &Parameters, now: &Parameters) -> Option<Finding> {
    let differs = altered(dialect, info, then, now)
        .into_iter()
        .filter_map(|(name, now)| Some(format!("{name} = {now:?} (instead of {:?})", then.get(&name)?)));
    Finding::note(
        "settings that were changed by SET GLOBAL",
        differs.collect(),
        "They apply only on this node, and only until its database restarts. After a failover clients get \
         the other node's settings.",
        "to keep one: `trine set engine.parameters.NAME=VALUE`. To drop one, set it back on this node.",
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_somebody_has_set_is_reported() {
        let all = |values: &[(&str, &str)]| -> BTreeMap<String, String> {
            values.iter().map(|(k, v)| ((*k).to_owned(), (*v).to_owned())).collect()
        };
        for dialect in [Dialect::MariaDb, Dialect::MySql] {
            let info = dialect.info();
            let then = all(&[
                ("sql_mode", ""),
                ("read_only", "ON"),
                ("gtid_executed", ""),
                (info.ack_setting, "OFF"),
            ]);
            assert_eq!(changed(dialect, info, &then, &then), None);
            let now = all(&[
                ("sql_mode", "ANSI"),
                ("read_only", "OFF"),
                ("gtid_executed", "1"),
                (info.ack_setting, "ON"),
                ("of_a_plugin", "1"),
            ]);
            let found = changed(dialect, info, &then, &now).unwrap();
            assert_eq!(found.places, ["sql_mode = \"ANSI\" (instead of \"\")"]);
        }
    }
}
