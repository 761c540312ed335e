//! The bytes of a copy, of a backup and of the streams, as releases have written them. See
//! docs/internals/formats.md.

#[path = "../../../../tests/formats/samples/mod.rs"]
mod samples;

use std::fs;
use std::sync::{Arc, mpsc};

use samples::Sample;
use tempfile::TempDir;
use tokio::io::join;
use trine_protocol::{Epoch, Position, SyncSetting};
use trine_volume::replication::{receive_copy, receive_log, send_copy};
use trine_volume::steps::SteppedVolume;
use trine_volume::{
    CopyFile, DirectoryStorage, FileTime, Ino, LogReplay, MountBackend as _, Region, Storage, Tree, Tuning,
    Volume, VolumeSettings, identity_of,
};

use crate::node::Node;

/// Asks for the checkpoint, for the hashes and the first block of file 2, and for the end.
const COPY_REQUESTS: &[u8] = &[2, 0, 0, 0, 0, 1, 3, 0, 0, 0, 1, 2, 0, 4, 0, 0, 0, 2, 2, 1, 0, 1, 0, 0, 0, 3];

fn storage(folder: &TempDir) -> Arc<DirectoryStorage> {
    Arc::new(DirectoryStorage::open(folder.path()).unwrap())
}

/// Opens a copy without threads, so that its files are the same each time.
fn open(folder: &TempDir) -> SteppedVolume {
    let tuning = Tuning { segment_size: 64, mark_interval: 32, ..Tuning::default() };
    SteppedVolume::open(storage(folder), VolumeSettings::default(), tuning).unwrap()
}

fn pack(sample: &mut Sample, prefix: &str, folder: &TempDir) {
    for part in ["", "journal/", "objects/", "objects/sums/"] {
        let entries = fs::read_dir(folder.path().join(part)).into_iter().flatten().map(Result::unwrap);
        for file in entries.filter(|entry| entry.path().is_file()) {
            let name = format!("{prefix}{part}{}", file.file_name().display());
            sample.insert(name, fs::read(file.path()).unwrap());
        }
    }
}

fn unpack(sample: &Sample, prefix: &str) -> TempDir {
    let folder = tempfile::tempdir().unwrap();
    for (name, bytes) in sample.iter().filter(|(name, _)| name.starts_with(prefix)) {
        let path = folder.path().join(&name[prefix.len()..]);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, bytes).unwrap();
    }
    folder
}

fn content(folder: &TempDir) -> String {
    let to = tempfile::tempdir().unwrap();
    open(folder).volume.export_files(&to.path().join("data")).unwrap();
    fs::read_to_string(to.path().join("data/file")).unwrap()
}

fn check_gets_checksums(folder: &TempDir) {
    let steps = open(folder);
    steps.volume.promote(Epoch(3)).unwrap();
    steps.volume.set_sync(&SyncSetting::Alone);
    while steps.apply().unwrap() {}
    while steps.backfill().unwrap() {}
    assert_eq!(steps.volume.read(Ino(2), 0, 99).unwrap(), b"applied and logged");
    storage(folder).write(CopyFile::Object(Ino(2)), 0, b"A").unwrap();
    assert_eq!(steps.volume.read(Ino(2), 0, 99), Err(rustix::io::Errno::IO));
}

/// Writes one file. Its first word is in the checkpoint and the snapshot, the rest only in the log.
async fn write() -> Sample {
    let (mut sample, folder, backup) = (Sample::new(), TempDir::new().unwrap(), TempDir::new().unwrap());
    let tree = Tree::new(3, 4, FileTime { secs: 5, nanos: 6 });
    Volume::create(&*storage(&folder), identity_of("c1"), Epoch(1), tree).unwrap();
    let (steps, settings) = (open(&folder), VolumeSettings::default());
    let volume = &steps.volume;
    let node = Node { name: "a".parse().unwrap(), folder, volume: volume.clone(), settings };
    let request = sample.entry("log-request".into()).or_default();
    receive_log(volume, Epoch(2), join(tokio::io::empty(), request), || ()).await.unwrap_err();

    volume.promote(Epoch(2)).unwrap();
    volume.set_sync(&SyncSetting::Alone);
    let ino = node.make("file").unwrap();
    node.write(ino, 0, b"applied").unwrap();
    let (tell, told) = mpsc::channel();
    for region in [Region::Tree, Region::Content { ino, offset: 0, len: 7 }] {
        let tell = tell.clone();
        volume.verify(region, Box::new(move |_, found| tell.send(found).unwrap())).unwrap();
    }
    volume.flush().unwrap();
    while steps.apply().unwrap() {}
    let digests = [(); 2].map(|()| told.try_recv().unwrap().own);
    sample.insert("digests".into(), postcard::to_vec(&digests).unwrap());
    steps.write_checkpoint(&steps.begin_checkpoint().unwrap()).unwrap();
    let mut snapshot = volume.snapshot(Position { epoch: Epoch(2), offset: 0 }, 4096).unwrap().unwrap();
    while let Some(chunk) = snapshot.next_chunk().unwrap() {
        storage(&backup).write(chunk.file, chunk.offset, &chunk.bytes).unwrap();
    }

    node.write(ino, 7, b" and logged").unwrap();
    volume.flush().unwrap();
    sample.insert("log".into(), volume.read_committed(0, u64::MAX).unwrap().unwrap());
    let answers = sample.entry("copy-answers".into()).or_default();
    send_copy(volume, "b", join(COPY_REQUESTS, answers)).await.unwrap();
    steps.maintain_log().unwrap();
    pack(&mut sample, "copy/", &node.folder);
    pack(&mut sample, "snapshot/", &backup);
    sample
}

#[tokio::test(flavor = "multi_thread")]
async fn released_volumes_are_read_and_the_same_bytes_are_written() {
    assert_eq!(Tuning::default().segment_size, 16 << 20, "no file says how long the segments of a log are");
    let today = write().await;
    let recorded = samples::recorded("volume", &today);
    for (name, bytes) in &today {
        let is_known = recorded.iter().any(|sample| sample.get(name) == Some(bytes));
        assert!(is_known, "`{name}` has a new form, which needs a new version: see docs/formats.md");
    }
    for sample in &recorded {
        assert_eq!(content(&unpack(sample, "copy/")), "applied and logged");
        check_gets_checksums(&unpack(sample, "copy/"));

        let restored = unpack(sample, "snapshot/");
        let mut replay = LogReplay::open(storage(&restored)).unwrap();
        replay.apply(0, &sample["log"]).unwrap();
        assert_eq!(replay.finish(7).unwrap().epoch, Epoch(2));
        assert_eq!(content(&restored), "applied and logged");

        let (copied, mut requests) = (TempDir::new().unwrap(), Vec::new());
        let stream = join(&sample["copy-answers"][..], &mut requests);
        receive_copy(&*storage(&copied), None, stream, |_| ()).await.unwrap();
        assert_eq!(requests, COPY_REQUESTS);
        assert_eq!(content(&copied), "applied");
    }
}
