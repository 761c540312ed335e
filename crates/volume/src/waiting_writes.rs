//! Writes from the kernel's cache that find no space.
//!
//! The database was told long ago that they have succeeded, so they are never dropped. They wait, and so does
//! the database's `fsync`: many databases do not recover from its error. If the disk stays full, they go into
//! the reserve, and the next `fsync` fails although nothing is lost. This tells the database to stop.

use std::collections::VecDeque;
use std::thread;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use rustix::io::Errno;
use trine_platform::{BootClock, Clock as _};
use trine_protocol::Moment;

use crate::primary::Space;
use crate::state::SyncCallback;
use crate::{FileTime, Ino, MountBackend as _, Op, Volume};

/// How long a full disk is only a pause for the database.
const PAUSE_LIMIT: Duration = Duration::from_secs(10);
const RETRY_INTERVAL: Duration = Duration::from_millis(50);

/// The kernel limits the number of these writes.
#[derive(Default, derive_more::Debug)]
#[debug("WaitingWrites(…)")]
pub(crate) struct WaitingWrites(Mutex<Queue>);

#[derive(Default)]
struct Queue {
    writes: VecDeque<WaitingWrite>,
    has_thread: bool,
    /// When the present lack of space began, and when a write last met it.
    shortage: Option<(Moment, Moment)>,
    is_stopping: bool,
}

struct WaitingWrite {
    place: (Ino, u64, FileTime),
    data: Vec<u8>,
    done: SyncCallback,
}

impl Volume {
    fn queue(&self) -> MutexGuard<'_, Queue> {
        self.shared.waiting_writes.0.lock()
    }

    /// Whether writes of the database wait for disk space.
    #[must_use]
    pub fn waits_for_space(&self) -> bool {
        self.queue().has_thread
    }

    /// Lets writes use the reserve at once and without an error, because the database is about to stop.
    pub fn release_reserve(&self) {
        self.queue().is_stopping = true;
    }

    /// The mount's own threads must not wait: they also remove the files that make room.
    pub(crate) fn wait_for_space(&self, place: (Ino, u64, FileTime), data: &[u8], done: SyncCallback) {
        let mut queue = self.queue();
        queue.writes.push_back(WaitingWrite { place, data: data.to_vec(), done });
        if std::mem::replace(&mut queue.has_thread, true) {
            return;
        }
        drop(queue);
        let volume = self.clone();
        if thread::Builder::new().name("volume-space".into()).spawn(move || volume.retry_writes()).is_err() {
            self.retry_writes();
        }
    }

    /// Returns when no write is left. A closed volume refuses all of them.
    fn retry_writes(&self) {
        loop {
            let (mut queue, now) = (self.queue(), BootClock.now());
            let writes = std::mem::take(&mut queue.writes);
            if writes.is_empty() {
                queue.has_thread = false;
                return;
            }
            let began = queue.shortage.filter(|(_, last)| now.since(*last) < PAUSE_LIMIT * 6);
            let began = began.map_or(now, |(began, _)| began);
            queue.shortage = Some((began, now));
            let (is_lasting, is_stopping) = (now.since(began) >= PAUSE_LIMIT, queue.is_stopping);
            drop(queue);
            let mut left = VecDeque::new();
            for write in writes {
                let ((ino, offset, at), data) = (write.place, write.data.as_slice());
                let make = |space| {
                    self.change_in(space, |_| Ok((Op::Write { ino, offset, data: data.into(), at }, ())))
                };
                match make(Space::Ordinary) {
                    Ok(()) => self.pace(data.len(), write.done),
                    Err(Errno::NOSPC) if (is_lasting || is_stopping) && make(Space::Reserve).is_ok() => {
                        (write.done)(if is_stopping { Ok(()) } else { Err(Errno::NOSPC) });
                    }
                    Err(Errno::NOSPC) => left.push_back(write),
                    Err(error) => (write.done)(Err(error)),
                }
            }
            let has_room = self.usable_space().free > 1 << 20;
            let mut queue = self.queue();
            if left.is_empty() {
                queue.shortage.take_if(|_| has_room);
            } else {
                left.append(&mut queue.writes);
                queue.writes = left;
                drop(queue);
                thread::sleep(RETRY_INTERVAL);
            }
        }
    }
}
