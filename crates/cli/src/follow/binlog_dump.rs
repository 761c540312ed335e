//! The first copy of a MariaDB or MySQL: a dump whose place in the binary log is known.
//!
//! The dump tools round a `FLOAT` to six digits. So a session with the same snapshot reads the tables that
//! have one.

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Read, Write};
use std::process::{Child, ChildStdout, Command, Stdio};
use std::time::Duration;

use tokio::time::Instant;
use trine_engine::mysql::Dialect;

use super::binlog_text::{LogPlace, OWN_DATABASES};
use super::worker::{Move, ask, output};
use crate::examine::Server;
use crate::failure::{CliResult, Failure};
use crate::{import, print};

/// The time between two reports on the first copy.
const REPORT_INTERVAL: Duration = Duration::from_secs(1);

pub(super) fn of_users(column: &str) -> String {
    format!("{column} not in ('{}')", OWN_DATABASES.join("', '"))
}

/// Where the source's log ends, and whether it has a filter.
pub(super) fn log_end(source: &Server) -> CliResult<(LogPlace, bool)> {
    let row = source
        .rows(None, "show master status")
        .or_else(|_| ask(source, None, "show binary log status"))?
        .concat();
    let mut fields = row.split('\t');
    let (file, offset) =
        (fields.next().unwrap_or_default().to_owned(), fields.next().and_then(|n| n.parse().ok()));
    let place =
        LogPlace { file, offset: offset.ok_or_else(|| Failure::failed("the source writes no binary log"))? };
    Ok((place, fields.take(2).any(|filter| !filter.is_empty())))
}

/// The command that dumps all databases of users.
pub(super) fn dump(source: &Server) -> CliResult<Command> {
    let asked =
        format!("select schema_name from information_schema.schemata where {}", of_users("schema_name"));
    let is_mysql = source.dialect == Some(Dialect::MySql);
    let mut dump = source.tool(Some(if is_mysql { "mysqldump" } else { "mariadb-dump" }), None);
    dump.args([
        "--single-transaction",
        "--no-tablespaces",
        "--hex-blob",
        "--max-allowed-packet=1G",
        "--default-character-set=utf8mb4",
    ]);
    dump.args(is_mysql.then_some("--set-gtid-purged=OFF"))
        .arg("--databases")
        .args(ask(source, None, &asked)?);
    Ok(dump)
}

pub(super) async fn restore(work: &Move, dump: impl BufRead) -> CliResult {
    let (config, password) = (&work.config, work.secrets()?.superuser_password);
    import::mysql::import(
        config.engine.kind,
        &config.dir.join("run/db/mysqld.sock"),
        &password,
        "trine",
        dump,
    )
    .await
}

/// A tool whose output is read. Its errors go into a file, so that it never waits for a reader.
pub(super) struct Running(Child, std::fs::File);

impl Running {
    pub(super) fn start(command: &mut Command) -> CliResult<(Self, BufReader<ChildStdout>)> {
        let name = command.get_program().display().to_string();
        let mut start = || {
            let errors = tempfile::tempfile()?;
            let mut child =
                command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(errors.try_clone()?).spawn()?;
            let output = child.stdout.take().ok_or(std::io::ErrorKind::BrokenPipe)?;
            Ok((Self(child, errors), BufReader::with_capacity(1 << 16, output)))
        };
        start().map_err(|e: std::io::Error| Failure::with_cause(format!("can't start {name}"), &e))
    }

    /// After the end of the output.
    pub(super) fn finish(&mut self) -> CliResult {
        if self.0.wait().is_ok_and(|ended| ended.success()) {
            return Ok(());
        }
        let mut said = String::new();
        drop(std::io::Seek::rewind(&mut self.1).and_then(|()| self.1.read_to_string(&mut said)));
        Err(Failure::failed(format!("the source: {}", said.trim())))
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        drop(self.0.kill().and_then(|()| self.0.wait()));
    }
}

/// Says how much of the dump is read.
struct Counted<'a, R>(R, &'a Move, u64, Instant);

impl<R: Read> Read for Counted<'_, R> {
    fn read(&mut self, buffer: &mut [u8]) -> std::io::Result<usize> {
        let Self(from, work, bytes, told) = self;
        let count = from.read(buffer)?;
        *bytes += count as u64;
        if told.elapsed() > REPORT_INTERVAL {
            *told = Instant::now();
            let mut report = work.report.clone();
            report.progress = Some(format!("{} of the dump are restored", print::bytes(*bytes)));
            super::worker::tell(&report);
        }
        Ok(count)
    }
}

/// An expression for the name in `column`, as an identifier.
pub(super) fn quoted(column: &str) -> String {
    format!("concat('`', replace({column}, '`', '``'), '`')")
}

/// A client that has run `statements`, and waits for more.
fn open_session(source: &Server, statements: &str) -> CliResult<(Running, BufReader<ChildStdout>)> {
    let (mut client, mut answers) =
        Running::start(source.client(None).args(["--unbuffered", "--raw", "--quick"]))?;
    drop(client.0.stdin.as_mut().map(|input| writeln!(input, "{statements} select 1;")));
    if answers.read_line(&mut String::new()).unwrap_or(0) == 0 {
        client.finish()?;
    }
    Ok((client, answers))
}

/// What a dump has besides the rows.
struct Schema {
    tables: String,
    triggers: String,
    /// For each table with a `FLOAT`: its name for the dump tool, and a query that prints it as statements.
    exact: Vec<(String, String)>,
}

