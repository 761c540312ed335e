//! Promotes a standby to the primary of exactly one epoch.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::sleep;
use trine_engine_core::common::safe_fs;
use trine_engine_core::{CopyId, EngineError, EpochHistory, Role};
use trine_protocol::{Epoch, NodeName};

use crate::control_data::parse_lsn;
use crate::replication::{log_start, spare_files};
use crate::session::PgSession;
use crate::timeline::{self, MAX_TIMELINE};
use crate::{Postgres, tablespaces};

/// How often a database that is being promoted is checked.
const POLL_INTERVAL: Duration = Duration::from_millis(2);

/// The first checkpoint fills the disk's queue, so the epoch opens and its clients log in before.
const CHECKPOINT_DELAY: Duration = Duration::from_millis(250);

/// Whether the database is a standby, the WAL file and the offset that it writes (empty on a standby), the
/// timeline of its last checkpoint, its identity, and the size of a WAL file in bytes.
const PRIMARY_STATE: &str = "select pg_is_in_recovery(), \
    case when pg_is_in_recovery() then '' else pg_walfile_name(pg_current_wal_insert_lsn()) end, \
    case when pg_is_in_recovery() then '0/0' else pg_current_wal_flush_lsn() end::text, \
    (select timeline_id from pg_control_checkpoint()), (select system_identifier from pg_control_system()), \
    (select bytes_per_wal_segment from pg_control_init())";

/// The state of a primary, as the database reports it.
pub(crate) struct PrimaryState {
    pub(crate) timeline: u64,
    pub(crate) flushed: u64,
    pub(crate) identity: CopyId,
    pub(crate) checkpoint_timeline: u64,
    /// The size of a WAL file in bytes.
    segment: u64,
}

impl Postgres {
    /// Reads the state of the primary. `None`: the database is a standby.
    pub(crate) async fn primary_state(
        &self,
        session: &PgSession,
    ) -> Result<Option<PrimaryState>, EngineError> {
        let asked = session.client.query_one(PRIMARY_STATE, &[]).await;
        let row = asked.map_err(EngineError::sql("report its timeline"))?;
        if row.get::<_, bool>(0) {
            return Ok(None);
        }
        let file: String = row.get(1);
        Ok(Some(PrimaryState {
            timeline: file.get(..8).and_then(|t| u64::from_str_radix(t, 16).ok()).unwrap_or(0),
            flushed: parse_lsn(row.get(2)).unwrap_or(0),
            checkpoint_timeline: u64::try_from(row.get::<_, i32>(3)).unwrap_or(0),
            identity: CopyId(row.get::<_, i64>(4).cast_unsigned()),
            segment: u64::try_from(row.get::<_, i32>(5)).unwrap_or(0),
        }))
    }

    pub(crate) async fn promote(
        this: &Arc<Self>,
        epoch: Epoch,
        members: &BTreeSet<NodeName>,
        is_planned: bool,
        last_loss: Option<Epoch>,
    ) -> Result<(), EngineError> {
        let _lock = this.operation_lock.lock().await;
        let session = this.session_unless_closed().await?;
        let was_closed = session.is_none();
        let mut session = match session {
            Some(session) => session,
            None => {
                this.prepare_promotion(epoch).await?;
                this.promote_closed().await?
            }
        };
        this.release_slots(&session, epoch, last_loss).await?;
        let before = this.primary_state(&session).await?;
        let has_served = before.is_some() && !was_closed;
        let identity = if let Some(primary) = before {
            this.check_timeline(epoch, &primary)?;
            this.update_slots(&session, members).await?;
            primary.identity
        } else {
            this.prepare_promotion(epoch).await?;
            this.hand_on_spare_files(&session, this.log_end(&session).await?, epoch).await?;
            session.run("promote itself", "select pg_promote(false)").await?;
            // The new primary must keep the log for its members from its first byte on.
            this.update_slots(&session, members).await?;
            tokio::spawn(Arc::clone(this).open_spare_sessions());
            let primary = loop {
                if let Some(primary) = this.primary_state(&session).await? {
                    break primary;
                }
                sleep(POLL_INTERVAL).await;
            };
            this.check_timeline(epoch, &primary)?;
            // A database that has just started has little to write.
            let has_followed = this.tuning.lock().followed_at.is_some();
            if is_planned || !has_followed {
                session = this.lower_limits(session).await?;
            }
            primary.identity
        };
        this.paths.identity.remember(identity);
        this.watch_waits(epoch).await?;
        this.watch_commits(&session, epoch, has_served).await?;
        this.release_unlogged(&session).await?;
        // The roles are corrected before the standbys connect, because the standbys log in with one of these
        // roles.
        if let Err(e) = this.repair_roles(&session).await {
            tracing::warn!(error = %e.chain(), "can't check the cluster's roles");
        }
        // The end of the replayed log may have changed the order of the indexes.
        this.read_orders(&session).await?;
        this.return_session(session);
        Ok(())
    }

    async fn prepare_promotion(&self, epoch: Epoch) -> Result<(), EngineError> {
        self.cut_replication().await?;
        self.prepare_timeline(epoch)?;
        self.lock_tablespaces(&self.paths.data, false)
    }

