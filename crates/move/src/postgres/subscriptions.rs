//! Moves a PostgreSQL in by a subscription for each database. This needs no superuser, and any newer version.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tokio::time::{Instant, sleep};
use trine_engine_core::common::log_excerpt::without_values;
use trine_engine_core::common::password_hash::scram;
use trine_protocol::{Position, SiteStage};

use super::confinement::{self, RELEASE, ROLE};
use super::copy::{drop_slots, unsubscribe};
use super::database::{Database, SCHEMA_INTERVAL};
use super::{databases, fence, literal, pause, quoted, roles};
use crate::compare::Comparison;
use crate::definitions::synchronize;
use crate::error::{MoveInError, MoveResult, answer};
use crate::memo::Memo;
use crate::server::Session;
use crate::state::{Move, log, stranded};
use crate::way::Way;

/// After this time without progress, a subscription that does not run has failed.
const STALL_TIMEOUT: Duration = Duration::from_secs(15);
/// Before version 15, the statistics of a session may show so long after its end.
const STATISTICS_DELAY: Duration = Duration::from_millis(700);
const IDENTITY: &str = "select system_identifier from pg_control_system()";

#[derive(Default)]
pub(crate) struct Subscriptions {
    /// Of the source and of the cluster. After an error, there are none.
    sessions: Option<(Session, Session)>,
    databases: BTreeMap<String, Database>,
    /// A time, and where the source's log has ended then.
    sample: Option<(Instant, String)>,
    /// Whether the schemas were looked at since a subscription has stalled.
    has_asked: bool,
    /// The source's [statistics](fence::written_rows) at the promotion.
    written: RefCell<Vec<(String, u64)>>,
}

impl Subscriptions {
    async fn open(&mut self, work: &Move) -> MoveResult<(Session, Session)> {
        if let Some(sessions) = self.sessions.take() {
            return Ok(sessions);
        }

        let mut target = work.target()?.open(None).await?;
        target
            .run_generated(format!(
                "select 'create role {ROLE} login bypassrls' where to_regrole('{ROLE}') is null"
            ))
            .await?;
        target.run(format!("alter role {ROLE} password '{}'", scram(&work.password))).await?;
        work.memo.replace(Memo::load(&mut target).await?);
        Ok((work.source.open(None).await?, target))
    }

    /// Brings the roles and the databases up to date. Returns the databases.
    async fn reconcile(
        &mut self,
        work: &Move,
        (source, target): &mut (Session, Session),
    ) -> MoveResult<Vec<String>> {
        let (orders, identity) = (work.site().orders, source.row(IDENTITY).await?.text(0));
        if orders.copies > work.memo.borrow().copies {
            work.void_comparison();
            unsubscribe_all(work, target).await?;
            drop_slots(source, &format!("slot_name ~ '^{}'", work.name)).await?;
            work.remember(target, |memo| {
                (memo.copies, memo.identity, memo.schemas) = (orders.copies, None, BTreeMap::new());
                (memo.is_stranded, memo.replaced) = (false, BTreeMap::new());
                memo.definitions.values_mut().for_each(|(digest, _)| *digest = 0);
            })
            .await?;
        }
        if work.memo.borrow().identity.as_ref().is_some_and(|known| *known != identity) {
            return Err(stranded("another server answers at the source's address"));
        }
        let subscribed = continued(work, source, target).await?;
        let all = databases(&work.source, source, &orders.excluded_databases).await?;
        let archives = fence::archives(work, (&mut *source, &mut *target), &all).await?;
        // In this order, a role that is created meanwhile exists here before it gets its login.
        let (logins, known) = (source.texts(roles::logins(&all)).await?, work.memo.borrow().logins.clone());
        synchronize(work, target, &roles::read(source).await?, false).await?;
        for login in logins.iter().filter(|login| !known.contains(*login) || subscribed.is_empty()) {
            // A database that is missing gets its rights with its copy.
            drop(answer(target.run(login).await)?);
        }
        if let Some(password) = work.source.password.as_ref().filter(|_| known.is_empty())
            && !roles::shows_passwords(source).await?
        {
            let user = quoted(&source.row("select session_user").await?.text(0));
            target.run(format!("alter role {user} password '{}'", scram(password))).await?;
        }
        work.remember(target, |memo| {
            memo.identity = Some(identity);
            memo.logins.extend(logins);
        })
        .await?;
        let (is_stale, subject) = (work.is_schema_stale.take(), work.subject());
        self.databases.retain(|name, _| all.contains(name));
        for name in &all {
            let database = self.databases.entry(name.clone()).or_default();
            database.next_look = database.next_look.filter(|_| !is_stale && subscribed.contains(name));
        }
        for (name, database) in &mut self.databases {
            if database.next_look.is_none_or(|at| at < Instant::now()) {
                let looked = Box::pin(database.look(work, name, subscribed.contains(name))).await;
                looked.map_err(|error| error.at(format!("in the database {name}")))?;
            }
        }
        // Its database may have been replaced.
        if work.subject() != subject {
            *target = work.target()?.open(None).await?;
        }
        fence::keep_archives(target, &all, &archives).await?;
        work.rehearsed.set(self.databases.values().filter_map(|database| database.pause).sum());
        Ok(all)
    }

