//! Copies one database as it is at the beginning of a new slot, and subscribes to the rest.
//!
//! # Invariants
//! The copy grows under another name, so an earlier one stays until it is complete. A database has a
//! subscription only while its rows fit the slot.

use std::collections::BTreeSet;
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use futures::{SinkExt as _, TryStreamExt as _};
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::process::{Child, Command};
use tokio::time::{Instant, timeout};

use super::catalog::{WITH_ROWS, schema};
use super::confinement::{END_GUARD, GUARD, RELEASE, confine};
use super::publication::publish;
use super::{OF_USERS, QUOTED, for_version, literal, pause, quoted, roles};
use crate::error::{MoveInError, MoveResult, answer};
use crate::server::{Driver, POSTGRES_SESSION, Server, Session, output, with_parameter};
use crate::state::{Move, log};

const NEW: &str = "trine_move_new";
const OLD: &str = "trine_move_old";
const REPORT_INTERVAL: Duration = Duration::from_secs(1);
/// So many errors of a restore are remembered.
const MAX_ERRORS: usize = 50;
/// How the entries for the database itself begin in the table of contents of a dump.
const OF_DATABASE: [&str; 4] =
    ["DATABASE ", "ACL - DATABASE ", "COMMENT - DATABASE ", "SECURITY LABEL - DATABASE "];
/// These statements of a dump fail without harm. The database exists already, and the other two objects stay
/// with the cluster's superuser, because no other role may own them. Nothing runs as their owner.
const HARMLESS: [&str; 3] = ["CREATE DATABASE ", "ALTER EVENT TRIGGER ", "ALTER FOREIGN DATA WRAPPER "];

/// The options with which the session's database was created.
const OPTIONS: &str = "select concat_ws(' ', format('template template0 encoding %L lc_collate %L \
    lc_ctype %L', pg_encoding_to_char(encoding), datcollate, datctype), case j ->> 'datlocprovider' \
    when 'i' then 'locale_provider icu icu_locale ' when 'b' then 'locale_provider builtin builtin_locale ' \
    end || quote_literal(coalesce(j ->> 'datlocale', j ->> 'daticulocale')), 'icu_rules ' || \
    quote_literal(j ->> 'daticurules')), coalesce(j ->> 'datlocprovider', 'c') = 'c', d.oid, \
    to_regnamespace('public') is null from pg_database d, to_jsonb(d) j where datname = current_database()";

/// Removes the subscription of the session's database, and leaves its slot alone.
pub(super) async fn unsubscribe(work: &Move, target: &mut Session) -> MoveResult {
    target.run_generated(format!(
        "select format('set local lock_timeout = 0; alter subscription %s disable; alter subscription %1$s \
         set (slot_name = none); drop subscription %1$s', subname) from pg_subscription join pg_database d \
         on d.oid = subdbid where datname = current_database() and subname = '{}'",
        work.name
    )).await
}

/// `condition` is about the column `slot_name`.
pub(super) async fn drop_slots(source: &mut Session, condition: &str) -> MoveResult {
    let slots = format!("from pg_replication_slots where ({condition})");
    while !source
        .rows(format!("select pg_terminate_backend(active_pid) {slots} and active"))
        .await?
        .is_empty()
    {
        tokio::time::sleep(REPORT_INTERVAL / 10).await;
    }
    source.run(format!("select pg_drop_replication_slot(slot_name) {slots}")).await
}

pub(super) async fn copy_database(work: &Move, database: &str) -> MoveResult {
    let mut source = work.source.open(Some(database)).await?;
    let slot = format!("{}_{}", work.name, source.row(OPTIONS).await?.text(2));
    if let Err(error) = Box::pin(copy_to_slot(work, &mut source, database, &slot)).await {
        // It would keep the source's log until the next attempt.
        drop(drop_slots(&mut source, &format!("slot_name = '{slot}'")).await);
        return Err(error);
    }
    let url = with_parameter(
        &work.source.url(Some(database)),
        "options",
        "-c row_security=off -c statement_timeout=0",
    );
    let url = work
        .source
        .password
        .as_ref()
        .map_or(url.clone(), |password| with_parameter(&url, "password", password));
    work.target()?.open(Some(database)).await?.run(format!(
        "create subscription {0} connection {1} publication {0} with (create_slot = false, enabled = false, \
         copy_data = false, slot_name = '{slot}', synchronous_commit = on)",
        work.name, literal(&url)
    )).await
}