    /// On a standby that receives no log: `epoch` begins at the offset `end`.
    pub(super) async fn hand_on_spare_files(
        &self,
        session: &PgSession,
        end: u64,
        epoch: Epoch,
    ) -> Result<(), EngineError> {
        let asked = "select pg_size_bytes(current_setting('wal_segment_size'))";
        let row = session.client.query_typed_one(asked, &[]).await;
        let segment: i64 = row.map_err(EngineError::sql("report its settings"))?.get(0);
        spare_files::hand_on(&self.paths.wal(), segment.cast_unsigned(), end, epoch.0)
    }

    /// Opens the sessions for the barrier and the standbys' questions while the promotion waits for the disk.
    async fn open_spare_sessions(self: Arc<Self>) {
        let (first, second) = tokio::join!(self.session(), self.session());
        for session in [first, second].into_iter().flatten() {
            // The first statement of a session fills its caches.
            if self.primary_state(&session).await.is_ok() {
                self.return_session(session);
            }
        }
    }

    fn check_timeline(&self, epoch: Epoch, primary: &PrimaryState) -> Result<(), EngineError> {
        if primary.timeline == epoch.0 {
            return Ok(());
        }
        let why = format!("it is the primary of timeline {}", primary.timeline);
        Err(EngineError::PromoteFailed { epoch, why })
    }

    /// Makes sure that the next timeline gets the number of the epoch, and that followers find a history file
    /// for each number before it.
    fn prepare_timeline(&self, epoch: Epoch) -> Result<(), EngineError> {
        let failed = |why: String| Err(EngineError::PromoteFailed { epoch, why });
        let wal = self.paths.wal();
        if epoch.0 < 2 || epoch.0 > MAX_TIMELINE {
            return failed(format!("the epoch of a promotion must be between 2 and {MAX_TIMELINE}"));
        }
        for timeline in timeline::list(&wal).map_err(EngineError::io("read the timelines in", &wal))? {
            let path = wal.join(timeline::file_name(timeline));
            let file = safe_fs::open(&path).and_then(|file| file.metadata());
            let empty = file.map_err(EngineError::io("look at", &path))?.len() == 0;
            match (timeline >= epoch.0, empty) {
                (true, true) => crate::paths::remove_file(&path)?,
                (true, false) => return failed(format!("its WAL already contains timeline {timeline}")),
                (false, _) => {}
            }
        }
        timeline::create_history_files(&wal, &self.account, 2, epoch.0 - 1)
    }

    /// Makes the first checkpoint of a primary in its own epoch. Other nodes can rewind to the primary only
    /// after this checkpoint.
    pub(crate) async fn checkpoint_once(self: Arc<Self>, epoch: Epoch) {
        sleep(CHECKPOINT_DELAY).await;
        if self.database_pid().is_err() {
            return;
        }
        let done = async {
            let session = self.session().await?;
            if self.primary_state(&session).await?.is_some_and(|p| p.checkpoint_timeline < epoch.0) {
                session.run("make its first checkpoint as a primary", "checkpoint").await?;
            }
            self.return_session(session);
            Ok::<(), EngineError>(())
        };
        if let Err(e) = done.await {
            tracing::warn!(error = %e.chain(), "can't make the first checkpoint after the promotion");
        }
    }

    pub(crate) async fn set_members(&self, members: &BTreeSet<NodeName>) -> Result<(), EngineError> {
        let session = self.session().await?;
        self.must_be_primary(&session, "keep the WAL for its members").await?;
        self.update_slots(&session, members).await?;
        self.return_session(session);
        Ok(())
    }

    pub(crate) async fn must_be_primary(
        &self,
        session: &PgSession,
        operation: &'static str,
    ) -> Result<PrimaryState, EngineError> {
        let wrong = EngineError::WrongRole { operation, found: Role::Standby, needed: Role::Primary };
        self.primary_state(session).await?.ok_or(wrong)
    }

    pub(crate) async fn history(&self) -> Result<EpochHistory, EngineError> {
        let session = self.session().await?;
        let primary = self.must_be_primary(&session, "report its timeline history").await?;
        self.return_session(session);
        let wal = self.paths.wal();
        let path = wal.join(timeline::file_name(primary.timeline));
        let PrimaryState { timeline, flushed, segment, .. } = primary;
        let read = trine_engine_core::guard::blocking(move || -> std::io::Result<_> {
            let Some(line) = timeline::read(&wal, timeline)? else { return Ok((Vec::new(), None)) };
            let start = log_start::read(&wal, &line, flushed, segment)?;
            Ok((line.forks, start))
        });
        let (forks, log_start) = read.await.map_err(EngineError::io("read", path))?;
        Ok(EpochHistory {
            identity: primary.identity,
            forks,
            epoch: Epoch(primary.timeline),
            end: primary.flushed,
            rewind_ready: primary.checkpoint_timeline == primary.timeline,
            standby_names: Some(self.name_suffix.as_str().to_owned()),
            machine: tablespaces::machine_id(),
            log_start,
        })
    }
}
