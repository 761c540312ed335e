//! Limits the size of log files.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Read, Seek, SeekFrom};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use crate::missing_file::if_found;

/// The maximum size of a log file, in bytes. Beside the log there is one older file of about this size.
pub const MAX_LOG_SIZE: u64 = 16 << 20;

/// The path of the older part of a log: `LOG.1`.
fn rotated_path(log: &Path) -> PathBuf {
    let mut old = log.to_owned().into_os_string();
    old.push(".1");
    old.into()
}

/// Renames a log that is larger than [`MAX_LOG_SIZE`] to `LOG.1`, and replaces the previous `LOG.1`. Call
/// this before the log is opened.
///
/// # Errors
/// The log can't be renamed.
pub fn rotate_log(log: &Path) -> io::Result<()> {
    if fs::metadata(log).is_ok_and(|m| m.len() > MAX_LOG_SIZE) {
        fs::rename(log, rotated_path(log))?;
    }
    Ok(())
}

/// Empties a log that is larger than [`MAX_LOG_SIZE`], while other processes append to the log. Copies the
/// end of the log to `LOG.1` first, and replaces the previous `LOG.1`. Returns true if the log was larger. A
/// line that is written at this moment may be lost.
///
/// # Errors
/// The end of the log can't be copied, most likely because the disk is full. The log is emptied nevertheless,
/// because the log is what fills the disk.
pub fn rotate_open_log(log: &Path) -> io::Result<bool> {
    let nofollow = rustix::fs::OFlags::NOFOLLOW.bits().cast_signed();
    let opened = OpenOptions::new().read(true).write(true).custom_flags(nofollow).open(log);
    let Some(file) = if_found(opened)? else { return Ok(false) };
    let length = file.metadata()?.len();
    if length <= MAX_LOG_SIZE {
        return Ok(false);
    }
    // Only a flood is cut. Otherwise a reader who follows the log finds its place again in the copy.
    let from = if length > MAX_LOG_SIZE + MAX_LOG_SIZE / 4 { length - MAX_LOG_SIZE } else { 0 };
    let copied = copy_end(&file, from, &rotated_path(log));
    file.set_len(0)?;
    copied.map(|()| true)
}

fn copy_end(file: &File, from: u64, to: &Path) -> io::Result<()> {
    // The old copy is removed first, because the disk may have no room for both.
    if_found(fs::remove_file(to))?;
    let mode = file.metadata()?.mode() & 0o777;
    let mut copy = OpenOptions::new().write(true).create_new(true).mode(mode).open(to)?;
    let mut source = file;
    source.seek(SeekFrom::Start(from))?;
    // The copy has a limit, so that this ends even if other processes write faster than this reads.
    let copied = io::copy(&mut source.take(2 * MAX_LOG_SIZE), &mut copy);
    if copied.is_err() {
        let _ = fs::remove_file(to);
    }
    copied.map(drop)
}

/// The number of bytes that were added to a log since its length was `before`, as far as they are still in
/// the log.
#[must_use]
pub fn bytes_added(length: u64, before: u64) -> u64 {
    // If the log is shorter than before, it was emptied in the meantime.
    length.checked_sub(before).unwrap_or(length)
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use super::*;

    #[test]
    fn only_a_large_log_is_put_aside() {
        let dir = tempfile::tempdir().unwrap();
        let (log, old) = (dir.path().join("agent.log"), dir.path().join("agent.log.1"));
        rotate_log(&log).unwrap();
        File::create(&log).unwrap().set_len(MAX_LOG_SIZE).unwrap();
        rotate_log(&log).unwrap();
        assert!(log.exists() && !old.exists());
        fs::write(&old, b"older").unwrap();
        File::options().write(true).open(&log).unwrap().set_len(MAX_LOG_SIZE + 1).unwrap();
        rotate_log(&log).unwrap();
        assert!(!log.exists());
        assert_eq!(fs::metadata(&old).unwrap().len(), MAX_LOG_SIZE + 1);
    }

    #[test]
    fn a_log_that_is_being_written_stays_small() {
        let dir = tempfile::tempdir().unwrap();
        let (log, old) = (dir.path().join("database.log"), dir.path().join("database.log.1"));
        assert!(!rotate_open_log(&log).unwrap());
        let mut writer = File::options().append(true).create(true).open(&log).unwrap();
        let piece = vec![b'x'; 1 << 20];
        for round in 0..50_u8 {
            writer.write_all(&piece).unwrap();
            writer.write_all(&[round]).unwrap();
            rotate_open_log(&log).unwrap();
            assert!(fs::metadata(&log).unwrap().len() <= MAX_LOG_SIZE);
        }
        // The newest lines are in the two files, in the right order.
        let both = [fs::read(&old).unwrap(), fs::read(&log).unwrap()].concat();
        let rounds: Vec<u8> = both.into_iter().filter(|b| *b != b'x').collect();
        assert!(rounds.len() >= 16, "{rounds:?}");
        assert_eq!(rounds, (50 - u8::try_from(rounds.len()).unwrap()..50).collect::<Vec<_>>());
        assert_eq!(fs::metadata(&old).unwrap().len(), MAX_LOG_SIZE + 16);
        writer.set_len(3 * MAX_LOG_SIZE).unwrap();
        rotate_open_log(&log).unwrap();
        assert_eq!(fs::metadata(&old).unwrap().len(), MAX_LOG_SIZE);
    }

    #[test]
    fn what_is_new_is_known_of_a_log_that_was_emptied() {
        assert_eq!((bytes_added(12, 10), bytes_added(10, 10), bytes_added(3, 10)), (2, 0, 3));
    }
}
