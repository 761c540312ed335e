//! Small state files with a checksum.

use std::sync::Arc;
use std::time::Duration;

use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use tokio::sync::{Mutex, watch};
use trine_platform::{Disk, DiskError, error_chain};

/// The key of the checksum. Versions that do not know it ignore it.
const CHECKSUM: &str = "crc32";

const RETRY_DELAY: Duration = Duration::from_secs(1);

/// The JSON of a struct, with its checksum as a further key.
pub(super) fn with_checksum(content: &impl Serialize) -> Vec<u8> {
    let mut json = serde_json::json!(content);
    let sum = crc32fast::hash(json.to_string().as_bytes());
    json.as_object_mut().map(|object| object.insert(CHECKSUM.to_owned(), sum.into()));
    json.to_string().into_bytes()
}

/// The content of a file, and whether it has a checksum. `None`: the file is damaged.
pub(super) fn checked(text: &[u8]) -> Option<(Value, bool)> {
    let mut json: Value = serde_json::from_slice(text).ok()?;
    let sum = json.as_object_mut()?.remove(CHECKSUM);
    let is_intact = sum.as_ref().is_none_or(|sum| *sum == crc32fast::hash(json.to_string().as_bytes()));
    is_intact.then_some((json, sum.is_some()))
}

/// A value that reaches its file in the background, so that nothing waits for the disk. A file that is
/// missing or damaged gives the default, which must therefore be safe.
pub(crate) struct Saved<T> {
    pub(super) value: watch::Sender<T>,
    name: &'static str,
    disk: Arc<dyn Disk>,
    /// What the file has. A write holds the lock until its end, so it never replaces a later one.
    written: Arc<Mutex<T>>,
}

impl<T: Clone + Default + PartialEq + Serialize + DeserializeOwned + Send + Sync + 'static> Saved<T> {
    pub(crate) fn open(disk: Arc<dyn Disk>, name: &'static str) -> Self {
        let intact = disk.read(name).ok().flatten().and_then(|text| checked(&text)).filter(|(_, has)| *has);
        let value: T = intact.and_then(|(json, _)| serde_json::from_value(json).ok()).unwrap_or_default();
        Self { value: watch::Sender::new(value.clone()), name, disk, written: Arc::new(Mutex::new(value)) }
    }

    pub(super) fn update(&self, change: impl FnOnce(&mut T)) {
        self.value.send_if_modified(|value| {
            let before = value.clone();
            change(value);
            *value != before
        });
    }

    pub(crate) async fn save(&self) -> Result<(), DiskError> {
        let mut written = self.written.clone().lock_owned().await;
        let (value, disk, name) = (self.value.borrow().clone(), self.disk.clone(), self.name);
        if value == *written {
            return Ok(());
        }
        let write = move || disk.write(name, &with_checksum(&value)).map(|()| *written = value);
        self.disk.blocking().run(write).await
    }

    /// Saves each change, with at least this pause between two writes. Never returns.
    pub(crate) async fn keep_saved(&self, pause: Duration) {
        let mut changes = self.value.subscribe();
        loop {
            if let Err(error) = self.save().await {
                tracing::debug!(error = error_chain(&error), "can't save a state file");
                tokio::time::sleep(RETRY_DELAY).await;
                continue;
            }
            tokio::time::sleep(pause).await;
            let _ = changes.changed().await;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::ops::Range;

    use trine_platform::FileDisk;

    use super::*;

    #[tokio::test]
    async fn no_flipped_bit_gives_another_value() {
        let dir = tempfile::tempdir().unwrap();
        let disk = Arc::new(FileDisk::open(dir.path()).unwrap());
        let open = || Saved::<Range<u64>>::open(disk.clone(), "a.json");
        let saved = open();
        saved.update(|value| *value = 13..57);
        saved.save().await.unwrap();
        assert_eq!(*open().value.borrow(), 13..57);
        let text = disk.read("a.json").unwrap().unwrap();
        for bit in 0..text.len() * 8 {
            let mut damaged = text.clone();
            damaged[bit / 8] ^= 1 << (bit % 8);
            std::fs::write(dir.path().join("a.json"), damaged).unwrap();
            assert_eq!(*open().value.borrow(), 0..0, "bit {bit}");
        }
    }
}
