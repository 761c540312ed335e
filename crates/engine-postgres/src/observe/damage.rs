//! Damage that PostgreSQL has met in this copy.
//!
//! A client can raise any error with any text. So an error in the database's log only says where to look: a
//! copy is damaged if the agent itself finds a file missing or unreadable. What only another copy can show,
//! such as a short file, asks for a comparison.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;
use rustix::io::Errno;
use tokio::sync::Mutex as AsyncMutex;
use tokio::time::{Instant, sleep};
use tokio_postgres::Row;
use trine_engine_core::EngineError;
use trine_engine_core::common::safe_fs::Opener;
use trine_engine_core::guard::blocking;

use crate::Postgres;
use crate::replication::follow::without_prefix;
use crate::session::PgSession;
use crate::tablespaces::LINKS;

const ACTION: &str = "look a file up in its catalog";
/// A flood of errors costs at most a check of so many bytes of the log, and of so many files at a time.
const MAX_LOG_BYTES: u64 = 1 << 20;
const MAX_FILES: usize = 16;
/// The pause after a check, as a multiple of the time that it took.
const PAUSE_FACTOR: u32 = 19;
/// The SQLSTATEs of damaged data and of a damaged index.
const DAMAGE_CODES: [&str; 2] = ["XX001", "XX002"];
/// The tablespaces of the folders `base` and `global`.
const DEFAULT_TABLESPACE: u32 = 1663;
const GLOBAL_TABLESPACE: u32 = 1664;

/// The folder and the name of each database, and whether it accepts logins. The limit -2 marks one that is
/// half dropped.
pub(super) const DATABASES: &str = "select case dattablespace when 1663 then 'base' else \
    format('pg_tblspc/%s/PG_%s_%s', dattablespace, current_setting('server_version_num')::int / 10000, \
        (select catalog_version_no from pg_control_system())) end || '/' || oid, \
    convert_to(datname, 'SQL_ASCII'), datallowconn, oid from pg_database where datconnlimit <> -2";

/// What is known of damage in this copy.
#[derive(Debug, Default)]
pub(crate) struct Damage {
    found: Mutex<Option<String>>,
    /// Whether the log has reported damage since the last comparison began.
    is_doubted: AtomicBool,
    /// The length up to which the log is checked. Locked during a check.
    checked: AsyncMutex<Option<u64>>,
}

impl Damage {
    pub(crate) fn found(&self) -> Option<String> {
        self.found.lock().clone()
    }

    /// The copy was replaced.
    pub(crate) fn forget(&self) {
        *self.found.lock() = None;
        self.end_doubt();
    }

    pub(super) fn is_doubted(&self) -> bool {
        self.is_doubted.load(Ordering::Relaxed)
    }

    pub(super) fn end_doubt(&self) {
        self.is_doubted.store(false, Ordering::Relaxed);
    }
}

impl Postgres {
    /// Records damage that was found while the process `database` ran. After its end, the copy may be
    /// another.
    pub(crate) fn mark_damaged(&self, database: u32, what: String) {
        let mut found = self.damage.found.lock();
        if found.is_none() && self.database_pid().is_ok_and(|running| running == database) {
            tracing::error!(what, "the data directory is damaged");
            *found = Some(what);
        }
    }

    /// Follows up the new errors in the database's log, unless such a check is under way.
    pub(super) async fn check_errors(self: Arc<Self>) {
        let (Ok(mut checked), Ok(database)) = (self.damage.checked.try_lock(), self.database_pid()) else {
            return;
        };
        let (began, this) = (Instant::now(), Arc::clone(&self));
        let length = blocking(move || this.log_length()).await;
        let before = checked.replace(length).unwrap_or_else(|| self.log_mark.load(Ordering::Relaxed));
        let new = trine_platform::bytes_added(length, before);
        if new == 0 {
            return;
        }
        let log = self.paths.log.clone();
        let read = move || {
            let mut bytes = vec![0; usize::try_from(new.min(MAX_LOG_BYTES)).map_err(io::Error::other)?];
            let from = length - bytes.len() as u64;
            File::open(log)?.read_exact_at(&mut bytes, from).map(|()| bytes)
        };
        let log = String::from_utf8_lossy(&blocking(read).await.unwrap_or_default()).into_owned();
        let (has_code, paths) = reports_in(&log);
        if has_code || !paths.is_empty() {
            self.damage.is_doubted.store(true, Ordering::Relaxed);
        }
        for path in paths.into_iter().take(MAX_FILES) {
            if let Some(what) = self.damage_in(path).await {
                return self.mark_damaged(database, format!("{path}: {what}"));
            }
        }
        sleep(began.elapsed() * PAUSE_FACTOR).await;
    }