async fn copy_to_slot(work: &Move, source: &mut Session, database: &str, slot: &str) -> MoveResult {
    let (target, name, version) = (work.target()?, &work.name, source.version);
    work.progress(format!("copying the schema of {database}"));
    let (before, path) = (schema(source, database, version).await?, source.search_path().await?);
    let home = if database == "postgres" { "template1" } else { "postgres" };
    let mut admin = target.open(Some(home)).await?;
    let options = source.row(OPTIONS).await?;
    let provider = if options.is_true(1) && admin.version >= 150_000 { "locale_provider libc" } else { "" };
    for leftover in [NEW, OLD] {
        admin.run(format!("drop database if exists {leftover} with (force)")).await?;
    }
    admin.run(format!("create database {NEW} {} {provider}", options.text(0))).await?;
    admin.run(format!("revoke connect on database {NEW} from public")).await?;
    drop_slots(source, &format!("slot_name = '{slot}'")).await?;
    publish(work, source).await?;
    let (holder, snapshot) = create_slot(work, source, database, slot).await?;
    let file = work.config.dir.join("state/move-schema.dump");
    let mut dump = work.source.tool("pg_dump", &work.source.url(Some(database)));
    dump.args([
        "-Fc",
        "--schema-only",
        "--no-subscriptions",
        "--lock-wait-timeout=3s",
        "--snapshot",
        &snapshot,
    ]);
    output(dump.arg("-f").arg(&file)).await?;

    let mut new = target.open(Some(NEW)).await?;
    new.run(format!("{GUARD}; {}", if options.is_true(3) { "drop schema public" } else { "" })).await?;
    let mut refused = restore(&target, NEW, &file, &["--section=pre-data"]).await?;
    new.run(END_GUARD).await?;
    new.run_generated(RELEASE).await?;
    confine(&mut new, &path).await?;
    let writer = work.confined_target()?.open(Some(NEW)).await?;
    let copied = copy_rows(work, database, &snapshot, writer).await;
    copied.map_err(|error| {
        refused.iter().take(1).fold(error, |error, first| error.at(format!("after \"{first}\"")))
    })?;
    drop(holder);
    work.progress(format!("making the indexes and statistics of {database}"));
    refused.extend(restore(&target, NEW, &file, &["--section=post-data", "--jobs=2"]).await?);
    confine(&mut new, &path).await?;
    new.run(format!(
        "drop publication if exists {name}; set synchronous_commit = local; set lock_timeout = 0"
    ))
    .await?;
    new.run("analyze").await?;
    pause::fill_views(source, &mut new).await?;
    let spellings = before.spellings(&schema(&mut new, database, version).await?);
    drop(new);

    let (own, text) = (quoted(database), literal(database));
    let mut swap = format!("grant connect on database {NEW} to public; alter database {NEW} rename to {own}");
    if !admin.rows(format!("select from pg_database where datname = {text}")).await?.is_empty() {
        swap = format!(
            "alter database {own} is_template false; select pg_terminate_backend(pid) from pg_stat_activity \
             where datname = {text}; alter database {own} rename to {OLD}; {swap}"
        );
    }
    // A session may begin between the two statements.
    while let Err(error) = admin.run(&swap).await {
        if !error.has_code("55006") {
            return Err(error);
        }
    }
    admin.run(format!("drop database if exists {OLD} with (force)")).await?;
    // This gives the database its owner, rights, settings and comment.
    let mut listing = Command::new(work.source.bin_dir.clone().unwrap_or_default().join("pg_restore"));
    let entries = output(listing.args(["--list", "--create"]).arg(&file)).await?;
    let own_entries = entries.lines().filter(|line| {
        line.splitn(4, ' ').nth(3).is_some_and(|entry| OF_DATABASE.iter().any(|head| entry.starts_with(head)))
    });
    let list = file.with_extension("list");
    std::fs::write(&list, own_entries.collect::<Vec<_>>().join("\n"))?;
    refused
        .extend(restore(&target, home, &file, &["--create", "--use-list", &list.to_string_lossy()]).await?);
    [file, list].iter().try_for_each(std::fs::remove_file)?;
    // pg_cron wants the database's own name.
    let mut renamed = target.open(Some(database)).await?;
    for name in source.texts("select extname from pg_extension where extname = 'pg_cron'").await? {
        refused.extend(answer(renamed.run(format!("create extension {name}")).await)?.err());
    }
    // The source may be closed already.
    admin.run(format!("alter database {own} reset default_transaction_read_only")).await?;
    let logins = work.memo.borrow().logins.clone();
    for login in logins.iter().filter(|login| login.starts_with("grant")) {
        drop(answer(admin.run(login).await)?);
    }
    let probe = format!(
        "select '{}' where not has_database_privilege(to_regrole('app'), \
         (select oid from pg_database where datname = 'app'), 'connect')",
        roles::APP_CONNECTS
    );
    admin.run_generated(probe).await?;
    let errors: BTreeSet<String> = refused.into_iter().take(MAX_ERRORS).collect();
    work.remember(&mut admin, |memo| {
        memo.restore_errors.insert(database.to_owned(), errors);
        memo.spellings.extend(spellings);
        memo.schemas.insert(database.to_owned(), before.digest(database));
    })
    .await
}

