//! Reads, which may wait for a disk.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::{self, Receiver, Sender};
use std::thread;

use fuser::ReplyData;
use parking_lot::Mutex;

use crate::{Ino, MountBackend};

use super::attr::errno;

struct ReadRequest {
    ino: Ino,
    offset: u64,
    len: usize,
    reply: ReplyData,
}

/// Reads run on the threads that take the kernel's requests, as long as one of these threads stays free for
/// other requests. Further reads run on separate threads. Most reads are answered from memory, and a switch
/// to another thread would cost more than the read.
#[derive(Debug)]
pub(super) struct ReadPool<S> {
    backend: Arc<S>,
    /// The number of further reads that may run on the request threads now.
    inline_reads: AtomicUsize,
    sender: Sender<ReadRequest>,
}

impl<S: MountBackend> ReadPool<S> {
    /// `inline_reads` is the number of reads that can run on the request threads at the same time. `readers`
    /// is the number of separate threads, at least 1.
    pub(super) fn new(backend: Arc<S>, inline_reads: usize, readers: usize) -> io::Result<Self> {
        let (sender, queue) = mpsc::channel();
        let queue = Arc::new(Mutex::new(queue));
        for number in 0..readers.max(1) {
            let (backend, queue) = (backend.clone(), queue.clone());
            // The threads end when the sender is dropped.
            thread::Builder::new()
                .name(format!("trine-read-{number}"))
                .spawn(move || serve(&*backend, &queue))?;
        }
        Ok(Self { backend, inline_reads: AtomicUsize::new(inline_reads), sender })
    }

    pub(super) fn read(&self, ino: Ino, offset: u64, len: usize, reply: ReplyData) {
        let read = ReadRequest { ino, offset, len, reply };
        if self
            .inline_reads
            .try_update(Ordering::AcqRel, Ordering::Acquire, |left| left.checked_sub(1))
            .is_ok()
        {
            answer(&*self.backend, read);
            self.inline_reads.fetch_add(1, Ordering::AcqRel);
        } else if let Err(read) = self.sender.send(read) {
            read.0.reply.error(fuser::Errno::EIO);
        }
    }
}

fn serve<S: MountBackend>(backend: &S, queue: &Mutex<Receiver<ReadRequest>>) {
    loop {
        let next = queue.lock().recv();
        match next {
            Ok(read) => answer(backend, read),
            Err(_) => return,
        }
    }
}

fn answer<S: MountBackend>(backend: &S, read: ReadRequest) {
    match backend.read(read.ino, read.offset, read.len) {
        Ok(data) => read.reply.data(&data),
        Err(error) => read.reply.error(errno(error)),
    }
}
