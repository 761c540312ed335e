//! After a crash: makes InnoDB agree with the binlog about XA transactions.
//!
//! MariaDB logs `XA PREPARE`, `XA COMMIT` and `XA ROLLBACK` before InnoDB performs them, and its crash
//! recovery does not complete them (MDEV-21469). The copy's position would then claim a step that its data
//! lacks. So the applier repeats these steps from the copy's own binlog, without logging them again.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Write};
use std::ops::Range;
use std::path::PathBuf;
use std::slice;

use trine_engine_core::EngineError;
use trine_engine_core::common::files::{remove_file, sync_dir};
use trine_engine_core::common::safe_fs;
use trine_engine_core::guard::blocking;
use trine_platform::if_found;

use super::log_cut::is_closed;
use super::log_tail::{binlogs_in, uncommitted_files};
use super::relay_log::unreadable;
use super::saved_channel::copy_parts;
use crate::binlog_format::{HEADER, MAGIC, kind, new_event};
use crate::binlog_reader::each_event;
use crate::paths::own;
use crate::session::column;
use crate::state::Mysql;

const ACTION: &str = "list prepared transactions";
const WHAT: &str = "the XA transactions in its binlog";
/// The flags of a GTID event: a commit ID follows, the transaction is prepared, a prepared one ends.
const HAS_COMMIT_ID: u8 = 2;
const PREPARES: u8 = 64;
const ENDS: u8 = 128;
const ROLLBACK: &[u8] = b"\0XA ROLLBACK ";

/// A logged XA statement. An `XA PREPARE` has the transaction's changes.
struct Step {
    statement: Statement,
    file: PathBuf,
    format_event: Range<u64>,
    /// The events after the GTID event.
    events: Range<u64>,
}

#[derive(Clone, Copy, PartialEq)]
enum Statement {
    Prepare,
    /// InnoDB does not flush a rollback, so it may still have the earlier transaction with this XID.
    PrepareAfterRollback,
    Commit,
    Rollback,
}

impl Statement {
    fn prepares(self) -> bool {
        matches!(self, Self::Prepare | Self::PrepareAfterRollback)
    }
}

impl Mysql {
    /// Before a start: records the first binlog file that may have an interrupted `XA PREPARE`. The start
    /// moves the binlog's checkpoint, so an earlier record stays.
    pub(super) fn begin_xa_recovery(&self) -> Result<(), EngineError> {
        let (note, logs) = (self.own_file(own::XA_FROM), self.paths.logs());
        if note.exists() || binlogs_in(&logs).map_err(unreadable(WHAT))?.last().is_none_or(|f| is_closed(f)) {
            return Ok(());
        }
        let files = uncommitted_files(&logs).map_err(unreadable(WHAT))?;
        let first = files.first().and_then(|file| file.file_name()).unwrap_or_default();
        self.account.write(&note, first.as_encoded_bytes())
    }

    /// After a start, before anything else is applied: repeats the steps that InnoDB lacks.
    pub(super) async fn recover_xa(&self) -> Result<(), EngineError> {
        let (note, logs) = (self.own_file(own::XA_FROM), self.paths.logs());
        let first = if_found(safe_fs::read_to_string(&note)).map_err(EngineError::io("read", &note))?;
        let Some(first) = first.map(|name| logs.join(name)) else { return Ok(()) };
        let mut session = self.session().await?;
        self.close_channel(&mut session).await?;
        let rows = session.rows(ACTION, "xa recover").await?;
        let prepared =
            rows.iter().map(|row| xid(column(row, 0)?, column(row, 1)?, &column::<Vec<u8>>(row, 3)?));
        let prepared = prepared.collect::<Option<_>>().ok_or(EngineError::Unreadable { action: ACTION })?;
        let found = blocking(move || {
            let files = binlogs_in(&logs)?;
            let is_older =
                |file: &PathBuf| (file.as_os_str().len(), file) < (first.as_os_str().len(), &first);
            let (older, recent) = files.split_at(files.partition_point(is_older));
            missing_steps(older, recent, &prepared)
        });
        let steps = found.await.map_err(unreadable(WHAT))?;
        if !steps.is_empty() {
            tracing::warn!(count = steps.len(), "repeating XA statements that a crash has interrupted");
            if let Some((_, log)) = self.apply_on_channel(move |log| write_steps(&steps, log)).await? {
                return Err(EngineError::StartFailed { why: format!("{WHAT} can't be applied"), log });
            }
        }
        self.resume_expiry(&mut session).await?;
        self.return_session(session);
        remove_file(&note)?;
        sync_dir(&self.paths.data)
    }
}

