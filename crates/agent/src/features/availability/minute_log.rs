//! The minutes that this node has probed, on its disk: one file for each month (`availability-2026-12`).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use parking_lot::Mutex;
use trine_availability::{FileEnd, MINUTE_FILE_HEADER, MinuteFile, MinuteRecord, Month, encode_minute};
use trine_platform::{Disk, DiskError};

/// The number of files that are kept. They contain at least 400 days: with more than a year, a month can be
/// compared with the same month of the year before.
const MAX_FILES: usize = 15;

/// The minutes on this node's disk.
#[derive(Debug)]
pub(super) struct MinuteLog {
    disk: Arc<dyn Disk>,
    known: Mutex<KnownFiles>,
}

#[derive(Debug, Default)]
struct KnownFiles {
    /// The months whose files end with a complete record.
    complete: BTreeSet<Month>,
    /// The first minute on the disk, once it was read.
    oldest: Option<u64>,
}

impl MinuteLog {
    pub(super) fn new(disk: Arc<dyn Disk>) -> Self {
        Self { disk, known: Mutex::default() }
    }

    /// Appends minutes. A minute may be appended several times; then its records count together.
    pub(super) async fn append(self: &Arc<Self>, minutes: Vec<(u64, MinuteRecord)>) -> Result<(), DiskError> {
        let log = self.clone();
        self.disk.blocking().run(move || log.append_blocking(&minutes)).await
    }

    /// Reads the minutes of a month, in any order.
    pub(super) async fn read(self: &Arc<Self>, month: Month) -> Result<Vec<(u64, MinuteRecord)>, DiskError> {
        let log = self.clone();
        self.disk.blocking().run(move || log.read_blocking(month)).await
    }

    /// The first minute on the disk. `None`: there is none.
    pub(super) async fn oldest(self: &Arc<Self>) -> Result<Option<u64>, DiskError> {
        if let Some(oldest) = self.known.lock().oldest {
            return Ok(Some(oldest));
        }
        let log = self.clone();
        self.disk.blocking().run(move || log.find_oldest()).await
    }

    fn append_blocking(&self, minutes: &[(u64, MinuteRecord)]) -> Result<(), DiskError> {
        let mut by_month: BTreeMap<Month, Vec<u8>> = BTreeMap::new();
        for (minute, record) in minutes {
            by_month.entry(Month::of(*minute)).or_default().extend(encode_minute(*minute, record));
        }
        for (month, records) in by_month {
            // After a write that fails, the end of the file is unknown.
            if !self.known.lock().complete.remove(&month) {
                self.prepare(month)?;
            }
            self.disk.append(&file_name(month), &records)?;
            self.known.lock().complete.insert(month);
        }
        self.known.lock().oldest.take_if(|oldest| minutes.iter().any(|(minute, _)| minute < oldest));
        Ok(())
    }

    /// Creates the file of a month, or removes what follows its last readable record.
    fn prepare(&self, month: Month) -> Result<(), DiskError> {
        let name = file_name(month);
        let Some(content) = self.disk.read(&name)? else {
            self.disk.write(&name, MINUTE_FILE_HEADER)?;
            return self.remove_old_files();
        };
        let file = MinuteFile::parse(&content);
        if file.end == FileEnd::Damaged {
            let copy = format!("damaged-{name}");
            self.disk.write(&copy, &content)?;
            tracing::warn!(
                copy = self.disk.display_path(&copy),
                "the file with the cluster's availability is damaged, or a newer version has written it: a \
                 copy is kept, and the readable part is used"
            );
        }
        match content.get(..file.length) {
            Some(readable) if file.length > 0 && file.end != FileEnd::Complete => {
                self.disk.write(&name, readable)
            }
            _ if file.length == 0 => self.disk.write(&name, MINUTE_FILE_HEADER),
            _ => Ok(()),
        }
    }

    /// Removes the oldest files. They are counted, not dated: a clock that is wrong must not remove them.
    fn remove_old_files(&self) -> Result<(), DiskError> {
        let months = self.months()?;
        for month in months.iter().take(months.len().saturating_sub(MAX_FILES)) {
            self.disk.remove(&file_name(*month))?;
            self.known.lock().oldest = None;
        }
        Ok(())
    }

    /// The months that have a file, oldest first.
    fn months(&self) -> Result<BTreeSet<Month>, DiskError> {
        let names = self.disk.list()?;
        Ok(names.iter().filter_map(|name| name.strip_prefix(PREFIX)?.parse().ok()).collect())
    }

    fn read_blocking(&self, month: Month) -> Result<Vec<(u64, MinuteRecord)>, DiskError> {
        let content = self.disk.read(&file_name(month))?.unwrap_or_default();
        Ok(MinuteFile::parse(&content).records)
    }