impl Schema {
    fn read(source: &Server) -> CliResult<Self> {
        let part =
            |options: &[&str]| output(dump(source)?.args(["--no-data", "--skip-comments"]).args(options));
        let name = format!("concat({}, '.', {})", quoted("table_schema"), quoted("table_name"));
        let columns = format!(
            "select table_schema, table_name, {name}, {}, data_type from information_schema.columns \
             where {} and \
             extra not rlike '(VIRTUAL|STORED) GENERATED' order by ordinal_position, 3",
            quoted("column_name"),
            of_users("table_schema")
        );
        let (columns, plain, mut all) =
            (ask(source, None, &columns)?, table_names(source)?, BTreeMap::<_, Vec<_>>::new());
        for row in &columns {
            if let [database, table, name, column, kind] = row.split('\t').collect::<Vec<_>>()[..] {
                all.entry((name, format!("{database}.{table}"))).or_default().push((column, kind));
            }
        }
        all.retain(|(name, _), columns| {
            columns.iter().any(|(_, kind)| *kind == "float") && plain.iter().any(|table| table == name)
        });
        Ok(Self {
            tables: part(&["--skip-triggers", "--routines", "--add-drop-database"])?,
            triggers: part(&["--no-create-info", "--no-create-db"])?,
            exact: all
                .into_iter()
                .map(|((name, option), columns)| (option, exact_query(name, &columns)))
                .collect(),
        })
    }

    /// The words that only a definition changes.
    fn words(&self) -> impl Iterator<Item = &str> {
        let lines =
            self.tables.lines().chain(self.triggers.lines()).filter(|line| !line.contains(" SETVAL("));
        lines
            .flat_map(str::split_whitespace)
            .map(|word| word.trim_end_matches(';'))
            .filter(|word| !word.starts_with("AUTO_INCREMENT="))
    }
}

fn table_names(source: &Server) -> CliResult<Vec<String>> {
    ask(
        source,
        None,
        &format!(
            "select concat({}, '.', {}) from information_schema.tables \
             where table_type not like '%VIEW' and {} order by 1",
            quoted("table_schema"),
            quoted("table_name"),
            of_users("table_schema")
        ),
    )
}

fn exact_query(table: &str, columns: &[(&str, &str)]) -> String {
    let value = |(column, kind): &(&str, &str)| {
        let is = |words: &[&str]| words.iter().any(|word| kind.contains(word));
        if is(&["float", "double"]) {
            format!("ifnull(concat({column} + 0e0), 'NULL')")
        } else if is(&["blob", "binary", "geom", "point", "linestring", "polygon", "vector"]) {
            format!("ifnull(concat('x\\'', hex({column}), '\\''), 'NULL')")
        } else if *kind == "bit" {
            format!("ifnull(concat({column} + 0), 'NULL')")
        } else {
            format!("quote(convert({column} using utf8mb4))")
        }
    };
    let names: Vec<&str> = columns.iter().map(|(column, _)| *column).collect();
    let head = format!("insert into {table} ({}) values (", names.join(", "))
        .replace('\\', r"\\")
        .replace('\'', "''");
    format!(
        "select concat('{head}', {}, if((@row := @row + 1) % 1000, ');', '); commit;')) from {table};\n",
        columns.iter().map(value).collect::<Vec<_>>().join(", ',', ")
    )
}

/// Gives the cluster the state of the source at one place of its log. Returns this place.
pub(super) async fn copy_snapshot(work: &Move) -> CliResult<LogPlace> {
    let (source, before) = (&work.source, Schema::read(&work.source)?);
    let mut command = dump(source)?;
    command.args(["--no-create-info", "--no-create-db", "--skip-triggers"]);
    command.args(before.exact.iter().map(|(table, _)| format!("--ignore-table={table}")));
    // RDS allows no global lock. So the tables are locked until both readers have their snapshots.
    let tables = table_names(source)?;
    let locking = if tables.is_empty() {
        String::new()
    } else {
        format!("lock tables {} read;", tables.join(" read, "))
    };
    let lock = open_session(source, &format!("set lock_wait_timeout = 2; {locking}"))?;
    let (place, _) = log_end(source)?;
    let (mut reading, rows) = open_session(
        source,
        "set wait_timeout = 2000000, net_write_timeout = 86400, time_zone = '+00:00', \
         sql_mode = '', @row = 0; \
         set transaction isolation level repeatable read; start transaction with consistent snapshot;",
    )?;
    let (mut dumping, mut rest) = Running::start(&mut command)?;
    let mut head = Vec::new();
    while !head.windows(16).any(|text| text == b"Current Database")
        && rest.read_until(b'\n', &mut head).unwrap_or(0) > 0
    {}
    let is_still = log_end(source)?.0 == place;
    drop(lock);
    let schema = Schema::read(source)?;
    if !is_still || !schema.words().eq(before.words()) {
        return Err(Failure::failed("the source has changed while the dump began"));
    }
    let first = schema.tables.as_bytes().chain(head.as_slice()).chain(rest);
    restore(work, BufReader::new(Counted(first, work, 0, Instant::now()))).await?;
    dumping.finish()?;
    let (queries, input): (String, _) =
        (schema.exact.into_iter().map(|(_, query)| query).collect(), reading.0.stdin.take());
    std::thread::spawn(move || input.map(|mut input| input.write_all(queries.as_bytes())));
    let session = "set names utf8mb4; set time_zone = '+00:00', \
        sql_mode = 'NO_AUTO_VALUE_ON_ZERO,ALLOW_INVALID_DATES', \
        foreign_key_checks = 0, autocommit = 0;\n";
    let second =
        session.as_bytes().chain(rows).chain("commit;\n".as_bytes()).chain(schema.triggers.as_bytes());
    restore(work, BufReader::new(second)).await?;
    reading.finish().map(|()| place)
}
