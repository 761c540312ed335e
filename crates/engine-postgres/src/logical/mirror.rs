//! A standby's copies of the primary's logical slots. They are ordinary slots, which the agent advances.
//!
//! A new slot begins at the end of the log, which is too late for a copy. So the standby keeps a temporary
//! slot, the *seed*, behind every slot that it has not heard of yet. The seed is copied to a temporary
//! *draft*, and the draft gets the slot's name once it is at the slot's position.
//!
//! # Invariants
//! - A copy is never beyond a position that its consumer has confirmed, and moves only in the log of the
//!   primary that has named this position. So it may repeat changes, but skips none.
//! - A draft moves to a position that the primary has read after the draft was made. The primary still had
//!   the catalog rows for this position. If the replay removes them later, PostgreSQL invalidates the slot.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::time::Duration;

use tokio::time::{Instant, timeout};
use trine_engine_core::EngineError;
use trine_engine_core::common::json_message::{receive, send};
use trine_platform::{BoxFuture, BoxStream};
use trine_protocol::Epoch;

use super::role_change::MIRROR_NAME;
use super::slot_list::{CopyReport, LogicalSlot, SlotList, offset};
use crate::Postgres;
use crate::control_data::lsn;
use crate::session::PgSession;

const ACTION: &str = "copy a logical slot";
const SEED: &str = "trine__seed";
/// After this time without a list, the seed must hold no more log.
const LIST_TIMEOUT: Duration = Duration::from_secs(30);
/// How long an answer waits for a new seed, which in turn waits for the primary's open transactions.
const SEED_PATIENCE: Duration = Duration::from_millis(20);
/// How often all slots are advanced, also to where they are: only a second pass frees the log behind them.
const SWEEP_INTERVAL: Duration = Duration::from_secs(10);
/// The seed does not wait for a sweep if it is this far behind. The WAL of a burst could fill the disk.
const SEED_STEP: u64 = 16 << 20;
/// Each advance reads some log again. Between the sweeps, the pause is this many times as long as the work.
const REST_FACTOR: u32 = 20;

/// The replay is read before the timeline, so it is not in a later one.
const STATE: &str = "select (pg_last_wal_replay_lsn() - '0/0')::bigint, \
    (select received_tli::bigint from pg_stat_wal_receiver), \
    (select (confirmed_flush_lsn - '0/0')::bigint from pg_replication_slots where slot_name = $1)";
/// Has a row while a primary with `wal_level = replica` has no logical slot. A standby can have none then.
const CANNOT_DECODE: &str = "select where current_setting('effective_wal_level', true) = 'replica'";
const FREE_SLOTS: &str = "select current_setting('max_replication_slots')::bigint - count(*) \
    from pg_replication_slots where not (slot_type = 'physical' and slot_name ~ '^trine_')";

/// Why a slot has no copy, and what to do.
#[derive(Clone)]
struct NoCopy(String);

impl From<EngineError> for NoCopy {
    fn from(error: EngineError) -> Self {
        Self(error.chain())
    }
}

struct Draft {
    name: String,
    of: LogicalSlot,
    /// The draft ends with this session.
    session: PgSession,
    /// The slot's position in the first list after the draft was made.
    least: Option<u64>,
}

/// The work for one stream of lists.
struct Mirror<'a> {
    postgres: &'a Postgres,
    /// A slot is used only from its own database: the replay of `drop database` ends such sessions, but fails
    /// if another one has the slot.
    sessions: BTreeMap<String, PgSession>,
    seed: Option<PgSession>,
    new_seed: Option<BoxFuture<'static, Result<PgSession, EngineError>>>,
    drafts: BTreeMap<String, Draft>,
    previous: Option<Vec<LogicalSlot>>,
    /// Where each copy was found. The consumer may have confirmed more to the last primary than to this one.
    found_at: BTreeMap<String, Option<u64>>,
    next_advance: Instant,
    next_sweep: Instant,
}