    fn changed(&self) -> Option<String> {
        let (name, _) = self.databases.iter().find(|(_, database)| database.changed.is_some())?;
        Some(format!("the schema of {name} has changed: unless you repeat this here, it is copied again"))
    }

    /// Whether the cluster has the source's log up to the sample.
    async fn has_sample(&mut self, work: &Move, source: &mut Session) -> MoveResult<bool> {
        let (now, since) = (Instant::now(), self.sample.as_ref().map_or("0/0", |(_, end)| end));
        let row = source
            .row(format!(
                "select pg_current_wal_lsn(), bool_or(confirmed_flush_lsn < '{since}'), bool_or(not active), \
             max(pg_current_wal_lsn() - restart_lsn)::bigint from pg_replication_slots where \
             slot_name ~ '^{}'",
                work.name
            ))
            .await?;
        work.report(|report| report.kept_bytes = row.number(3).ok());
        let waited = self.sample.as_ref().map_or(Duration::ZERO, |(time, _)| time.elapsed());
        if !row.is_true(1) {
            self.sample.replace((now, row.text(0))).into_iter().for_each(|(time, _)| work.has_all_of(time));
            self.has_asked = false;
        } else if !row.is_true(2) || waited < SCHEMA_INTERVAL || self.changed().is_some() {
        } else if waited < STALL_TIMEOUT || !std::mem::replace(&mut self.has_asked, true) {
            // This is the usual cause.
            work.is_schema_stale.set(true);
        } else {
            let log = std::fs::read(work.config.dir.join("log/database.log")).unwrap_or_default();
            let log = String::from_utf8_lossy(&log);
            let mut errors = log.lines().rev().filter_map(|line| line.split_once("worker ERROR:  "));
            let why = errors.next().map_or("see log/database.log on the primary", |(_, why)| why);
            return Err(stranded(format!(
                "a subscription does not run: {}",
                without_values(why.split(": \"").next().unwrap_or(why))
            )));
        }
        Ok(!row.is_true(1))
    }
}

/// For each database with a subscription: its name, its slot, and how much of the source's log it has.
fn subscriptions(work: &Move) -> String {
    format!(
        "select datname, subslotname, coalesce(remote_lsn, '0/0') from pg_subscription s join pg_database d \
         on d.oid = subdbid left join pg_replication_origin_status on external_id = 'pg_' || s.oid where \
         subname = '{}'",
        work.name
    )
}

