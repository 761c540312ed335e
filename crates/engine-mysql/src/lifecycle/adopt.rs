//! Adopts an existing data directory as a cluster's first copy.
//!
//! A directory that is refused is put back unchanged. The agent first examines the directory with a read-only
//! run of the database. This run does not start if the last one was not shut down cleanly.
//!
//! The agent reports the users who can no longer log in as before, and the tables that replicate badly.

use std::fs;
use std::path::{Path, PathBuf};

use rustix::process::{Flock, FlockType, fcntl_getlk};
use trine_engine_core::common::adoption::{APP_KEEPS_PASSWORD, Adoption, check_owner};
use trine_engine_core::common::files::sync_all;
use trine_engine_core::common::log_excerpt::deciding_lines;
use trine_engine_core::common::safe_fs;
use trine_engine_core::{AdoptionResult, EngineError, version_numbers};

use crate::paths::own;
use crate::session::{MysqlSession, column, literal};
use crate::settings::{Purpose, value_of};
use crate::state::Mysql;

/// The error code for a statement that the database does not understand (`ER_PARSE_ERROR`).
const PARSE_ERROR: u16 = 1064;

/// The prefixes of the names that a cluster gives to binary logs and relay logs.
const LOG_PREFIXES: [&str; 2] = ["binlog.", "received."];

impl Mysql {
    /// `has_clients`: see `Engine::move_in`.
    pub(crate) async fn adopt(&self, from: &Path, has_clients: bool) -> Result<AdoptionResult, EngineError> {
        let _lock = self.operation_lock.lock().await;
        self.check_installed()?;
        let refuse = |why: String| EngineError::AdoptRefused { path: from.to_owned(), why };
        let adoption =
            match Adoption::resume(from, &self.paths.adopting, (self.copy_state(), &self.paths.data))? {
                Some(cut_off) => {
                    self.kill_processes_in(&cut_off.at).await?;
                    cut_off
                }
                None => {
                    check_owner(&self.account, from)?;
                    if is_running(from).is_ok_and(|runs| !runs) {
                        self.paths.copy_log().bring_inside(from)?;
                    }
                    self.check_files(from).map_err(refuse)?;
                    Adoption::begin(&self.account, from, &self.paths.adopting, &self.paths.fresh)?
                }
            };
        match self.finish_adoption(from, &adoption, has_clients).await {
            Ok(notes) => Ok(AdoptionResult { identity: self.config.identity, timeline: 1, notes }),
            Err(e) => {
                adoption.put_back();
                Err(e)
            }
        }
    }

    /// Checks what can be seen without starting the database. The error is the reason for a refusal.
    fn check_files(&self, from: &Path) -> Result<(), String> {
        let (product, format) = (self.info().product, self.config.dialect.data_directory_format());
        let has = |name: &str| from.join(name).exists();
        if !has("ibdata1") || !has(format.mark) {
            return Err(format!(
                "it is not a data directory of {product} (it has no ibdata1 or no {})",
                format.mark
            ));
        }
        if !format.redo.iter().any(|r| has(r)) {
            return Err(format!(
                "its redo log is outside the directory (it has no {}): stop its database, and move the redo \
                 log into the directory",
                format.redo.join(" or ")
            ));
        }
        if is_running(from).map_err(|e| format!("can't check whether its database runs: {e}"))? {
            return Err(format!("its {product} runs: stop it first"));
        }
        if [own::COPIED_TO, own::SAVED_RELAY_LOG, own::SAVED_LOG_TAIL].iter().any(|f| has(f)) {
            return Err(
                "it is the data directory of a cluster node that has not applied all of its relay log: adopt \
                 the primary's directory"
                    .into(),
            );
        }
        match find_links(from).map_err(|e| format!("it can't be read: {e}"))?.first() {
            Some(path) => Err(format!(
                "{} points outside the directory, which can't be replicated: replace it with the data itself",
                path.display()
            )),
            None => Ok(()),
        }
    }