impl Postgres {
    /// Keeps the copies as the lists on `stream` say, until another stream or a promotion takes over.
    pub(crate) async fn mirror_slots(&self, mut stream: BoxStream) -> io::Result<()> {
        let session = self.new_session().await.map_err(io::Error::other)?;
        let mut ended = self.end_mirror(&session).await.map_err(io::Error::other)?;
        let mut mirror = Mirror {
            postgres: self,
            sessions: BTreeMap::new(),
            seed: None,
            new_seed: None,
            drafts: BTreeMap::new(),
            previous: None,
            found_at: BTreeMap::new(),
            next_advance: Instant::now(),
            next_sweep: Instant::now(),
        };
        let work = async {
            loop {
                let list: SlotList = timeout(LIST_TIMEOUT, receive(&mut stream)).await??;
                let report = mirror.follow(&session, &list).await.map_err(io::Error::other)?;
                send(&mut stream, &report).await?;
            }
        };
        tokio::select! {
            biased;
            _ = ended.changed() => Ok(()),
            outcome = work => outcome,
        }
    }

    async fn mirror_session(&self, database: &str) -> Result<PgSession, EngineError> {
        let session = self.new_session_in(database).await?;
        // Each advance would write six lines to the database's log.
        let settings = format!(
            "set application_name = {MIRROR_NAME}; set log_min_messages = fatal; set idle_session_timeout = 0"
        );
        session.run(ACTION, &settings).await?;
        Ok(session)
    }
}

