//! A store with a log whose bytes show their epoch and their offset.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use trine_protocol::{Epoch, Position};
use trine_store::{
    BaseWriter, CHUNK_BYTES, Catalog, FileChunk, Keyring, LogHistory, Manifest, Mark, Marks, NewBackup,
    NewSeries, RestoreTarget, Store, StoreError,
};

use crate::memory_bucket::MemoryBucket;

/// The content of each file, by its name.
pub(crate) type Files = BTreeMap<String, Vec<u8>>;

pub(crate) struct Fixture {
    pub(crate) bucket: Arc<MemoryBucket>,
    pub(crate) store: Store,
    pub(crate) keys: Keyring,
}

pub(crate) fn series() -> NewSeries {
    NewSeries {
        series: "c1".into(),
        cluster: "demo".into(),
        engine: "postgres".into(),
        preset: None,
        is_customized: false,
        created_ms: 0,
    }
}

pub(crate) fn history(earlier: &[(u64, u64)], epoch: u64) -> LogHistory {
    let earlier = earlier.iter().map(|&(epoch, offset)| Position { epoch: Epoch(epoch), offset });
    LogHistory { earlier: earlier.collect(), epoch: Epoch(epoch) }
}

pub(crate) fn log_bytes(history: &LogHistory, range: Range<u64>) -> Vec<u8> {
    range.map(|at| (at * 7 + history.epoch_before(at + 1).0 * 101).to_le_bytes()[0]).collect()
}

/// Bytes that can't be compressed.
pub(crate) fn noise(seed: u64, length: usize) -> Vec<u8> {
    let words = (0_u64..).map(|n| xxhash_rust::xxh3::xxh3_64_with_seed(&n.to_le_bytes(), seed));
    words.flat_map(u64::to_le_bytes).take(length).collect()
}

pub(crate) fn one_file(seed: u64) -> Files {
    [("file".to_owned(), noise(seed, 20_000))].into()
}

impl Fixture {
    pub(crate) async fn new() -> Self {
        let (bucket, keys) = (Arc::new(MemoryBucket::default()), Keyring::generate().unwrap());
        let opened = Store::open_or_create(bucket.clone(), series(), keys.clone(), false).await;
        Self { bucket, store: opened.unwrap().0, keys }
    }

    /// Ships one piece. There is a mark at each tenth offset, whose time is a thousand times the offset.
    pub(crate) async fn ship(&self, history: &LogHistory, range: Range<u64>) {
        let mut marks = Marks::default();
        (0..=range.end).step_by(10).for_each(|offset| marks.add(Mark { time_ms: offset * 1000, offset }));
        self.store.write_history(history).await.unwrap();
        self.store.write_log(history.epoch, range.start, log_bytes(history, range), &marks).await.unwrap();
    }

    /// Makes a backup at the bucket's present time.
    pub(crate) async fn back_up(
        &self,
        files: &Files,
        (epoch, log): (u64, Range<u64>),
        name: Option<&str>,
        parent: Option<&Manifest>,
    ) -> Result<Manifest, StoreError> {
        let started_ms = self.bucket.state().now_ms;
        let new =
            NewBackup { name: name.map(Into::into), node: "n1".into(), started_ms, parent: parent.cloned() };
        let mut writer = BaseWriter::begin(&self.store, new).await?;
        for (path, content) in files {
            for offset in (0..content.len().max(1)).step_by(CHUNK_BYTES) {
                let bytes = Some(content[offset..content.len().min(offset + CHUNK_BYTES)].to_vec());
                writer.add(FileChunk { path: path.clone(), offset: offset as u64, bytes }).await?;
            }
        }
        writer.finish(log.start, Position { epoch: Epoch(epoch), offset: log.end }, started_ms).await
    }

    /// Returns the files, the range of the log, and its bytes.
    pub(crate) async fn restore(
        &self,
        target: RestoreTarget,
    ) -> Result<(Files, Range<u64>, Vec<u8>), StoreError> {
        let mut plan = Catalog::read(&self.store).await?.plan(&target).await?;
        let folder = tempfile::tempdir().unwrap();
        self.store.read_backup(&plan.backup, Some(folder.path()), &|_| {}).await?;
        let read = |entry: std::fs::DirEntry| {
            (entry.file_name().into_string().unwrap(), std::fs::read(entry.path()).unwrap())
        };
        let files = std::fs::read_dir(folder.path()).unwrap().map(Result::unwrap).map(read).collect();
        let mut log = Vec::new();
        while let Some(bytes) = plan.log.next_bytes().await? {
            log.extend_from_slice(&bytes);
        }
        Ok((files, plan.log.from..plan.log.to, log))
    }

    /// The offset at which a restore ends.
    pub(crate) async fn end_of(&self, target: RestoreTarget) -> Option<u64> {
        match self.restore(target).await {
            Err(StoreError::OutsideWindows) => None,
            restored => Some(restored.unwrap().1.end),
        }
    }
}
