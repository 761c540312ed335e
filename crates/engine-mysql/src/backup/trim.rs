//! Removes old files of the binary log before they fill the disk. The database itself knows only their age.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime};
use std::{fs, io};

use trine_engine_core::common::kept_log::free_space;
use trine_engine_core::guard::blocking;
use trine_engine_core::{EngineError, LogHolder, LogRoom};

use super::log_file::LogFormat;
use super::log_reader::file_after;
use crate::replication::binlogs_in;
use crate::session::literal;
use crate::state::Mysql;

const ACTION: &str = "remove old files of its binlog";
/// The space that is never the log's. With half of it, a node counts as short of room.
const RESERVE: u64 = 256 << 20;
/// A log of this size is not what fills a disk.
const MIN_LIMIT: u64 = 32 << 20;
/// MariaDB removes relay files only at a rotation. Those that it was still applying then need another one.
const ROTATE_AGAIN_AFTER: Duration = Duration::from_secs(5);

/// The logs in a data directory. The sizes are in bytes.
struct LogUsage {
    files: Vec<PathBuf>,
    sizes: Vec<u64>,
    /// What a rotation of the relay log may free.
    relay: u64,
    free: u64,
}

impl LogUsage {
    fn read(data: &Path, free: u64, now: SystemTime) -> io::Result<Self> {
        let size = |path: &PathBuf| fs::symlink_metadata(path).map_or(0, |file| file.len());
        let number =
            |entry: &fs::DirEntry| entry.file_name().to_str()?.strip_prefix("received.")?.parse::<u64>().ok();
        let relay: BTreeMap<_, _> = fs::read_dir(data)?
            .flatten()
            .filter_map(|entry| Some((number(&entry)?, entry.metadata().ok()?)))
            .collect();
        let rotated = relay.values().nth_back(1).and_then(|closed| closed.modified().ok());
        let counted = if rotated < now.checked_sub(ROTATE_AGAIN_AFTER) { relay.len() } else { 1 };
        let relay = relay.values().rev().take(counted).map(fs::Metadata::len).sum();
        let files = binlogs_in(data)?;
        Ok(Self { sizes: files.iter().map(size).collect(), files, relay, free })
    }

    fn total(&self) -> u64 {
        self.sizes.iter().sum()
    }

    /// The log may take half of the space that the rest leaves. The other half is for a holder that is late.
    fn limit(&self) -> u64 {
        (self.free.saturating_add(self.total()).saturating_sub(RESERVE) / 2).max(MIN_LIMIT)
    }

    /// Returns how many files are to go, and who needs the oldest file.
    fn removable(&self, format: &LogFormat, holders: Vec<LogHolder>) -> io::Result<(usize, Vec<String>)> {
        let (mut rest, limit) = (self.total(), self.limit());
        let is_urgent = self.free < RESERVE / 2 + rest / 4;
        let (mut count, mut names) = (0, Vec::new());
        for size in self.sizes.split_last().map_or(&[][..], |(_, closed)| closed) {
            count += usize::from(rest > limit);
            rest -= size;
        }
        for holder in holders.into_iter().filter(|holder| !(is_urgent && holder.can_be_rebuilt)) {
            let first_needed = file_after(&self.files, format, holder.has)?.unwrap_or(0);
            count = count.min(first_needed);
            names.extend((first_needed == 0).then_some(holder.name));
        }
        Ok((count, names))
    }
}

impl Mysql {
    pub(crate) async fn trim_log(self: Arc<Self>, holders: Vec<LogHolder>) -> LogRoom {
        let (logs, now) = (self.paths.logs(), SystemTime::UNIX_EPOCH + self.clock.wall());
        let read = blocking(move || LogUsage::read(&logs, free_space(&logs).ok()?, now).ok());
        let Some(usage) = read.await else { return LogRoom::default() };
        let (free, total, limit) = (usage.free, usage.total(), usage.limit());
        // Until a copy leads or follows, its log may have what no other node has.
        let has_role = self.leading().is_some() || self.running().following.is_some();
        if !has_role || self.database_pid().is_err() {
            return LogRoom { free, held: None };
        }
        let why = self.remove_old_files(usage, holders).await.unwrap_or_else(|error| Some(error.chain()));
        let held = why.filter(|_| total > limit).map(|why| {
            let (total, free) = (total >> 20, free >> 20);
            format!("its binlogs take {total} MiB, {free} MiB are free, and the oldest can't go: {why}")
        });
        LogRoom { free, held }
    }