    fn find_oldest(&self) -> Result<Option<u64>, DiskError> {
        for month in self.months()? {
            let oldest = self.read_blocking(month)?.into_iter().map(|(minute, _)| minute).min();
            if oldest.is_some() {
                self.known.lock().oldest = oldest;
                return Ok(oldest);
            }
        }
        Ok(None)
    }
}

const PREFIX: &str = "availability-";

fn file_name(month: Month) -> String {
    format!("{PREFIX}{month}")
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::path::Path;

    use trine_platform::FileDisk;

    use super::*;

    const UP: MinuteRecord =
        MinuteRecord { connected: true, failed: false, written: 1, waited: 0, planned: 0 };

    fn open(folder: &Path) -> Arc<MinuteLog> {
        Arc::new(MinuteLog::new(Arc::new(FileDisk::open(folder).unwrap())))
    }

    fn december() -> (Month, u64) {
        let month: Month = "2026-12".parse().unwrap();
        (month, month.minutes().start)
    }

    #[tokio::test]
    async fn minutes_come_back_by_month() {
        let folder = tempfile::tempdir().unwrap();
        let (month, first) = december();
        let log = open(folder.path());
        assert_eq!(log.oldest().await.unwrap(), None);
        log.append(vec![(first - 1, UP), (first, UP)]).await.unwrap();
        log.append(vec![(first + 1, UP)]).await.unwrap();
        for log in [log, open(folder.path())] {
            assert_eq!(log.read(month).await.unwrap(), [(first, UP), (first + 1, UP)]);
            assert_eq!(log.read(Month::of(first - 1)).await.unwrap(), [(first - 1, UP)]);
            assert_eq!(log.oldest().await.unwrap(), Some(first - 1));
        }
    }

    #[tokio::test]
    async fn the_files_of_400_days_are_kept() {
        let folder = tempfile::tempdir().unwrap();
        let log = open(folder.path());
        let (mut month, _) = december();
        let mut firsts = Vec::new();
        for _ in 0..20 {
            firsts.push(month.minutes().start);
            log.append(vec![(month.minutes().start, UP)]).await.unwrap();
            log.oldest().await.unwrap();
            month = Month::of(month.minutes().end);
        }
        assert_eq!(fs::read_dir(folder.path()).unwrap().count(), MAX_FILES);
        assert_eq!(log.oldest().await.unwrap(), Some(firsts[5]));
        assert!(firsts[19] - firsts[5] > 400 * 24 * 60);
    }

    #[tokio::test]
    async fn a_record_that_was_cut_short_is_taken_off() {
        let folder = tempfile::tempdir().unwrap();
        let (month, first) = december();
        let file = folder.path().join("availability-2026-12");
        for cut in 0..40 {
            let _ = fs::remove_file(&file);
            open(folder.path()).append(vec![(first, UP), (first + 1, UP)]).await.unwrap();
            let whole = fs::read(&file).unwrap();
            fs::write(&file, &whole[..whole.len() - cut]).unwrap();
            let log = open(folder.path());
            let left = log.read(month).await.unwrap();
            log.append(vec![(first + 2, UP)]).await.unwrap();
            assert_eq!(log.read(month).await.unwrap(), [left, vec![(first + 2, UP)]].concat(), "cut {cut}");
        }
        assert_eq!(fs::read_dir(folder.path()).unwrap().count(), 1, "a copy was kept");
    }

    #[tokio::test]
    async fn a_damaged_file_is_kept() {
        let folder = tempfile::tempdir().unwrap();
        let (month, first) = december();
        let file = folder.path().join("availability-2026-12");
        for garbage in [&[0xA5_u8; 500][..], b"trine availability 2\nof a newer version"] {
            fs::write(&file, garbage).unwrap();
            let log = open(folder.path());
            log.append(vec![(first, UP)]).await.unwrap();
            assert_eq!(log.read(month).await.unwrap(), [(first, UP)]);
            let copy = folder.path().join("damaged-availability-2026-12");
            assert_eq!(fs::read(copy).unwrap(), garbage);
        }
    }

    /// A folder of the file's name stands for a disk that does not give the file.
    #[tokio::test]
    async fn a_write_that_failed_can_be_repeated() {
        let folder = tempfile::tempdir().unwrap();
        let (month, first) = december();
        let file = folder.path().join("availability-2026-12");
        fs::create_dir(&file).unwrap();
        let log = open(folder.path());
        assert!(log.append(vec![(first, UP)]).await.is_err());
        fs::remove_dir(&file).unwrap();
        log.append(vec![(first, UP)]).await.unwrap();
        assert_eq!(log.read(month).await.unwrap(), [(first, UP)]);
    }
}