/// Returns the last step of each XID that disagrees with what InnoDB has `prepared`, in the binlog's order.
/// An XID that no file has was prepared before them, and stays.
fn missing_steps(
    older: &[PathBuf],
    recent: &[PathBuf],
    prepared: &BTreeSet<String>,
) -> io::Result<Vec<(String, Step)>> {
    let mut steps = last_steps(recent, prepared)?;
    // The checkpoint waits for an `XA PREPARE`, but not for the end of a prepared transaction.
    let mut unknown: BTreeSet<_> = prepared.iter().filter(|xid| !steps.contains_key(*xid)).collect();
    for file in older.iter().rev() {
        if unknown.is_empty() {
            break;
        }
        let found = last_steps(slice::from_ref(file), prepared)?.into_iter();
        steps.extend(found.filter(|(xid, step)| unknown.remove(xid) && !step.statement.prepares()));
    }
    steps.retain(|xid, step| (step.statement == Statement::Prepare) != prepared.contains(xid));
    let mut steps = Vec::from_iter(steps);
    steps.sort_by_key(|(_, step)| (step.file.as_os_str().len(), step.file.clone(), step.events.start));
    Ok(steps)
}

/// Returns the last complete step of each XID, except those that have ended and are not `prepared`.
fn last_steps(files: &[PathBuf], prepared: &BTreeSet<String>) -> io::Result<BTreeMap<String, Step>> {
    let mut steps = BTreeMap::<String, Step>::new();
    for file in files {
        let (mut at, mut format_event, mut open, mut count) = (MAGIC.len() as u64, 0..0, None, 0);
        each_event(file, |event, body| {
            let start = at;
            (at, count) = (at + (HEADER + event.length) as u64, count + 1);
            match event.kind {
                kind::FORMAT => format_event = start..at,
                kind::MARIADB_GTID => (open, count) = (xa_of(body).map(|xa| (xa, at)), 0),
                _ => {}
            }
            let is_last = |prepares| event.kind == if prepares { kind::XA_PREPARE } else { kind::QUERY };
            let Some(((xid, prepares), from)) = open.take_if(|((_, prepares), _)| is_last(*prepares)) else {
                return;
            };
            let before = steps.get(&xid).map(|step| step.statement);
            let statement = match prepares {
                // The transaction has only `XA END` and this event, so InnoDB keeps nothing of it.
                true if count == 2 => return,
                true if before == Some(Statement::Rollback) => Statement::PrepareAfterRollback,
                true => Statement::Prepare,
                false if !prepared.contains(&xid) => return drop(steps.remove(&xid)),
                false if body.windows(ROLLBACK.len()).any(|text| text == ROLLBACK) => Statement::Rollback,
                false => Statement::Commit,
            };
            let (file, format_event) = (file.clone(), format_event.clone());
            steps.insert(xid, Step { statement, file, format_event, events: from..at });
        })?;
    }
    Ok(steps)
}

/// Reads the XID of a GTID event, and whether its transaction prepares this XID or ends it.
fn xa_of(body: &[u8]) -> Option<(String, bool)> {
    let flags = *body.get(12).filter(|flags| *flags & (PREPARES | ENDS) != 0)?;
    let rest = body.get(if flags & HAS_COMMIT_ID == 0 { 13 } else { 21 }..)?;
    let (format, [gtrid, bqual, data @ ..]) = rest.split_first_chunk()? else { return None };
    let (gtrid, bqual) = (usize::from(*gtrid), usize::from(*bqual));
    Some((xid(i32::from_le_bytes(*format), gtrid, data.get(..gtrid + bqual)?)?, flags & PREPARES != 0))
}

/// Writes an XID as XA statements take it. `data` has the `gtrid`, and then the `bqual`.
fn xid(format: i32, gtrid_length: usize, data: &[u8]) -> Option<String> {
    let (gtrid, bqual) = data.split_at_checked(gtrid_length)?;
    Some(format!("X'{}',X'{}',{format}", hex::encode(gtrid), hex::encode(bqual)))
}

/// Writes the steps without their GTID events, so the applier leaves the copy's position as it is.
fn write_steps(steps: &[(String, Step)], log: &mut impl Write) -> io::Result<()> {
    // The zeros are a query event's fixed fields and its empty database name.
    let query = |text: &str| new_event(kind::QUERY, &[&[0; 14], text.as_bytes()].concat(), true);
    for (xid, step) in steps {
        copy_parts(&step.file, slice::from_ref(&step.format_event), log)?;
        log.write_all(&query("set sql_log_bin = 0"))?;
        if step.statement == Statement::PrepareAfterRollback {
            log.write_all(&query(&format!("xa rollback {xid}")))?;
        }
        if step.statement.prepares() {
            log.write_all(&query(&format!("xa start {xid}")))?;
        }
        copy_parts(&step.file, slice::from_ref(&step.events), log)?;
    }
    Ok(())
}
