//! Changes the user's settings while the database runs. What `SET GLOBAL` can't change waits for a restart.
//! Nothing here takes the lock of the operations, so a failover never waits for it.

use std::sync::atomic::Ordering;

use trine_engine_core::common::files::write_readable;
use trine_engine_core::common::parameters::{Parameters, changed, refusal, restart_for};
use trine_engine_core::{CopyState, EngineError, PendingRestart, ProcessState, SettingsForecast};

use super::settings_check::message;
use crate::session::{MysqlSession, column, literal};
use crate::settings::{self, normalize_name, same_value};
use crate::state::Mysql;
use crate::variables::global;

const ACTION: &str = "change a setting";

/// The beginnings of the names for which `SET GLOBAL` does not do what a start does.
const START_ONLY: [&str; 7] = [
    // Each changes the other.
    "character_set_server",
    "collation_server",
    // The agent derives other settings from these.
    "expire_logs_days",
    "init_connect",
    "max_heap_table_size",
    // A running applier keeps its values.
    "replica_",
    "slave_",
];

/// `ER_WRONG_TYPE_FOR_VAR`.
const WRONG_TYPE: u16 = 1232;
/// The errors for a wrong value, and for an unknown character set, collation or locale.
const WRONG_VALUE: [u16; 4] = [1231, 1115, 1273, 1649];

impl Mysql {
    /// Returns the settings that a start with `parameters` has, except those that the cluster decides.
    fn chosen(&self, parameters: &Parameters) -> Parameters {
        let dialect = self.config.dialect;
        settings::chosen(dialect, &self.with_fitted(parameters))
            .map(|(name, value)| (name.trim_start_matches("loose_").to_owned(), value.trim().to_owned()))
            .filter(|(name, _)| dialect.settings().fixed.iter().all(|(fixed, ..)| fixed != name))
            .collect()
    }

    /// Returns the user's settings for a start, and notes them.
    pub(super) fn note_start(&self) -> Result<Parameters, EngineError> {
        let parameters = self.parameters();
        self.write_applied(None, &self.chosen(&parameters)).map(|()| self.with_fitted(&parameters))
    }

    /// Fails if `process` has ended: the file may be that of the next start by now.
    fn write_applied(&self, process: Option<u32>, applied: &Parameters) -> Result<(), EngineError> {
        let _lock = self.applied_lock.lock();
        if process.is_some() && process != self.database_pid().ok() {
            return Err(EngineError::NotRunning);
        }
        write_readable(&self.paths.applied(), &serde_json::to_string(applied).unwrap_or_default())
    }

    pub(crate) async fn judge_settings(&self, new: &Parameters) -> Result<SettingsForecast, EngineError> {
        let mut session = self.new_session().await.ok();
        self.check_change(new)?;
        self.try_change(new, session.as_mut()).await?;
        let (old, mut forecast) = (self.parameters(), SettingsForecast::default());
        let mut variables = match &mut session {
            Some(session) => global(session).await?,
            None => Parameters::new(),
        };
        let differing = changed(&self.chosen(&old), &self.chosen(new));
        for key in changed(&old, new) {
            let name = normalize_name(&key).trim_start_matches("loose_").to_owned();
            let reloads = match &mut session {
                Some(session) if !is_start_only(&name) => is_dynamic(session, &name).await?,
                _ => false,
            };
            forecast.present.extend(variables.remove(&name).map(|value| (key.clone(), value)));
            if !reloads && differing.contains(&name) {
                forecast.restarts.insert(key);
            }
        }
        Ok(forecast)
    }

    fn check_change(&self, new: &Parameters) -> Result<(), EngineError> {
        settings::check(self.config.dialect, new)?;
        for (key, value) in self.untried(new) {
            let name = normalize_name(&key);
            if let Some(other) = new.keys().find(|other| **other != key && normalize_name(other) == name) {
                return Err(refusal(&key, &value, &format!("{other} is the same setting: use that name")));
            }
            // The database would accept it, and end on all nodes when it needs the memory.
            let machine = rustix::system::sysinfo();
            let memory = u128::from(machine.totalram) * u128::from(machine.mem_unit);
            if name == "innodb_buffer_pool_size" && number(&value).is_some_and(|size| size > memory) {
                return Err(refusal(
                    &key,
                    &value,
                    &format!("{} has {} MiB of memory", self.config.me, memory >> 20),
                ));
            }
        }
        self.check_permanent_settings(new)
    }

    /// Leaves out the present and the first values, so that the way back to them is open.
    fn untried(&self, new: &Parameters) -> Parameters {
        let (known, mut new) = ([&self.parameters(), &self.config.parameters], new.clone());
        new.retain(|key, value| known.iter().all(|known| known.get(key) != Some(value)));
        new
    }

    /// Asks the program whether it would start: `SET GLOBAL` also takes names that no file may have.
    async fn try_change(
        &self,
        new: &Parameters,
        session: Option<&mut MysqlSession>,
    ) -> Result<(), EngineError> {
        let asked =
            "select lower(plugin_name) from information_schema.plugins where plugin_library is not null";
        let plugins: Vec<String> = match session {
            Some(session) => {
                session.rows(ACTION, asked).await?.iter().filter_map(|row| column(row, 0)).collect()
            }
            None => Vec::new(),
        };
        // Without the data, the program lacks the plugins that are installed there.
        let mut trial = new.clone();
        trial.retain(|key, _| !plugins.iter().any(|plugin| normalize_name(key).starts_with(plugin)));
        let warnings = self.validate_settings(trial).await?;
        // The program would use another value.
        for (key, value) in self.untried(new) {
            let option = format!("option '{}'", normalize_name(&key));
            if let Some(line) = warnings.lines().find(|line| normalize_name(line).contains(&option)) {
                return Err(refusal(&key, &value, &message(line)));
            }
        }
        Ok(())
    }

