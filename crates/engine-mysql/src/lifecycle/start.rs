//! Starts the database, or takes over one that runs already.

use std::fs;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use trine_engine_core::common::files::{has_entries, remove_file};
use trine_engine_core::common::log_excerpt::deciding_lines;
use trine_engine_core::common::parameters::refusal;
use trine_engine_core::common::replace_copy::finish_replacement;
use trine_engine_core::common::safe_fs;
use trine_engine_core::common::startup::{self, FailedStart};
use trine_engine_core::common::tool::{ToolOutput, environment};
use trine_engine_core::guard::blocking;
use trine_engine_core::guard::messages::LaunchSpec;
use trine_engine_core::{CopyId, CopyState, EngineError, EpochHistory, ProcessState, copy_state_after};
use trine_platform::if_found;
use trine_protocol::Epoch;

use super::accounts::is_login_refused;
use super::settings_check::refused_setting;
use crate::dialect::Dialect;
use crate::failover::standby_sessions::BEGIN_SESSION_CALL;
use crate::paths::own;
use crate::session::{ADMIN, USER};
use crate::settings;
use crate::state::{Mysql, RunningState};

/// What the database says when something else than its data keeps it from starting.
const ENVIRONMENT_ERRORS: [&str; 5] = [
    "Can't start server",
    "Cannot allocate memory",
    "Can't open shared library",
    "Permission denied",
    "Too many open files",
];

/// The content of `conf/leading.json`. An agent that finds its database running learns from this file whether
/// the database is a primary.
#[derive(Debug, Serialize, Deserialize)]
struct PrimaryRecord {
    epoch: Epoch,
    /// The number of the last transaction before this epoch.
    from: u64,
    /// The database's process id.
    process: u32,
}

impl Mysql {
    pub(crate) async fn attach(this: &Arc<Self>) -> Result<ProcessState, EngineError> {
        let _lock = this.operation_lock.lock().await;
        let found = this.find_running().await?;
        if let Some(epoch) = this.leading() {
            Self::start_maintenance(this, epoch);
        }
        Ok(found)
    }

    async fn find_running(&self) -> Result<ProcessState, EngineError> {
        // Everything in the database's log file up to now is from the time of an earlier agent.
        self.log_checked.store(self.log_length(), Ordering::Relaxed);
        let found = self.guard.attach(self.paths.process_folders()).await?;
        finish_replacement(&self.paths.home, self.paths.copy_log(), &self.paths.fresh, &self.paths.old)?;
        self.inspections.begin_with(self.copy_state());
        if let Ok(why) = safe_fs::read_to_string(&self.own_file(own::DAMAGED)) {
            self.damage.add(why);
        }
        if found {
            self.log_mark.store(self.log_length(), Ordering::Relaxed);
            self.take_over().await;
        }
        Ok(*self.guard.state().borrow())
    }

    /// Takes over a database that runs already: learns its role, and ends what was the former agent's.
    async fn take_over(&self) {
        let said = fs::read(self.paths.leading())
            .ok()
            .and_then(|text| serde_json::from_slice::<PrimaryRecord>(&text).ok());
        let said = said.filter(|l| self.database_pid().ok() == Some(l.process));
        let leading = said.as_ref().map(|l| (l.epoch, l.process));
        *self.running() =
            RunningState { leading, from: said.map_or(0, |l| l.from), ..RunningState::default() };
        if let Some((epoch, _)) = leading {
            self.standby_registry.open(epoch);
            // The connections of the standbys to the former agent are gone, and this agent knows nothing of
            // these standbys. An acknowledgement of theirs may still be on its way to the database. It must
            // not be counted for another sync rule.
            if let Err(e) = self.kill_dump_connections().await {
                tracing::warn!(
                    error = %e.chain(),
                    "can't end the connections of standbys that an earlier agent has accepted"
                );
            }
        }
    }

    async fn kill_dump_connections(&self) -> Result<(), EngineError> {
        let mut session = self.session().await?;
        let (processes, dump) = (self.info().process_list, self.info().dump_command);
        let asked = format!("select id from {processes} where command = '{dump}'");
        let rows = session.rows("report who receives its binlog", &asked).await?;
        let all: Vec<u64> = rows.iter().filter_map(|row| crate::session::column(row, 0)).collect();
        self.kill_connections(&mut session, &all).await?;
        self.return_session(session);
        Ok(())
    }

