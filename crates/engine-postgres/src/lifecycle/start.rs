//! Starts and stops the database.

use std::fs;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::atomic::Ordering;
use std::time::Duration;

use rustix::process::Signal;
use trine_engine_core::common::files::has_entries;
use trine_engine_core::common::startup::{self, FailedStart};
use trine_engine_core::common::tool::environment;
use trine_engine_core::common::work_watch::while_working;
use trine_engine_core::common::{safe_fs, temp_folder};
use trine_engine_core::guard::messages::LaunchSpec;
use trine_engine_core::guard::{blocking, process_tree};
use trine_engine_core::{CopyId, CopyState, EngineError, ProcessState, copy_state_after};

use super::adopt::LAST_START;
use super::start_errors::{RECOVERY_MARKER, StartFailure, blame_data, classify_failure};
use crate::binaries::data_major;
use crate::config::LiveSettings;
use crate::config::limits::{self, Limits};
use crate::paths::{remove_file, remove_tree, sync_dir};
use crate::{Postgres, timeline};

/// How long a clean stop may make no progress.
const STOP_TIMEOUT: Duration = Duration::from_secs(60);

/// The slot of the subscriptions with `retain_dead_tuples`, which each primary creates anew. A standby can't
/// drop it, and its feedback would keep the primary from removing any dead row.
const CONFLICT_SLOT: &str = "pg_replslot/pg_conflict_detection";

/// The offset of the system identifier in a WAL file (`xlp_sysid`).
const WAL_IDENTITY_AT: u64 = 24;

impl Postgres {
    pub(crate) async fn attach(&self) -> Result<ProcessState, EngineError> {
        let _lock = self.operation_lock.lock().await;
        let found = self.guard.attach(self.paths.process_folders()).await?;
        if found {
            let text = fs::read_to_string(self.paths.conf.join("live.conf")).unwrap_or_default();
            let live = LiveSettings::parse(&text).unwrap_or_else(LiveSettings::unknown);
            self.tuning.lock().followed_at = Some(0);
            *self.live.lock() = live;
            self.log_mark.store(self.log_length(), Ordering::Relaxed);
        }
        self.finish_clone()?;
        remove_tree(&self.paths.private())?;
        self.inspections.begin_with(self.copy_state());
        Ok(*self.guard.state().borrow())
    }

    pub(crate) async fn start(&self) -> Result<(), EngineError> {
        let _lock = self.operation_lock.lock().await;
        self.check_copy()?;
        self.start_as(&LiveSettings::default()).await
    }

    /// The state of the copy. Reads a few small files.
    pub(crate) fn copy_state(&self) -> CopyState {
        copy_state_after(&self.check_copy())
    }

    /// Fails with the reason if the copy is missing or incomplete.
    fn check_copy(&self) -> Result<(), EngineError> {
        self.check_data_directory()?;
        self.paths.copy_log().check()
    }

    fn check_data_directory(&self) -> Result<(), EngineError> {
        let data = &self.paths.data;
        let incomplete = |why: String| Err(EngineError::IncompleteCopy { path: data.clone(), why });
        if !has_entries(data)? {
            return Err(EngineError::NoCopy(data.clone()));
        }
        if !data.join("PG_VERSION").exists() {
            return incomplete("it has no PG_VERSION".into());
        }
        if data_major(data).is_none() {
            return incomplete("its PG_VERSION can't be read".into());
        }
        let of_template = data_major(&data.join("base/1"));
        if of_template.is_some() && of_template != data_major(data) && self.binaries().is_err() {
            return incomplete("its PG_VERSION is not that of its databases".into());
        }
        let is_linked = || self.paths.fresh.exists() && data.join(crate::upgrade::SET_ASIDE_CONTROL).exists();
        if !data.join("global/pg_control").exists() && !is_linked() {
            return incomplete("it has no global/pg_control".into());
        }
        match self.rewind_mark() {
            Some(mark) => incomplete(mark.why()),
            None => Ok(()),
        }
    }

    /// Refuses to replace files that trine has not made. trine itself leaves an unusable copy only after an
    /// interrupted rewind, and marks this copy. A disk may spoil a copy that has run here.
    pub(crate) fn refuse_foreign_data(&self) -> Result<(), EngineError> {
        match self.check_data_directory() {
            Err(EngineError::IncompleteCopy { path, why })
                if self.rewind_mark().is_none() && !self.has_run_here() =>
            {
                Err(EngineError::ForeignData { path, why })
            }
            _ => Ok(()),
        }
    }

