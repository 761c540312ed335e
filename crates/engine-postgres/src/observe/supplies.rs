//! What can run out in the database, and who uses it.

use tokio_postgres::error::SqlState;
use tokio_postgres::{Client, Row};
use trine_engine_core::{EngineError, Measurements};
use trine_platform::DiskRole;
use trine_protocol::{Resource, Supply};

use super::measure::{duration, number};
use crate::Postgres;
use crate::move_checks::DATABASES;

const ACTION: &str = "report what runs out";

/// At this age of a transaction ID or a multixact ID, PostgreSQL assigns no more.
const STOP_AGE: u64 = (1 << 31) - 3_000_000;

/// The sessions, those that clients may have, and the waits for locks. A wait for an advisory lock is often
/// meant to last, `CREATE INDEX CONCURRENTLY` waits for virtual IDs without blocking anybody, and parallel
/// imports keep waiting a moment to extend their table.
const SESSIONS: &str = "select count(*), current_setting('max_connections')::int8 \
    - current_setting('superuser_reserved_connections')::int8 \
    - coalesce(current_setting('reserved_connections', true)::int8, 0), \
    count(*) filter (where waits), \
    max(extract(epoch from clock_timestamp() - query_start)) filter (where waits)::float8 \
    from (select query_start, \
        wait_event_type = 'Lock' and wait_event in ('relation', 'tuple', 'transactionid', 'object') waits \
        from pg_stat_activity where backend_type = 'client backend') a";

/// The sessions of each role and each database that has a `CONNECTION LIMIT`.
const OWN_LIMITS: &str = "with a as (select usesysid, datid from pg_stat_activity \
        where backend_type = 'client backend') \
    select 'the role ' || rolname, count(*), rolconnlimit::int8 from a join pg_roles r on r.oid = usesysid \
        where rolconnlimit > 0 and not rolsuper group by 1, 3 union all \
    select 'the database ' || datname, count(*), datconnlimit::int8 from a \
        join pg_database d on d.oid = datid where datconnlimit > 0 group by 1, 3";

/// On a primary: the oldest IDs, with their databases. Ages up to the settings for freezing are intended. The
/// members of multixacts have 32 bits before version 19, and 52,352 of them fit into a file.
const AGES: &str = "select * from ( \
    (select 'transaction IDs', age(datfrozenxid)::int8, null::int8, datname::text, \
        current_setting('autovacuum_freeze_max_age')::int8 from pg_database order by 2 desc limit 1) \
    union all (select 'multixact IDs', mxid_age(datminmxid), null, datname, \
        current_setting('autovacuum_multixact_freeze_max_age')::int8 from pg_database \
        order by 2 desc limit 1) \
    union all (select 'multixact members', (select count(*) * 52352 from pg_ls_dir('pg_multixact/members')), \
        1::int8 << 32, datname, 1::int8 << 31 from pg_database \
        where current_setting('server_version_num')::int < 190000 \
        order by mxid_age(datminmxid) desc limit 1) \
    ) a (kind, age, most, place, intended) \
    where age > least(intended * 1.1, 2e9) and not pg_is_in_recovery()";

/// What keeps `VACUUM` from freezing rows, if it is at least half as old as the oldest database.
const HOLDER: &str = "select holder from ( \
    select format('the session %s of %s', pid, usename), greatest(age(backend_xid), age(backend_xmin)) \
        from pg_stat_activity where backend_type in ('client backend', 'walsender') union all \
    select format('the prepared transaction %L', gid), age(transaction) from pg_prepared_xacts union all \
    select 'the replication slot ' || slot_name, greatest(age(xmin), age(catalog_xmin)) \
        from pg_replication_slots) h (holder, age) \
    where age > (select max(age(datfrozenxid)) / 2 from pg_database) order by age desc limit 1";

/// The users' slots, and whether each has a consumer. A standby's logical slots are mostly copies.
const SLOTS: &str = "select slot_name::text, active from pg_replication_slots \
    where slot_name !~ '^trine_' and (slot_type = 'physical' or not pg_is_in_recovery())";

/// The WAL that waits for the user's archive, and whether the last attempt has failed.
const ARCHIVE: &str = "select (select count(*) from pg_ls_archive_statusdir() where name like '%.ready') \
    * pg_size_bytes(current_setting('wal_segment_size')), \
    coalesce(last_failed_time > coalesce(last_archived_time, '-infinity'), false) from pg_stat_archiver";

/// The temporary files of each process, the largest first. Those of a parallel query are in directories.
const TEMPORARY: &str = "select coalesce(substring(entry from '[0-9]+'), ''), \
    sum(case when entry like '%fileset' then (select sum((pg_stat_file(whole || '/' || part, true)).size) \
        from pg_ls_dir(whole, true, false) part) else (pg_stat_file(whole, true)).size end)::int8 \
    from (select entry, 'base/pgsql_tmp/' || entry as whole \
        from pg_ls_dir('base/pgsql_tmp', true, false) entry) f \
    group by 1 order by 2 desc nulls last";

/// Small ranges and cycles are intended.
const SEQUENCES: &str = "select seqrelid from pg_sequence join pg_class c on c.oid = seqrelid \
    where not seqcycle and seqincrement > 0 and seqmax >= 32767 and relpersistence <> 't'";

/// How far the sequences `$1` are. The column that a sequence fills may end before the sequence does.
const VALUES: &str = "select seqrelid::regclass::text, pg_sequence_last_value(seqrelid) - unused, \
    least(seqmax, (select min(case atttypid when 21 then 32767 when 23 then 2147483647 end) from pg_depend p \
        join pg_attrdef d on d.oid = p.objid join pg_attribute on attrelid = adrelid and attnum = adnum \
        where p.classid = 'pg_attrdef'::regclass and p.refclassid = 'pg_class'::regclass \
        and p.refobjid = seqrelid)) - unused \
    from (select *, greatest(seqmin, 1) - 1 as unused from pg_sequence) s where seqrelid = any ($1)";

