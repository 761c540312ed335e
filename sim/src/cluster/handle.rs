//! The agent's access to one node's simulated database: the common part of all engines.

use std::io;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::sleep;
use trine_engine_core::common::answer_gate::{AnswerGate, WaitWitness};
use trine_engine_core::{
    CopyId, CopyState, Credentials, DatabaseSettings, EngineError, Inspection, PendingRestart, ProcessState,
    Role, Versions,
};
use trine_platform::BoxStream;
use trine_protocol::Moment;

use super::database::Database;
use super::entry::EntryKind;
use super::plan::InjectedBug;
use super::session;
use super::world::{Shared, World};

/// How often to check whether an operation is complete.
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(1);

/// The longest duration of an inspection, as the trait `Engine` defines it.
const INSPECTION_TIMEOUT: Duration = Duration::from_millis(300);

/// The version of a new cluster, and the one that is installed beside it.
pub(super) const MAJOR_VERSIONS: (u32, u32) = (17, 18);

/// The database of one node.
#[derive(Clone, derive_more::Debug)]
#[debug("{i}")]
pub(super) struct DatabaseHandle {
    pub(super) world: Shared,
    /// The index of the node.
    pub(super) i: usize,
}

impl DatabaseHandle {
    pub(super) fn with<T>(&self, f: impl FnOnce(&mut World, usize) -> T) -> T {
        f(&mut self.world.lock(), self.i)
    }

    /// Waits for a random time between `least` and `most` milliseconds, and for as long as the agent or its
    /// machine is frozen.
    pub(super) async fn delay(&self, least: u64, most: u64) {
        let time = self.with(|w, _| w.between(least, most));
        sleep(Duration::from_millis(time)).await;
        while self.with(|w, i| w.machine(i).agent_frozen || w.machine(i).frozen) {
            sleep(POLL_INTERVAL).await;
        }
    }