    /// Notes that this process is the primary of `epoch`, and that `from` is the last transaction before this
    /// epoch.
    pub(crate) fn save_leading(&self, epoch: Epoch, process: u32, from: u64) -> Result<(), EngineError> {
        let path = self.paths.leading();
        let text = serde_json::to_vec(&PrimaryRecord { epoch, from, process }).unwrap_or_default();
        // After a power cut, only this file says that the end of the log must be saved.
        safe_fs::write(&path, &text, 0o644, None, true).map_err(EngineError::io("write", path))
    }

    /// Returns the identity of the copy's data.
    pub(crate) fn identity(&self) -> Result<Option<CopyId>, EngineError> {
        // The spare may be left from the cluster that the data was restored from.
        match self.identity_in(own::SPARE_IDENTITY) {
            Ok(Some(spare)) if spare == self.config.identity => Ok(Some(spare)),
            _ => self.identity_in(own::IDENTITY),
        }
    }

    fn identity_in(&self, name: &str) -> Result<Option<CopyId>, EngineError> {
        let path = self.own_file(name);
        let text = if_found(safe_fs::read(&path)).map_err(EngineError::io("read", path))?;
        Ok(text.and_then(|text| String::from_utf8_lossy(&text).trim().parse().ok()).map(CopyId))
    }

    /// Returns whether there is a copy that can be used. Reads only a few small files.
    pub(crate) fn copy_state(&self) -> CopyState {
        copy_state_after(&self.check_copy())
    }

    /// Fails with the reason if the copy is missing or incomplete.
    fn check_copy(&self) -> Result<(), EngineError> {
        let data = &self.paths.data;
        let incomplete = |why: String| Err(EngineError::IncompleteCopy { path: data.clone(), why });
        if !has_entries(data)? {
            return Err(EngineError::NoCopy(data.clone()));
        }
        if !data.join("ibdata1").exists() {
            return incomplete("it has no ibdata1".into());
        }
        match self.identity() {
            Ok(Some(_)) => self.paths.copy_log().check(),
            Ok(None) => incomplete(format!("it has no {}", own::IDENTITY)),
            Err(e) => incomplete(e.chain()),
        }
    }

    /// Refuses to replace files that trine has not made. Every copy that trine has made has an identity.
    pub(crate) fn refuse_foreign_data(&self) -> Result<(), EngineError> {
        match self.check_copy() {
            Err(EngineError::IncompleteCopy { path, why }) if matches!(self.identity(), Ok(None)) => {
                Err(EngineError::ForeignData { path, why })
            }
            _ => Ok(()),
        }
    }

    pub(crate) async fn start(&self) -> Result<(), EngineError> {
        let _lock = self.operation_lock.lock().await;
        self.check_copy()?;
        let runs = self.database_pid().is_ok() || self.guard.attach(vec![self.paths.data.clone()]).await?;
        let begins = !runs || self.restart_if_refused().await?;
        if begins {
            self.check_installed()?;
            let has_crashed = self.has_crashed();
            self.standby_registry.close();
            self.close_receiver_proxy().await;
            *self.running() = RunningState::default();
            self.log_mark.store(self.log_length(), Ordering::Relaxed);
            self.log_checked.store(self.log_length(), Ordering::Relaxed);
            self.claim_copy()?;
            self.begin_recovery_check(self.cut_binlog().await?)?;
            let (spec, cuts) = self.prepare()?;
            if self.config.dialect == Dialect::MySql {
                self.close_relay_log().await?;
            }
            self.guard.spawn(&spec).await?;
            match self.wait_until_up().await {
                Err(EngineError::StartFailed { why, log }) if cuts && self.mariadb_kept_log_end(&log)? => {
                    tracing::warn!(
                        why,
                        log = deciding_lines(&log),
                        "the database can't cut off the end of its binlog, so it commits this part"
                    );
                    self.log_mark.store(self.log_length(), Ordering::Relaxed);
                    let (spec, _) = self.prepare()?;
                    self.guard.spawn(&spec).await?;
                }
                other => self.record_refusal(other)?,
            }
            self.wait_until_up().await?;
            self.recovery_damage().await?;
            self.repeat_fatal_read(has_crashed).await?;
            if let Err(e) = self.adapt_to_series().await {
                // Most of the database works without, and the next start tries again.
                let text = format!("the system tables of {} are not upgraded: {}", self.config.me, e.chain());
                if matches!(e, EngineError::Tool { .. } | EngineError::Io { .. }) {
                    self.notice(text);
                }
            }
            if let Err(e) = self.save_variables().await {
                tracing::debug!(error = %e.chain(), "can't save the settings of this start");
            }
        }
        if self.leading().is_none() && self.recovery_damage().await?.is_none() {
            // Readers also come to a copy that follows no primary: in an election, and in a following site.
            let mut session = self.session().await?;
            match self.disable_session_logging(&mut session).await {
                Ok(()) => self.return_session(session),
                Err(e) => {
                    tracing::warn!(error = %e.chain(), "readers on this standby may write to its binlog")
                }
            }
            self.apply_relay_log().await?;
        }
        // This fails if somebody has given the user another password, or has dropped the user.
        if let Err(e) = self.cache_password("app", &self.credentials.get().app).await {
            tracing::debug!(error = %e.chain(), "the database refuses the user app of secrets.toml");
        }
        Ok(())
    }