/// Each sequence that a statement reads takes a place in the lock table, which all sessions share.
const SEQUENCES_AT_ONCE: usize = 200;

/// A name may be in the encoding of another database.
fn text(row: &Row, column: usize) -> String {
    row.try_get(column).unwrap_or_else(|_| "?".to_owned())
}

/// Completes the figures that were just read through `client`.
pub(super) async fn add_to(measured: &mut Measurements, client: &Client) -> Result<(), EngineError> {
    let rows = async |query: &str| client.query_typed(query, &[]).await.map_err(EngineError::sql(ACTION));
    let count = |row: &Row, column: usize| number(row, column).unwrap_or(0);
    for row in rows(SESSIONS).await? {
        measured.supplies.push(Supply::new(
            Resource::Connections,
            "connections",
            count(&row, 0),
            count(&row, 1),
        ));
        measured.lock_waits = duration(&row, 3).map(|longest| (count(&row, 2), longest));
    }
    for row in rows(OWN_LIMITS).await? {
        measured.supplies.extend(Supply::of_own_limit(&text(&row, 0), count(&row, 1), count(&row, 2)));
    }
    for row in rows(AGES).await? {
        let limit = number(&row, 2).unwrap_or(STOP_AGE);
        let holder = rows(HOLDER).await?.first().map_or_else(
            || "the database's log may say why VACUUM fails".to_owned(),
            |holder| format!("{} keeps VACUUM from freezing them", text(holder, 0)),
        );
        measured.supplies.push(Supply {
            consumer: format!("The oldest are in the database {}: {holder}", text(&row, 3)),
            ..Supply::new(Resource::Wraparound, text(&row, 0), count(&row, 1), limit)
        });
    }
    let slots = measured.slots.clone().unwrap_or_default();
    for row in rows(SLOTS).await? {
        let (name, is_active) = (text(&row, 0), row.get(1));
        let Some((used, limit)) = slots.get(&name).copied().zip(measured.max_slot_log) else { continue };
        let (resource, state) =
            if is_active { (Resource::Slot, "lags") } else { (Resource::IdleSlot, "is away") };
        measured.supplies.push(Supply {
            consumer: format!("Its consumer {state}, and loses the slot at max_slot_wal_keep_size"),
            ..Supply::new(resource, format!("WAL for the replication slot {name}"), used, limit)
        });
    }
    // With very many files, these take too long. Nothing else depends on them.
    let (archive, temporary) =
        (rows(ARCHIVE).await.unwrap_or_default(), rows(TEMPORARY).await.unwrap_or_default());
    let archive = archive.iter().map(|row| {
        let why = if row.get(1) { "a failing archive_command" } else { "archive_command" };
        (format!("WAL that waits for {why}"), count(row, 0))
    });
    let slots = slots.into_iter().map(|(name, kept)| (format!("WAL for the replication slot {name}"), kept));
    let wal = measured.log_size.unwrap_or(0);
    let (holder, held) = archive.chain(slots).max_by_key(|(_, bytes)| *bytes).unwrap_or_default();
    let temporary_size: u64 = temporary.iter().map(|row| count(row, 1)).sum();
    let largest = temporary.first().map(|row| text(row, 0)).unwrap_or_default();
    measured.space = vec![
        (DiskRole::Log, holder, held),
        (DiskRole::Log, "WAL".to_owned(), wal.saturating_sub(held)),
        (DiskRole::Temp, format!("temporary files, mostly of the session {largest}"), temporary_size),
        (DiskRole::Data, "data".to_owned(), measured.size.unwrap_or(0).saturating_sub(temporary_size)),
    ];
    Ok(())
}

impl Postgres {
    pub(crate) async fn fullest_sequence(&self) -> Result<Option<Supply>, EngineError> {
        let databases = self.limited_session("postgres").await?.client.query(DATABASES, &[]).await;
        let mut all = Vec::new();
        for database in databases.map_err(EngineError::sql(ACTION))?.iter().map(|row| text(row, 0)) {
            match self.read_sequences(&database, &mut all).await {
                // The fullest sequence may be the one that is locked just now.
                Err(EngineError::Sql { action, source })
                    if source.code() == Some(&SqlState::LOCK_NOT_AVAILABLE) =>
                {
                    return Err(EngineError::Sql { action, source });
                }
                // A database that can't be opened must not hide the others.
                Err(error) => tracing::info!(database, error = error.chain(), "its sequences were not read"),
                Ok(()) => {}
            }
        }
        Ok(all.into_iter().max_by_key(Supply::percent))
    }

    async fn read_sequences(&self, database: &str, all: &mut Vec<Supply>) -> Result<(), EngineError> {
        let session = self.limited_session(database).await?;
        // While it waited for a migration, it would hold the locks that this migration needs next.
        session.run(ACTION, "set lock_timeout = '1ms'").await?;
        let ids = session.client.query(SEQUENCES, &[]).await.map_err(EngineError::sql(ACTION))?;
        for some in ids.iter().map(|row| row.get(0)).collect::<Vec<u32>>().chunks(SEQUENCES_AT_ONCE) {
            let rows = session.client.query(VALUES, &[&some]).await.map_err(EngineError::sql(ACTION))?;
            let supplies = rows.iter().filter_map(|row| {
                let name = format!("the sequence {} in the database {database}", text(row, 0));
                Some(Supply::new(Resource::Sequence, name, number(row, 1)?, number(row, 2)?))
            });
            all.extend(supplies.max_by_key(Supply::percent));
        }
        Ok(())
    }
}
