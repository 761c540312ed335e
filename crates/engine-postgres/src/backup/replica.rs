//! A read replica: a hot standby without a primary, whose log comes from the store.

use std::ops::Range;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;
use std::{fs, io};

use async_trait::async_trait;
use tokio::sync::Mutex as AsyncMutex;
use tokio::time::timeout;
use trine_engine_core::common::files::{give_tree, sync_all, write_readable};
use trine_engine_core::common::threads::Threads;
use trine_engine_core::{CopyState, EngineError, ReplicaDatabase, ReplicaProgress};
use trine_platform::{BoxStream, LocalStream};
use trine_protocol::{ClientOrigin, KillOutcome, KillRequest};
use trine_protocol::{Epoch, Position};
use trine_store::{LogHistory, LogReader};

use super::tablespace_filter::TablespaceFilter;
use super::wal::WalLayout;
use super::wal_feed::WalFeed;
use crate::binaries::{PgBinaries, data_major};
use crate::config::LiveSettings;
use crate::control_data::{ControlData, parse_lsn};
use crate::host_rules::HostRule;
use crate::session::PgSession;
use crate::{Postgres, hba};

/// How many bytes of log may wait for the replay, unless one record is longer.
const MAX_WAITING: u64 = 256 << 20;
/// The maximum length of a record (`XLogRecordMaxSize`), with room for the headers of its pages.
const MAX_RECORD: u64 = 1100 << 20;
/// After this time without replay, the next record may be one that is longer than [`MAX_WAITING`].
const STALL: Duration = Duration::from_secs(5);
/// How long the database may take to say how far it is.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(60);

/// These settings override those of the user and of `alter system`. The replica archives nothing, and keeps
/// no log for others. PostgreSQL logs a line for each look at the end of the log, so it looks less often than
/// on a node.
const SETTINGS: [&str; 6] = [
    "listen_addresses=",
    "ssl=off",
    "archive_mode=off",
    "wal_keep_size=0",
    "wal_recycle=off",
    "wal_retrieve_retry_interval=500ms",
];

/// The PostgreSQL of a read replica.
#[derive(Debug)]
pub(crate) struct PostgresReplica {
    postgres: Arc<Postgres>,
    threads: Arc<Threads>,
    copy: AsyncMutex<Option<OpenCopy>>,
    /// The process number of the database, if clients may reach it. Otherwise 0.
    ready: AtomicU32,
}

#[derive(Debug)]
struct OpenCopy {
    filter: TablespaceFilter,
    feed: WalFeed,
    /// The database can start when it has the log up to this offset. `None`: it was started.
    start_at: Option<u64>,
    /// The replica's own connection.
    session: Option<PgSession>,
    /// The end of the replay, and when it was first seen.
    replayed: (u64, trine_protocol::Moment),
}

impl PostgresReplica {
    pub(crate) fn new(postgres: Arc<Postgres>, threads: Arc<Threads>) -> Self {
        Self { postgres, threads, copy: AsyncMutex::default(), ready: AtomicU32::new(0) }
    }

    async fn start(&self) -> Result<(), EngineError> {
        let pg = &*self.postgres;
        pg.log_mark.store(pg.log_length(), Ordering::Relaxed);
        let mut spec = pg.prepare(&LiveSettings::default()).await?;
        // A reload complains if the files name another address than the arguments.
        write_readable(&pg.paths.conf.join("live.conf"), "listen_addresses = ''\n")?;
        self.write_hba("trust")?;
        // An older version has locked them.
        pg.lock_tablespaces(&pg.paths.data, false)?;
        spec.args.extend(SETTINGS.into_iter().flat_map(|setting| ["-c", setting]).map(str::to_owned));
        pg.guard.spawn(&spec).await
    }

