//! Watches a database's log file for the message that a commit has stopped waiting for the standbys.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::SeqCst};

use parking_lot::Mutex;
use rustix::fs::{FallocateFlags, fallocate};
use rustix::io::Errno;

use crate::EngineError;
use crate::guard::blocking;

/// How many of the searched bytes are read again: more than a message has, because a read can split one.
const OVERLAP: usize = 256;
/// More new bytes than this are not searched. A commit costs less.
const MAX_SEARCH: u64 = 4 << 20;
/// The space that is allocated beyond the end of the log, so that a full disk drops no message.
const RESERVE: u64 = 256 << 10;

/// A log file, and how much of it is dealt with. Whenever a message may have been lost, it counts as found.
#[derive(Debug)]
pub struct LogWatch {
    file: File,
    message: &'static str,
    /// The length at which the file has nothing new. `u64::MAX`: the file may be dropping messages.
    quiet_at: AtomicU64,
    /// Where the last search ended, and the bytes before this place. These show a rotation.
    searched: Mutex<(u64, Vec<u8>)>,
}

impl LogWatch {
    /// Watches what the process `database` writes to `log` from now on.
    pub async fn open(database: u32, log: &Path, message: &'static str) -> Result<Arc<Self>, EngineError> {
        let open = |path: &Path| File::options().read(true).write(true).open(path);
        // The database keeps its file if somebody renames or removes it.
        let file = open(format!("/proc/{database}/fd/2").as_ref()).or_else(|_| open(log));
        let file = file.map_err(EngineError::io("open", log))?;
        let searched = Mutex::new((u64::MAX, Vec::new()));
        let watch = Arc::new(Self { file, message, quiet_at: AtomicU64::new(u64::MAX), searched });
        watch.settle(async { Ok(()) }).await.map(|()| watch)
    }

    /// Whether the log has not changed since the last [`settle`](Self::settle).
    pub fn is_quiet(&self) -> bool {
        self.file.metadata().is_ok_and(|file| file.len() == self.quiet_at.load(SeqCst))
    }

    /// Searches the new part of the log, and runs `commit` if it may have the message.
    pub async fn settle(
        self: &Arc<Self>,
        commit: impl Future<Output = Result<(), EngineError>>,
    ) -> Result<(), EngineError> {
        let this = Arc::clone(self);
        let Ok((is_found, end, tail)) = blocking(move || this.search()).await else {
            self.quiet_at.store(u64::MAX, SeqCst);
            return commit.await;
        };
        if is_found || self.quiet_at.load(SeqCst) == u64::MAX {
            commit.await?;
        }
        *self.searched.lock() = (end, tail);
        self.quiet_at.store(end, SeqCst);
        Ok(())
    }

    /// Returns whether the message may be among the new bytes, their end, and the last of them.
    fn search(&self) -> io::Result<(bool, u64, Vec<u8>)> {
        let (from, before) = self.searched.lock().clone();
        let end = self.file.metadata()?.len();
        match fallocate(&self.file, FallocateFlags::KEEP_SIZE, end, RESERVE) {
            Ok(()) | Err(Errno::OPNOTSUPP) => {}
            Err(error) => return Err(error.into()),
        }
        let new = end.checked_sub(from).filter(|new| *new <= MAX_SEARCH);
        let length = new.map_or(end.min(OVERLAP as u64), |new| new + before.len() as u64);
        let mut bytes = vec![0; usize::try_from(length).map_err(io::Error::other)?];
        self.file.read_exact_at(&mut bytes, end - length)?;
        let unseen = bytes.get((before.len() + 1).saturating_sub(self.message.len())..).unwrap_or_default();
        let is_whole = new.is_some() && bytes.starts_with(&before);
        let is_found = !is_whole || String::from_utf8_lossy(unseen).contains(self.message);
        Ok((is_found, end, bytes.split_off(bytes.len().saturating_sub(OVERLAP))))
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use super::*;

    #[tokio::test]
    async fn the_message_is_found_once_and_a_rotation_counts_as_one() {
        let mut log = tempfile::Builder::new().append(true).tempfile().unwrap();
        write!(log, "cancelled before the promotion").unwrap();
        let watch = LogWatch::open(0, log.path(), "cancelled").await.unwrap();
        let long = "x".repeat(400);
        let steps =
            [("a", false), (" cance", false), ("lled", true), ("b", false), ("", true), (&long, true)];
        for (at, (text, is_found)) in steps.into_iter().enumerate() {
            assert!(watch.is_quiet(), "{at}");
            if at >= 4 {
                log.as_file().set_len(0).unwrap();
                write!(log, "{at}").unwrap();
            }
            write!(log, "{text}").unwrap();
            assert!(!watch.is_quiet(), "{at}");
            let failed = watch.settle(async { Err(EngineError::NotRunning) }).await.is_err();
            assert_eq!((failed, watch.is_quiet()), (is_found, !is_found), "{at}");
            watch.settle(async { Ok(()) }).await.unwrap();
        }
    }
}