    /// Waits until a database that runs already is up. Returns `true` if the database has refused this
    /// agent's login. Then the database was ended, because its next start repairs the agent's account.
    async fn restart_if_refused(&self) -> Result<bool, EngineError> {
        let had_clients = *self.guard.state().borrow() == ProcessState::Running;
        match self.wait_until_up().await {
            // Clients may have written to the log of this run. Only a new start shows what is wrong.
            Err(_) if had_clients && self.database_pid().is_err() => Err(EngineError::NotRunning),
            Err(error) if is_login_refused(&error) && !self.running().refuses => {
                tracing::warn!(error = error.chain(), "the database refuses the agent's login: restarting");
                self.guard.kill();
                let _ = self.guard.state().wait_for(|s| *s == ProcessState::Stopped).await;
                Ok(true)
            }
            other => other.map(|()| false),
        }
    }

    /// Notes whether the database refuses the agent right after a start. Such a database would do so after
    /// the next start, too.
    fn record_refusal(&self, started: Result<(), EngineError>) -> Result<(), EngineError> {
        self.running().refuses = started.as_ref().is_err_and(is_login_refused);
        started
    }

    /// The first step of a start. Nothing in the directory may be written before it.
    fn claim_copy(&self) -> Result<(), EngineError> {
        if let Some(found) = self.identity()? {
            self.paths.identity.check(&self.paths.data, found)?;
            for name in [own::IDENTITY, own::SPARE_IDENTITY] {
                if self.identity_in(name)? != Some(found) {
                    self.account.write(&self.own_file(name), format!("{found}\n").as_bytes())?;
                }
            }
        }
        self.settle_logs()
    }

    /// Writes everything that a start needs. Returns how to start the database, and whether this start is to
    /// cut off the end of the database's log.
    fn prepare(&self) -> Result<(LaunchSpec, bool), EngineError> {
        let mut more = match self.config.dialect {
            Dialect::MariaDb => self.mariadb_prepare_start()?,
            Dialect::MySql => Vec::new(),
        };
        remove_file(&self.paths.leading())?;
        let emptied = self.paths.memory_emptied();
        fs::write(&emptied, "").map_err(EngineError::io("write", emptied))?;
        let cuts = !more.is_empty();
        more.extend(self.recovery_check_arguments());
        Ok((self.launch_spec(more)?, cuts))
    }

    /// Writes the settings and the credentials. Returns how to start the database with `more` arguments.
    pub(crate) fn launch_spec(&self, more: Vec<String>) -> Result<LaunchSpec, EngineError> {
        let parameters = self.binaries.with_basedir(self.note_start()?);
        let text = settings::render(&self.config, &parameters, &self.paths);
        trine_engine_core::common::files::write_readable(&self.paths.settings(), &text)?;
        self.write_credentials()?;
        self.account.write(&self.paths.init_file(), self.init_file_statements().as_bytes())?;
        // MySQL does not start with a lock file that a power cut has left empty.
        let lock = self.paths.socket().with_extension("sock.lock");
        for left in [self.paths.socket(), lock, self.paths.sockets.join("mysqld.pid")] {
            remove_file(&left)?;
        }
        let mut args = vec![format!("--defaults-file={}", self.paths.settings().display())];
        args.push(format!("--init-file={}", self.paths.init_file().display()));
        args.extend(self.make_socket_certificate()?);
        args.extend(self.disk_arguments());
        args.extend(more);
        if self.has_store.load(Ordering::Relaxed) || self.own_file(own::XA_FROM).exists() {
            // A start would remove old files that are still needed. `backup/expiry.rs` sets the expiry again.
            args.push("--binlog-expire-logs-seconds=0".into());
        }
        Ok(LaunchSpec {
            socket: self.paths.run.join("guard.sock"),
            lock: self.paths.run.join("guard.lock"),
            log: self.paths.log.clone(),
            data: self.paths.data.clone(),
            workdir: None,
            account: self.account.change_to(),
            program: self.binaries.server(),
            args,
            env: environment(),
            cage: None,
        })
    }

