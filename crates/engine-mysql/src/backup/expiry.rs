//! Keeps the files of the binary log that the store lacks.
//!
//! The database removes its files by their age. The agent switches this off while the store lacks a part of a
//! closed file, as long as the disk has room for it.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::atomic::Ordering;
use std::time::{Duration, SystemTime};
use std::{fs, io};

use trine_engine_core::EngineError;
use trine_engine_core::common::kept_log::free_space;
use trine_engine_core::guard::blocking;

use super::MysqlBackups;
use super::log_file::LogFormat;
use super::log_reader::file_after;
use crate::replication::binlogs_in;
use crate::session::MysqlSession;
use crate::settings::{DEFAULTS, value_of};
use crate::state::Mysql;

const SETTING: &str = "binlog_expire_logs_seconds";

impl MysqlBackups {
    /// `stored` is the offset up to which the store has the log. `None`: the offset is unknown.
    pub(super) async fn set_expiry(&self, stored: Option<u64>) -> Result<(), EngineError> {
        let mysql = &self.mysql;
        let (process, mut session) = self.session().await?;
        let format = self.mysql.log_format(&mut session).await?;
        let expiry = configured_expiry(&mysql.parameters());
        let expired_before = SystemTime::UNIX_EPOCH + mysql.clock.wall().saturating_sub(expiry);
        let logs = mysql.paths.logs();
        let must_keep = blocking(move || {
            let room = free_space(&logs)? / 2;
            must_keep(&logs, &format, stored, expired_before, room).map_err(EngineError::io("read", logs))
        });
        let seconds = if must_keep.await? { 0 } else { expiry.as_secs() };
        session.run("keep its binlog for the store", &format!("set global {SETTING} = {seconds}")).await?;
        self.return_session(process, session);
        Ok(())
    }
}

impl Mysql {
    /// Lets the binlog expire again after the XA recovery. With a store, the shipper decides this.
    pub(crate) async fn resume_expiry(&self, session: &mut MysqlSession) -> Result<(), EngineError> {
        if self.has_store.load(Ordering::Relaxed) {
            return Ok(());
        }
        let seconds = configured_expiry(&self.parameters()).as_secs();
        session.run("let its binlog expire", &format!("set global {SETTING} = {seconds}")).await
    }
}

/// The age at which a file expires. Zero: never.
fn configured_expiry(parameters: &BTreeMap<String, String>) -> Duration {
    let seconds = |value: &str| value.trim().parse().ok().map(Duration::from_secs);
    let days = |value: &str| Duration::try_from_secs_f64(value.trim().parse::<f64>().ok()? * 86_400.0).ok();
    let default = DEFAULTS.iter().find(|(name, _)| *name == SETTING);
    let own = value_of(parameters, SETTING).and_then(seconds);
    let own = own.or_else(|| value_of(parameters, "expire_logs_days").and_then(days));
    own.or_else(|| seconds(default?.1)).unwrap_or_default()
}

/// Whether the store lacks a part of a closed file, and the expired files have at most `room` bytes.
fn must_keep(
    data: &Path,
    format: &LogFormat,
    stored: Option<u64>,
    expired_before: SystemTime,
    room: u64,
) -> io::Result<bool> {
    let files = binlogs_in(data)?;
    let Some((_, closed)) = files.split_last() else { return Ok(false) };
    let first_needed = stored.map(|stored| file_after(&files, format, stored)).transpose()?.flatten();
    let expired = closed.iter().filter_map(|path| fs::symlink_metadata(path).ok());
    let expired = expired.filter(|file| file.modified().is_ok_and(|time| time < expired_before));
    Ok(first_needed.unwrap_or(0) < closed.len() && expired.map(|file| file.len()).sum::<u64>() <= room)
}

#[cfg(test)]
mod tests {
    use super::super::testing::mariadb_start;
    use super::*;

    #[test]
    fn files_stay_until_the_store_has_them_or_the_disk_needs_the_room() {
        let folder = tempfile::tempdir().unwrap();
        for (name, before) in [("binlog.000001", 10), ("binlog.000002", 20)] {
            fs::write(folder.path().join(name), mariadb_start(before)).unwrap();
        }
        let (past, future) = (SystemTime::UNIX_EPOCH, SystemTime::UNIX_EPOCH + Duration::from_secs(1 << 40));
        let keeps =
            |stored, time, room| must_keep(folder.path(), &LogFormat::MariaDb, stored, time, room).unwrap();
        assert!(keeps(None, future, 1000) && keeps(Some(19), future, 1000) && keeps(Some(19), past, 0));
        assert!(!keeps(Some(20), future, 1000) && !keeps(Some(19), future, 10) && !keeps(None, future, 10));
    }

    #[test]
    fn the_expiry_is_the_users() {
        let of = |name: &str, value: &str| {
            configured_expiry(&BTreeMap::from([(name.into(), value.into())])).as_secs()
        };
        assert_eq!([of("a", "1"), of(SETTING, "60"), of("expire-logs-days", "0.5")], [259_200, 60, 43_200]);
    }
}
