//! The sizes of the database's files. The agent reads them itself: the statements that show the binary log's
//! files hold up commits.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;

use rustix::fs::{AtFlags, Dir, FileType, statat};
use trine_engine_core::common::safe_fs;

use super::paths::{BINLOG_PREFIX, own};

/// What the names of the received log's files begin with (`relay_log` in `settings.rs`).
const RECEIVED_PREFIX: &str = "received.";

/// InnoDB's tablespaces for temporary tables.
const TEMPORARY: [&str; 2] = ["ibtmp1", "#innodb_temp"];

/// The sizes of the files in a data directory, in bytes.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(super) struct FileSizes {
    /// The files of the binary log, by their numbers.
    pub(super) binlogs: BTreeMap<u64, u64>,
    /// The log that was received from the primary.
    pub(super) received: u64,
    /// All other files.
    pub(super) data: u64,
    /// The part of `data` that InnoDB's temporary tables take.
    pub(super) temporary: u64,
}

impl FileSizes {
    /// Reads the sizes. Files that disappear meanwhile are left out, and other links than
    /// the one to the logs are not followed.
    ///
    /// # Errors
    /// The data directory can't be read.
    pub(super) fn read(data: &Path) -> io::Result<Self> {
        let mut sizes = Self::default();
        for (name, size) in list(data)?.into_iter().chain(list(&data.join(own::LOGS)).unwrap_or_default()) {
            let number = name.strip_prefix(BINLOG_PREFIX).and_then(|number| number.parse::<u64>().ok());
            let before = sizes.data;
            match (size, number) {
                // The folder of a schema has no folders in it.
                (None, _) => {
                    let files = list(&data.join(&name)).unwrap_or_default();
                    sizes.data += files.iter().filter_map(|(_, size)| *size).sum::<u64>();
                }
                (Some(size), Some(number)) => {
                    sizes.binlogs.insert(number, size);
                }
                (Some(size), None) if name.starts_with(RECEIVED_PREFIX) => sizes.received += size,
                (Some(size), None) => sizes.data += size,
            }
            if TEMPORARY.contains(&name.as_str()) {
                sizes.temporary += sizes.data - before;
            }
        }
        Ok(sizes)
    }

    /// The size of the binary log and of the received log.
    pub(super) fn log(&self) -> u64 {
        self.received + self.binlogs.values().sum::<u64>()
    }
}

/// Returns the names in a folder, with the sizes of the files. `None`: this is a folder.
fn list(folder: &Path) -> io::Result<Vec<(String, Option<u64>)>> {
    let folder = safe_fs::open_folder(folder)?;
    let mut found = Vec::new();
    for entry in Dir::read_from(&folder)? {
        let entry = entry?;
        let name = entry.file_name();
        let Ok(seen) = statat(&folder, name, AtFlags::SYMLINK_NOFOLLOW) else { continue };
        let is_folder = FileType::from_raw_mode(seen.st_mode) == FileType::Directory;
        if !is_folder || !matches!(name.to_bytes(), b"." | b"..") {
            let size = (!is_folder).then(|| u64::try_from(seen.st_size).unwrap_or(0));
            found.push((name.to_string_lossy().into_owned(), size));
        }
    }
    Ok(found)
}

/// How much the binary log has grown since the first measurement.
#[derive(Debug, Default)]
pub(super) struct WrittenLog {
    /// The files in the last measurement.
    files: Option<BTreeMap<u64, u64>>,
    bytes: u64,
}

impl WrittenLog {
    /// Adds what was written since the last measurement, and returns the sum in bytes. Old files of the log
    /// may have been deleted meanwhile.
    pub(super) fn update(&mut self, files: BTreeMap<u64, u64>) -> u64 {
        if let Some(before) = &self.files {
            let grown = files
                .iter()
                .map(|(number, size)| size.saturating_sub(before.get(number).copied().unwrap_or(0)));
            self.bytes += grown.sum::<u64>();
        }
        self.files = Some(files);
        self.bytes
    }
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::symlink;

    use super::*;

    #[test]
    fn the_logs_are_distinguished_from_the_data() {
        let folder = tempfile::tempdir().unwrap();
        let data = folder.path();
        fs::create_dir(data.join("app")).unwrap();
        for (name, size) in [
            ("binlog.000009", 1),
            ("binlog.1000000", 20),
            ("binlog.index", 300),
            ("received.000001", 4000),
            ("ibdata1", 50_000),
            ("app/t.ibd", 600_000),
        ] {
            fs::write(data.join(name), vec![0_u8; size]).unwrap();
        }
        symlink("/proc", data.join("link")).unwrap();
        let link = "/proc".len() as u64;
        let sizes = FileSizes::read(data).unwrap();
        assert_eq!(sizes.binlogs, BTreeMap::from([(9, 1), (1_000_000, 20)]));
        assert_eq!((sizes.received, sizes.data, sizes.log()), (4000, 650_300 + link, 4021));
    }

    #[test]
    fn a_deleted_file_takes_nothing_from_the_written_log() {
        let mut written = WrittenLog::default();
        assert_eq!(written.update([(1, 100), (2, 50)].into()), 0);
        assert_eq!(written.update([(2, 100), (3, 7)].into()), 57);
        assert_eq!(written.update([(3, 8)].into()), 58);
    }
}
