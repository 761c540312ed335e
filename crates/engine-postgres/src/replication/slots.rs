//! Replication slots. A primary keeps the log for its members. A standby keeps no log for those who knew it
//! as a primary.

use std::collections::BTreeSet;
use std::sync::atomic::Ordering;

use trine_engine_core::guard::blocking;
use trine_engine_core::{EngineError, LogHolder, LogRoom, Role};
use trine_platform::FreeSpace;
use trine_protocol::NodeName;

use crate::Postgres;
use crate::backup::STORE_SLOT;
use crate::config::slot_name;
use crate::session::PgSession;

/// Drops the slots that a database must not keep as a standby: the slots of its members and, if it was a
/// primary until now, all other slots. These slots would hold back the log for clients that do not connect to
/// a standby. A logical slot does more harm: before PostgreSQL 16, nothing keeps the catalog rows that its
/// reader needs. If the reader comes back when this node is the primary again, it gets wrong rows, or crashes
/// the database. Logical slots stay if they go on as copies (`$3`).
const DROP_SLOTS: &str = "select slot_name::text, coalesce(database::text, ''), slot_name ~ '^trine_', \
    pg_drop_replication_slot(slot_name) from pg_replication_slots s where ($4 or pg_is_in_recovery()) \
    and not active and not coalesce((to_jsonb(s) ->> 'synced')::boolean, false) \
    and slot_name::text <> $2 \
    and ((slot_type = 'physical' and slot_name ~ '^trine_') or ($1 and not ($3 and slot_type = 'logical')) \
        or (slot_type = 'logical' and current_setting('server_version_num')::int < 160000))";

/// Moves the unused slots `$1` to the end of the log, if they hold more than `$2` bytes, and more than the
/// database would keep without them.
const GIVE_UP_LOG: &str = "with absent as materialized (select slot_name from pg_replication_slots \
    where slot_name::text = any ($1) and not active and pg_current_wal_lsn() - restart_lsn > \
        greatest($2::bigint, pg_size_bytes(current_setting('wal_keep_size')) \
            + 2 * pg_size_bytes(current_setting('wal_segment_size')))) \
    select slot_name::text, pg_replication_slot_advance(slot_name, pg_current_wal_flush_lsn()) from absent";

/// An absent node's log goes when less than this is free. That is well before the agent hands over.
const MIN_FREE: u64 = 256 << 20;
/// It also goes when it is this many times larger than the free space: a busy database needs more than a
/// fixed reserve for the time of a checkpoint.
const MAX_HELD_PER_FREE: u64 = 2;

impl Postgres {
    /// The slot that stays in any role. Empty if the cluster has no store, so that an old slot is dropped.
    fn store_slot(&self) -> &'static str {
        if self.has_store.load(Ordering::Relaxed) { STORE_SLOT } else { "" }
    }

    /// Creates a slot for each other member. Drops the slots of nodes that are no longer members, and the
    /// slots that have lost their log.
    pub(crate) async fn update_slots(
        &self,
        session: &PgSession,
        members: &BTreeSet<NodeName>,
    ) -> Result<(), EngineError> {
        let others = members.iter().filter(|m| **m != self.config.me);
        let wanted: Vec<String> = others.map(|m| slot_name(m.as_str())).collect();
        let drop = "select slot_name::text, pg_drop_replication_slot(slot_name) from pg_replication_slots \
            where slot_type = 'physical' and not active and slot_name ~ '^trine_' and slot_name::text <> $2 \
            and (slot_name <> all ($1) or wal_status = 'lost')";
        let dropped = session.client.query(drop, &[&wanted, &self.store_slot()]).await;
        for row in dropped.map_err(EngineError::sql("drop the slots of former members"))? {
            let slot: String = row.get(0);
            if wanted.contains(&slot) {
                tracing::warn!(
                    %slot,
                    "a replication slot has lost its WAL and is replaced: its standby was away for too long"
                );
            }
        }
        let make = "select pg_create_physical_replication_slot(n::name, true) from unnest($1::text[]) n \
            where not exists (select from pg_replication_slots s where s.slot_name = n)";
        session
            .client
            .execute(make, &[&wanted])
            .await
            .map_err(EngineError::sql("create the members' slots"))?;
        Ok(())
    }

    /// On a primary whose log fills its disk: gives up the log that it keeps only for absent nodes.
    pub(crate) async fn trim_log(&self, holders: Vec<LogHolder>) -> LogRoom {
        let wal = self.paths.wal();
        let free = blocking(move || FreeSpace::at(&wal)).await.map_or(u64::MAX, |room| room.free);
        let absent: Vec<String> =
            holders.iter().filter(|h| h.can_be_rebuilt).map(|h| slot_name(&h.name)).collect();
        let is_primary = self.inspections.last().is_some_and(|seen| seen.role == Some(Role::Primary));
        if is_primary
            && !absent.is_empty()
            && let Err(error) = self.give_up_log(&absent, free).await
        {
            tracing::warn!(error = error.chain(), "can't give up the WAL of absent nodes");
        }
        LogRoom { free, held: None }
    }

    async fn give_up_log(&self, slots: &[String], free: u64) -> Result<(), EngineError> {
        const ACTION: &str = "give up the WAL of absent nodes";
        let least = if free < MIN_FREE { 0 } else { free.saturating_mul(MAX_HELD_PER_FREE) };
        let session = self.session().await?;
        let given_up =
            session.client.query(GIVE_UP_LOG, &[&slots, &i64::try_from(least).unwrap_or(i64::MAX)]).await;
        let given_up = given_up.map_err(EngineError::sql(ACTION))?;
        for row in &given_up {
            let slot: &str = row.get(0);
            self.notice(format!(
                "{} has given up the WAL in the slot {slot}, because its disk is filling up: that node may \
                 need a rebuild",
                self.config.me
            ));
        }
        if !given_up.is_empty() {
            session.run(ACTION, "checkpoint").await?;
        }
        self.return_session(session);
        Ok(())
    }

    /// Drops the slots that a standby must not keep. Called when a standby starts. If it `was_closed` then,
    /// it may have been promoted since.
    pub(crate) async fn drop_slots(&self, session: &PgSession, was_closed: bool) {
        let was_primary = self.was_primary.load(Ordering::Relaxed);
        let keeps = was_primary
            && self.keep_slots_as_copies(session).await.unwrap_or_else(|error| {
                tracing::warn!(error = error.chain(), "can't keep the logical slots of an earlier epoch");
                false
            });
        let dropped = match session
            .client
            .query(DROP_SLOTS, &[&was_primary, &self.store_slot(), &keeps, &was_closed])
            .await
        {
            Ok(dropped) => dropped,
            Err(error) => {
                tracing::warn!(%error, "can't drop the slots of an earlier epoch");
                return;
            }
        };
        for row in dropped.iter().filter(|row| !row.get::<_, bool>(2)) {
            let (slot, database) = (row.get::<_, String>(0), row.get::<_, String>(1));
            let of = if database.is_empty() { String::new() } else { format!(" of the database {database}") };
            tracing::warn!(%slot, %database, "dropped a replication slot: the node is no longer the primary");
            let text = format!(
                "the replication slot {slot}{of} was dropped on {}, which is no longer the primary: its \
                 clients must start again at the new primary",
                self.config.me
            );
            self.notice(text);
        }
    }
}
