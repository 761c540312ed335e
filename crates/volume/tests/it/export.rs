//! The data of a copy as ordinary files.

use std::fs;

use trine_protocol::{Epoch, SyncSetting};
use trine_volume::{CopyFile, DirectoryStorage, Storage as _, VolumeError};

use crate::node::Node;

#[tokio::test(flavor = "multi_thread")]
async fn what_only_one_copy_has_can_be_read_as_files() {
    let a = Node::new("a");
    a.volume.promote(Epoch(2)).unwrap();
    a.volume.set_sync(&SyncSetting::Alone);
    let (file, other) = (a.make("file").unwrap(), a.make("unchanged").unwrap());
    a.write(file, 0, b"all have this").unwrap();
    a.write(other, 0, b"all have this, too").unwrap();
    a.sync().await.unwrap();
    let fork = a.volume.log_end().lsn;
    a.write(file, 4096, b"acknowledged").unwrap();
    a.sync().await.unwrap();
    a.wait_progress(|p| p.applied == p.end).await;
    a.volume.set_sync(&SyncSetting::Wait);
    a.write(file, 8192, b"not acknowledged").unwrap();
    a.make("empty").unwrap();
    a.volume.flush().unwrap();

    let a = a.restart();
    let to = tempfile::tempdir().unwrap();
    a.volume.export_changes(fork, to.path()).unwrap();
    let changed = to.path().join("changed");
    let rest = [&[0; 4084][..], b"not acknowledged"].concat();
    let expected = [&[0; 4096][..], b"acknowledged", &rest].concat();
    assert!(fs::read(changed.join("file")).unwrap() == expected, "the content differs");
    assert_eq!(fs::read(changed.join("empty")).unwrap(), b"");
    assert_eq!(fs::read_dir(&changed).unwrap().count(), 2, "a file without changes was exported");
    let wrong = a.volume.export_changes(fork + 1, to.path());
    assert!(matches!(wrong, Err(VolumeError::Invalid(_))), "{wrong:?}");

    let data = to.path().join("data");
    a.volume.export_files(&data).unwrap();
    let expected = [&b"all have this"[..], &[0; 4083], b"acknowledged", &rest].concat();
    assert!(fs::read(data.join("file")).unwrap() == expected, "the content differs");
    assert_eq!(fs::read(data.join("unchanged")).unwrap(), b"all have this, too");
    assert_eq!(fs::read(data.join("empty")).unwrap(), b"");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_damaged_file_is_not_exported_under_its_name() {
    let a = Node::new("a");
    a.volume.promote(Epoch(2)).unwrap();
    a.volume.set_sync(&SyncSetting::Alone);
    let files = ["sound", "short"].map(|name| a.make(name).unwrap());
    for file in files {
        a.write(file, 0, b"before a hole").unwrap();
        a.write(file, 9 << 20, b"after it").unwrap();
    }
    a.sync().await.unwrap();
    a.volume.close_cleanly();
    DirectoryStorage::open(a.folder.path()).unwrap().shorten(CopyFile::Object(files[1]), 4096).unwrap();
    let (a, to) = (a.restart(), tempfile::tempdir().unwrap());
    let data = to.path().join("data");
    a.volume.export_files(&data).unwrap();
    let is_there = ["sound", "short", "short.damaged"].map(|name| data.join(name).exists());
    assert_eq!(is_there, [true, false, true]);
}