    /// Returns why the oldest file stays although it should go.
    async fn remove_old_files(
        self: &Arc<Self>,
        usage: LogUsage,
        holders: Vec<LogHolder>,
    ) -> Result<Option<String>, EngineError> {
        // Only closed files can go, and `max_binlog_size` may be more than a small disk has.
        for (log, size) in [("binary", usage.sizes.last().copied().unwrap_or(0)), ("relay", usage.relay)] {
            if size > usage.limit() / 4 {
                let mut session = self.session().await?;
                session.run(ACTION, &format!("flush local {log} logs")).await?;
                self.return_session(session);
            }
        }
        if usage.total() <= usage.limit() {
            return Ok(None);
        }
        let mut session = self.session().await?;
        let format = self.log_format(&mut session).await?;
        let files = usage.files.clone();
        let found = blocking(move || usage.removable(&format, holders)).await;
        let (count, names) = found.map_err(EngineError::io("read the binlog in", self.paths.logs()))?;
        let mut why = (!names.is_empty()).then(|| {
            format!("it is kept for {}. Bring back what is missing, or enlarge the disk", names.join(" and "))
        });
        if let Some([oldest, .., kept]) = files.get(..=count) {
            let name = kept.file_name().unwrap_or_default().to_string_lossy();
            session.run(ACTION, &format!("purge binary logs to {}", literal(&name))).await?;
            why = oldest
                .exists()
                .then(|| "a client still reads it (Binlog Dump in show processlist)".to_owned());
        }
        self.return_session(session);
        Ok(why)
    }
}

#[cfg(test)]
mod tests {
    use super::super::testing::mariadb_start;
    use super::*;

    #[test]
    fn relay_files_that_outlast_a_rotation_cause_another() {
        let folder = tempfile::tempdir().unwrap();
        let closed = folder.path().join("received.000001");
        fs::write(&closed, [0; 100]).unwrap();
        fs::write(folder.path().join("received.000002"), [0]).unwrap();
        let rotated = fs::metadata(closed).unwrap().modified().unwrap();
        let relay = |later| LogUsage::read(folder.path(), 0, rotated + later).unwrap().relay;
        assert_eq!([Duration::ZERO, ROTATE_AGAIN_AFTER * 2].map(relay), [1, 101]);
    }

    #[test]
    fn files_go_when_the_disk_needs_the_room_and_nobody_needs_them() {
        let folder = tempfile::tempdir().unwrap();
        for number in 1..=4 {
            fs::write(folder.path().join(format!("binlog.00000{number}")), mariadb_start(number * 10))
                .unwrap();
        }
        let removable = |free_mib: u64, has, can_be_rebuilt| {
            let usage = LogUsage::read(folder.path(), free_mib << 20, SystemTime::UNIX_EPOCH).unwrap();
            let holder = LogHolder { name: "n3".to_owned(), has, can_be_rebuilt };
            LogUsage { sizes: vec![100 << 20; 4], ..usage }
                .removable(&LogFormat::MariaDb, vec![holder])
                .unwrap()
        };
        assert_eq!([700, 500, 400, 0].map(|free| removable(free, 45, false).0), [0, 1, 2, 3]);
        assert_eq!([0, 19, 20, 39].map(|has| removable(0, has, false).0), [0, 0, 1, 2]);
        assert_eq!(removable(400, 19, true), (0, vec!["n3".to_owned()]));
        assert_eq!(removable(200, 19, true), (3, Vec::new()));
    }
}
