//! Makes the relay log durable before a standby's acknowledgements leave its node.
//!
//! The databases can only flush after a fixed number of events, so for them a safe acknowledgement costs a
//! flush for each event. The agent flushes once for all acknowledgements that have arrived.
//!
//! # Invariants
//! - The receiver writes an event to the file before it acknowledges it: `queue_event` comes before the reply
//!   in `handle_slave_io` of both databases, and empties the file's buffer whatever `sync_relay_log` is.
//! - Files are numbered in a row. They are removed from the oldest on, once they are applied and committed.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::sync::watch;
use tokio::time::Instant;
use trine_engine_core::EngineError;
use trine_engine_core::common::safe_fs;
use trine_engine_core::guard::blocking;
use trine_platform::if_found;

/// The first byte of an acknowledgement (`kPacketMagicNum`). An offset of 8 bytes and a file name follow.
pub(crate) const MAGIC: u8 = 0xef;
/// Room for the acknowledgements of a thousand commits.
const READ_SIZE: usize = 32 << 10;

/// Flushes the relay log that a standby receives.
#[derive(Clone, Debug)]
pub(crate) struct RelayFlush {
    files: Arc<Mutex<RelayFiles>>,
    failure: watch::Sender<Option<String>>,
}

impl PartialEq for RelayFlush {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.files, &other.files)
    }
}

impl Eq for RelayFlush {}

impl RelayFlush {
    /// All that the standby has received before must be applied.
    pub(crate) fn new(folder: PathBuf) -> Self {
        let files = Arc::new(Mutex::new(RelayFiles { folder, ..RelayFiles::default() }));
        Self { files, failure: watch::Sender::default() }
    }

    /// Returns once all that was written before `moment` is on disk. After a failure, all calls fail.
    pub(crate) async fn cover(&self, moment: Instant) -> Result<(), EngineError> {
        let Self { files, failure } = self.clone();
        blocking(move || {
            let mut files = files.lock();
            let flushed =
                files.cover(moment).map_err(EngineError::io("flush the relay log in", &files.folder));
            flushed.inspect_err(|error| failure.send_modify(|first| _ = first.get_or_insert(error.chain())))
        })
        .await
    }

    /// Waits until a flush has failed, and says why.
    pub(crate) async fn failure(&self) -> String {
        let mut failure = self.failure.subscribe();
        failure.wait_for(Option::is_some).await.ok().and_then(|why| why.clone()).unwrap_or_default()
    }

    /// Forwards what the receiver sends. Acknowledgements that arrive during a flush share the next one.
    pub(crate) async fn forward_acks(
        &self,
        mut from: impl AsyncRead + Unpin,
        mut to: impl AsyncWrite + Unpin,
    ) -> io::Result<()> {
        let mut group = Vec::with_capacity(READ_SIZE);
        while from.read_buf(&mut group).await? > 0 {
            // Without its first byte there is no acknowledgement, so most steps of a login need no flush.
            if group.contains(&MAGIC) {
                self.cover(Instant::now()).await.map_err(io::Error::other)?;
            }
            to.write_all(&group).await?;
            to.flush().await?;
            group.clear();
        }
        Ok(())
    }
}

#[derive(Debug, Default)]
struct RelayFiles {
    folder: PathBuf,
    /// The last file that is durable with its name and its line in the index, and its number.
    current: Option<(u64, File)>,
    /// When the last flush began.
    covered: Option<Instant>,
    /// Linux drops the pages that it could not write, so a second flush would succeed without them.
    has_failed: bool,
}

impl RelayFiles {
    fn cover(&mut self, moment: Instant) -> io::Result<()> {
        if self.has_failed {
            return Err(io::Error::other("an earlier flush has failed"));
        }
        if self.covered <= Some(moment) {
            self.covered = Some(Instant::now());
            self.flush().inspect_err(|_| self.has_failed = true)?;
        }
        Ok(())
    }

    fn flush(&mut self) -> io::Result<()> {
        if let Some((number, file)) = &self.current {
            file.sync_data()?;
            // In this order: if the next file has come and gone, this one has gone before it.
            let next = self.folder.join(name_of(number.saturating_add(1)));
            if !next.try_exists()? && file.metadata()?.nlink() > 0 {
                return Ok(());
            }
        }
        self.flush_all()
    }

    fn flush_all(&mut self) -> io::Result<()> {
        // MySQL removes the index for a moment when it replaces it.
        let index = if_found(safe_fs::open(&self.folder.join("received.index")))?;
        let listed = index.as_ref().map(io::read_to_string).transpose()?.unwrap_or_default();
        for number in file_numbers(&self.folder)? {
            let Some(file) = if_found(safe_fs::open(&self.folder.join(name_of(number))))? else { continue };
            file.sync_data()?;
            // A file that is still being added makes the next flush come here again.
            if listed.lines().any(|line| line.ends_with(&name_of(number))) {
                self.current = Some((number, file));
            }
        }
        index.as_ref().map_or(Ok(()), File::sync_data)?;
        File::from(safe_fs::open_folder(&self.folder)?).sync_all()
    }
}

fn name_of(number: u64) -> String {
    format!("received.{number:06}")
}

fn file_numbers(folder: &Path) -> io::Result<Vec<u64>> {
    let mut numbers = Vec::new();
    for entry in fs::read_dir(folder)? {
        let name = entry?.file_name();
        numbers.extend(name.to_str().and_then(|name| name.strip_prefix("received.")?.parse::<u64>().ok()));
    }
    numbers.sort_unstable();
    Ok(numbers)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flush_follows_the_rotation_and_never_forgets_a_failure() {
        let dir = tempfile::tempdir().unwrap();
        let path = |number| dir.path().join(name_of(number));
        let list = |number| fs::write(dir.path().join("received.index"), name_of(number)).unwrap();
        let mut files = RelayFiles { folder: dir.path().into(), ..RelayFiles::default() };
        let mut flush = || files.cover(Instant::now()).ok().and(files.current.as_ref().map(|(n, _)| *n));
        fs::write(path(1), "").unwrap();
        list(1);
        assert_eq!(flush(), Some(1));
        fs::write(path(2), "").unwrap();
        assert_eq!(flush(), Some(1), "the index lacks the file");
        list(2);
        assert_eq!(flush(), Some(2));
        fs::remove_file(path(2)).unwrap();
        fs::write(path(4), "").unwrap();
        list(4);
        assert_eq!(flush(), Some(4), "a file has come and gone");
        std::os::unix::fs::symlink(path(4), path(5)).unwrap();
        assert_eq!(flush(), None);
        fs::remove_file(path(5)).unwrap();
        assert_eq!(flush(), None);
    }
}
