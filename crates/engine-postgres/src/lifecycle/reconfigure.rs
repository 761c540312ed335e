//! Changes the user's settings while the database runs. Nothing here takes the lock of the operations, so a
//! failover never waits for it.

use std::collections::BTreeSet;
use std::fs;
use std::time::Duration;

use tokio::time::{sleep, timeout};
use tokio_postgres::Row;
use trine_engine_core::common::files::write_readable;
use trine_engine_core::common::parameters::{changed, refusal, restart_for};
use trine_engine_core::{CopyState, DatabaseSettings, EngineError, PendingRestart, SettingsForecast};

use crate::backup::altered;
use crate::config::file::{Settings, settings_in, text_of};
use crate::config::of_data::ORIGINS;
use crate::config::{self, limits, main_file};
use crate::session::PgSession;
use crate::{Postgres, hba, missing_libraries};

const POLL_INTERVAL: Duration = Duration::from_millis(5);
/// A checkpoint that was asked for goes on without the session.
const CHECKPOINT_PATIENCE: Duration = Duration::from_millis(100);

/// The file in `conf/` with the chosen settings of the last start.
const STARTED_FILE: &str = "started.conf";

/// The settings that only a start changes, whether they differ from the built-in value, and their value.
const START_ONLY: &str = "select lower(name), setting is distinct from boot_val, current_setting(name) \
    from pg_settings where context = 'postmaster'";
/// The values of the whole server. What the agent's session overrides is left out.
const PRESENT: &str = "select lower(name), current_setting(name) from pg_settings \
    where source in ('default', 'configuration file', 'command line', 'environment variable', 'override')";
/// The settings whose value in the files is wrong, or needs a restart.
const NOT_APPLIED: &str =
    "select lower(name) from pg_file_settings where error is not null and name is not null";
const HBA_ERRORS: &str = "select coalesce(error, 'see log/database.log') from pg_hba_file_rules \
    where error is not null or type is null";
/// The settings without which the data would not start, and how many things need them.
const IN_USE: &str = "select 'wal_level', count(*), 'logical replication slots' from pg_replication_slots \
    where slot_type = 'logical' and not temporary and current_setting('server_version_num')::int < 190000 \
    union all select 'max_replication_slots', count(*), 'replication slots' from pg_replication_slots \
    union all select coalesce((select name from pg_settings where name = 'max_active_replication_origins'), \
    'max_replication_slots'), count(*), 'replication origins' from pg_replication_origin_status \
    union all select 'max_prepared_transactions', count(*), 'prepared transactions' from pg_prepared_xacts";
/// See [`Postgres::log_level_argument`].
const LOG_LEVEL: &str = "log_min_messages";

/// The library that collects the statistics of statements.
const STATISTICS: &str = "pg_stat_statements";

async fn query(session: &PgSession, statement: &str) -> Result<Vec<Row>, EngineError> {
    session.client.query(statement, &[]).await.map_err(EngineError::sql("report its settings"))
}

async fn texts(session: &PgSession, statement: &str) -> Result<BTreeSet<String>, EngineError> {
    Ok(query(session, statement).await?.iter().map(|row| row.get(0)).collect())
}

impl Postgres {
    pub(crate) fn chosen(&self, parameters: &Settings) -> Result<Settings, EngineError> {
        let fitted = self.tuning.lock().fitted.clone();
        let binaries = self.binaries()?;
        let mut chosen =
            main_file::chosen(&self.config, &self.paths.data, binaries.major, &fitted, parameters);
        // A default for the library's settings asks for the library, beside those of the user.
        if fitted.keys().any(|key| key.starts_with(STATISTICS)) && binaries.has_library(STATISTICS) {
            let list = chosen.entry("shared_preload_libraries".to_owned()).or_default();
            if !list.contains(STATISTICS) {
                *list = format!("{list},{STATISTICS}").trim_start_matches([',', ' ']).to_owned();
            }
        }
        Ok(chosen)
    }

    /// Writes `postgresql.conf` and `pg_hba.conf`. Returns the chosen settings.
    pub(super) fn write_settings(&self) -> Result<Settings, EngineError> {
        let _lock = self.files_lock.lock();
        let settings = self.tuning.lock().settings.clone();
        let (chosen, path) = (self.chosen(&settings.parameters)?, self.paths.conf.join("postgresql.conf"));
        if !self.paths.conf.join(STARTED_FILE).exists() {
            // An earlier version may have started the database.
            self.note_start(settings_in(&fs::read_to_string(&path).unwrap_or_default()))?;
        }
        let main = main_file::render(&self.config, &self.paths, self.binaries()?.major, &chosen);
        write_readable(&path, &format!("{}{main}include 'live.conf'\n", crate::extensions::INCLUDE))?;
        let admin = self.account.is_other().then_some(self.account.name.as_str());
        write_readable(&self.paths.conf.join("pg_hba.conf"), &hba::render(&settings.hba, admin))?;
        Ok(chosen)
    }