/// The databases with a subscription. Fails if the source does not continue one.
async fn continued(work: &Move, source: &mut Session, target: &mut Session) -> MoveResult<BTreeSet<String>> {
    let has_state = |[id, end]: &[String; 2]| {
        format!("select from pg_database where oid = {id} and pg_current_wal_lsn() >= '{end}'")
    };
    let (mut all, mut queries) =
        (BTreeSet::new(), work.memo.borrow().replaced.values().map(has_state).collect::<Vec<_>>());
    for row in target.rows(subscriptions(work)).await? {
        let [name, slot, applied] = row.texts();
        let query = format!(
            "select from pg_replication_slots where slot_name = '{slot}' and restart_lsn is not null and \
             database = {} and pg_current_wal_lsn() >= '{applied}'",
            literal(&name)
        );
        queries.push(query);
        all.insert(name);
    }
    if source.rows(queries.join(";")).await?.len() < queries.len() {
        // An older state of the source would reach this place again, with other rows.
        work.remember(target, |memo| memo.is_stranded = true).await?;
    }
    if work.memo.borrow().is_stranded {
        for name in target.texts(subscriptions(work) + " and subenabled").await? {
            work.target()?
                .open(Some(&name))
                .await?
                .run(format!("alter subscription {} disable", work.name))
                .await?;
        }
        return Err(stranded("the source has lost a database, a slot or commits that the cluster has"));
    }
    Ok(all)
}

async fn unsubscribe_all(work: &Move, target: &mut Session) -> MoveResult {
    for database in target.texts(subscriptions(work)).await? {
        unsubscribe(work, &mut work.target()?.open(Some(&database)).await?).await?;
    }
    Ok(())
}

impl Way for Subscriptions {
    async fn follow(&mut self, work: &Move) -> MoveResult {
        let is_new = self.sessions.is_none();
        let mut sessions = self.open(work).await?;
        if is_new && work.site().term > 0 {
            fence::reopen(work, &mut sessions.0).await?;
        }
        let subject = work.subject().1;
        let all = self.reconcile(work, &mut sessions).await?;
        self.sample.take_if(|_| work.subject().1 != subject);
        let obstacle = fence::obstacle(work, &mut sessions.0, &all).await?;
        work.report(|report| {
            (report.is_ready, report.obstacle, report.progress) = (true, obstacle, self.changed())
        });
        self.has_sample(work, &mut sessions.0).await?;
        self.sessions = Some(sessions);
        Ok(())
    }

    async fn promote(&mut self, work: &Move, comparison: &mut Comparison) -> MoveResult<Position> {
        let mut sessions = self.open(work).await?;
        let is_closed = async |source: &mut Session, all: &[String]| {
            fence::obstacle(work, source, all).await?.map_or(Ok(()), |why| Err(MoveInError::failed(why)))
        };
        let all = loop {
            let all = self.reconcile(work, &mut sessions).await?;
            let source = &mut sessions.0;
            is_closed(source, &all).await?;
            if self.changed().is_some() {
                sleep(SCHEMA_INTERVAL / 10).await;
                continue;
            }
            fence::close(source, &all).await?;
            is_closed(source, &all).await?;
            if source.version < 150_000 {
                sleep(STATISTICS_DELAY).await;
            }
            self.written.replace(fence::written_rows(work).await?);
            // This commit comes after all others, and flushes them.
            let marker = source
                .row("set synchronous_commit = local; select pg_logical_emit_message(true, 'trine', 'end')")
                .await?;
            self.sample = Some((Instant::now(), marker.text(0)));
            let (subject, mut has_all) = (work.subject(), false);
            while !has_all && self.changed().is_none() && work.subject() == subject {
                sleep(SCHEMA_INTERVAL / 100).await;
                has_all = self.has_sample(work, &mut sessions.0).await?;
                if !has_all && work.is_schema_stale.get() {
                    self.reconcile(work, &mut sessions).await?;
                }
            }
            if has_all {
                match comparison.finish(work).await {
                    Err(_) if work.is_schema_stale.get() => {}
                    compared => break compared.map(|()| all)?,
                }
            }
        };
        let (mut opening, mut budget) = (Vec::new(), pause::VIEW_BUDGET);
        // If the promotion is given up, the subscriptions start again.
        self.databases.clear();
        for name in &all {
            let server = work.target()?;
            let (mut source, mut target) =
                tokio::try_join!(work.source.open(Some(name)), server.open(Some(name)))?;
            target.run(format!("alter subscription {} disable", work.name)).await?;
            pause::copy_sequences(&mut source, &mut target).await?;
            let deadline = Instant::now() + budget;
            let later = pause::refresh_views(&mut source, &mut target, deadline).await?;
            budget = deadline - Instant::now();
            // The later views need their functions as they were rehearsed.
            let (paths, now): (Vec<_>, Vec<_>) = target
                .texts(RELEASE)
                .await?
                .into_iter()
                .partition(|text| !later.is_empty() && text.ends_with("search_path"));
            opening.extend(later.into_iter().chain(paths).map(|statement| (Some(name.clone()), statement)));
            target.run(now.join(";")).await?;
            for statement in confinement::trigger_modes(&mut source).await? {
                // A person may have accepted that it is missing.
                answer(target.run(statement).await)?.err().iter().for_each(log);
            }
        }
        work.remember(&mut sessions.1, |memo| memo.opening = opening).await?;
        is_closed(&mut sessions.0, &all).await?;
        match self.late_writes(work).await? {
            Some(what) => Err(MoveInError::failed(format!("the source {what} although it is closed"))),
            None => Ok(Position::default()),
        }
    }