    pub(crate) async fn reconfigure(&self, new: &Parameters) -> Result<Option<PendingRestart>, EngineError> {
        let runs = *self.guard.state().borrow() == ProcessState::Running;
        if self.parameters() != *new {
            self.check_change(new)?;
            if runs && !self.untried(new).is_empty() {
                self.try_change(new, Some(&mut self.new_session().await?)).await?;
            }
            self.parameters.send_replace(new.clone());
        }
        if !runs {
            return if self.copy_state() == CopyState::Complete {
                Err(EngineError::NotRunning)
            } else {
                Ok(None)
            };
        }
        let (process, wanted) = (self.database_pid()?, self.chosen(new));
        let applied =
            std::fs::read(self.paths.applied()).ok().and_then(|text| serde_json::from_slice(&text).ok());
        let mut applied = applied.unwrap_or_else(|| self.chosen(&self.config.parameters));
        for name in changed(&applied, &wanted).into_iter().filter(|name| !is_start_only(name)) {
            let value = wanted.get(&name);
            match (self.apply(&name, value.map(String::as_str)).await?, value) {
                (Applied::No, _) => continue,
                (Applied::As(other), _) => applied.insert(name, other),
                (Applied::Yes, Some(value)) => applied.insert(name, value.clone()),
                (Applied::Yes, None) => applied.remove(&name),
            };
            self.write_applied(Some(process), &applied)?;
        }
        Ok(restart_for(changed(&applied, &wanted)))
    }

    /// Gives the running database a value. `None` is its own default.
    async fn apply(&self, name: &str, value: Option<&str>) -> Result<Applied, EngineError> {
        let mut session = self.new_session().await?;
        let sql = match (name, value) {
            // `backup/expiry.rs` sets it when the store has the log.
            ("binlog_expire_logs_seconds", _) if self.has_store.load(Ordering::Relaxed) => {
                return Ok(Applied::Yes);
            }
            ("event_scheduler", _) if !self.accepts_writes(&mut session).await? => return Ok(Applied::Yes),
            ("event_scheduler", _) => literal(if self.is_scheduler_enabled() { "ON" } else { "OFF" }),
            (_, None) => "default".to_owned(),
            // A file gives these characters a meaning.
            (_, Some(value)) if value.contains(['#', '\\']) => return Ok(Applied::No),
            ("optimizer_switch", Some(flags)) if !flags.starts_with("default") => {
                literal(&format!("default,{flags}"))
            }
            (_, Some(value)) => as_sql(value),
        };
        let before = global(&mut session).await?;
        // Sizes are rounded as at a start.
        session.run(ACTION, "set session sql_mode = ''").await?;
        match session.run(ACTION, &format!("set global {name} = {sql}")).await {
            Err(EngineError::MySql { source: mysql_async::Error::Server(error), .. }) => {
                let has = |value| before.get(name).is_some_and(|now| same_value(now, value) || *now == sql);
                return match value {
                    Some(value) if has(value) => Ok(Applied::Yes),
                    Some(value) if WRONG_VALUE.contains(&error.code) => {
                        Err(refusal(name, value, &error.message))
                    }
                    _ => Ok(Applied::No),
                };
            }
            done => done?,
        }
        let warnings: u64 = session.value(ACTION, "show count(*) warnings").await?;
        let mut after = global(&mut session).await?;
        self.expect_variable(name, &before, &after)?;
        // A size may have a ceiling that the start has set.
        let is_cut =
            |now: &String| number(now).zip(number(&sql)).is_some_and(|(now, size)| now < size - size / 16);
        Ok(after.remove(name).filter(|now| warnings > 0 && is_cut(now)).map_or(Applied::Yes, Applied::As))
    }
}

/// Whether the running database has taken a value.
enum Applied {
    Yes,
    No,
    /// It has taken this one instead.
    As(String),
}

fn is_start_only(name: &str) -> bool {
    START_ONLY.iter().any(|start| name.starts_with(start))
}

/// The database checks all assignments of a statement before it makes one, so this changes nothing.
async fn is_dynamic(session: &mut MysqlSession, name: &str) -> Result<bool, EngineError> {
    match session
        .run(ACTION, &format!("set global {name} = @@global.{name}, global max_connections = ''"))
        .await
    {
        Err(EngineError::MySql { source: mysql_async::Error::Server(error), .. }) => {
            Ok(error.code == WRONG_TYPE)
        }
        done => done.map(|()| true),
    }
}

/// Reads a number of a settings file, such as `4G`.
fn number(value: &str) -> Option<u128> {
    let value = value.trim().to_ascii_uppercase();
    let mut units = ["", "K", "M", "G", "T", "P", "E"].into_iter().enumerate();
    units.find_map(|(at, unit)| Some(u128::from(value.strip_suffix(unit)?.parse::<u64>().ok()?) << (10 * at)))
}

/// Translates a value of a settings file.
fn as_sql(value: &str) -> String {
    let is_bare =
        value.parse().is_ok_and(f64::is_finite) || value.to_ascii_lowercase().parse::<bool>().is_ok();
    match number(value) {
        Some(number) => number.to_string(),
        None if is_bare => value.to_owned(),
        None => literal(value),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_of_a_file_become_sql() {
        let values = ["4g", "7", "0.5", "-1", "true", "ON", "", "M", "nan", "1; do 1"];
        let sql = ["4294967296", "7", "0.5", "-1", "true", "'ON'", "''", "'M'", "'nan'", "'1; do 1'"];
        assert_eq!(values.map(as_sql), sql);
    }
}