    async fn damage_in(&self, path: &str) -> Option<String> {
        let read = || {
            let (mut files, path) = (DataFiles::new(&self.paths.data), path.to_owned());
            blocking(move || io::copy(&mut files.open(&path)?, &mut io::sink()))
        };
        let is_missing = |error: &io::Error| error.kind() == io::ErrorKind::NotFound;
        let error = read().await.err()?;
        // Other files may be missing from a sound copy. The catalog shows a new file only after it was made.
        if is_missing(&error) && relation_of(path).is_some() {
            let is_needed = self.is_in_catalog(&self.new_session().await.ok()?, path).await.ok()?;
            return (is_needed && is_missing(&read().await.err()?)).then(|| "the file is missing".to_owned());
        }
        is_disk_fault(&error).then(|| error.to_string())
    }

    /// The name of the database to which a folder belongs, and whether this is the database's own folder and
    /// not one in another tablespace.
    pub(super) async fn database_in(
        &self,
        session: &PgSession,
        folder: &str,
    ) -> Result<Option<(String, bool)>, EngineError> {
        let number = folder.rsplit('/').next().and_then(|number| number.parse::<u32>().ok());
        let statement = format!("{DATABASES} and oid = $1");
        let row = session.client.query_opt(&statement, &[&number]).await.map_err(EngineError::sql(ACTION))?;
        Ok(row.map(|row| (text(&row, 1), row.get::<_, &str>(0) == folder)))
    }

    /// Whether this copy's catalog needs a file. Only the first segment of a relation is looked up. Any other
    /// file counts as needed as long as its folder is.
    pub(super) async fn is_in_catalog(&self, session: &PgSession, path: &str) -> Result<bool, EngineError> {
        const PERSISTENCE: &str = "select from pg_class \
            where oid = pg_filenode_relation($1, $2) and relpersistence::text = $3 \
            and pg_relation_filepath(oid) = $4";
        let in_database;
        let folder = path.rsplit_once('/').map_or("", |(folder, _)| folder);
        let Some((tablespace, number, persistence)) = relation_of(path) else {
            let is_shared = !folder.starts_with("base/") && !folder.starts_with(LINKS);
            return Ok(
                is_shared || self.database_in(session, folder).await?.is_some_and(|(_, is_own)| is_own)
            );
        };
        let session = if tablespace == GLOBAL_TABLESPACE {
            session
        } else {
            let Some((name, _)) = self.database_in(session, folder).await? else { return Ok(false) };
            in_database = self.new_session_in(&name).await?;
            &in_database
        };
        // A client can put any spelling of a relation's number into an error.
        let main = path.trim_end_matches("_init");
        let found = session.client.query_opt(PERSISTENCE, &[&tablespace, &number, &persistence, &main]).await;
        Ok(found.map_err(EngineError::sql(ACTION))?.is_some())
    }
}

/// A name that was selected as bytes, because not every name can be converted to UTF-8.
pub(super) fn text(row: &Row, column: usize) -> String {
    String::from_utf8_lossy(row.get(column)).into_owned()
}

/// Whether an error in the log has a code of damage, and the files of the copy that errors name.
fn reports_in(log: &str) -> (bool, BTreeSet<&str>) {
    let (mut has_code, mut paths) = (false, BTreeSet::new());
    for (head, message) in log.lines().filter_map(|line| without_prefix(line)?.split_once(":  ")) {
        if ["ERROR", "FATAL", "DETAIL"].iter().any(|severity| head.ends_with(severity)) {
            has_code |= DAMAGE_CODES.iter().any(|code| head.contains(code));
            let words = message.split(['"', ' ']).map(|word| word.trim_start_matches("./"));
            paths.extend(words.filter(|word| is_data_file(word)));
        }
    }
    (has_code, paths)
}