    /// Writes `pg_hba.conf`, with this method for the role `trine`.
    fn write_hba(&self, method: &str) -> Result<(), EngineError> {
        let pg = &*self.postgres;
        let admin = pg.account.is_other().then_some(pg.account.name.as_str());
        let of_node = hba::render(&pg.tuning.lock().settings.hba, admin);
        let local: String = of_node.split_inclusive('\n').filter(|line| !line.starts_with("host")).collect();
        let text = format!("local all trine {method}\n{local}");
        write_readable(&pg.paths.conf.join("pg_hba.conf"), &text)
    }

    /// Does the next step towards a database that clients may reach. Returns whether this is the case.
    ///
    /// The replica does not know the cluster's passwords. So `trine` logs in once without a password, and
    /// clients get in only when the database refuses this role.
    async fn admit_clients(&self, copy: &mut OpenCopy) -> Result<bool, EngineError> {
        let pg = &*self.postgres;
        let Ok(pid) = pg.database_pid() else { return Err(pg.start_failed().await) };
        match pg.new_session().await {
            Ok(session) => {
                if copy.session.is_none() && !HostRule::all(&pg.tuning.lock().settings.hba).is_empty() {
                    // The rules look roles up, and no later login succeeds.
                    pg.return_session(pg.new_session().await?);
                }
                if copy.session.is_none() {
                    pg.survey_replica(&session).await?;
                }
                copy.session.get_or_insert(session);
                pg.guard.mark_answered(pid);
                self.write_hba("reject")?;
                pg.reload()?;
                Ok(false)
            }
            Err(error) if error.refused_login().is_some() && copy.session.is_some() => {
                self.ready.store(pid, Ordering::SeqCst);
                Ok(true)
            }
            Err(error) if error.refused_session().is_some() => Err(error),
            Err(_) => Ok(false),
        }
    }
}

#[async_trait]
impl ReplicaDatabase for PostgresReplica {
    async fn stop(&self) -> Result<(), EngineError> {
        self.ready.store(0, Ordering::SeqCst);
        *self.copy.lock().await = None;
        self.postgres.attach().await?;
        self.postgres.stop().await.inspect_err(|_| self.postgres.guard.kill())
    }

    async fn remove_copy(&self) -> Result<(), EngineError> {
        self.postgres.paths.copy_log().remove_copy(&self.postgres.paths.data)
    }

    async fn install(&self, folder: &Path) -> Result<(), EngineError> {
        let pg = &*self.postgres;
        let binaries = PgBinaries::find(pg.config.bin_dir.as_deref(), data_major(folder))?;
        if let Some(owner) = pg.account.owner() {
            give_tree(folder, owner).map_err(EngineError::io("change the owner of", folder))?;
        }
        let identity = ControlData::read(&binaries, &pg.account, folder).await?.identity;
        let data = &pg.paths.data;
        let rename = || fs::rename(folder, data).map_err(EngineError::io("move the copy to", data));
        pg.paths.identity.replace(identity, rename)?;
        sync_all(data).await
    }

    /// A failover may cut the log within a record, which nobody has applied. The control file says how much
    /// of the log the files contain, also after a crash.
    async fn can_follow(&self, history: &LogHistory) -> Result<bool, EngineError> {
        let control = self.postgres.control().await?;
        let has = |timeline, offset| history.contains(Position { epoch: Epoch(timeline), offset });
        Ok(has(control.timeline, control.checkpoint + 1)
            && has(control.consistent_timeline, control.consistent_at))
    }

    async fn open(&self, backup: Range<u64>) -> Result<(), EngineError> {
        let pg = &*self.postgres;
        if pg.copy_state() != CopyState::Complete {
            return Err(EngineError::NoCopy(pg.paths.data.clone()));
        }
        // The files must not move while the feed writes them.
        pg.settle_log()?;
        let control = pg.control().await?;
        // PostgreSQL begins at the checkpoint in this file, and removes the file at its first start.
        let from = if pg.paths.data.join("backup_label").exists() { backup.start } else { control.redo };
        let layout = WalLayout { segment: control.segment, page: control.wal_page };
        let feed = WalFeed::begin(pg.paths.wal(), pg.account.clone(), layout, from)?;
        let start_at = Some(backup.end.max(control.consistent_at).max(control.checkpoint + 1));
        let replayed = (0, pg.clock.now());
        let filter = TablespaceFilter::new(layout, feed.end);
        *self.copy.lock().await = Some(OpenCopy { filter, feed, start_at, session: None, replayed });
        Ok(())
    }

