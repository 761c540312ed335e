//! Copies the tables that MySQL's clone leaves empty: MyISAM, MERGE, CSV and ARCHIVE.
//!
//! The primary locks these tables before the moment that the clone shows, and sends their files after the
//! clone. So the files show the same moment. The first start of a clone empties such tables, so the files are
//! put in place after a private run. This run also tells whether the clone has a table that was not locked.
//! For a base backup, a node does the same with its own tables.

use std::collections::BTreeSet;
use std::path::{Component, Path, PathBuf};
use std::time::Duration;
use std::{fs, io};

use serde::{Deserialize, Serialize};
use tokio::fs::File;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::timeout;
use trine_engine_core::common::files::remove_file;
use trine_engine_core::common::safe_fs;
use trine_engine_core::guard::blocking;
use trine_engine_core::{EngineError, PeerRequest};
use trine_platform::BoxStream;
use trine_protocol::NodeName;

use super::backup::MAX_PIECE;
use crate::session::{MysqlSession, USER, column};
use crate::settings::Purpose;
use crate::state::Mysql;
use crate::tunnel_messages::{receive_json, send_json};

const ACTION: &str = "lock the tables of other engines than InnoDB for a copy";
/// The engines whose files are sent, and the extensions of these files.
const ENGINES: &str = "in ('MyISAM', 'MRG_MYISAM', 'CSV', 'ARCHIVE')";
const EXTENSIONS: [&str; 6] = ["MYD", "MYI", "MRG", "CSV", "CSM", "ARZ"];
/// The engines that have rows on this disk which a clone lacks.
const NOT_CLONED: &str = "not in ('InnoDB', 'MEMORY', 'PERFORMANCE_SCHEMA', 'BLACKHOLE', 'FEDERATED')";
/// How long the primary waits for its locks, or for the other node. Its clients may be waiting meanwhile.
const PATIENCE: Duration = Duration::from_secs(30);
/// The bytes that the receiving node sends.
const STILL_CLONING: u8 = 0;
const CLONED: u8 = 1;

/// A message of the primary.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum TableMessage {
    Locked,
    /// The name of a locked table.
    Table(String),
    /// The file's content follows.
    File {
        path: PathBuf,
        bytes: u64,
    },
    /// The locks have lasted until now.
    End {
        is_all_innodb: bool,
    },
    Failed(String),
}

/// What has come from the primary.
#[derive(Debug, Default)]
pub(super) struct ReceivedTables {
    names: BTreeSet<String>,
    /// For each file: where it is now, and its path within the copy.
    files: Vec<(PathBuf, PathBuf)>,
    /// Whether it is certain that the clone is complete by itself.
    is_all_innodb: bool,
}

/// The locks on this node's tables.
pub(super) struct LockedTables {
    session: MysqlSession,
    names: Vec<String>,
    /// [`table_changes`] from before the locks.
    changes: u64,
}

impl LockedTables {
    /// Once the clone is complete: returns the files within `data` that it lacks, and whether it is certain
    /// that it lacks none.
    async fn files(&mut self, data: &Path) -> io::Result<(Vec<PathBuf>, bool)> {
        // Without locks, such a table may have been there only for a while.
        let is_all_innodb = table_names(&mut self.session, NOT_CLONED).await.map_err(as_io)?.is_empty()
            && table_changes(&mut self.session).await.map_err(as_io)? == self.changes;
        Ok((if self.names.is_empty() { Vec::new() } else { table_files(data)? }, is_all_innodb))
    }

    /// Returns the names of the tables. Fails if the session, and so its locks, have ended early.
    async fn unlock(mut self) -> io::Result<Vec<String>> {
        self.session.run(ACTION, "unlock tables").await.map_err(as_io)?;
        Ok(self.names)
    }
}

/// The tables stay locked while this lives.
pub(super) enum TableLock {
    OfPrimary(BoxStream),
    Own(Box<LockedTables>),
}

impl TableLock {
    /// Must be called regularly.
    pub(super) async fn renew(&mut self) -> io::Result<()> {
        self.say(STILL_CLONING).await
    }

    async fn say(&mut self, byte: u8) -> io::Result<()> {
        let Self::OfPrimary(stream) = self else { return Ok(()) };
        stream.write_u8(byte).await?;
        stream.flush().await
    }
}