fn is_data_file(path: &str) -> bool {
    let is_plain = |name: &str| {
        name.starts_with(|c: char| c.is_ascii_alphanumeric())
            && name.bytes().all(|b| b.is_ascii_alphanumeric() || b"._".contains(&b))
    };
    let folders = ["base", "global", LINKS, "pg_xact", "pg_multixact"];
    path.split_once('/').is_some_and(|(top, _)| folders.contains(&top))
        && path.split('/').all(is_plain)
        && !path.contains("pgsql_tmp")
}

/// For the first segment of a relation or of an init fork: its tablespace, its number and its persistence.
fn relation_of(path: &str) -> Option<(u32, u32, &'static str)> {
    let (tablespace, name) = match path.split('/').collect::<Vec<_>>()[..] {
        ["global", name] => (GLOBAL_TABLESPACE, name),
        ["base", _, name] => (DEFAULT_TABLESPACE, name),
        [LINKS, tablespace, _, _, name] => (tablespace.parse().ok()?, name),
        _ => return None,
    };
    let (number, persistence) = name.strip_suffix("_init").map_or((name, "p"), |number| (number, "u"));
    Some((tablespace, number.parse().ok()?, persistence))
}

/// Whether the disk or the file system has failed, and not a limit or a permission.
pub(crate) fn is_disk_fault(error: &io::Error) -> bool {
    Errno::from_io_error(error).is_some_and(|code| [Errno::IO, Errno::BADMSG, Errno::UCLEAN].contains(&code))
}

/// Where a path of the data directory is. Follows the link of a tablespace, but only into a folder of the
/// database's user. Another node may have sent the path.
pub(super) fn locate(data: &Path, path: &str) -> io::Result<PathBuf> {
    if !is_data_file(&format!("{path}/0")) {
        return Err(io::Error::other(format!("{path} is no file of the database")));
    }
    let [LINKS, link, version, rest] = path.splitn(4, '/').collect::<Vec<_>>()[..] else {
        return Ok(data.join(path));
    };
    let folder = fs::canonicalize(data.join(LINKS).join(link))?.join(version);
    if fs::symlink_metadata(&folder)?.uid() != fs::metadata(data)?.uid() {
        return Err(io::Error::other(format!(
            "{} is not a directory of the database's user",
            folder.display()
        )));
    }
    Ok(folder.join(rest))
}

/// Opens the files of a data directory for reading. It is meant for one short job, see [`Opener::open`].
pub(super) struct DataFiles {
    data: PathBuf,
    opener: Opener,
}

impl DataFiles {
    pub(super) fn new(data: &Path) -> Self {
        Self { data: data.to_owned(), opener: Opener::default() }
    }

    pub(super) fn open(&mut self, path: &str) -> io::Result<File> {
        self.opener.open(&locate(&self.data, path)?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_error_names_only_files_of_the_data_directory() {
        let line = |rest: &str| format!("2026-01-01 00:00:00.000 UTC [7] {rest}\n");
        let log = [
            "client backend 58P01 ERROR:  could not open file \"base/5/16384\": No such file or directory",
            "walsender 58030 ERROR:  could not read file \"./base/5/16385.1\": Input/output error",
            "checkpointer ERROR:  \"base/../../secret\" \"/etc/passwd\" \"base/pgsql_tmp/pgsql_tmp7.0\"",
            "client backend 22P02 ERROR:  invalid input XX001",
            "client backend XX001 STATEMENT:  select \"base/5/1\"",
        ];
        assert_eq!(reports_in(&log.map(line).concat()), (false, ["base/5/16384", "base/5/16385.1"].into()));
        assert!(
            reports_in(&line("client backend XX002 ERROR:  index \"i\" contains unexpected zero page")).0
        );
    }
}
