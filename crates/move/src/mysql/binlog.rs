//! Moves a MariaDB or MySQL in: a copy of one snapshot, and then its binary log.

use std::cell::RefCell;
use std::time::Duration;

use tokio::process::Command;
use tokio::time::{Instant, sleep};
use trine_engine_core::guard::own_program;
use trine_protocol::{Position, SiteStage};

use super::accounts;
use super::applier::{Applied, Applier, Changes};
use super::copy::{copy_databases, copy_zones};
use super::events::{BinlogPosition, LogFile, log_end};
use super::fence::{self, Fence, STOPS_SUPERUSERS};
use super::requirements::{obstacles, replicates};
use super::settings::{ZONE, zone_offsets};
use super::{catalogs, counters, of_users, schema};
use crate::compare::Comparison;
use crate::definitions::{Definition, synchronize};
use crate::error::{MoveInError, MoveResult, answer};
use crate::memo::Memo;
use crate::server::{IS_READ_ONLY, Session, output};
use crate::state::{Move, log, stranded};
use crate::way::Way;

/// After a commit in spite of `read_only`, the source counts as open for so long.
const DISTRUST: Duration = Duration::from_secs(60);
/// InnoDB's list of transactions may be this old.
const TRANSACTION_LIST_AGE: Duration = Duration::from_millis(150);
const TABLES: &str = "create table if not exists trine.source (id int primary key, server varchar(64), \
    file varchar(512), place bigint unsigned) engine = InnoDB; create table if not exists trine.source_memo \
    (id int primary key, memo longblob) engine = InnoDB";

#[derive(Default)]
pub(crate) struct Binlog {
    /// Of the source and of the cluster. After an error, there are none.
    sessions: Option<(Session, Session, Applier)>,
    /// What the log has changed that is not brought up to date yet.
    changes: Changes,
    fence: Fence,
    /// Whether the source was read-only at the position that is applied.
    was_read_only: bool,
    /// When it has last committed although it was.
    bypassed: Option<Instant>,
    /// When the source has started.
    started: Option<i64>,
    /// After the promotion: up to where its log was applied.
    watched: RefCell<Option<Applied>>,
}

impl Binlog {
    /// Makes the copy if there is none, and makes sure that the source continues it.
    async fn open(&mut self, work: &Move) -> MoveResult<(Session, Session, Applier)> {
        let copies = work.site().orders.copies;
        if let Some(sessions) = self.sessions.take().filter(|_| copies <= work.memo.borrow().copies) {
            return Ok(sessions);
        }
        let (mut target, applied) = open_target(work).await?;
        let mut source = work.source.open(None).await?;
        let server = source.row("select @@server_id").await?.text(0);
        let is_given_up = copies > work.memo.borrow().copies;
        if let Some(applied) = applied.as_ref().filter(|_| !is_given_up)
            && (work.memo.borrow().is_stranded || !continues(work, &mut source, applied).await?)
        {
            // The same server would reach this position again, with other rows.
            work.remember(&mut target, |memo| memo.is_stranded |= server == applied.server).await?;
            return Err(stranded(
                "the source is another server now, or no longer has the binlog that the cluster needs",
            ));
        }
        let tables =
            format!("select 1 from information_schema.tables where {} limit 1", of_users("table_schema"));
        if (applied.is_none() || is_given_up)
            && source.rows(&tables).await?.len() < target.rows(&tables).await?.len()
        {
            return Err(stranded("the source has no tables any more"));
        }
        let applied = match applied {
            Some(applied) if !is_given_up && !applied.is_defining => applied,
            earlier => {
                log(&match earlier {
                    None => "a copy begins, because the cluster has no complete one",
                    Some(_) if is_given_up => "a new copy begins, because of `trine follow --copy-again`",
                    Some(_) => "a new copy begins, because a change of the schema was not completed",
                });
                Box::pin(copy(work, &mut source, &mut target, server, copies)).await?
            }
        };
        // A crash may have cut commits out of its log.
        let uptime: i64 = source.row("show global status like 'Uptime'").await?.number(1)?;
        let started = source.row("select unix_timestamp()").await?.number::<i64>(0)? - uptime;
        if self.started.replace(started).is_some_and(|known| known.abs_diff(started) > 2) {
            work.void_comparison();
        }
        (self.changes.accounts, self.was_read_only) = (true, false);
        Ok((source, target, Applier::new(work, applied).await?))
    }

