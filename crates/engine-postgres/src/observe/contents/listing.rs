//! Which files are compared.
//!
//! The catalogs name the files of the relations. A folder also has those of temporary, unlogged and dropped
//! tables and of transactions that a crash has ended, and these differ between sound copies.

use std::fs;
use std::io;
use std::path::Path;
use std::time::Duration;

use tokio::time::sleep;
use tokio_postgres::Row;
use trine_engine_core::EngineError;
use trine_engine_core::common::login_check::is_server_fault;
use trine_engine_core::compare::{ComparedTable, Content};
use trine_engine_core::guard::blocking;
use trine_platform::if_found;

use super::page::PageFormat;
use super::status_log::SEGMENT_BYTES;
use super::{ACTION, ComparedFile, FilePart, PgContentReader, bytes_of, unreadable};
use crate::observe::damage::{DATABASES, DataFiles, locate, text};

/// The files that `initdb` makes have lower numbers than this.
const FIRST_USER_FILE: u32 = 16384;
/// How often a statement is tried again. A standby cancels a statement that blocks the replay of the log.
const MAX_RETRIES: usize = 5;
const RETRY_DELAY: Duration = Duration::from_millis(100);

/// The path, the kind, the name and the access method of each relation. A standby has only the init fork of
/// an unlogged one. An index that is not ready may be what a failed build has left.
const RELATIONS: &str = "select path || case relpersistence when 'u' then '_init' else '' end, \
    case relkind when 'i' then 'index' when 'S' then 'sequence' else 'table' end, \
    convert_to(nspname || '.' || relname, 'SQL_ASCII'), coalesce(amhandler::text, ''), relisshared \
    from pg_class c join pg_namespace n on n.oid = relnamespace left join pg_am a on a.oid = relam, \
    pg_relation_filepath(c.oid) path where path is not null and relpersistence <> 't' \
    and not exists (select from pg_index where indexrelid = c.oid and not indisready)";

type Table = ComparedTable<FilePart>;

fn table(name: String, path: String, kind: ComparedFile) -> Table {
    ComparedTable { name, bytes: 0, whole: FilePart { path, kind } }
}

fn file(path: String, kind: ComparedFile) -> Table {
    table(format!("file {path}"), path, kind)
}

const fn pages(format: PageFormat) -> ComparedFile {
    ComparedFile::Pages { format, from: 0, to: 0 }
}

/// Whether the database has refused for a reason that load, a lock, a restart or a password does not explain.
pub(super) fn is_lasting(error: &EngineError) -> bool {
    let EngineError::Sql { source, .. } = error else { return false };
    let passing = ["08", "28", "40", "53", "55P03", "57"];
    source.code().is_some_and(|code| !passing.iter().any(|class| code.code().starts_with(class)))
}

impl PgContentReader {
    pub(super) async fn list(&mut self) -> Result<Vec<Table>, EngineError> {
        let mut tables = vec![file("global/pg_filenode.map".to_owned(), ComparedFile::Small)];
        let mut closed = Vec::new();
        for database in self.session.client.query(DATABASES, &[]).await.map_err(EngineError::sql(ACTION))? {
            let (folder, name): (String, _) = (database.get(0), text(&database, 1));
            let small = ["pg_filenode.map", "PG_VERSION"];
            tables.extend(small.map(|name| file(format!("{folder}/{name}"), ComparedFile::Small)));
            let login = table(format!("database {name}"), folder.clone(), ComparedFile::Database);
            match if database.get(2) { Some(self.relations(&name).await) } else { None } {
                Some(Ok(relations)) => {
                    tables.extend(relations.iter().map(|row| relation(row, &name)).chain([login]));
                    self.listed.insert(folder);
                }
                Some(Err(error)) if !is_lasting(&error) => return Err(error),
                Some(Err(_)) => tables.push(login),
                None => closed.push((folder, login)),
            }
        }
        let logs = self.records.ok_or(EngineError::Unreadable { action: ACTION })?;
        let (data, rules) = (self.postgres.paths.data.clone(), self.rules);
        let complete =
            move || {
                for (folder, login) in closed {
                    let numbers: Vec<u32> =
                        names_in(&data, &folder)?.iter().filter_map(|n| n.parse().ok()).collect();
                    // The login fails, and so says that the users' tables are left out.
                    tables.extend(numbers.iter().any(|number| *number >= FIRST_USER_FILE).then_some(login));
                    let known = numbers.iter().filter(|number| **number < FIRST_USER_FILE);
                    tables.extend(
                        known.map(|number| file(format!("{folder}/{number}"), pages(PageFormat::Catalog))),
                    );
                }
                for (folder, numbers) in logs.by_folder(&data) {
                    let paths = names_in(&data, folder)?.into_iter().map(|name| format!("{folder}/{name}"));
                    let needed = paths.filter(|path| numbers.are_in(path));
                    tables.extend(needed.map(|path| Table {
                        bytes: SEGMENT_BYTES,
                        ..file(path, ComparedFile::Status(numbers))
                    }));
                }
                let mut files = DataFiles::new(&data);
                for table in &mut tables {
                    if let ComparedFile::Pages { to, .. } = &mut table.whole.kind {
                        *to = rules.count_pages(&mut files, &table.whole.path)?;
                        table.bytes = bytes_of(*to);
                    }
                }
                // Without a catalog, an empty file can't be told from one that waits for its removal.
                tables.retain(|table| table.whole.kind != pages(PageFormat::Catalog));
                Ok(tables)
            };
        blocking(complete).await.map_err(EngineError::io("list", &self.postgres.paths.data))
    }

    /// The session is short, because it keeps others from dropping or copying the database.
    async fn relations(&self, database: &str) -> Result<Vec<Row>, EngineError> {
        let read = async || {
            let session = self.postgres.new_session_in(database).await?;
            session.client.query(RELATIONS, &[]).await.map_err(EngineError::sql(ACTION))
        };
        for _ in 0..MAX_RETRIES {
            match read().await {
                Err(error) if !is_lasting(&error) => sleep(RETRY_DELAY).await,
                answer => return answer,
            }
        }
        read().await
    }

    /// Whether the relations of the database in `folder` can be listed.
    pub(super) async fn try_login(&mut self, folder: &str) -> Result<Content, EngineError> {
        if self.listed.remove(folder) {
            return Ok(Content::default());
        }
        let Some((name, _)) = self.postgres.database_in(&self.session, folder).await? else {
            return Ok(Content { overwritten: [Content::UNREADABLE].into(), ..Content::default() });
        };
        match self.relations(&name).await {
            Err(error) if is_server_fault(&error) && is_lasting(&error) => Ok(unreadable(&error.chain())),
            Err(_) if self.postgres.database_in(&self.session, folder).await?.is_none() => {
                Ok(Content::default())
            }
            listed => listed.map(|_| Content::default()),
        }
    }
}

fn relation(row: &Row, database: &str) -> Table {
    let (kind, name): (&str, _) = (row.get(1), text(row, 2));
    let label = if row.get(4) { format!("{kind} {name}") } else { format!("{kind} {name} in {database}") };
    table(label, row.get(0), pages(PageFormat::of(row.get(3), kind == "table")))
}

/// A folder that is missing has no names. The other copies list its files.
fn names_in(data: &Path, folder: &str) -> io::Result<Vec<String>> {
    let entries = if_found(locate(data, folder).and_then(fs::read_dir))?;
    entries.into_iter().flatten().map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned())).collect()
}