    /// Writes the credentials for the database's own tools, and for administrators. Command lines must not
    /// have a password, because everybody can read them.
    pub(super) fn write_credentials(&self) -> Result<(), EngineError> {
        let quoted = self.credentials.get().superuser.replace('\\', "\\\\").replace('"', "\\\"");
        let socket = self.paths.socket();
        let client = |user: &str| {
            format!("[client]\nuser = {user}\npassword = \"{quoted}\"\nsocket = {}\n", socket.display())
        };
        self.account.write(&self.paths.credentials(), client(USER).as_bytes())?;
        // The database does not run `init_connect` for administrators, and would log some of their statements
        // on a standby, such as `analyze table`. So their client does the same as `standby_sessions.rs`: the
        // session is not logged if it begins while `init_connect` is that of a standby.
        let read_only = match self.config.dialect {
            Dialect::MariaDb => "",
            // `read_only` does not stop these users, and `super_read_only` is off before the open barrier.
            Dialect::MySql => ", session transaction_read_only = @@global.read_only",
        };
        let admin = format!(
            "{}[mysql]\ninit-command = \"set session sql_log_bin = @@global.init_connect not like \
             '{BEGIN_SESSION_CALL}%'{read_only}\"\n",
            client(ADMIN)
        );
        self.account.write_without_sync(&self.paths.admin_credentials(), admin.as_bytes())
    }

    pub(crate) async fn wait_until_up(&self) -> Result<(), EngineError> {
        match startup::first_session(&self.guard, || self.new_session(), is_login_refused).await? {
            Some(session) => {
                self.return_session(session);
                Ok(())
            }
            None => Err(self.start_failed().await),
        }
    }

    /// Completes the database's log as far as this needs no decision: tells the database how far its copy
    /// reaches, and applies what an earlier run had received.
    async fn apply_relay_log(&self) -> Result<(), EngineError> {
        match self.config.dialect {
            Dialect::MariaDb => self.mariadb_apply_relay_log().await,
            Dialect::MySql => self.mysql_apply_relay_log().await,
        }
    }

    /// Completes the database's log with everything that this copy has.
    ///
    /// Every operation that reads or moves the end of the log calls this first. If an agent has ended in the
    /// middle of a start, the database runs and its log is not complete.
    pub(crate) async fn complete_log(&self) -> Result<(), EngineError> {
        self.require_recovered().await?;
        match self.config.dialect {
            Dialect::MariaDb => self.mariadb_complete_log().await,
            Dialect::MySql => self.mysql_apply_relay_log().await,
        }
    }

    /// Completes the database's log with the part that a primary with this history has, too. Drops the rest,
    /// where this is possible.
    pub(crate) async fn complete_log_for(&self, history: &EpochHistory) -> Result<(), EngineError> {
        match self.config.dialect {
            Dialect::MariaDb => self.mariadb_complete_log_for(history).await,
            Dialect::MySql => self.mysql_apply_relay_log().await,
        }
    }

    async fn start_failed(&self) -> EngineError {
        let mark = self.log_mark.load(Ordering::Relaxed);
        let new = trine_platform::bytes_added(self.log_length(), mark);
        let FailedStart { text, log, why, .. } = FailedStart::read(&self.guard, &self.paths.log, new).await;
        if let Some(line) = text.lines().rfind(|l| l.contains(crate::observe::inspect::DISK_FULL_MESSAGE)) {
            return EngineError::DiskFull { path: self.paths.home.clone(), what: line.to_owned() };
        }
        if let Some(((name, value), why)) = refused_setting(&self.parameters(), &text) {
            return refusal(name, value, &why);
        }
        // No client has been let in yet, so no client has caused any of these lines.
        if let Some(error) = self.apparmor_error(&text) {
            return error;
        }
        if ENVIRONMENT_ERRORS.iter().any(|s| text.contains(s)) {
            return EngineError::StartRefused { why, log };
        }
        EngineError::StartFailed { why, log }
    }