/// Returns the name of the slot's snapshot, which lasts as long as the process. Only the protocol for
/// replication gives one, and the driver does not speak it.
async fn create_slot(
    work: &Move,
    source: &mut Session,
    database: &str,
    slot: &str,
) -> MoveResult<(Child, String)> {
    let url = with_parameter(&work.source.url(Some(database)), "replication", "database");
    let mut psql = work.source.tool("psql", &url);
    psql.args(["-Xq", "-o", "/dev/null", "-v", "ON_ERROR_STOP=1"]);
    let mut child = psql.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn()?;
    let (input, answers) = child
        .stdin
        .as_mut()
        .zip(child.stdout.take())
        .ok_or_else(|| MoveInError::failed("psql has no pipes"))?;
    let script = format!(
        "{POSTGRES_SESSION}; set lock_timeout = 0;\n\
         CREATE_REPLICATION_SLOT {slot} LOGICAL pgoutput EXPORT_SNAPSHOT \\gset\n\\echo :snapshot_name\n"
    );
    // A client that has ended says why.
    drop(input.write_all(script.as_bytes()).await);
    let mut lines = BufReader::new(answers).lines();
    loop {
        match timeout(REPORT_INTERVAL, lines.next_line()).await {
            Ok(Ok(Some(snapshot))) => return Ok((child, snapshot)),
            Ok(_) => {
                return Err(MoveInError::failed(
                    String::from_utf8_lossy(&child.wait_with_output().await?.stderr).trim(),
                ));
            }
            Err(_) => {
                let oldest = source
                    .texts(
                        "select what from (select format('process %s of %I', pid, usename), \
                    backend_xid from pg_stat_activity where backend_xid is not null union all select \
                    format('%L, which is prepared', gid), transaction from pg_prepared_xacts) t (what, id) \
                    order by age(id) desc limit 1",
                    )
                    .await?;
                work.progress(format!(
                    "the copy waits for the end of a transaction on the source: {}",
                    oldest.concat()
                ));
            }
        }
    }
}

/// The errors in the output of `pg_restore`, without the statements and values, which may have passwords.
fn errors(said: &str) -> Vec<String> {
    // pg_cron is created later, and the comparison names what it then lacks.
    let is_harmless = |statement: &str| {
        HARMLESS.iter().any(|head| statement.starts_with(head))
            || statement.split([' ', '.']).any(|word| ["cron", "pg_cron"].contains(&word))
    };
    let error = |report: &str| {
        // The reports of two jobs may be mixed.
        let statements: Vec<&str> =
            report.lines().filter_map(|line| line.strip_prefix("Command was: ")).collect();
        let line = report.lines().next()?;
        let text = line.split_once("ERROR:  ").map_or(line, |(_, text)| text);
        let text = text.split(" at or near ").flat_map(|text| text.split(": \"")).next()?;
        (statements.is_empty() || !statements.into_iter().all(is_harmless)).then(|| text.to_owned())
    };
    said.split("pg_restore: error: ").skip(1).filter_map(error).collect()
}

