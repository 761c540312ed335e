//! Moves a MariaDB or MySQL in. The primary restores a dump, and then repeats the source's binary log as
//! transactions of its own. So the cluster's positions stay its own, and the source needs no GTIDs.
//!
//! # Invariants
//! The table `trine.source` has the place up to which the log is repeated, and changes in the same
//! transactions. A definition commits by itself, so the place is removed before it: after a crash at that
//! moment, the copy begins anew.

use std::time::Duration;

use mysql_async::Conn;
use mysql_async::prelude::Queryable as _;
use tokio::time::Instant;
use trine_engine::mysql::Dialect;
use trine_protocol::Position;

use super::binlog_dump::{Running, copy_snapshot, dump, log_end, of_users, quoted, restore};
use super::binlog_text::{LogPlace, LogText, Purpose};
use super::worker::{Move, ask, now_ms, output};
use crate::examine::Server;
use crate::failure::{CliResult, Failure};
use crate::import::{self, Accounts};
use crate::print;

/// The source's transactions of this time share one commit, because each commit waits for a standby.
const BATCH_TIME: Duration = Duration::from_millis(200);

/// What the binary log or the dump would lose.
pub(super) fn obstacles(source: &Server) -> CliResult<Vec<String>> {
    let mut all = ask(
        source,
        None,
        &format!(
            "select 'it writes no binary log: set log_bin' from dual where not @@log_bin;
         select 'binlog_format is not ROW' from dual where @@global.binlog_format <> 'ROW';
         select concat(table_schema, '.', table_name, if(engine = 'InnoDB', \
         ' has system versioning: drop it', ' is not in InnoDB: convert it')) \
         from information_schema.tables \
         where table_type not like '%VIEW' and {} and (engine <> 'InnoDB' or table_type = 'SYSTEM \
         VERSIONED')",
            of_users("table_schema")
        ),
    )?;
    if all.is_empty() && log_end(source)?.1 {
        all.push("its binary log leaves databases out: remove binlog_do_db and binlog_ignore_db".to_owned());
    }
    Ok(all)
}

fn failed(error: mysql_async::Error) -> Failure {
    // The message may quote a value.
    Failure::failed(format!(
        "can't repeat the source's log: {}",
        trine_engine_core::common::log_excerpt::without_values(&error.to_string())
    ))
}

pub(super) async fn round(work: &mut Move) -> CliResult {
    if work.is_over() {
        // The move has made nothing on the source.
        work.end();
        return Ok(());
    }
    if work.is_promoting() && work.site.is_forced {
        work.reach(Position::default());
        return Ok(());
    }
    let password = work.secrets()?.superuser_password;
    let mut session = import::mysql::login(&work.config.dir.join("run/db/mysqld.sock"), "trine", &password)
        .await
        .map_err(failed)?;
    let outcome = follow(work, &mut session).await;
    drop(session.disconnect().await);
    outcome
}

async fn follow(work: &mut Move, session: &mut Conn) -> CliResult {
    // The superuser of MariaDB can write to a standby.
    if session.query_first("select @@read_only").await.map_err(failed)? != Some(false) {
        return Err(Failure::failed("this node is not the primary"));
    }
    // The lock waits for a commit of an earlier worker.
    let asked = "select server, file, place from trine.source for update";
    let known: Option<(String, String, u64)> = match session.query_first(asked).await {
        Err(mysql_async::Error::Server(e)) if e.code == NO_SUCH_TABLE => None,
        known => known.map_err(failed)?,
    };
    work.report.is_ready = known.is_some();
    let asked_ms = now_ms();
    let rows = ask(&work.source, None, "select @@server_id; select @@read_only; show binary logs")?;
    let [server, is_read_only, logs @ ..] = &rows[..] else {
        return Err(Failure::failed("the source does not answer"));
    };
    work.report.kept_bytes =
        Some(logs.iter().filter_map(|log| log.split('\t').nth(1)?.parse::<u64>().ok()).sum());
    let writes = "the source still takes writes: stop its writers, and set read_only there";
    work.report.obstacle = (is_read_only == "0" || is_read_only == "OFF").then(|| writes.to_owned());
    let has_file = |file: &str| logs.iter().any(|log| log.split('\t').next() == Some(file));
    let (server, mut place) = match known {
        Some((known, file, offset)) if known == *server && has_file(&file) => {
            (known, LogPlace { file, offset })
        }
        _ if work.is_promoting() => return Err(Failure::failed("the first copy is not complete")),
        _ => return copy(work, session, server).await,
    };
    if work.is_promoting() && work.report.obstacle.is_some() {
        return Err(Failure::failed(writes));
    }
    let mut repeater = Repeater { session, server: &server, saved: place.clone(), batch: None };
    repeater.repeat(work, &mut place).await?;
    (work.report.fresh_ms, work.report.progress) = (Some(asked_ms), None);
    if work.is_promoting() {
        let mut events = dump(&work.source)?;
        let events = output(events.args([
            "--events",
            "--no-data",
            "--no-create-info",
            "--no-create-db",
            "--skip-triggers",
        ]))?;
        // `read_only` does not stop superusers.
        if repeater.repeat(work, &mut place).await? {
            return Err(Failure::failed(
                "the source has got writes although it is read-only: stop its superusers and events",
            ));
        }
        if events.contains(" EVENT ") {
            restore(work, events.as_bytes()).await?;
        }
        work.reach(Position::default());
    }
    Ok(())
}

/// The error code for a missing table.
const NO_SUCH_TABLE: u16 = 1146;

