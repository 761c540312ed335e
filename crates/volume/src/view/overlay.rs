//! The content of a view's files: the view's own objects over those of the replica.

use std::collections::HashMap;
use std::io;
use std::ops::Range;
use std::sync::Arc;

use parking_lot::RwLock;
use tokio::sync::watch;

use super::frozen_file::FrozenFile;
use crate::backup::to_index;
use crate::op::overwritten;
use crate::storage::{CopyFile, Storage};
use crate::{Ino, Op, Tree};

/// The most bytes that are copied while the view's reads wait. A multiple of the size of a block.
const COPY_STEP: u64 = 1 << 20;

/// The content of one view.
///
/// # Invariants
/// - The replica's object has each shared byte as it was at the view's LSN, and the view's object has a zero.
/// - `files` is locked while shared bytes are read. So the log can't overwrite a byte during its read.
#[derive(Debug)]
pub(super) struct Overlay {
    /// The replica's objects. A view only reads them.
    below: Arc<dyn Storage>,
    /// The view's own objects. Each byte has the same offset as in its file, and the rest is a hole.
    pub(super) above: Arc<dyn Storage>,
    files: RwLock<HashMap<Ino, FrozenFile>>,
    /// Why the view is closed. Changes only while `files` is locked for writing.
    pub(super) close_reason: watch::Sender<Option<String>>,
}

impl Overlay {
    /// Freezes the files of `tree`, whose content is in `below`. `above` must have no objects.
    pub(super) fn new(below: Arc<dyn Storage>, above: Arc<dyn Storage>, tree: &Tree) -> Self {
        let frozen = |ino| Some((ino, FrozenFile::new(tree.size(ino).filter(|size| *size > 0)?)));
        let files = RwLock::new(tree.iter().filter_map(|(ino, _)| frozen(ino)).collect());
        Self { below, above, files, close_reason: watch::Sender::new(None) }
    }

    /// Fills `buffer`, which contains zeros, with the content from `offset` on.
    pub(super) fn read(&self, ino: Ino, offset: u64, buffer: &mut [u8]) -> io::Result<()> {
        let files = self.files.read();
        self.check_open()?;
        let (mut at, end) = (offset, offset.saturating_add(buffer.len() as u64));
        while at < end {
            let shared = files.get(&ino).and_then(|file| file.first_shared(at..end, u64::MAX));
            let shared = shared.unwrap_or(end..end);
            for (storage, part) in [(&self.above, at..shared.start), (&self.below, shared.clone())] {
                let into = buffer.get_mut(to_index(part.start - offset)..to_index(part.end - offset));
                if let Some(into) = into.filter(|into| !into.is_empty()) {
                    storage.read(CopyFile::Object(ino), part.start, into)?;
                }
            }
            at = shared.end;
        }
        Ok(())
    }

    /// Copies the shared blocks of `range` into the view's own object. After this, the range can change in
    /// either object.
    pub(super) fn unshare(&self, ino: Ino, range: &Range<u64>) -> io::Result<()> {
        let Some(mut rest) = self.files.read().get(&ino).map(|file| file.blocks_around(range)) else {
            return Ok(());
        };
        while !rest.is_empty() {
            let mut files = self.files.write();
            let Some(file) = files.get_mut(&ino) else { break };
            let Some(shared) = file.first_shared(rest.clone(), COPY_STEP) else { break };
            let mut bytes = vec![0; to_index(shared.end - shared.start)];
            self.below.read(CopyFile::Object(ino), shared.start, &mut bytes)?;
            if bytes.iter().any(|byte| *byte != 0) {
                self.above.write(CopyFile::Object(ino), shared.start, &bytes)?;
            }
            file.mark_copied(&shared);
            rest.start = shared.end;
        }
        Ok(())
    }

    /// Applies an operation of the view itself. `gone` are the files that the operation has removed.
    pub(super) fn change(&self, op: &Op<'_>, gone: &[Ino]) -> io::Result<()> {
        match (op, overwritten(op)) {
            (Op::Resize { ino, size, .. }, _) => {
                let mut files = self.files.write();
                files.entry(*ino).and_modify(|file| file.shorten(*size));
                self.above.shorten(CopyFile::Object(*ino), *size)?;
            }
            (Op::Write { data, .. } | Op::Repair { data, .. }, Some((ino, range))) => {
                self.unshare(ino, &range)?;
                self.above.write(CopyFile::Object(ino), range.start, data)?;
            }
            (Op::Clear { len, .. }, Some((ino, range))) => {
                self.unshare(ino, &range)?;
                self.above.clear(CopyFile::Object(ino), range.start, *len)?;
            }
            _ => {}
        }
        for ino in gone {
            self.files.write().remove(ino);
            self.above.remove(CopyFile::Object(*ino))?;
        }
        Ok(())
    }

    /// Whether the view may still read the replica's object of this file.
    pub(super) fn needs(&self, ino: Ino) -> bool {
        self.files.read().contains_key(&ino)
    }

    /// Refuses all later reads. When this returns, the view reads nothing of the replica's objects any more.
    /// The first reason stays.
    pub(super) fn close(&self, why: &str) {
        let mut files = self.files.write();
        *files = HashMap::new();
        self.close_reason.send_modify(|reason| {
            reason.get_or_insert_with(|| why.to_owned());
        });
    }

    /// Closes the view, because its content is unknown after this error.
    pub(super) fn close_after_error(&self, error: &io::Error) {
        let why = format!("can't write the view in {}: {error}", self.above.place());
        tracing::error!(why, "a view is closed after an error");
        self.close(&why);
    }

    pub(super) fn check_open(&self) -> io::Result<()> {
        self.close_reason.borrow().as_ref().map_or(Ok(()), |why| Err(io::Error::other(why.clone())))
    }
}