impl Mirror<'_> {
    async fn follow(&mut self, main: &PgSession, list: &SlotList) -> Result<CopyReport, EngineError> {
        let state = main.client.query_one(STATE, &[&SEED]).await.map_err(EngineError::sql(ACTION))?;
        let Some(replayed) = offset(&state, 0).filter(|_| offset(&state, 1) == Some(list.timeline)) else {
            return Ok(CopyReport { is_pending: true, ..CopyReport::default() });
        };
        let seed = self.keep_seed(main, list, offset(&state, 2)).await;
        let (copies, foreign) = self.drop_outdated(main, list).await?;

        let began = Instant::now();
        let sweeps = began >= self.next_sweep;
        let advances = list.is_urgent || began >= self.next_advance;
        let mut report = CopyReport { needs_snapshot: self.new_seed.is_some(), ..CopyReport::default() };
        for slot in &list.slots {
            let Some(confirmed) = slot.copy_position() else { continue };
            let to = confirmed.min(replayed);
            let is_ready = if let Some(&at) = copies.get(&slot.name) {
                let is_due = sweeps || (advances && at < to);
                if is_due { self.advance_copy(slot, to.max(at)).await.map(|()| true) } else { Ok(true) }
            } else if foreign.contains(&slot.name) {
                Err(NoCopy("another slot has its name there: drop that one".into()))
            } else if let Some(draft) = self.drafts.remove(&slot.name) {
                self.complete_draft(draft, confirmed, replayed).await
            } else {
                self.make_draft(main, list, slot, seed.clone()).await.map(|()| false)
            };
            match is_ready {
                Ok(is_ready) => report.ready.extend(is_ready.then(|| slot.name.clone())),
                Err(NoCopy(why)) => report.problems.extend([(slot.name.clone(), why)]),
            }
        }
        report.is_pending = !self.drafts.is_empty() || (seed.is_err() && self.seed.is_some());
        if advances {
            self.next_advance = began + SWEEP_INTERVAL.min(began.elapsed() * REST_FACTOR);
        }
        if let (Ok(at), Some(session)) = (seed, &self.seed) {
            let to = seed_limit(list, &report.ready).min(replayed).max(at);
            if sweeps || to - at >= SEED_STEP {
                advance(session, SEED, to).await?;
            }
        }
        if sweeps {
            self.next_sweep = Instant::now() + SWEEP_INTERVAL;
        }
        Ok(report)
    }

    /// Returns the position of the seed, or does the next step towards one.
    async fn keep_seed(&mut self, main: &PgSession, list: &SlotList, at: Option<u64>) -> Result<u64, NoCopy> {
        if let Some(at) = at.filter(|_| self.seed.is_some()) {
            return Ok(at);
        }
        self.seed = None;
        let mut new = match self.new_seed.take() {
            Some(new) => new,
            None => {
                if main.client.execute(CANNOT_DECODE, &[]).await.map_err(EngineError::sql(ACTION))? > 0 {
                    return Err(NoCopy("wait for its replay".into()));
                }
                check_room(main, list, 1).await?;
                Box::pin(create_seed(self.postgres.mirror_session("postgres").await?))
            }
        };
        match timeout(SEED_PATIENCE, &mut new).await {
            Ok(session) => self.seed = Some(session?),
            Err(_) => self.new_seed = Some(new),
        }
        Err(NoCopy("the transactions that are open on the primary have to end first".into()))
    }

    /// Drops the copies and drafts that stand for no slot of the primary. Returns the positions of the other
    /// copies, and the names of the slots that are none.
    async fn drop_outdated(
        &mut self,
        main: &PgSession,
        list: &SlotList,
    ) -> Result<(BTreeMap<String, u64>, BTreeSet<String>), EngineError> {
        let previous = self.previous.replace(list.slots.clone());
        // A slot goes back only if somebody has replaced it with a copy of an older one.
        let went_back = |slot: &LogicalSlot| {
            previous.iter().flatten().any(|old| old.name == slot.name && old.confirmed > slot.confirmed)
        };
        let is_current = |copy: &LogicalSlot| list.slots.iter().any(|s| s.matches(copy) && !went_back(s));
        self.drafts.retain(|_, draft| is_current(&draft.of));
        let recorded = self.postgres.copied_slots()?;
        let (mut copies, mut foreign) = (BTreeMap::new(), BTreeSet::new());
        for slot in LogicalSlot::all(main).await? {
            // Somebody who reads from a copy moves it past changes that the slot's consumer lacks.
            let was_read = slot.confirmed > *self.found_at.entry(slot.name.clone()).or_insert(slot.confirmed)
                && list.slots.iter().any(|s| s.name == slot.name && s.confirmed < slot.confirmed);
            if !recorded.contains(&slot.name) {
                foreign.insert(slot.name);
            } else if let Some(at) = slot.confirmed.filter(|_| is_current(&slot) && !was_read) {
                copies.insert(slot.name, at);
            } else if let Err(error) = self.drop_copy(&slot).await {
                tracing::debug!(slot.name, error = error.chain(), "can't drop the copy of a logical slot");
                foreign.insert(slot.name);
            } else if previous.is_none() && list.slots.iter().all(|other| other.name != slot.name) {
                self.postgres.notice(format!(
                    "the replication slot {} of the database {} was dropped on {}, because the primary does \
                     not have it: a consumer that still needs it must start again",
                    slot.name, slot.database, self.postgres.config.me
                ));
            }
        }
        let mut left = recorded.clone();
        left.retain(|name| copies.contains_key(name) || foreign.contains(name));
        self.found_at.retain(|name, _| left.contains(name));
        if left != recorded {
            self.postgres.record_copied_slots(&left)?;
        }
        if left.is_disjoint(&foreign) {
            self.postgres.record_slots_epoch(Epoch(list.timeline))?;
        }
        self.sessions.retain(|database, _| list.slots.iter().any(|slot| slot.database == *database));
        Ok((copies, foreign))
    }

    async fn take_session(&mut self, database: &str) -> Result<PgSession, EngineError> {
        match self.sessions.remove(database).filter(|session| !session.client.is_closed()) {
            Some(session) => Ok(session),
            None => self.postgres.mirror_session(database).await,
        }
    }

    async fn drop_copy(&mut self, slot: &LogicalSlot) -> Result<(), EngineError> {
        call(&self.take_session(&slot.database).await?, "pg_drop_replication_slot($1)", &[&slot.name]).await
    }

    async fn advance_copy(&mut self, slot: &LogicalSlot, to: u64) -> Result<(), NoCopy> {
        let session = self.take_session(&slot.database).await?;
        advance(&session, &slot.name, to).await?;
        self.sessions.insert(slot.database.clone(), session);
        Ok(())
    }

    async fn make_draft(
        &mut self,
        main: &PgSession,
        list: &SlotList,
        slot: &LogicalSlot,
        seed: Result<u64, NoCopy>,
    ) -> Result<(), NoCopy> {
        if slot.confirmed < Some(seed?) {
            return Err(NoCopy("its consumer has to read and confirm newer changes first".into()));
        }
        check_room(main, list, 2).await?;
        let session = self.postgres.mirror_session(&slot.database).await?;
        let name = format!("trine__draft_{:08x}", rand::random::<u32>());
        call(&session, "pg_copy_logical_replication_slot($1, $2, true, $3)", &[SEED, &name, &slot.plugin])
            .await?;
        self.drafts.insert(slot.name.clone(), Draft { name, of: slot.clone(), session, least: None });
        Ok(())
    }

    /// Returns `false` if the replay has not come far enough.
    async fn complete_draft(
        &mut self,
        mut draft: Draft,
        confirmed: u64,
        replayed: u64,
    ) -> Result<bool, NoCopy> {
        if replayed < *draft.least.get_or_insert(confirmed) {
            self.drafts.insert(draft.of.name.clone(), draft);
            return Ok(false);
        }
        let Draft { name, of, session, .. } = draft;
        advance(&session, &name, confirmed.min(replayed)).await?;
        let mut recorded = self.postgres.copied_slots()?;
        recorded.insert(of.name.clone());
        self.postgres.record_copied_slots(&recorded)?;
        call(&session, "pg_copy_logical_replication_slot($1, $2, false)", &[&name, &of.name]).await?;
        call(&session, "pg_drop_replication_slot($1)", &[&name]).await?;
        Ok(true)
    }
}