    pub(crate) fn log_length(&self) -> u64 {
        fs::metadata(&self.paths.log).map_or(0, |m| m.len())
    }

    pub(crate) fn check_tool(&self, tool: &'static str, said: &ToolOutput) -> Result<(), EngineError> {
        match said {
            ToolOutput { ok: true, .. } => Ok(()),
            said if said.is_disk_full() => {
                Err(EngineError::DiskFull { path: self.paths.home.clone(), what: said.last_lines() })
            }
            said => Err(self
                .apparmor_error(&said.text)
                .unwrap_or(EngineError::Tool { tool, output: said.last_lines() })),
        }
    }

    /// Kills the processes that work in a folder, and waits until none is left. This blocks, so it does not
    /// run on the async threads.
    pub(crate) async fn kill_processes_in(&self, folder: &std::path::Path) -> Result<(), EngineError> {
        use trine_engine_core::guard::process_tree::{ProcessFilter, kill_and_wait};
        let folders = vec![folder.to_owned()];
        blocking(move || kill_and_wait(&folders, ProcessFilter::MariaDb, Duration::from_secs(10)))
            .await
            .map(drop)
            .map_err(|left| EngineError::StopFailed(format!("can't kill processes {left:?}")))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::engine_in_old_folder;

    #[test]
    fn the_data_of_another_cluster_is_not_started() {
        let dir = tempfile::tempdir().unwrap();
        let engine = engine_in_old_folder(dir.path());
        engine.paths.identity.remember(CopyId(7));
        fs::create_dir(&engine.paths.data).unwrap();
        fs::write(engine.own_file(own::IDENTITY), "8\n").unwrap();
        let refused = engine.claim_copy().err();
        assert!(matches!(refused, Some(EngineError::OtherCluster { .. })), "{refused:?}");
        assert_eq!(fs::read_dir(&engine.paths.data).unwrap().count(), 1);
    }

    #[test]
    fn a_copy_that_has_run_here_gets_its_identity_back() {
        let dir = tempfile::tempdir().unwrap();
        let engine = engine_in_old_folder(dir.path());
        let (identity, file) = (engine.config.identity, engine.own_file(own::IDENTITY));
        engine.paths.identity.remember(identity);
        fs::create_dir(&engine.paths.data).unwrap();
        fs::write(&file, format!("{identity}\n")).unwrap();
        for damaged in [Some(&b"99\n"[..]), Some(&[0xA5; 8]), None] {
            // The folder has no database, which is found out only later.
            let _ = engine.claim_copy();
            assert_eq!(fs::read_to_string(&file).unwrap(), format!("{identity}\n"));
            damaged.map_or_else(|| fs::remove_file(&file), |text| fs::write(&file, text)).unwrap();
            assert_eq!(engine.identity().unwrap(), Some(identity));
            engine.refuse_foreign_data().unwrap();
        }
    }

    #[test]
    fn only_what_trine_has_made_is_replaced() {
        let dir = tempfile::tempdir().unwrap();
        let engine = engine_in_old_folder(dir.path());
        engine.refuse_foreign_data().unwrap();
        fs::create_dir(&engine.paths.data).unwrap();
        engine.refuse_foreign_data().unwrap();
        // A backup that somebody is restoring, and then the complete backup.
        for file in ["aria_log_control", "ibdata1"] {
            fs::write(engine.paths.data.join(file), "").unwrap();
            let refused = engine.refuse_foreign_data();
            assert!(matches!(refused, Err(EngineError::ForeignData { .. })), "{file}: {refused:?}");
        }
        // A copy of trine that has lost a file is made anew.
        fs::write(engine.own_file(own::IDENTITY), "7\n").unwrap();
        fs::remove_file(engine.paths.data.join("ibdata1")).unwrap();
        assert!(matches!(engine.copy_state(), CopyState::Incomplete));
        engine.refuse_foreign_data().unwrap();
    }
}