    /// Whether the data directory was last started by this node, and has WAL of this cluster. A backup that
    /// somebody is restoring has no `postmaster.opts`, or another identity.
    fn has_run_here(&self) -> bool {
        let identity_of = |segment: fs::DirEntry| {
            let mut identity = [0; 8];
            safe_fs::open(&segment.path()).ok()?.read_exact_at(&mut identity, WAL_IDENTITY_AT).ok()?;
            Some(CopyId(u64::from_ne_bytes(identity)))
        };
        let last_start = safe_fs::read_to_string(&self.paths.data.join(LAST_START)).unwrap_or_default();
        let segments = fs::read_dir(self.paths.wal()).into_iter().flatten().flatten();
        last_start.contains(&format!("config_file={}/", self.paths.conf.display()))
            && segments.filter_map(identity_of).any(|found| self.paths.identity.is_own(found))
    }

    /// Starts the database as a standby with the settings `live`, or waits for a database that already runs.
    pub(crate) async fn start_as(&self, live: &LiveSettings) -> Result<(), EngineError> {
        loop {
            let runs =
                self.database_pid().is_ok() || self.guard.attach(vec![self.paths.data.clone()]).await?;
            if !runs {
                self.end_early_receiver().await?;
                self.forget_early_log()?;
                self.log_mark.store(self.log_length(), Ordering::Relaxed);
                *self.deadline.lock() = None;
                self.tuning.lock().followed_at.take_if(|_| live.link.is_none());
                let spec = self.prepare(live).await?;
                self.link_tablespaces();
                self.guard.spawn(&spec).await?;
            }
            let Err(error) = self.wait_until_up().await else { return Ok(()) };
            // The database that ran may have been stopping, or the replay may have come to a higher limit.
            let may_start_now = self.database_pid().is_err()
                && (runs
                    || self.control().await.is_ok_and(|control| self.raise_floor(&control.min_settings)));
            if !may_start_now {
                return Err(error);
            }
        }
    }

    pub(super) async fn wait_until_up(&self) -> Result<(), EngineError> {
        let is_refusal = |e: &EngineError| e.refused_login().is_some() || e.refused_session().is_some();
        let first = tokio::select! {
            first = startup::first_session(&self.guard, || self.new_session(), is_refusal) => first,
            closed = self.become_closed() => return closed,
        };
        match first {
            Ok(Some(session)) => {
                self.is_untried.store(false, Ordering::Relaxed);
                self.drop_slots(&session, false).await;
                self.return_session(session);
                Ok(())
            }
            Ok(None) => Err(self.start_failed().await),
            // A database that may have served sessions needs a restart before its data is blamed.
            Err(e) if e.refused_login().is_some() || !self.is_untried.load(Ordering::Relaxed) => Err(e),
            Err(e) => match e.refused_session().map(|said| format!("FATAL:  {said}")) {
                Some(said) => Err(self.refused_setting(&said).unwrap_or_else(|| blame_data(e))),
                None => Err(e),
            },
        }
    }

    pub(crate) async fn start_failed(&self) -> EngineError {
        let mark = self.log_mark.load(Ordering::Relaxed);
        let new = trine_platform::bytes_added(self.log_length(), mark);
        let FailedStart { text, log, exit, why } = FailedStart::read(&self.guard, &self.paths.log, new).await;
        let has_begun = self.paths.data.join(RECOVERY_MARKER).exists();
        if !has_begun && let Some(refused) = self.refused_setting(&text) {
            return refused;
        }
        let by_itself = exit.is_some_and(|e| !e.deadline && e.code.is_some());
        match classify_failure(&text) {
            StartFailure::Data if has_begun && by_itself => EngineError::StartFailed { why, log },
            StartFailure::Tablespace(why) if has_begun => EngineError::NeedsRebuild(why),
            _ => EngineError::StartRefused { why, log },
        }
    }

    /// Moves the WAL of the stopped copy to where it belongs.
    pub(crate) fn settle_log(&self) -> Result<(), EngineError> {
        self.account.admit_to(self.paths.log_disk.as_deref())?;
        self.paths.copy_log().settle()
    }

    /// Writes everything that a start needs, and returns the launch spec for the guard.
    pub(crate) async fn prepare(&self, live: &LiveSettings) -> Result<LaunchSpec, EngineError> {
        let control = self.control().await?;
        // Nothing in the directory may be written before this check.
        self.paths.identity.check(&self.paths.data, control.identity)?;
        self.settle_log()?;
        let temp = temp_folder::renew(&self.paths.dir, &self.paths.dir, &self.account);
        temp_folder::link(&self.paths.data.join("base"), "pgsql_tmp", temp.as_deref())?;
        self.was_primary.store(control.was_primary(), Ordering::Relaxed);
        timeline::remove_diverged(&self.paths.wal(), &control, &self.paths.kept.join("histories"))?;
        self.remove_credentials(live)?;
        self.copy_certificates(&self.paths.sockets)?;
        self.inherit_limits(&control.min_settings)?;
        self.raise_floor(&control.min_settings);
        self.write_ident()?;
        self.write_admin_password()?;
        self.write_live(live)?;
        self.forget_extensions()?;
        self.strip_auto_conf()?;
        self.account.write(&self.paths.data.join("standby.signal"), b"")?;
        remove_file(&self.paths.data.join("recovery.signal"))?;
        let slot = self.paths.data.join(CONFLICT_SLOT);
        if slot.exists() {
            let folder = slot.clone();
            let removed = self.account.with_own_rights(move || fs::remove_dir_all(folder)).await;
            removed.map_err(EngineError::io("remove", &slot))?;
        }
        let floor = self.tuning.lock().floor.clone();
        self.launch_spec(floor)
    }