    async fn clean_up(&self, work: &Move) -> MoveResult {
        let (server, name, is_promoted) =
            (work.target()?, &work.name, work.site().stage == SiteStage::Leading);
        let mut target = server.open(None).await?;
        unsubscribe_all(work, &mut target).await?;
        if target.row(format!("select to_regrole('{ROLE}') is not null")).await?.is_true(0) {
            work.memo.replace(Memo::load(&mut target).await?);
            if is_promoted {
                work.open_cluster().await?;
                let used = format!(
                    "select datname from pg_database where datname = 'postgres' or oid in \
                    (select dbid from pg_shdepend where refobjid = '{ROLE}'::regrole)"
                );
                for database in target.texts(used).await? {
                    server.open(Some(&database)).await?.run(format!("drop owned by {ROLE}")).await?;
                }
                target.run(format!("drop role {ROLE}")).await?;
            }
        }
        let mut source = work.source.open(None).await?;
        let (found, own) = (source.row(IDENTITY).await?.text(0), target.row(IDENTITY).await?);
        // The memo has gone with the role, if an earlier worker has come this far.
        if found == own.text(0) || work.memo.borrow().identity.as_ref().is_some_and(|known| *known != found) {
            return Err(MoveInError::failed(format!(
                "another server answers at the source's address, so the old one keeps the slots and \
                 publications {name}*: drop them there, and run `trine follow --cancel`"
            )));
        }
        // The slots for the copy of a later table end with the subscriber's identity.
        let own = own.number::<i64>(0)?.cast_unsigned();
        drop_slots(&mut source, &format!("slot_name ~ '^{name}|^pg_.*_sync_.*_{own}$'")).await?;
        for database in databases(&work.source, &mut source, &work.site().orders.excluded_databases).await? {
            work.source
                .open(Some(&database))
                .await?
                .run(format!("drop publication if exists {name}"))
                .await?;
        }
        if !is_promoted && work.site().term > 0 {
            fence::reopen(work, &mut source).await?;
        }
        Ok(())
    }

    async fn late_writes(&self, work: &Move) -> MoveResult<Option<String>> {
        // Its name may lead to the cluster by now.
        let identity = work.source.open(None).await?.row(IDENTITY).await?.text(0);
        if work.memo.borrow().identity != Some(identity) {
            return Ok(None);
        }
        let now = fence::written_rows(work).await?;
        let before = self.written.replace(now.clone());
        let grown = now.iter().zip(before).find(|(now, before)| now.1 > before.1);
        Ok(grown.map(|((name, _), _)| format!("has changed rows in {name}")))
    }
}
