//! Restores that use what is on the disk.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};

use trine_protocol::{Epoch, Position};
use trine_store::{BaseWriter, CHUNK_BYTES, Catalog, FileChunk, Manifest, NewBackup, RestoreTarget};

use crate::fixture::{Files, Fixture, history, log_bytes, noise};

fn files_in(folder: &Path) -> Files {
    let read = |entry: fs::DirEntry| {
        assert!(entry.file_type().unwrap().is_file(), "{entry:?}");
        (entry.file_name().into_string().unwrap(), fs::read(entry.path()).unwrap())
    };
    fs::read_dir(folder).unwrap().map(Result::unwrap).map(read).collect()
}

fn folder_with(files: &Files) -> tempfile::TempDir {
    let folder = tempfile::tempdir().unwrap();
    files.iter().for_each(|(name, content)| fs::write(folder.path().join(name), content).unwrap());
    folder
}

/// Returns the number of bytes that came from the disk.
async fn restore(f: &Fixture, backup: &Manifest, folder: &Path, old: &[PathBuf]) -> u64 {
    f.store.restore_files(backup, folder, old, &|_| {}).await.unwrap()
}

/// Makes a backup of chunks, each with its path, its number and its content.
async fn back_up_chunks(f: &Fixture, chunks: Vec<(&str, usize, Option<Vec<u8>>)>) -> Manifest {
    let new = NewBackup { name: None, node: "n1".into(), started_ms: 1, parent: None };
    let mut writer = BaseWriter::begin(&f.store, new).await.unwrap();
    for (path, number, bytes) in chunks {
        writer
            .add(FileChunk { path: path.into(), offset: (number * CHUNK_BYTES) as u64, bytes })
            .await
            .unwrap();
    }
    writer.finish(0, Position { epoch: Epoch(1), offset: 10 }, 2).await.unwrap()
}

#[tokio::test]
async fn a_restore_goes_on_without_what_it_has() {
    let (f, folder) = (Fixture::new().await, tempfile::tempdir().unwrap());
    let files: Files = [("big".to_owned(), noise(1, 14 * CHUNK_BYTES))].into();
    let backup = f.back_up(&files, (1, 0..10), None, None).await.unwrap();
    let all = f.bucket.state().objects.clone();
    f.bucket.state().objects.retain(|name, _| !name.ends_with("pack-3"));
    assert!(f.store.restore_files(&backup, folder.path(), &[], &|_| {}).await.is_err());

    // At most eight frames are under way at a time, so at least five were written.
    f.bucket.state().objects = all;
    assert!(restore(&f, &backup, folder.path(), &[]).await >= 5 * CHUNK_BYTES as u64);
    assert!(files_in(folder.path()) == files);
    f.bucket.state().objects.retain(|name, _| !name.contains("pack-"));
    assert_eq!(restore(&f, &backup, folder.path(), &[]).await, backup.size);
}

#[tokio::test]
async fn only_frames_that_differ_from_the_old_data_are_fetched() {
    let (f, folder) = (Fixture::new().await, tempfile::tempdir().unwrap());
    let files: Files = [("a".to_owned(), noise(1, 4 * CHUNK_BYTES)), ("b".to_owned(), noise(2, 100))].into();
    let backup = f.back_up(&files, (1, 0..10), None, None).await.unwrap();
    let mut changed = files.clone();
    changed.get_mut("a").unwrap()[2 * CHUNK_BYTES - 1] ^= 1;
    changed.get_mut("b").unwrap().extend([7; 50]);
    changed.insert("later".to_owned(), vec![1]);
    let old = folder_with(&changed);
    let sources = ["/missing".into(), old.path().to_owned()];
    assert_eq!(restore(&f, &backup, folder.path(), &sources).await, backup.size - CHUNK_BYTES as u64);
    assert!(files_in(folder.path()) == files);
    assert!(files_in(old.path()) == changed, "the old data was changed");
}