    /// Applies all that the source has. Returns why it may get more.
    async fn catch_up(&mut self, work: &Move) -> MoveResult<Option<String>> {
        let (mut source, mut target, mut applier) = self.open(work).await?;
        let (began, is_read_only) = (Instant::now(), source.row(IS_READ_ONLY).await?.is_true(0));
        let mut obstacle = self.fence.obstacle(&mut source, is_read_only).await?;
        self.changes.data = false;
        if let Err(error) = self.apply(work, &mut source, &mut applier).await {
            drop(applier);
            // A view may need a right that its definer has got just before.
            if !std::mem::take(&mut self.changes.schema) {
                return Err(error);
            }
            log(&error);
            (source, target, applier) = self.open(work).await?;
            synchronize(work, &mut target, &definitions(&mut source).await?.0, true).await?;
            self.apply(work, &mut source, &mut applier).await?;
        }
        if is_read_only && self.was_read_only && self.changes.data && !replicates(&mut source).await? {
            self.bypassed = Some(began);
        }
        if std::mem::take(&mut self.changes.zones) {
            copy_zones(work).await?;
        }
        if std::mem::take(&mut self.changes.accounts) {
            let (all, opening) = definitions(&mut source).await?;
            // A right needs its table.
            self.apply(work, &mut source, &mut applier).await?;
            synchronize(work, &mut target, &all, true).await?;
            work.remember(&mut target, |memo| {
                memo.opening = opening.into_iter().map(|text| (None, text)).collect()
            })
            .await?;
        }
        self.was_read_only = is_read_only;
        self.bypassed.take_if(|at| !is_read_only || at.elapsed() > DISTRUST);
        if self.bypassed.is_some() && !source.row(format!("select {STOPS_SUPERUSERS}")).await?.is_true(0) {
            obstacle = Some(
                "it has committed within the last minute although it is read-only: stop its superusers, \
                 and turn event_scheduler off"
                    .to_owned(),
            );
        }
        work.has_all_of(began);
        self.sessions = Some((source, target, applier));
        Ok(obstacle.map(|why| format!("the source still takes writes: {why}")))
    }

    async fn apply(&mut self, work: &Move, source: &mut Session, applier: &mut Applier) -> MoveResult {
        let (end, logs) = (log_end(source).await?.0, source.rows("show binary logs").await?);
        work.report(|report| {
            report.kept_bytes = Some(logs.iter().filter_map(|log| log.number::<u64>(1).ok()).sum())
        });
        let files: Vec<String> = logs.iter().map(|log| log.text(0)).collect();
        Box::pin(applier.apply(work, &files, &end, &mut self.changes)).await
    }
}

/// The accounts and events, and the statements that start the events.
async fn definitions(source: &mut Session) -> MoveResult<(Vec<Definition>, Vec<String>)> {
    let (events, opening) = schema::events(source).await?;
    Ok((accounts::read(source).await?.into_iter().chain(events).collect(), opening))
}

async fn open_target(work: &Move) -> MoveResult<(Session, Option<Applied>)> {
    let mut target = work.target()?.open(None).await?;

    if target.rows("show tables from trine like 'source_memo'").await?.is_empty() {
        target.run(TABLES).await?;
    }
    let applied = Applied::load(&mut target).await?;
    work.memo.replace(Memo::load(&mut target).await?);
    work.report(|report| report.is_ready = applied.is_some());
    Ok((target, applied))
}

/// Whether the source is the same server, and has the same log.
async fn continues(work: &Move, source: &mut Session, applied: &Applied) -> MoveResult<bool> {
    let BinlogPosition { file, offset } = &applied.position;
    let logs = source.rows("show binary logs").await?;
    Ok(source.row("select @@server_id").await?.text(0) == applied.server
        && logs
            .iter()
            .any(|log| log.text(0) == *file && log.number(1).is_ok_and(|size: u64| size >= *offset))
        && [0, LogFile::open(&work.source, &applied.position).await?.began].contains(&applied.began))
}

