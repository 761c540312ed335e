//! The figures of the database, for the metrics.
//!
//! One connection stays open for them. Its statements are short, because the replay of a standby may have to
//! wait for a statement.

use std::sync::Arc;
use std::time::Duration;

use tokio_postgres::{Client, Row};
use trine_engine_core::common::threads::Threads;
use trine_engine_core::measurements::short_version;
use trine_engine_core::{ConnectionCounts, EngineError, Measurements};

use crate::Postgres;
use crate::session::PgSession;
use crate::standby_names::ReplicationClient;

/// The connection for measurements, with the process id of the database that it belongs to.
pub(crate) type MeasureSession = Option<(u32, PgSession)>;

const ACTION: &str = "report its figures";

const TIME_LIMITS: &str = "set statement_timeout = '1s'; set lock_timeout = '100ms'";

/// The figures that cost little, in one row. The fifth column is the end of the log.
const FIGURES: &str = "select current_setting('server_version'), \
    extract(epoch from pg_postmaster_start_time())::float8, \
    exists (select from pg_settings where pending_restart \
        and (setting <> boot_val or name in (select name from pg_file_settings))), \
    current_setting('max_connections')::int8, \
    (case when pg_is_in_recovery() then greatest(pg_last_wal_receive_lsn(), pg_last_wal_replay_lsn()) \
        else pg_current_wal_lsn() end - '0/0'::pg_lsn)::int8, \
    (select max(age(datfrozenxid))::int8 from pg_database), \
    extract(epoch from clock_timestamp() - c.checkpoint_time)::float8, \
    a.active, a.idle, a.in_transaction, a.oldest, d.commits, d.rollbacks, d.deadlocks, d.hits, d.misses, \
    pg_size_bytes(current_setting('max_slot_wal_keep_size')) \
    from pg_control_checkpoint() c, \
    (select count(*) filter (where state not like 'idle%') active, \
        count(*) filter (where state = 'idle') idle, \
        count(*) filter (where state like 'idle in transaction%') in_transaction, \
        coalesce(max(extract(epoch from clock_timestamp() - xact_start)), 0)::float8 oldest \
        from pg_stat_activity where backend_type = 'client backend' and usename <> 'trine' \
        and application_name is distinct from 'trine_probe') a, \
    (select sum(xact_commit)::int8 commits, sum(xact_rollback)::int8 rollbacks, \
        sum(deadlocks)::int8 deadlocks, sum(blks_hit)::int8 hits, sum(blks_read)::int8 misses \
        from pg_stat_database) d";

/// The sizes of the data and of the log. The database looks at each of its files.
const SIZES: &str = "select (select sum(pg_tablespace_size(oid))::int8 from pg_tablespace), \
    (select sum(size)::int8 from pg_ls_waldir())";

/// The slots, and the place from which on the log is kept for each slot.
const SLOTS: &str = "select slot_name::text, (restart_lsn - '0/0'::pg_lsn)::int8 from pg_replication_slots \
    where restart_lsn is not null";

/// The connections that receive the log, and how far the log was sent. The newest connection is the last one.
const SENT: &str = "select coalesce(usename::text, ''), coalesce(application_name, ''), \
    (sent_lsn - '0/0'::pg_lsn)::int8 from pg_stat_replication where sent_lsn is not null \
    order by backend_start";

impl Postgres {
    /// Measures the database, unless an earlier measurement is still under way.
    pub(crate) async fn measure(self: &Arc<Self>, threads: &Threads) -> Option<Measurements> {
        let this = Arc::clone(self);
        let measured = self.measurements.run(threads, |mut kept| async move {
            let measured = this.measure_now(&mut kept).await;
            measured
                .inspect_err(|e| tracing::debug!(error = %e.chain(), "the database reports no figures"))
                .ok()
        });
        measured.await
    }

    async fn measure_now(&self, kept: &mut MeasureSession) -> Result<Measurements, EngineError> {
        let database = self.database_pid()?;
        let session = match kept.take() {
            Some((of, session)) if of == database && !session.client.is_closed() => session,
            _ => {
                let session = self.new_session().await?;
                session.run(ACTION, TIME_LIMITS).await?;
                session
            }
        };
        let measured = self.read_figures(&session.client).await?;
        *kept = Some((database, session));
        Ok(measured)
    }

    async fn read_figures(&self, client: &Client) -> Result<Measurements, EngineError> {
        let failed = || EngineError::sql(ACTION);
        let figures = client.query_one(FIGURES, &[]).await.map_err(failed())?;
        let slots = client.query(SLOTS, &[]).await.map_err(failed())?;
        let sent = client.query(SENT, &[]).await.map_err(failed())?;
        // If there are very many files, this takes too long. The other figures do not depend on it.
        let sizes = client.query_one(SIZES, &[]).await.ok();
        let end = number(&figures, 4).unwrap_or(0);
        let missing = |row: &Row, column| end.saturating_sub(number(row, column).unwrap_or(end));
        let unsent = |row: &Row| {
            let receiver = self.name_suffix.classify(&row.get::<_, String>(0), &row.get::<_, String>(1));
            let ReplicationClient::Member(node) = receiver else { return None };
            Some((node, missing(row, 2)))
        };
        let count = |column| number(&figures, column).unwrap_or(0);
        let mut measured = Measurements {
            version: Some(short_version(&figures.get::<_, String>(0)).to_owned()),
            started_at: duration(&figures, 1),
            pending_restart: Some(figures.get(2)),
            connections: Some(ConnectionCounts {
                active: count(7),
                idle: count(8),
                idle_in_transaction: count(9),
            }),
            max_connections: number(&figures, 3),
            size: sizes.as_ref().and_then(|sizes| number(sizes, 0)),
            log_size: sizes.as_ref().and_then(|sizes| number(sizes, 1)),
            log_written: number(&figures, 4),
            transaction_ids: number(&figures, 5),
            oldest_transaction: duration(&figures, 10),
            checkpoint_age: duration(&figures, 6),
            commits: number(&figures, 11),
            rollbacks: number(&figures, 12),
            deadlocks: number(&figures, 13),
            cache_hits: number(&figures, 14),
            cache_misses: number(&figures, 15),
            unsent_log: Some(sent.iter().filter_map(unsent).collect()),
            slots: Some(slots.iter().map(|row| (row.get(0), missing(row, 1))).collect()),
            // Without a limit, the setting is -1.
            max_slot_log: number(&figures, 16),
            ..Measurements::default()
        };
        super::supplies::add_to(&mut measured, client).await?;
        Ok(measured)
    }
}

pub(super) fn number(row: &Row, column: usize) -> Option<u64> {
    u64::try_from(row.get::<_, Option<i64>>(column)?).ok()
}

pub(super) fn duration(row: &Row, column: usize) -> Option<Duration> {
    Duration::try_from_secs_f64(row.get::<_, Option<f64>>(column)?.max(0.0)).ok()
}