    async fn finish_adoption(
        &self,
        from: &Path,
        adoption: &Adoption,
        has_clients: bool,
    ) -> Result<Vec<String>, EngineError> {
        let data = &adoption.at;
        let read_only = ["--skip-grant-tables", "--innodb-read-only"];
        let seen = self
            .with_private_run(data, Purpose::UserData, &read_only, async |session| {
                self.check_data(session, data, has_clients).await
            })
            .await;
        let refuse = |why: String| EngineError::AdoptRefused { path: from.to_owned(), why };
        let seen = match seen {
            Err(EngineError::StartFailed { log, .. }) => {
                return Err(refuse(format!(
                    "the database can't start with this directory: it was not shut down cleanly, is from \
                     another version, or needs a setting that is missing in [engine.parameters]. Start it \
                     once with this {} outside trine, and stop it. Its error log says: {}",
                    self.info().product,
                    deciding_lines(&log)
                )));
            }
            seen => seen?.map_err(refuse)?,
        };
        let logs = MovedLogs::take(data, &self.paths.home.join("kept/adopted"))?;
        let set_up = ["--skip-grant-tables"];
        let done = self
            .with_private_run(data, Purpose::UserData, &set_up, async |session| {
                self.set_up_users(session, &seen).await
            })
            .await;
        let done = match done {
            Ok(()) => self.complete_adoption(adoption).await,
            failed => failed,
        };
        if let Err(e) = done {
            logs.put_back();
            return Err(e);
        }
        Ok(seen.notes(&logs))
    }

    /// Checks what only the running database can tell. The inner error is the reason for a refusal.
    async fn check_data(
        &self,
        session: &mut MysqlSession,
        data: &Path,
        has_clients: bool,
    ) -> Result<Result<DirectoryContent, String>, EngineError> {
        const ACTION: &str = "check the data directory";
        let (product, format) = (self.info().product, self.config.dialect.data_directory_format());
        let running: String = session.value(ACTION, "select @@version").await?;
        for file in format.version {
            let tables = safe_fs::read_to_string(&data.join(file)).unwrap_or_default();
            if !tables.is_empty() && major_minor(&tables) != major_minor(&running) {
                return Ok(Err(format!(
                    "its system tables are from {}, but {product} is {running}: start the database outside \
                     trine, run mariadb-upgrade, and stop the database",
                    tables.trim()
                )));
            }
        }
        if session.row(ACTION, self.info().replication_status).await?.is_some() {
            return Ok(Err("it is a replica: adopt the primary's directory".into()));
        }
        // The data does not say which zone its server had. By default it was that of the machine.
        let is_local = "select convert_tz('2025-01-15', '+00:00', 'SYSTEM') <> '2025-01-15' \
            or convert_tz('2025-07-15', '+00:00', 'SYSTEM') <> '2025-07-15'";
        let has_zone = value_of(&self.parameters(), "default_time_zone").is_some();
        if has_clients && !has_zone && session.value::<bool>(ACTION, is_local).await? {
            return Ok(Err(
                "this machine's time zone is not UTC, which the cluster would use: set default_time_zone in \
                 [engine.parameters] on all nodes to the zone that the clients expect"
                    .into(),
            ));
        }
        let ours = "select count(*) from information_schema.schemata where schema_name = 'trine'";
        let trine = session.value::<u64>(ACTION, ours).await? > 0;
        if trine && !data.join(own::IDENTITY).exists() {
            return Ok(Err(
                "it has a database named trine, but the cluster needs this name: rename the database".into(),
            ));
        }
        if let Some(elsewhere) = format.outside_files
            && let Some(path) = session.row(ACTION, elsewhere).await?.and_then(|r| column::<String>(&r, 0))
        {
            return Ok(Err(format!(
                "{path} is outside the directory, which can't be replicated: move this table into the \
                 directory"
            )));
        }
        let users = async |session: &mut MysqlSession, asked: &str| -> Result<Vec<User>, EngineError> {
            let rows = session.rows(ACTION, asked).await?;
            Ok(rows.iter().filter_map(|r| Some(User { name: column(r, 0)?, host: column(r, 1)? })).collect())
        };
        let app = users(
            session,
            "select user, host from mysql.user where user = 'app' and host in ('%', 'localhost')",
        );
        let mut app = app.await?;
        app.retain(|user| has_clients || user.host == "localhost");
        if app.len() > 1 && !trine {
            return Ok(Err(
                "it has app@'%' and app@localhost, and the endpoints would lead all clients to the second: \
                           drop one of them"
                    .into(),
            ));
        }
        let mut findings = Vec::new();
        for check in crate::move_checks::of_data(self.config.dialect).iter().filter(|_| has_clients) {
            // A table may need an engine that this run has not loaded.
            let rows = session.rows(ACTION, check.query).await.unwrap_or_default();
            findings.extend(check.line(rows.iter().filter_map(|row| column(row, 0)).collect()));
        }
        Ok(Ok(DirectoryContent {
            trine,
            anonymous: users(session, "select user, host from mysql.user where user = ''").await?,
            app,
            open: users(session, format.without_password).await?,
            findings,
            by_system: users(
                session,
                "select user, host from mysql.user where plugin in ('unix_socket', 'auth_socket') \
                 or authentication_string = 'invalid'",
            )
            .await?,
        }))
    }