impl Mysql {
    pub(super) async fn lock_tables_of(&self, node: &NodeName) -> io::Result<TableLock> {
        if *node == self.config.me {
            let mut locked = self.lock_tables().await.map_err(as_io)?;
            if !locked.names.is_empty() {
                // Writers or the applier may be waiting from now on, so the backup's rate no longer holds.
                let hurry = "set global clone_max_data_bandwidth = 0";
                locked.session.run(ACTION, hurry).await.map_err(as_io)?;
            }
            return Ok(TableLock::Own(Box::new(locked)));
        }
        let mut stream = self.peers().map_err(as_io)?.open(node, PeerRequest::TableFiles).await?;
        match receive_json(&mut stream).await? {
            TableMessage::Locked => Ok(TableLock::OfPrimary(stream)),
            other => Err(unexpected(other)),
        }
    }

    /// Fetches the files into `folder`, once the clone is complete.
    pub(super) async fn fetch_tables(
        &self,
        mut lock: TableLock,
        folder: &Path,
    ) -> io::Result<ReceivedTables> {
        lock.say(CLONED).await?;
        let mut all = ReceivedTables::default();
        let mut create = |path: PathBuf| {
            let aside = folder.join(format!("trine.table.{}", all.files.len()));
            safe_fs::create(&aside, 0o640, self.account.owner())
                .inspect(|_| all.files.push((aside.clone(), path)))
        };
        let mut stream = match lock {
            TableLock::OfPrimary(stream) => stream,
            TableLock::Own(mut locked) => {
                let (files, is_all_innodb) = locked.files(&self.paths.data).await?;
                for path in files {
                    let (mut from, mut to) = (safe_fs::open(&self.paths.data.join(&path))?, create(path)?);
                    blocking(move || io::copy(&mut from, &mut to)).await?;
                }
                let names = locked.unlock().await?.into_iter().collect();
                return Ok(ReceivedTables { names, is_all_innodb, ..all });
            }
        };
        loop {
            match receive_json(&mut stream).await? {
                TableMessage::Table(name) => drop(all.names.insert(name)),
                TableMessage::File { path, bytes } if is_table_file(&path) => {
                    let mut file = File::from_std(create(path)?);
                    let mut content =
                        tokio::io::BufReader::with_capacity(MAX_PIECE, (&mut stream).take(bytes));
                    tokio::io::copy_buf(&mut content, &mut file).await?;
                }
                TableMessage::End { is_all_innodb } => return Ok(ReceivedTables { is_all_innodb, ..all }),
                other => return Err(unexpected(other)),
            }
        }
    }

    /// Completes the clone in `data`. Fails if it would lack rows.
    pub(super) async fn install_tables(
        &self,
        data: &Path,
        tables: ReceivedTables,
    ) -> Result<(), EngineError> {
        if tables.is_all_innodb {
            return Ok(());
        }
        let list = async |session: &mut MysqlSession| table_names(session, NOT_CLONED).await;
        let mut missing =
            self.with_private_run(data, Purpose::NewCopy, &["--skip-grant-tables"], list).await?;
        missing.retain(|name| !tables.names.contains(name));
        if !missing.is_empty() {
            let output = format!(
                "the copy is not used, because it lacks the rows of {}. If this repeats, upgrade trine on \
                 the primary, or run `alter table … engine = InnoDB`",
                missing.join(", ")
            );
            return Err(EngineError::Tool { tool: "clone", output });
        }
        for (aside, path) in tables.files {
            let path = data.join(path);
            self.account.make_dir(path.parent().unwrap_or(data))?;
            safe_fs::rename(&aside, &path).map_err(EngineError::io("write", path))?;
        }
        // The run has made up a `server_uuid`, but each copy from a base backup needs its own.
        remove_file(&data.join("auto.cnf"))
    }

    /// The primary's side.
    pub(crate) async fn serve_table_files(&self, to: &NodeName, mut stream: BoxStream) -> io::Result<()> {
        // The locks for two nodes would exclude each other.
        let one = self.table_files_lock.lock().await;
        let lock = async {
            self.must_be_primary(ACTION).map_err(as_io)?;
            self.lock_tables().await.map_err(as_io)
        };
        let mut locked = match self.unless_stuck(to, lock).await {
            Ok(locked) => locked,
            Err(error) => return send_json(&mut stream, &TableMessage::Failed(error.to_string())).await,
        };
        send_json(&mut stream, &TableMessage::Locked).await?;
        while timeout(PATIENCE, stream.read_u8()).await?? != CLONED {}
        let (files, is_all_innodb) = locked.files(&self.paths.data).await?;
        for path in files {
            send_file(&mut stream, &self.paths.data, path).await?;
        }
        let names = locked.unlock().await?;
        drop(one);
        for name in names {
            send_json(&mut stream, &TableMessage::Table(name)).await?;
        }
        send_json(&mut stream, &TableMessage::End { is_all_innodb }).await?;
        // The other node closes the stream once it has received everything.
        let _ = stream.read_u8().await;
        Ok(())
    }