/// How far the seed may go: to no place that is after a present or future slot without a copy.
fn seed_limit(list: &SlotList, ready: &BTreeSet<String>) -> u64 {
    let waiting = list.slots.iter().filter(|s| !s.is_lost && !s.two_phase && !ready.contains(&s.name));
    waiting.filter_map(|slot| slot.confirmed.or(slot.restart)).fold(list.flushed, u64::min)
}

/// A promotion fails unless there is room for the members' slots.
async fn check_room(main: &PgSession, list: &SlotList, needed: i64) -> Result<(), NoCopy> {
    let free: i64 = main.client.query_one(FREE_SLOTS, &[]).await.map_err(EngineError::sql(ACTION))?.get(0);
    if free - needed < list.reserved {
        return Err(NoCopy("no slot is free: raise engine.parameters.max_replication_slots".into()));
    }
    Ok(())
}

async fn create_seed(session: PgSession) -> Result<PgSession, EngineError> {
    call(&session, "pg_create_logical_replication_slot($1, 'pgoutput', true)", &[SEED]).await?;
    Ok(session)
}

async fn advance(session: &PgSession, slot: &str, to: u64) -> Result<(), EngineError> {
    call(session, "pg_replication_slot_advance($1, $2::text::pg_lsn)", &[slot, &lsn(to)]).await
}

/// Calls a function, unless the database was promoted: the slots then belong to their consumers.
async fn call(session: &PgSession, function: &str, arguments: &[&str]) -> Result<(), EngineError> {
    let statement = format!("select {function}::text where pg_is_in_recovery()");
    let arguments: Vec<String> = arguments.iter().map(|&text| text.to_owned()).collect();
    session.client.execute_raw(&statement, arguments).await.map(drop).map_err(EngineError::sql(ACTION))
}