/// Makes the first copy.
async fn copy(work: &mut Move, session: &mut Conn, server: &str) -> CliResult {
    if let Some(first) = obstacles(&work.source)?.into_iter().next() {
        return Err(Failure::failed(first));
    }
    work.show_copy("the dump begins".to_owned());
    let create = "create table if not exists trine.source (id int primary key, server varchar(64), \
        file varchar(512), place bigint unsigned) engine = InnoDB; delete from trine.source";
    session.query_drop(create).await.map_err(failed)?;
    let asked = format!(
        "select {} from information_schema.schemata where schema_name <> 'app' and {}",
        quoted("schema_name"),
        of_users("schema_name")
    );
    for earlier in session.query::<String, _>(asked).await.map_err(failed)? {
        session.query_drop(format!("drop database {earlier}")).await.map_err(failed)?;
    }
    let (mut accounts, target) = (Accounts::read(&work.source)?, work.target()?);
    // The views and routines need their definers.
    accounts.apply(&target);
    let place = copy_snapshot(work).await?;
    Accounts::read(&work.source)?.finish(&target);
    work.report.progress = None;
    Repeater { session, server, saved: LogPlace::default(), batch: None }.save(&place).await
}

struct Repeater<'a> {
    session: &'a mut Conn,
    server: &'a str,
    /// What the table has.
    saved: LogPlace,
    /// When the open transaction began.
    batch: Option<Instant>,
}

impl Repeater<'_> {
    async fn run(&mut self, statement: &[u8]) -> CliResult {
        self.session.query_drop(statement).await.map_err(failed)
    }

    /// Commits the open transaction together with its place.
    async fn save(&mut self, place: &LogPlace) -> CliResult {
        if self.batch.take().is_some() || *place != self.saved {
            let file: String = place.file.bytes().map(|byte| format!("{byte:02x}")).collect();
            let LogPlace { offset, .. } = place;
            self.run(
                format!("replace into trine.source values (1, '{}', x'{file}', {offset})", self.server)
                    .as_bytes(),
            )
            .await?;
            self.run(b"commit").await?;
            self.saved.clone_from(place);
        }
        Ok(())
    }

    async fn begin_definition(&mut self, place: &LogPlace) -> CliResult {
        self.save(place).await?;
        self.saved = LogPlace::default();
        self.run(b"delete from trine.source").await
    }

    /// Repeats the log after `place`, up to its present end. Returns whether it had any change.
    async fn repeat(&mut self, work: &Move, place: &mut LogPlace) -> CliResult<bool> {
        let (name, options): (_, &[&str]) = match work.source.dialect {
            Some(Dialect::MySql) => ("mysqlbinlog", &["--skip-gtids"]),
            _ => ("mariadb-binlog", &["--skip-annotate-row-events", "--loose-skip-gtid-strict-mode"]),
        };
        let mut command = work.source.tool(Some(name), None);
        command.args(options).args(["--read-from-remote-server", "--to-last-log"]);
        let (mut reading, text) =
            Running::start(command.arg(format!("--start-position={}", place.offset)).arg(&place.file))?;
        let mut log = LogText::new(text, place.clone());
        let (mut is_inside, mut is_defining, mut has_changed) = (false, false, false);
        loop {
            let next = log.next().map_err(|e| {
                reading.finish().err().unwrap_or(Failure::with_cause("can't read the source's log", &e))
            })?;
            let Some((purpose, text)) = next else { break };
            match purpose {
                Purpose::Begin if self.batch.is_none() => {
                    self.run(b"begin").await?;
                    self.batch = Some(Instant::now());
                }
                Purpose::Rollback if is_inside => {
                    return Err(Failure::failed(
                        "the source's log ends within a transaction, or rolls one back",
                    ));
                }
                Purpose::Xa => {
                    return Err(Failure::failed("the source uses XA transactions, which can't be followed"));
                }
                Purpose::Nothing | Purpose::Begin | Purpose::Rollback => {}
                Purpose::Commit if is_defining => self.run(b"commit").await?,
                Purpose::Commit => {}
                Purpose::Session => self.run(&text).await?,
                Purpose::Rows | Purpose::Change if is_inside => self.run(&text).await?,
                Purpose::Rows => {
                    self.save(place).await?;
                    self.run(&text).await?;
                    // After the format of a file, MySQL expects transactions without a GTID.
                    if work.source.dialect == Some(Dialect::MySql) {
                        self.run(b"set gtid_next = automatic").await?;
                    }
                }
                Purpose::Account => {
                    self.save(place).await?;
                    // The accounts were read after the dump had begun, so they may have this change already.
                    if let Err(why) = self.run(&text).await {
                        print::note(format!("! a change of an account is left out: {}", why.message));
                    }
                }
                Purpose::Definition | Purpose::Change => {
                    self.begin_definition(place).await?;
                    is_defining = true;
                    if let Err(why) = self.run(&text).await {
                        return self.save(place).await.and(Err(why));
                    }
                }
            }
            has_changed |= matches!(purpose, Purpose::Definition | Purpose::Change)
                || (is_inside && purpose == Purpose::Rows);
            is_inside = purpose == Purpose::Begin || (is_inside && purpose != Purpose::Commit);
            if !is_inside
                && matches!(
                    purpose,
                    Purpose::Commit | Purpose::Account | Purpose::Definition | Purpose::Change
                )
            {
                place.clone_from(&log.place);
                if std::mem::take(&mut is_defining)
                    || self.batch.is_none_or(|began| began.elapsed() > BATCH_TIME)
                {
                    self.save(place).await?;
                }
            }
        }
        reading.finish()?;
        if is_inside {
            return Err(Failure::failed("the source's log ends within a transaction"));
        }
        place.clone_from(&log.place);
        self.save(place).await.map(|()| has_changed)
    }
}
