//! Reads the files of a copy that nothing changes any more.

use std::fs::{self, File};
use std::io::{self, Read};
use std::ops::Range;
use std::path::{Path, PathBuf};

use async_trait::async_trait;
use tokio::sync::OwnedMutexGuard;
use trine_engine_core::common::{fast_read, safe_fs};
use trine_engine_core::guard::blocking;
use trine_engine_core::{EngineError, Snapshot};
use trine_store::{CHUNK_BYTES, FileChunk};

/// The beginnings of the names at the top of a copy that are no data: the notes of `mariadb-backup`, and
/// folders that it takes for databases.
const LEFT_OUT: [&str; 4] = ["xtrabackup_", "mariadb_backup_", "backup-my.cnf", "."];

/// A file or a folder, with its path below the top of the copy.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Entry {
    path: String,
    is_folder: bool,
}

/// The files of a copy, in the order of their paths. The copy is removed a few seconds after this value.
pub(super) struct FolderSnapshot {
    top: PathBuf,
    /// What is still to be read, the last entry first.
    entries: Vec<Entry>,
    /// The file that is being read, with its path and the offset of its next chunk.
    open: Option<(File, String, u64)>,
    /// The memory for the next chunk.
    buffer: Vec<u8>,
    log: Range<u64>,
    _in_use: OwnedMutexGuard<()>,
}

impl FolderSnapshot {
    /// `log` is the range of the log that the copy needs.
    pub(super) async fn open(
        top: PathBuf,
        log: Range<u64>,
        in_use: OwnedMutexGuard<()>,
    ) -> Result<Self, EngineError> {
        let listed = top.clone();
        let mut entries = blocking(move || list(&listed, "")).await.map_err(EngineError::io("list", &top))?;
        entries.sort_by(|a, b| b.cmp(a));
        Ok(Self { top, entries, open: None, buffer: Vec::new(), log, _in_use: in_use })
    }
}

#[async_trait]
impl Snapshot for FolderSnapshot {
    async fn next_chunk(&mut self) -> Result<Option<FileChunk>, EngineError> {
        let (file, path, offset) = match self.open.take() {
            Some((file, path, offset)) => (Some(file), path, offset),
            None => match self.entries.pop() {
                None => return Ok(None),
                Some(Entry { path, is_folder: true }) => {
                    return Ok(Some(FileChunk { path, offset: 0, bytes: None }));
                }
                Some(Entry { path, .. }) => (None, path, 0),
            },
        };
        let (full_path, buffer) = (self.top.join(&path), std::mem::take(&mut self.buffer));
        let read =
            move || read_chunk(file, &full_path, offset, buffer).map_err(EngineError::io("read", full_path));
        let (bytes, rest) = blocking(read).await?;
        self.open = rest.map(|file| (file, path.clone(), offset + CHUNK_BYTES as u64));
        Ok(Some(FileChunk { path, offset, bytes: Some(bytes) }))
    }

    fn reuse(&mut self, buffer: Vec<u8>) {
        self.buffer = buffer;
    }

    fn log_range(&self) -> Option<Range<u64>> {
        (self.entries.is_empty() && self.open.is_none()).then(|| self.log.clone())
    }
}

/// Returns the chunk at `offset`, and the file if it has more. Opens the file if it is not open.
fn read_chunk(
    file: Option<File>,
    path: &Path,
    offset: u64,
    mut bytes: Vec<u8>,
) -> io::Result<(Vec<u8>, Option<File>)> {
    let mut file = file.map_or_else(|| safe_fs::open(path), Ok)?;
    let left = file.metadata()?.len().saturating_sub(offset);
    let length = left.min(CHUNK_BYTES as u64);
    bytes.clear();
    bytes.reserve_exact(CHUNK_BYTES);
    fast_read::read_to_end(file.by_ref().take(length), &mut bytes)?;
    if (bytes.len() as u64) < length {
        return Err(io::ErrorKind::UnexpectedEof.into());
    }
    Ok((bytes, (left > CHUNK_BYTES as u64).then_some(file)))
}

/// Lists the folder `below`, which is empty or ends with `/`, and all folders in it.
fn list(top: &Path, below: &str) -> io::Result<Vec<Entry>> {
    let mut entries = Vec::new();
    for entry in fs::read_dir(top.join(below))? {
        let entry = entry?;
        let name = entry.file_name().into_string();
        let name =
            name.map_err(|name| io::Error::other(format!("the name {} is not UTF-8", name.display())))?;
        let is_folder = entry.file_type()?.is_dir();
        // A database may have a name like that of a note.
        let is_left_out = |start: &&str| name.starts_with(start) && (!is_folder || *start == ".");
        if below.is_empty() && LEFT_OUT.iter().any(is_left_out) {
            continue;
        }
        let path = format!("{below}{name}");
        if is_folder {
            entries.extend(list(top, &format!("{path}/"))?);
        }
        entries.push(Entry { path, is_folder });
    }
    Ok(entries)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use tokio::sync::Mutex;

    use super::*;

    #[tokio::test]
    async fn the_chunks_come_in_the_order_of_their_paths() {
        let top = tempfile::tempdir().unwrap();
        for folder in ["app", ".snapshot", "xtrabackup_db"] {
            fs::create_dir(top.path().join(folder)).unwrap();
        }
        let files =
            [("app/t", CHUNK_BYTES + 1), ("app-x", CHUNK_BYTES), ("empty", 0), ("xtrabackup_info", 1)];
        for (name, size) in files {
            fs::write(top.path().join(name), vec![1; size]).unwrap();
        }
        let lock = Arc::new(Mutex::new(())).lock_owned().await;
        let mut snapshot = FolderSnapshot::open(top.path().to_owned(), 4..5, lock).await.unwrap();
        assert_eq!(snapshot.log_range(), None);
        let mut found = Vec::new();
        while let Some(FileChunk { path, offset, bytes }) = snapshot.next_chunk().await.unwrap() {
            found.push(format!("{path} {offset} {:?}", bytes.map(|bytes| bytes.len())));
        }
        let expected = [
            "app 0 None",
            "app-x 0 Some(1048576)",
            "app/t 0 Some(1048576)",
            "app/t 1048576 Some(1)",
            "empty 0 Some(0)",
            "xtrabackup_db 0 None",
        ];
        assert_eq!(found, expected);
        assert_eq!(snapshot.log_range(), Some(4..5));
    }
}