#[tokio::test]
async fn nothing_stays_that_the_backup_lacks() {
    let f = Fixture::new().await;
    let chunks = vec![
        ("empty", 0, Some(Vec::new())),
        ("sparse", 0, Some(noise(1, CHUNK_BYTES))),
        ("sparse", 2, Some(noise(2, 100))),
        ("was-folder", 0, Some(noise(3, 100))),
    ];
    let backup = back_up_chunks(&f, chunks).await;
    let fresh = tempfile::tempdir().unwrap();
    f.store.read_backup(&backup, Some(fresh.path()), &|_| {}).await.unwrap();

    let sparse = [noise(1, CHUNK_BYTES), noise(9, CHUNK_BYTES), noise(2, 5000)].concat();
    let left = [("empty", vec![1]), ("other", vec![2]), ("sparse", sparse)];
    let folder = folder_with(&left.map(|(name, content)| (name.to_owned(), content)).into());
    for path in ["was-folder/below", "gone/below"] {
        fs::create_dir_all(folder.path().join(path)).unwrap();
        fs::write(folder.path().join(path).join("file"), "x").unwrap();
    }
    restore(&f, &backup, folder.path(), &[]).await;
    assert!(files_in(folder.path()) == files_in(fresh.path()));
}

#[tokio::test]
async fn no_link_is_followed() {
    let f = Fixture::new().await;
    let content = noise(1, CHUNK_BYTES);
    let file = |path| (path, 0, Some(content.clone()));
    let backup = back_up_chunks(&f, vec![("d", 0, None), file("d/f"), file("f"), file("g")]).await;
    let plant = |outside: &Path| {
        let folder = tempfile::tempdir().unwrap();
        symlink(outside, folder.path().join("d")).unwrap();
        symlink(outside.join("f"), folder.path().join("f")).unwrap();
        folder
    };

    // The links of the old data lead to the right content, and a pipe would block its reader.
    let outside = folder_with(&[("f".to_owned(), content.clone())].into());
    let (old, folder) = (plant(outside.path()), tempfile::tempdir().unwrap());
    rustix::fs::mkfifoat(rustix::fs::CWD, old.path().join("g"), rustix::fs::Mode::RWXU).unwrap();
    assert_eq!(restore(&f, &backup, folder.path(), &[old.path().to_owned()]).await, 0);

    let secret: Files = [("f".to_owned(), b"secret".to_vec())].into();
    let outside = folder_with(&secret);
    let folder = plant(outside.path());
    fs::hard_link(outside.path().join("f"), folder.path().join("g")).unwrap();
    restore(&f, &backup, folder.path(), &[]).await;
    assert_eq!(files_in(outside.path()), secret);
    assert!(["d/f", "f", "g"].iter().all(|path| fs::read(folder.path().join(path)).unwrap() == content));
}

#[tokio::test]
async fn pieces_of_the_log_are_fetched_once_unless_their_copy_is_damaged() {
    let (f, cache, history) = (Fixture::new().await, tempfile::tempdir().unwrap(), history(&[], 1));
    f.ship(&history, 0..50).await;
    f.ship(&history, 50..100).await;
    f.back_up(&Files::new(), (1, 0..10), None, None).await.unwrap();
    let catalog = Catalog::read(&f.store).await.unwrap();
    let read = async |room| {
        let log = catalog.plan(&RestoreTarget::Latest).await.unwrap().log;
        let (mut log, mut all) = (log.with_cache(cache.path().to_owned(), room), Vec::new());
        while let Some(bytes) = log.next_bytes().await.ok()? {
            all.extend_from_slice(&bytes);
        }
        Some(all)
    };
    let expected = Some(log_bytes(&history, 0..100));
    assert_eq!(read(4096).await, expected);
    let (name, _) = files_in(cache.path()).pop_first().unwrap();
    assert_eq!(files_in(cache.path()).len(), 1, "the cache has taken more than its room");
    fs::write(cache.path().join(name), "cut").unwrap();
    assert_eq!(read(1 << 20).await, expected);
    f.bucket.state().objects.retain(|name, _| !name.contains("/log/"));
    assert_eq!(read(0).await, expected);
}