    async fn set_up_users(
        &self,
        session: &mut MysqlSession,
        seen: &DirectoryContent,
    ) -> Result<(), EngineError> {
        const ACTION: &str = "create the cluster's users and tables";
        let mut statements = vec!["flush privileges".to_owned()];
        statements.extend(seen.anonymous.iter().map(|u| format!("drop user {}", u.literal())));
        statements.extend(seen.open.iter().map(|u| format!("alter user {} account lock", u.literal())));
        if seen.trine {
            statements.push("drop database trine".into());
        }
        let has_local_app = seen.app.iter().any(|user| user.host == "localhost");
        let hosts: &[&str] = if has_local_app { &["%", "localhost"] } else { &["%"] };
        statements.extend(self.setup_statements(hosts, seen.keeps_password()));
        for statement in &statements {
            session.run(ACTION, statement).await?;
        }
        let (last, others) =
            self.config.dialect.data_directory_format().forget_gtids.split_last().unwrap_or((&"do 0", &[]));
        for statement in others {
            match session.run(ACTION, statement).await {
                Err(EngineError::MySql { source: mysql_async::Error::Server(e), .. })
                    if e.code == PARSE_ERROR => {}
                done => return done,
            }
        }
        session.run(ACTION, last).await
    }

    async fn complete_adoption(&self, adoption: &Adoption) -> Result<(), EngineError> {
        let identity = format!("{}\n", self.config.identity);
        self.account.write(&adoption.at.join(own::IDENTITY), identity.as_bytes())?;
        sync_all(&adoption.at).await?;
        // An earlier cluster may have left its epochs and its identity in this folder.
        self.forget_epochs()?;
        self.paths.identity.replace(self.config.identity, || adoption.complete(&self.paths.data))
    }
}

/// A user of the database.
#[derive(Clone, PartialEq, Eq, Debug)]
struct User {
    name: String,
    host: String,
}

impl User {
    fn literal(&self) -> String {
        format!("{}@{}", literal(&self.name), literal(&self.host))
    }
}

/// What the directory has that must be changed, or that a person must know.
#[derive(Debug)]
struct DirectoryContent {
    /// Whether the directory has the tables of a cluster.
    trine: bool,
    anonymous: Vec<User>,
    app: Vec<User>,
    open: Vec<User>,
    findings: Vec<String>,
    by_system: Vec<User>,
}

impl DirectoryContent {
    /// Whether clients from other machines know a password of `app`.
    fn keeps_password(&self) -> bool {
        self.app.iter().any(|user| user.host == "%" && !self.open.contains(user))
    }

    fn notes(&self, logs: &MovedLogs) -> Vec<String> {
        let mut notes = vec![
            "the settings in its my.cnf are ignored: copy those that you need to [engine.parameters]"
                .to_owned(),
        ];
        let mut say = |users: &[User], what: &str| {
            if !users.is_empty() {
                let names: Vec<String> = users.iter().map(User::literal).collect();
                notes.push(format!("{}: {what}", names.join(", ")));
            }
        };
        say(
            if self.keeps_password() { &[] } else { &self.app },
            "now has the password of the cluster's user app",
        );
        say(&self.anonymous, "dropped: the database would prefer these anonymous users to app@'%'");
        say(
            &self.open,
            "locked: they have no password, and the database sees all clients as coming from localhost. Set \
             a password, and unlock them",
        );
        say(
            &self.by_system,
            "can no longer log in with their operating system account: give them a password",
        );
        notes.extend(self.keeps_password().then(|| APP_KEEPS_PASSWORD.to_owned()));
        notes.extend(self.findings.iter().cloned());
        if !logs.moved.is_empty() {
            notes.push(format!(
                "its {} binlogs were moved to {}: the cluster begins new ones",
                logs.moved.len(),
                logs.to.display()
            ));
        }
        notes
    }
}

/// The old binary logs and relay logs, moved out of the way of the cluster's own.
#[derive(Debug)]
struct MovedLogs {
    to: PathBuf,
    moved: Vec<(PathBuf, PathBuf)>,
}