/// Goes on after errors, and returns them. Each is a difference.
async fn restore(target: &Server, database: &str, file: &Path, options: &[&str]) -> MoveResult<Vec<String>> {
    let mut command = target.tool("pg_restore", &target.url(Some(database)));
    command.env(
        "PGOPTIONS",
        "-c session_replication_role=replica -c synchronous_commit=local -c role=none \
        -c default_transaction_read_only=off",
    );
    let ran = command.env("LC_ALL", "C").arg("--no-tablespaces").args(options).arg(file).output().await?;
    if ran.status.code().is_none() {
        return Err(MoveInError::failed(format!("pg_restore has ended with {}", ran.status)));
    }
    let errors = errors(&String::from_utf8_lossy(&ran.stderr));
    errors.iter().for_each(log);
    Ok(errors)
}

/// Each table has a transaction of its own, so that the source's other tables stay free.
async fn copy_rows(work: &Move, database: &str, snapshot: &str, mut writer: Session) -> MoveResult {
    let mut reader = work.source.open(Some(database)).await?;
    let begin = format!(
        "rollback; begin isolation level repeatable read; set transaction snapshot {}",
        literal(snapshot)
    );
    let list = format!(
        "begin; {begin}; {QUOTED} \
         {OF_USERS}{WITH_ROWS} select c.oid::regclass, part, getdatabaseencoding(), \
         (select string_agg(quote_ident(attname), ', ' order by attnum) from pg_attribute a where \
         attrelid = c.oid and attnum > 0 and not attisdropped and a.attgenerated = ''), c.oid in (table rel) \
         from stored join pg_class c on c.oid = stored.oid where part is not null order by relpages"
    );
    let tables = reader.rows(for_version(&list, reader.version)).await?;
    // The subscription's own commit waits for the standbys.
    writer.run("set synchronous_commit = off").await?;
    // Checks and generated columns may depend on the zone.
    writer.run(pause::client_settings(&mut reader, "", "timezone").await?).await?;
    let (Driver::Postgres(from), Driver::Postgres(to)) = (&reader.driver, &writer.driver) else {
        return Err(MoveInError::failed("this is no PostgreSQL"));
    };
    let (mut bytes, mut told) = (0, Instant::now());
    for (done, row) in tables.iter().enumerate() {
        let [table, filter, encoding, columns] = row.texts();
        let named = if columns.is_empty() { String::new() } else { format!("({columns})") };
        let copying = async {
            // Frozen rows spare their first reader to write each page once more, also to the log. The table
            // of an extension has rows of its own.
            let freeze = row.is_true(4);
            to.batch_execute(&if freeze { format!("begin; truncate only {table}") } else { String::new() })
                .await?;
            let sink = to
                .copy_in::<_, bytes::Bytes>(&format!(
                    "copy {table} {named} from stdin (encoding '{encoding}', freeze {freeze})"
                ))
                .await?;
            from.batch_execute(&begin).await?;
            // Only a query is planned, and may run a function of an index.
            let rows = if filter.is_empty() {
                format!("{table} {named}")
            } else {
                format!("(select {columns} from only {table} {filter})")
            };
            let query = format!("copy {rows} to stdout (encoding '{encoding}')");
            let (mut rows, mut sink) = (Box::pin(from.copy_out(&query).await?), Box::pin(sink));
            while let Some(data) = rows.try_next().await? {
                bytes += data.len();
                sink.feed(data).await?;
                if told.elapsed() > REPORT_INTERVAL {
                    told = Instant::now();
                    work.progress(format!(
                        "{done} of {} tables of {database} are copied, and {} MB",
                        tables.len(),
                        bytes / 1_000_000
                    ));
                }
            }
            sink.as_mut().finish().await?;
            Ok(to.batch_execute(if freeze { "commit" } else { "" }).await?)
        };
        match work.source.politely(reader.id, &[], copying).await.map_err(|error| error.at(&table)) {
            // The cluster may lack this extension, which the comparison names.
            Err(error) if !row.is_true(4) && error.is_refusal() => log(&error),
            copied => copied?,
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_error_of_a_restore_counts_unless_its_statement_is_harmless() {
        let failed = "pg_restore: error: could not execute query: ERROR:  ";
        let said = format!(
            "{failed}permission denied\nHINT:  No.\nCommand was: ALTER EVENT TRIGGER e OWNER TO postgres;\n\n\
             {failed}invalid value: \"secret\"\nCommand was: CREATE USER MAPPING secret;\n\n\
             pg_restore: error: out of memory\n"
        );
        assert_eq!(errors(&said), ["invalid value", "out of memory"]);
    }
}
