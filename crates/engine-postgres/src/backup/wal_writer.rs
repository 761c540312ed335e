//! Writes log into WAL files, as a WAL receiver would.
//!
//! A timeline that ends within a file keeps a file of its own. The replay could read all from the next
//! timeline's file. But it reads the record of a prepared transaction a second time, and then only from the
//! files of the timeline that it has reached.

use std::fs::File;
use std::io::{self, Read};
use std::os::unix::fs::FileExt;
use std::path::PathBuf;

use trine_engine_core::EngineError;
use trine_engine_core::common::safe_fs::{self, Owner};
use trine_store::LogHistory;

use super::wal::{WalLayout, to_index};

/// Appends to the log in a folder `pg_wal`. The rest of a new file is zero.
#[derive(Clone, Debug)]
pub(super) struct WalWriter {
    pub(super) wal: PathBuf,
    pub(super) layout: WalLayout,
    pub(super) owner: Owner,
    /// Whether each write is flushed. The caller flushes the folder.
    pub(super) is_durable: bool,
}

impl WalWriter {
    /// Writes each byte into the file of its own timeline. Returns the offset after the last one.
    pub(super) fn write(
        &self,
        history: &LogHistory,
        mut at: u64,
        mut bytes: &[u8],
    ) -> Result<u64, EngineError> {
        while !bytes.is_empty() {
            let written = self.write_one_file(history, at, bytes);
            let written = written.map_err(EngineError::io("write the WAL into", &self.wal))?;
            (at, bytes) = (at + written as u64, bytes.get(written..).unwrap_or_default());
        }
        Ok(at)
    }

    /// Writes up to the end of a file or a timeline. Returns the number of bytes.
    fn write_one_file(&self, history: &LogHistory, at: u64, bytes: &[u8]) -> io::Result<usize> {
        let layout = self.layout;
        let [earlier, path] =
            [at, at + 1].map(|end| self.wal.join(layout.file_of_timeline(history.epoch_before(end).0, at)));
        let within = at % layout.segment;
        // A new timeline begins with a copy of the file in which the old one ends.
        let is_fork = within > 0 && earlier != path && earlier.try_exists()?;
        if is_fork || !path.try_exists()? {
            // PostgreSQL must not find the file before it has its size and its beginning. A replica may
            // start meanwhile, which removes files with the names of PostgreSQL's own temporary ones.
            let fresh = self.wal.join("trine-new");
            let mut file = safe_fs::create(&fresh, 0o600, self.owner)?;
            if is_fork {
                io::copy(&mut safe_fs::open(&earlier)?.take(within), &mut file)?;
            }
            file.set_len(layout.segment)?;
            self.flush(&file)?;
            safe_fs::rename(&fresh, &path)?;
        }
        let fork = history.earlier.iter().find(|end| end.offset > at).map_or(u64::MAX, |end| end.offset);
        let room = to_index((fork - at).min(layout.segment - within))?;
        let (file, part) = (safe_fs::open_for_update(&path)?, bytes.get(..room).unwrap_or(bytes));
        file.write_all_at(part, within)?;
        self.flush(&file).map(|()| part.len())
    }

    fn flush(&self, file: &File) -> io::Result<()> {
        if self.is_durable { file.sync_data() } else { Ok(()) }
    }
}

#[cfg(test)]
mod tests {
    use trine_protocol::{Epoch, Position};

    use super::*;

    #[test]
    fn each_timeline_gets_its_own_bytes_after_those_of_the_one_before() {
        let layout = WalLayout { segment: 8, page: 4 };
        let ends = [(1, 8), (2, 11), (3, 11), (4, 13)];
        let earlier = ends.map(|(epoch, offset)| Position { epoch: Epoch(epoch), offset }).to_vec();
        let history = LogHistory { earlier, epoch: Epoch(7) };
        let log = b"abcDEfghi";
        for split in 0..=log.len() {
            let wal = tempfile::tempdir().unwrap();
            let writer = WalWriter { wal: wal.path().to_owned(), layout, owner: None, is_durable: false };
            let at = writer.write(&history, 8, &log[..split]).unwrap();
            assert_eq!(writer.write(&history, at, &log[split..]).unwrap(), 17);
            let read = |name: &str| std::fs::read(wal.path().join(name)).unwrap();
            let files = [8, 16].into_iter().flat_map(|start| layout.files(&history, start));
            let found: Vec<_> = files.map(|(name, length)| (read(&name), length)).collect();
            let expected =
                [(b"abc\0\0\0\0\0", 3), (b"abcDE\0\0\0", 5), (b"abcDEfgh", 8), (b"i\0\0\0\0\0\0\0", 8)];
            assert_eq!(found, expected.map(|(bytes, length)| (bytes.to_vec(), length)));
            assert_eq!(std::fs::read_dir(wal.path()).unwrap().count(), expected.len());
        }
    }
}