    async fn progress(&self) -> Result<ReplicaProgress, EngineError> {
        const ACTION: &str = "report its replay";
        const REPLAY: &str = "select pg_last_wal_replay_lsn()::text, pg_is_wal_replay_paused()";
        let mut copy = self.copy.lock().await;
        let copy = copy.as_mut().ok_or(EngineError::NotRunning)?;
        let received = copy.feed.end + copy.filter.held.len() as u64;
        let starting = ReplicaProgress { received, visible: None, is_full: false };
        if copy.start_at.take_if(|needed| received >= *needed).is_some() {
            self.start().await?;
        }
        let is_ready = self.ready.load(Ordering::SeqCst) != 0;
        if copy.start_at.is_some() || !(is_ready || self.admit_clients(copy).await?) {
            return Ok(starting);
        }
        let session = copy.session.as_ref().ok_or(EngineError::NotRunning)?;
        let rows = timeout(ANSWER_TIMEOUT, session.client.query_typed(REPLAY, &[])).await;
        let rows = rows.map_err(|_| EngineError::Timeout(ACTION))?.map_err(EngineError::sql(ACTION))?;
        let row = rows.first().ok_or(EngineError::Unreadable { action: ACTION })?;
        let replayed = row.get::<_, Option<&str>>(0).and_then(parse_lsn);
        let replayed = replayed.ok_or(EngineError::Unreadable { action: ACTION })?;
        if row.get(1) {
            // The next start takes the new values from the control file.
            let why = "PostgreSQL has paused the replay, as it does when the primary has raised a setting \
                such as max_connections";
            return Err(EngineError::RestoreFailed(why.to_owned()));
        }
        let is_in_order = timeout(ANSWER_TIMEOUT, self.postgres.is_replica_in_order(session)).await;
        let visible = is_in_order.map_err(|_| EngineError::Timeout(ACTION))??.then_some(replayed);
        let now = self.postgres.clock.now();
        if replayed != copy.replayed.0 {
            copy.replayed = (replayed, now);
        }
        let limit = if now.since(copy.replayed.1) > STALL { MAX_RECORD } else { MAX_WAITING };
        Ok(ReplicaProgress { received, visible, is_full: received >= replayed + limit })
    }

    async fn apply(&self, mut log: LogReader) -> Result<(), EngineError> {
        let mut copy = self.copy.lock().await;
        let copy = copy.as_mut().ok_or(EngineError::NotRunning)?;
        while let Some(bytes) = log.next_bytes().await? {
            let bytes = copy.filter.push(&bytes);
            let history = log.history.up_to(copy.feed.end + bytes.len() as u64);
            copy.feed.append(&history, &bytes)?;
        }
        Ok(())
    }

    async fn connect(&self, origin: ClientOrigin) -> io::Result<BoxStream> {
        let ready = self.ready.load(Ordering::SeqCst);
        let socket = LocalStream::connect(self.postgres.paths.socket(self.postgres.config.port)).await?;
        // A database that was started meanwhile still lets `trine` in without a password.
        if ready == 0 || ready != self.ready.load(Ordering::SeqCst) {
            return Err(io::Error::other("the database is starting"));
        }
        Ok(self.postgres.filter_login(&self.threads, ready, origin, Box::new(socket)))
    }

    async fn kill_session(&self, _: KillRequest) -> Result<KillOutcome, EngineError> {
        Ok(KillOutcome::Unknown)
    }

    fn pid(&self) -> Option<u32> {
        self.postgres.database_pid().ok()
    }

    fn problem(&self) -> Option<String> {
        self.postgres.why_no_readers()
    }
}