    /// Writes the user's settings, and returns how to start the database with at least these limits.
    pub(super) fn launch_spec(&self, floor: Limits) -> Result<LaunchSpec, EngineError> {
        let (binaries, conf) = (self.binaries()?, |name: &str| self.paths.conf.join(name));
        self.note_start(self.write_settings()?)?;
        self.is_untried.store(true, Ordering::Relaxed);
        remove_file(&self.paths.data.join(RECOVERY_MARKER))?;
        remove_stale_pid_file(&self.paths.data)?;
        for socket in [self.paths.socket(self.config.port), self.paths.admin_socket(self.config.port)] {
            remove_file(&socket)?;
            remove_file(&socket.with_extension(format!("{}.lock", self.config.port)))?;
        }
        sync_dir(&self.paths.data)?;
        let file = |key: &str, name: &str| ["-c".to_owned(), format!("{key}={}", conf(name).display())];
        let mut args = vec!["-D".to_owned(), self.paths.data.display().to_string()];
        args.extend(file("config_file", "postgresql.conf"));
        args.extend(file("hba_file", "pg_hba.conf"));
        args.extend(file("ident_file", "pg_ident.conf"));
        args.push(self.log_level_argument());
        // An argument also overrides `ALTER SYSTEM`.
        for (setting, least) in limits::above(floor, &self.wanted_limits()?) {
            tracing::info!(setting, least, "raised a setting: the primary of this data has a higher value");
            args.push(format!("--{setting}={least}"));
        }
        Ok(LaunchSpec {
            socket: self.paths.run.join("guard.sock"),
            lock: self.paths.run.join("guard.lock"),
            log: self.paths.log.clone(),
            data: self.paths.data.clone(),
            workdir: None,
            account: self.account.change_to(),
            program: binaries.program("postgres"),
            args,
            env: environment(),
            cage: None,
        })
    }

    pub(crate) fn log_length(&self) -> u64 {
        fs::metadata(&self.paths.log).map_or(0, |m| m.len())
    }

    pub(crate) async fn stop(&self) -> Result<(), EngineError> {
        let _lock = self.operation_lock.lock().await;
        self.stop_locked().await?;
        self.tuning.lock().floor.clear();
        Ok(())
    }

    pub(crate) async fn checkpoint(&self) -> Result<(), EngineError> {
        let session = self.session().await?;
        session.run("make a checkpoint", "checkpoint").await?;
        self.return_session(session);
        Ok(())
    }

    pub(crate) async fn stop_locked(&self) -> Result<(), EngineError> {
        let mut state = self.guard.state();
        if *state.borrow() == ProcessState::Stopped && self.database_pid().is_err() {
            return Ok(());
        }
        self.guard.signal(Signal::INT);
        let stopped = async {
            tokio::select! {
                _ = state.wait_for(|s| *s == ProcessState::Stopped) => {}
                () = self.end_consumers() => {}
            }
        };
        let stopped = while_working(|| self.database_pid().ok(), STOP_TIMEOUT, stopped).await;
        let why = || format!("it has made no progress for {} s", STOP_TIMEOUT.as_secs());
        stopped.ok_or_else(|| EngineError::StopFailed(why()))
    }

    /// Kills the processes that work in a folder, and waits for their end outside the async threads.
    pub(crate) async fn kill_processes_in(&self, folder: &Path) -> Result<(), EngineError> {
        let folders = vec![folder.to_owned()];
        blocking(move || {
            process_tree::kill_and_wait(
                &folders,
                process_tree::ProcessFilter::Postgres,
                Duration::from_secs(10),
            )
        })
        .await
        .map(drop)
        .map_err(|left| EngineError::StopFailed(format!("can't kill processes {left:?}")))
    }
}

/// Removes a `postmaster.pid` that would keep PostgreSQL from starting: a power cut has damaged it, or
/// its process number now belongs to another process. (No process of the database is left when this function
/// is called. If no process has the number, the file stays: PostgreSQL uses it to check its shared memory.)
fn remove_stale_pid_file(data: &Path) -> Result<(), EngineError> {
    let path = data.join("postmaster.pid");
    let pid = safe_fs::read_to_string(&path).ok().and_then(|t| t.lines().next()?.trim().parse::<u32>().ok());
    match pid.and_then(process_tree::pid) {
        Some(pid) if rustix::process::test_kill_process(pid).is_err() => Ok(()),
        _ => remove_file(&path),
    }
}