    /// The same as [`DatabaseHandle::delay`] for an operation that needs the disk.
    pub(super) async fn disk_delay(&self, least: u64, most: u64) {
        self.delay(least, most).await;
        while self.with(|w, i| w.machine(i).db.faults.hung) {
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Checks that the database runs in this role. Returns its `run_id` value.
    pub(super) fn require_role(&self, needed: Role, operation: &'static str) -> Result<u64, EngineError> {
        self.with(|w, i| {
            let db = &w.machine(i).db;
            match db.is_running() {
                false => Err(EngineError::NotRunning),
                true if db.role != needed => {
                    Err(EngineError::WrongRole { operation, found: db.role, needed })
                }
                true => Ok(db.run_id),
            }
        })
    }

    /// Waits until `done` returns a value. Fails if the database ends first.
    pub(super) async fn wait<T>(
        &self,
        run_id: u64,
        mut done: impl FnMut(&mut World, usize) -> Option<T>,
    ) -> Result<T, EngineError> {
        loop {
            let found = self.with(|w, i| {
                if w.machine(i).db.run_id != run_id {
                    return Err(EngineError::NotRunning);
                }
                Ok(done(w, i))
            })?;
            match found {
                Some(found) => return Ok(found),
                None => sleep(POLL_INTERVAL).await,
            }
        }
    }

    pub(super) async fn inspect(&self, inspect: impl FnOnce(&mut World, usize) -> Inspection) -> Inspection {
        self.delay(0, 2).await;
        if self.with(|w, i| w.machine(i).db.is_running() && w.machine(i).db.faults.hung) {
            sleep(INSPECTION_TIMEOUT).await;
        }
        self.with(inspect)
    }

    /// The answer takes time, in which the database may lose its role.
    pub(super) async fn read_offset(
        &self,
        role: Role,
        of: fn(&mut World, usize, Role) -> u64,
    ) -> Result<u64, EngineError> {
        self.require_role(role, "say how far its readers see")?;
        let offset = self.with(|w, i| (!w.machine(i).db.faults.hung).then(|| of(w, i, role)));
        self.delay(0, 2).await;
        offset.ok_or(EngineError::NotRunning)
    }

    pub(super) async fn identity(&self) -> Option<CopyId> {
        self.delay(0, 2).await;
        self.with(|w, i| w.machine(i).db.id.map(CopyId))
    }

    pub(super) async fn bootstrap(&self) -> CopyId {
        self.disk_delay(20, 100).await;
        self.with(|w, i| {
            let id = w.between(1, u64::MAX - 1);
            let db = &mut w.machine(i).db;
            if db.copy == CopyState::Missing {
                db.replace(Vec::new());
                db.id = Some(id);
                w.trace(format!("{} has made the first copy", w.name(i)));
            }
            CopyId(w.machine(i).db.id.unwrap_or(id))
        })
    }

    pub(super) async fn reconfigure(&self, settings: &DatabaseSettings) -> Option<PendingRestart> {
        self.delay(0, 20).await;
        self.with(|w, i| {
            let db = &mut w.machine(i).db;
            db.parameters.written = settings.clone();
            db.parameters.pending().filter(|_| db.is_running())
        })
    }

    pub(super) fn versions(&self) -> Versions {
        let (old, new) = MAJOR_VERSIONS;
        let major = self.with(|w, i| if w.machine(i).db.is_upgraded() { new } else { old });
        Versions { database: Some(format!("{major}.0")) }
    }

    pub(super) fn set_credentials(&self, credentials: &Credentials) {
        self.with(|w, i| w.machine(i).db.app_password.clone_from(&credentials.app));
    }

    pub(super) fn set_app_password(&self) -> Result<(), EngineError> {
        self.require_role(Role::Primary, "change a password")?;
        self.with(|w, i| {
            let password = w.machine(i).db.app_password.parse().unwrap_or(0);
            w.append(i, EntryKind::Password(password));
        });
        Ok(())
    }

    pub(super) fn kill(&self) {
        self.with(|w, i| {
            let machine = w.machine(i);
            if machine.agent_frozen || machine.frozen {
                // The kill takes effect when the agent runs again.
                machine.pending_kill = true;
            } else {
                machine.db.kill();
            }
        });
    }

    pub(super) fn extend_deadline(&self, deadline: Moment) {
        self.with(|w, i| {
            let machine = w.machine(i);
            let clock = machine.clock.read();
            let guard = &mut machine.db.guard_deadline;
            // A deadline that has passed can't be extended.
            if guard.is_none_or(|g| g > clock) {
                *guard = Some(guard.unwrap_or(0).max(deadline.as_nanos()));
            }
        });
    }

    pub(super) fn process(&self) -> watch::Receiver<ProcessState> {
        self.with(|w, i| w.machine(i).db.process.subscribe())
    }

    pub(super) async fn connect(&self) -> io::Result<BoxStream> {
        self.delay(0, 2).await;
        let run_id = self.with(|w, i| {
            let db = &w.machine(i).db;
            db.is_running().then_some(db.run_id)
        });
        let run_id = run_id.ok_or(io::ErrorKind::ConnectionRefused)?;
        let (near, far) = tokio::io::duplex(4096);
        tokio::spawn(session::serve(self.world.clone(), self.i, run_id, far));
        Ok(AnswerGate::new(SimWitness { handle: self.clone(), run_id }).guard(Box::new(near)))
    }

    /// Checks that the database can start. Returns `false` if it runs already.
    pub(super) fn check_can_start(&self) -> Result<bool, EngineError> {
        self.with(|w, i| {
            if w.machine(i).equipment.has_volume_failed {
                return Err(EngineError::StartFailed { why: "I/O error".to_owned(), log: String::new() });
            }
            let db = &mut w.machine(i).db;
            match db.copy {
                CopyState::Missing => return Err(EngineError::NoCopy("data".into())),
                CopyState::Incomplete => {
                    return Err(EngineError::IncompleteCopy {
                        path: "data".into(),
                        why: "a rewind has begun".to_owned(),
                    });
                }
                CopyState::Complete => {}
            }
            if db.is_running() {
                return Ok(false);
            }
            if db.faults.failing_starts > 0 {
                db.faults.failing_starts -= 1;
                return Err(EngineError::StartFailed { why: "it refuses".to_owned(), log: String::new() });
            }
            if !db.parameters.start() {
                return Err(EngineError::StartFailed { why: "a bad value".to_owned(), log: String::new() });
            }
            Ok(true)
        })
    }

    /// Checks that the old copy receives nothing while the new copy is made. Otherwise the old copy could
    /// acknowledge commits that neither copy has afterwards.
    pub(super) fn check_cut_off(&self, takes_the_log: impl FnOnce(&Database) -> bool) {
        self.with(|w, i| {
            let db = &w.machine(i).db;
            let is_cut_off = !db.is_running() || !takes_the_log(db);
            if !is_cut_off {
                w.report_violation(format!(
                    "{} is copied anew while its old copy still takes the log",
                    w.name(i)
                ));
            }
        });
    }

    pub(super) fn disk_full_error(&self) -> EngineError {
        EngineError::DiskFull { path: "data".into(), what: "copying".to_owned() }
    }
}

/// The trace of cancelled waits in one run of a database.
#[derive(Debug)]
struct SimWitness {
    handle: DatabaseHandle,
    run_id: u64,
}

#[async_trait::async_trait]
impl WaitWitness for SimWitness {
    fn is_quiet(&self) -> bool {
        self.handle.with(|w, i| {
            let overlooks = w.bug == Some(InjectedBug::AnswersAtOnce);
            let db = &w.machine(i).db;
            overlooks || db.run_id == self.run_id && db.traced <= db.released
        })
    }

    async fn settle(&self) -> Result<(), EngineError> {
        let commit = |w: &mut World, i: usize| {
            let epoch = w.machine(i).db.epoch;
            Some(w.append(i, EntryKind::Barrier(epoch)))
        };
        let place = self.handle.wait(self.run_id, commit).await?;
        self.handle.wait(self.run_id, |w, i| (w.machine(i).db.released >= place).then_some(())).await
    }
}