    async fn lock_tables(&self) -> Result<LockedTables, EngineError> {
        // The session is not one of the agent's own, so a switchover or a seal may end it.
        let (socket, password) = (self.paths.socket(), &self.credentials.get().superuser);
        let mut session = MysqlSession::open(&socket, self.info(), USER, password).await?;
        let changes = table_changes(&mut session).await?;
        let mut names = table_names(&mut session, ENGINES).await?;
        if !names.is_empty() {
            session.run(ACTION, &format!("set session lock_wait_timeout = {}", PATIENCE.as_secs())).await?;
            // From here on, no table comes or goes.
            session.run(ACTION, "lock instance for backup").await?;
            names = table_names(&mut session, ENGINES).await?;
        }
        if !names.is_empty() {
            session.run(ACTION, &format!("flush tables {} with read lock", names.join(", "))).await?;
        }
        Ok(LockedTables { session, names, changes })
    }
}

async fn send_file(stream: &mut BoxStream, data: &Path, path: PathBuf) -> io::Result<()> {
    let mut file = File::from_std(safe_fs::open(&data.join(&path))?);
    let mut left = file.metadata().await?.len();
    timeout(PATIENCE, send_json(stream, &TableMessage::File { path, bytes: left })).await??;
    let mut piece = vec![0; MAX_PIECE];
    while left > 0 {
        piece.truncate(usize::try_from(left).unwrap_or(MAX_PIECE));
        left -= file.read_exact(&mut piece).await? as u64;
        timeout(PATIENCE, stream.write_all(&piece)).await??;
    }
    Ok(())
}

/// Returns the quoted names of the tables whose engine meets a condition.
async fn table_names(session: &mut MysqlSession, engines: &str) -> Result<Vec<String>, EngineError> {
    const ACTION: &str = "list the tables";
    let asked = format!(
        "select concat('`', replace(table_schema, '`', '``'), '`.`', replace(table_name, '`', '``'), '`') \
         from information_schema.tables where engine {engines} \
         and not (table_schema = 'mysql' and table_name in ('general_log', 'slow_log'))"
    );
    let rows = session.rows(ACTION, &asked).await?;
    rows.iter().map(|row| column(row, 0).ok_or(EngineError::Unreadable { action: ACTION })).collect()
}

/// Returns how many statements have begun that can remove a table, or change its engine.
async fn table_changes(session: &mut MysqlSession) -> Result<u64, EngineError> {
    let asked =
        "show global status where variable_name in ('Com_alter_table', 'Com_drop_table', 'Com_drop_db')";
    Ok(session.rows(ACTION, asked).await?.iter().filter_map(|row| column::<u64>(row, 1)).sum())
}

/// Returns the files that a clone leaves out, by their paths within `data`.
pub(super) fn table_files(data: &Path) -> io::Result<Vec<PathBuf>> {
    let mut found = Vec::new();
    for folder in fs::read_dir(data)? {
        let folder = PathBuf::from(folder?.file_name());
        // The folder of a database has no such character, unlike `lost+found`.
        if !folder.to_string_lossy().contains(['+', '.', '#']) && data.join(&folder).is_dir() {
            for file in fs::read_dir(data.join(&folder))? {
                found.extend(Some(folder.join(file?.file_name())).filter(|path| is_table_file(path)));
            }
        }
    }
    found.sort();
    Ok(found)
}

fn is_table_file(path: &Path) -> bool {
    matches!(path.components().collect::<Vec<_>>()[..], [Component::Normal(_), Component::Normal(_)])
        && path.extension().is_some_and(|extension| EXTENSIONS.iter().any(|known| extension == *known))
        && !["mysql/general_log", "mysql/slow_log"]
            .iter()
            .any(|log| path.with_extension("") == Path::new(log))
}

fn unexpected(message: TableMessage) -> io::Error {
    match message {
        TableMessage::Failed(why) => io::Error::other(why),
        other => io::Error::other(format!("it has sent {other:?} unexpectedly")),
    }
}

fn as_io(error: EngineError) -> io::Error {
    io::Error::other(error.chain())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_files_of_users_tables_are_sent_and_taken() {
        let data = tempfile::tempdir().unwrap();
        for name in ["mysql/general_log.CSV", "mysql/own.MYD", "app/t.ibd", "app/old.MYD", "lost+found/a.MYD"]
        {
            let path = data.path().join(name);
            fs::create_dir_all(path.parent().unwrap()).and_then(|()| fs::write(path, "")).unwrap();
        }
        assert_eq!(table_files(data.path()).unwrap(), ["app/old.MYD", "mysql/own.MYD"].map(PathBuf::from));
        assert!(!["../t.MYD", "/t.MYD", "app/../../t.MYD"].map(Path::new).into_iter().any(is_table_file));
    }
}
