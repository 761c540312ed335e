//! The files that are open.

use std::collections::HashMap;

use parking_lot::Mutex;

use crate::Ino;

/// How often each file is open.
#[derive(Debug, Default)]
pub(super) struct OpenFiles(Mutex<HashMap<Ino, u64>>);

impl OpenFiles {
    pub(super) fn open(&self, ino: Ino) {
        *self.0.lock().entry(ino).or_default() += 1;
    }

    /// Records that the file was closed once. Returns true if the file is no longer open.
    pub(super) fn close(&self, ino: Ino) -> bool {
        let mut counts = self.0.lock();
        match counts.get_mut(&ino) {
            Some(count) if *count > 1 => {
                *count -= 1;
                false
            }
            _ => {
                counts.remove(&ino);
                true
            }
        }
    }

    pub(super) fn is_open(&self, ino: Ino) -> bool {
        self.0.lock().contains_key(&ino)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_last_close_is_one() {
        let open_files = OpenFiles::default();
        open_files.open(Ino(7));
        open_files.open(Ino(7));
        assert!(!open_files.close(Ino(7)) && open_files.is_open(Ino(7)));
        assert!(open_files.close(Ino(7)) && !open_files.is_open(Ino(7)));
    }
}