async fn copy(
    work: &Move,
    source: &mut Session,
    target: &mut Session,
    server: String,
    copies: u64,
) -> MoveResult<Applied> {
    if let Some(first) = obstacles(source).await?.first() {
        return Err(MoveInError::failed(first.replacen('\n', ": ", 1)));
    }
    work.void_comparison();
    work.report(|report| report.is_ready = false);
    work.has_burdened.set(true);
    copy_zones(work).await?;
    let zone = source.row("select @@global.time_zone").await?.text(0);
    let is_own = work.site().orders.own_settings.iter().any(|name| name == ZONE);
    if !is_own
        && zone != "SYSTEM"
        && source.row(zone_offsets()).await?.text(1) != target.row(zone_offsets()).await?.text(1)
    {
        work.progress(format!("the nodes get the time zone {zone}"));
        let mut set = Command::from(own_program::command(own_program::PATH));
        set.args(["set", "--yes", &format!("engine.parameters.{ZONE}={zone}"), "--config"]);
        output(set.arg(&work.config.file).stdin(std::process::Stdio::null())).await?;
    }
    // The views and routines need their definers.
    work.remember(target, |memo| memo.definitions.values_mut().for_each(|(digest, _)| *digest = 0)).await?;
    let mut definers = accounts::read(source).await?;
    definers.iter_mut().for_each(|account| account.grants.clear());
    synchronize(work, target, &definers, false).await?;
    let position = copy_databases(work, source).await?;
    // Should the file be gone, the next round says so, and makes no further copy.
    let began = answer(LogFile::open(&work.source, &position).await)?.map_or(0, |file| file.began);
    let (theirs, ours) = catalogs(work).await?;
    work.remember(target, |memo| {
        (memo.copies, memo.is_stranded, memo.spellings) = (copies, false, theirs.spellings(&ours))
    })
    .await?;
    let applied = Applied { server, position, began, is_defining: false };
    applied.save(target).await?;
    work.report(|report| (report.is_ready, report.progress) = (true, None));
    Ok(applied)
}

impl Way for Binlog {
    async fn follow(&mut self, work: &Move) -> MoveResult {
        fence::reopen(work).await?;
        let obstacle = self.catch_up(work).await?;
        work.report(|report| (report.obstacle, report.progress) = (obstacle, None));
        Ok(())
    }

    async fn promote(&mut self, work: &Move, comparison: &mut Comparison) -> MoveResult<Position> {
        if work.site().is_forced {
            let (_, applied) = open_target(work).await?;
            return applied
                .map(|_| Position::default())
                .ok_or_else(|| MoveInError::failed("the initial copy is not complete"));
        }
        let refusal = |obstacle: Option<String>| obstacle.map_or(Ok(()), |why| Err(MoveInError::failed(why)));
        refusal(self.catch_up(work).await?)?;
        if let Some((_, target, _)) = &mut self.sessions {
            // Only a new session has a right that was just granted.
            fence::close(work, &mut work.source.open(None).await?, target).await?;
        }
        let counters = async { counters::read(&mut work.source.open(None).await?).await };
        let (compared, counters, ()) =
            tokio::join!(comparison.finish(work), counters, sleep(TRANSACTION_LIST_AGE));
        refusal(self.catch_up(work).await?)?;
        refusal(self.changes.data.then(|| "the source has committed during the cutover".to_owned()))?;
        self.sessions = None;
        compared?;
        counters::raise(&mut work.target()?.open(None).await?, &counters?).await?;
        Ok(Position::default())
    }

    async fn clean_up(&self, work: &Move) -> MoveResult {
        self.watched.replace(open_target(work).await?.1);
        if work.site().stage == SiteStage::Leading {
            work.open_cluster().await
        } else {
            fence::reopen(work).await
        }
    }

    async fn late_writes(&self, work: &Move) -> MoveResult<Option<String>> {
        let Some(watched) = &({ self.watched.borrow().clone() }) else { return Ok(None) };
        let mut source = work.source.open(None).await?;
        let (end, _) = log_end(&mut source).await?;
        // Its name may lead to the cluster by now.
        if end == watched.position || !continues(work, &mut source, watched).await? {
            return Ok(None);
        }
        let BinlogPosition { file, offset } = &watched.position;
        let changes = Changes::between(work, &mut source, &watched.position, &end).await?;
        Ok(changes.data.then(|| format!("has commits beyond {file}:{offset}")))
    }
}