    pub(super) fn note_start(&self, mut chosen: Settings) -> Result<(), EngineError> {
        let altered = altered::read(&self.paths.data)?;
        chosen.retain(|name, _| !altered.contains_key(name) && !config::is_managed(name));
        write_readable(&self.paths.conf.join(STARTED_FILE), &text_of(&chosen))
    }

    pub(crate) async fn judge_settings(
        &self,
        new: &DatabaseSettings,
    ) -> Result<SettingsForecast, EngineError> {
        config::check(&new.parameters)?;
        hba::check(&new.hba)?;
        self.validate_settings(&new.parameters).await?;
        let chosen = self.chosen(&new.parameters)?;
        let mut names = changed(&self.chosen(&self.parameters())?, &chosen);
        for (name, value) in chosen.iter().filter(|(name, _)| names.contains(*name)) {
            if limits::is_limit(name) && limits::number(value).is_none() {
                return Err(refusal(name, value, "write a plain number"));
            }
            if name.ends_with("_preload_libraries") && !chosen.contains_key("dynamic_library_path") {
                self.check_libraries(name, value)?;
            }
        }
        // A database that does not run gets all of them with its start.
        let Ok(session) = self.new_session().await else {
            return Ok(SettingsForecast { restarts: names, ..SettingsForecast::default() });
        };
        for row in query(&session, IN_USE).await? {
            let (name, count, what): (&str, i64, &str) = (row.get(0), row.get(1), row.get(2));
            // Of these settings, only this one may be left at PostgreSQL's default.
            let value = chosen.get(name).map(String::as_str).or((name == ORIGINS).then_some("10"));
            if let Some(value) = value.filter(|_| names.contains(name))
                && !value.eq_ignore_ascii_case("logical")
                && value.trim().parse::<i64>().unwrap_or(0) < count
            {
                let why = format!(
                    "{} would not start with its {what} ({count}): remove them first",
                    self.config.me
                );
                return Err(refusal(name, value, &why));
            }
        }
        let mut present: Settings =
            query(&session, PRESENT).await?.iter().map(|row| (row.get(0), row.get(1))).collect();
        present.retain(|name, _| new.parameters.contains_key(name));
        let start_only = query(&session, START_ONLY).await?;
        names.retain(|name| match start_only.iter().find(|row| row.get::<_, &str>(0) == name) {
            Some(row) => {
                chosen.get(name).map_or(row.get::<_, bool>(1), |new| *new != row.get::<_, String>(2))
            }
            None => name == LOG_LEVEL,
        });
        let wanted = chosen.iter().filter_map(|(name, value)| Some((name.clone(), limits::number(value)?)));
        let primary_first = limits::above(limits::running(&session).await?, &wanted.collect());
        Ok(SettingsForecast { restarts: names, primary_first: primary_first.into_keys().collect(), present })
    }

    fn check_libraries(&self, name: &str, list: &str) -> Result<(), EngineError> {
        for library in
            list.split(',').map(|library| library.trim().trim_matches('"')).filter(|l| !l.is_empty())
        {
            let is_plugin = name.starts_with("local_") && !library.contains('/');
            let file = if is_plugin { format!("plugins/{library}") } else { library.to_owned() };
            if !missing_libraries(&file, self.config.bin_dir.as_deref(), &self.paths.data).is_empty() {
                return Err(refusal(name, list, &format!("{file} is not installed on {}", self.config.me)));
            }
        }
        Ok(())
    }

    pub(crate) async fn reconfigure(
        &self,
        new: &DatabaseSettings,
    ) -> Result<Option<PendingRestart>, EngineError> {
        if self.tuning.lock().settings != *new {
            self.judge_settings(new).await?;
            let mut names = changed(&self.parameters(), &new.parameters);
            names.retain(|name| new.parameters.contains_key(name));
            self.reset_altered(&names)?;
            let tuning = &mut *self.tuning.lock();
            (tuning.settings, tuning.changed) = (new.clone(), names);
            (tuning.loaded_with, tuning.refusal) = (None, None);
        }
        if self.copy_state() != CopyState::Complete {
            return Ok(None);
        }
        self.database_pid()?;
        let altered = altered::read(&self.paths.data)?;
        if self.tuning.lock().loaded_with.as_ref() != Some(&altered) {
            self.load_settings().await?;
            self.tuning.lock().loaded_with = Some(altered.clone());
        }
        if let Some(why) = self.tuning.lock().refusal.clone() {
            return Err(EngineError::config(why));
        }
        let session = self.session().await?;
        let mut names = self.unloaded(&session, &altered).await?;
        let (limits, later) = self.pending_limits(&session).await?;
        self.return_session(session);
        names.extend(limits.into_iter().filter(|name| !altered.contains_key(name)));
        Ok(restart_for(names).or(later))
    }