impl MovedLogs {
    fn take(data: &Path, to: &Path) -> Result<Self, EngineError> {
        let mut logs = Self { to: to.to_owned(), moved: Vec::new() };
        for entry in fs::read_dir(data).map_err(EngineError::io("read", data))?.flatten() {
            let name = entry.file_name();
            if !LOG_PREFIXES.iter().any(|l| name.to_string_lossy().starts_with(l)) {
                continue;
            }
            fs::create_dir_all(to).map_err(EngineError::io("create the directory", to))?;
            let pair = (entry.path(), to.join(name));
            if let Err(e) = fs::rename(&pair.0, &pair.1) {
                logs.put_back();
                return Err(EngineError::io("move", pair.0)(e));
            }
            logs.moved.push(pair);
        }
        Ok(logs)
    }

    fn put_back(self) {
        for (was, is) in &self.moved {
            if let Err(error) = fs::rename(is, was) {
                tracing::warn!(
                    at = %is.display(), %error,
                    "can't move a binlog back to its original path"
                );
            }
        }
    }
}

/// Returns whether a database runs on this data. A running database holds a lock on `ibdata1`.
fn is_running(data: &Path) -> std::io::Result<bool> {
    let file = safe_fs::open(&data.join("ibdata1"))?;
    Ok(fcntl_getlk(&file, &Flock::from(FlockType::WriteLock))?.is_some())
}

/// Returns the symbolic links in a folder, and the `.isl` files, which say where a table's data is.
pub(crate) fn find_links(folder: &Path) -> std::io::Result<Vec<PathBuf>> {
    let mut found = Vec::new();
    for entry in fs::read_dir(folder)? {
        let (kind, path) = entry.and_then(|e| Ok((e.file_type()?, e.path())))?;
        if kind.is_symlink() || path.extension().is_some_and(|e| e == "isl") {
            found.push(path);
        } else if kind.is_dir() {
            found.extend(find_links(&path)?);
        }
    }
    Ok(found)
}

/// Returns the first two numbers of a version: `10.11` for `10.11.19-MariaDB`.
pub(super) fn major_minor(version: &str) -> Option<(u32, u32)> {
    version_numbers(version.trim()).first_chunk().map(|&[major, minor]| (major, minor))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{engine_in_old_folder, remembers_epochs};

    #[tokio::test]
    async fn an_adopted_copy_does_not_get_the_epochs_of_an_earlier_cluster() {
        let dir = tempfile::tempdir().unwrap();
        let engine = engine_in_old_folder(dir.path());
        let from = dir.path().join("theirs");
        fs::create_dir(&from).unwrap();
        let (place, scratch) = (&engine.paths.adopting, &engine.paths.fresh);
        let adoption = Adoption::begin(&engine.account, &from, place, scratch).unwrap();
        engine.complete_adoption(&adoption).await.unwrap();
        assert_eq!(engine.identity().unwrap(), Some(engine.config.identity));
        assert!(!remembers_epochs(&engine));
    }

    #[test]
    fn releases() {
        assert_eq!(major_minor("10.11.19-MariaDB-0+deb12u1"), Some((10, 11)));
        assert_eq!(major_minor("10.6.2-MariaDB\n"), Some((10, 6)));
        assert_eq!(major_minor("nonsense"), None);
    }

    #[test]
    fn logs_are_set_aside_and_put_back() {
        let dir = tempfile::tempdir().unwrap();
        let (data, to) = (dir.path().join("data"), dir.path().join("kept/adopted"));
        fs::create_dir(&data).unwrap();
        for name in ["binlog.000001", "binlog.index", "ibdata1", "mysql-bin.000001"] {
            fs::write(data.join(name), name).unwrap();
        }
        let logs = MovedLogs::take(&data, &to).unwrap();
        assert_eq!(logs.moved.len(), 2);
        assert!(!data.join("binlog.index").exists() && data.join("mysql-bin.000001").exists());
        logs.put_back();
        assert_eq!(fs::read(data.join("binlog.000001")).unwrap(), b"binlog.000001");
    }

    #[test]
    fn what_leads_elsewhere_is_found() {
        let dir = tempfile::tempdir().unwrap();
        fs::create_dir(dir.path().join("x")).unwrap();
        fs::write(dir.path().join("x/t.ibd"), "").unwrap();
        assert_eq!(find_links(dir.path()).unwrap(), Vec::<PathBuf>::new());
        fs::write(dir.path().join("x/t.isl"), "/far").unwrap();
        assert_eq!(find_links(dir.path()).unwrap(), [dir.path().join("x/t.isl")]);
    }
}