    /// A new value replaces that of an earlier `ALTER SYSTEM`, which would hide it.
    fn reset_altered(&self, names: &BTreeSet<String>) -> Result<(), EngineError> {
        let (hiding, rest): (Settings, Settings) =
            altered::read(&self.paths.data)?.into_iter().partition(|(name, _)| names.contains(name));
        for name in hiding.keys() {
            self.notice(format!("the new {name} replaces the value of ALTER SYSTEM on {}", self.config.me));
        }
        if hiding.is_empty() { Ok(()) } else { self.write_altered(&self.paths.data, &rest) }
    }

    /// Returns when the database has read the files, and still accepts sessions.
    async fn load_settings(&self) -> Result<(), EngineError> {
        const LOADED_AT: &str = "select extract(epoch from pg_conf_load_time())::text";
        self.write_settings()?;
        let explain = |error: EngineError| {
            let said = error.refused_session().map(|said| format!("FATAL:  {said}"));
            said.and_then(|said| self.refused_setting(&said)).unwrap_or(error)
        };
        let session = match self.session().await {
            // The settings before may be the reason.
            Err(error) if error.refused_session().is_some() => return self.reload().and(Err(explain(error))),
            session => session?,
        };
        if let Some(why) = texts(&session, HBA_ERRORS).await?.first() {
            return Err(EngineError::config(format!("engine.hba can't be used: {why}")));
        }
        let before = texts(&session, LOADED_AT).await?;
        self.reload()?;
        while texts(&session, LOADED_AT).await? == before {
            sleep(POLL_INTERVAL).await;
        }
        self.return_session(session);
        match self.new_session().await {
            Err(error) if error.refused_session().is_some() => Err(explain(error)),
            _ => Ok(()),
        }
    }

    /// The parameters, besides the limits, that a restart would change. Only what has changed since the start
    /// counts, so one restart always ends this.
    async fn unloaded(
        &self,
        session: &PgSession,
        altered: &Settings,
    ) -> Result<BTreeSet<String>, EngineError> {
        let path = self.paths.conf.join(STARTED_FILE);
        let started = settings_in(&fs::read_to_string(&path).map_err(EngineError::io("read", &path))?);
        let chosen = self.chosen(&self.parameters())?;
        let (start_only, not_applied) =
            (query(session, START_ONLY).await?, texts(session, NOT_APPLIED).await?);
        let mut names = changed(&started, &chosen);
        names.retain(|name| match start_only.iter().find(|row| row.get::<_, &str>(0) == name) {
            _ if altered.contains_key(name) || limits::is_limit(name) => false,
            Some(_) if chosen.contains_key(name) => not_applied.contains(name),
            Some(row) => row.get(1),
            None => name == LOG_LEVEL,
        });
        // Only a database that has loaded an extension can judge its parameters.
        let latest = self.tuning.lock().changed.clone();
        let mut wrong =
            not_applied.intersection(&latest).filter(|name| name.contains('.') && !names.contains(*name));
        match wrong.find_map(|name| chosen.get_key_value(name)) {
            Some((name, value)) => {
                Err(refusal(name, value, "its extension refuses it: see log/database.log"))
            }
            None => Ok(names),
        }
    }

    /// The limits that a restart would change, and whether a standby may soon learn of lower ones.
    async fn pending_limits(
        &self,
        session: &PgSession,
    ) -> Result<(Vec<String>, Option<PendingRestart>), EngineError> {
        let (mut wanted, running, mut later) = (self.wanted_limits()?, limits::running(session).await?, None);
        if wanted != running && self.primary_state(session).await?.is_none() {
            // A primary lowers its limits before anybody follows it. So this is read before the floor.
            let followed_at = self.tuning.lock().followed_at.unwrap_or(u64::MAX);
            let asked = format!(
                "select from pg_stat_wal_receiver where status = 'streaming' \
                 and pg_last_wal_replay_lsn() - '0/0'::pg_lsn >= {followed_at}"
            );
            let knows_primary = !query(session, &asked).await?.is_empty();
            let held = limits::above(self.control().await?.min_settings, &wanted);
            if let Some(name) = held.keys().next() {
                later = (!knows_primary)
                    .then(|| PendingRestart::Later(format!("the primary has to lower {name} first")));
                self.write_ahead_of_promotion(session).await?;
            }
            wanted.extend(held);
        }
        wanted.retain(|name, value| running.get(name) != Some(value));
        Ok((wanted.into_keys().collect(), later))
    }

    /// Lets a standby write its buffers now, so that clients wait for fewer if it has to lower the limits.
    async fn write_ahead_of_promotion(&self, session: &PgSession) -> Result<(), EngineError> {
        let under_way = "select from pg_stat_activity where query = 'checkpoint' and state = 'active'";
        if query(session, under_way).await?.is_empty() {
            let _ = timeout(CHECKPOINT_PATIENCE, self.checkpoint()).await;
        }
        Ok(())
    }
}
