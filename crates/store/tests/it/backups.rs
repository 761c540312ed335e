//! Base backups.

use trine_protocol::{Epoch, Position};
use trine_store::{BaseWriter, FileChunk, Manifest, NewBackup, RestoreTarget, StoreError};

use crate::fixture::{Files, Fixture, history, noise, one_file};

#[tokio::test]
async fn an_increment_stores_only_the_changed_blocks() {
    let f = Fixture::new().await;
    f.bucket.state().loses_replies = true;
    f.ship(&history(&[], 1), 0..100).await;
    let file = |name: &str, seed, length| (name.to_owned(), noise(seed, length));
    let old: Files =
        [file("big", 1, 9_500_000), file("cut", 2, 30_000), file("empty", 3, 0), file("gone", 4, 9000)]
            .into();
    let full = f.back_up(&old, (1, 0..10), None, None).await.unwrap();
    let mut new = old.clone();
    new.remove("gone");
    new.extend([file("cut", 2, 20_000), file("added", 5, 100)]);
    [5, 3_000_000, 9_499_999].into_iter().for_each(|at| new.get_mut("big").unwrap()[at] ^= 1);
    let increment = f.back_up(&new, (1, 20..30), None, Some(&full)).await.unwrap();
    assert!(!increment.is_full() && increment.stored_bytes < 4 * 8192, "{increment:?}");
    let unchanged = f.back_up(&new, (1, 40..50), None, Some(&increment)).await.unwrap();
    assert_eq!(unchanged.stored_bytes, 0);
    assert!(f.restore(RestoreTarget::Offset(29)).await.unwrap().0 == old);
    assert!(f.restore(RestoreTarget::Offset(30)).await.unwrap().0 == new);
    assert!(f.restore(RestoreTarget::Latest).await.unwrap().0 == new);
}

#[tokio::test]
async fn an_index_of_several_parts_is_compared_part_by_part() {
    let f = Fixture::new().await;
    f.ship(&history(&[], 1), 0..100).await;
    let file = |n: u32| (format!("{n:05}"), n.to_le_bytes().to_vec());
    let full = f.back_up(&(1000..18_000).map(file).collect(), (1, 0..10), None, None).await.unwrap();
    // The new files move the borders between the parts.
    let new: Files = (990..18_000).map(file).collect();
    let increment = f.back_up(&new, (1, 20..30), None, Some(&full)).await.unwrap();
    assert!(f.bucket.names().iter().any(|name| name.ends_with("index-1")));
    assert!(increment.stored_bytes < 200, "{increment:?}");
    assert!(f.restore(RestoreTarget::Latest).await.unwrap().0 == new);
}

#[tokio::test]
async fn an_interrupted_backup_does_not_count() {
    let f = Fixture::new().await;
    f.ship(&history(&[], 1), 0..100).await;
    for writes in 0.. {
        f.bucket.state().writes_left = Some(writes);
        if f.back_up(&one_file(1), (1, 0..10), Some("a"), None).await.is_ok() {
            break;
        }
        assert!(matches!(f.restore(RestoreTarget::Latest).await, Err(StoreError::NothingRestorable)));
    }
    assert_eq!(f.restore(RestoreTarget::Backup("a".into())).await.unwrap().0, one_file(1));
    assert!(matches!(
        f.back_up(&one_file(1), (1, 0..10), Some("a"), None).await,
        Err(StoreError::NameInUse(_))
    ));
}

#[tokio::test]
async fn an_increment_stores_again_what_the_store_has_lost() {
    let f = Fixture::new().await;
    f.ship(&history(&[], 1), 0..100).await;
    let full = f.back_up(&one_file(1), (1, 0..10), None, None).await.unwrap();
    f.bucket.state().objects.retain(|name, _| !name.ends_with("pack-0"));
    f.back_up(&one_file(1), (1, 20..30), None, Some(&full)).await.unwrap();
    assert_eq!(f.restore(RestoreTarget::Latest).await.unwrap().0, one_file(1));
}

async fn begin(f: &Fixture, parent: Option<&Manifest>) -> BaseWriter {
    let new = NewBackup { name: None, node: "n1".into(), started_ms: 5, parent: parent.cloned() };
    BaseWriter::begin(&f.store, new).await.unwrap()
}

async fn add_all(writer: &mut BaseWriter, files: &Files) -> Result<(), StoreError> {
    for (path, content) in files {
        writer.add(FileChunk { path: path.clone(), offset: 0, bytes: Some(content.clone()) }).await?;
    }
    writer.flush().await
}

/// `count` files of 1 MiB. Four of them fill a pack.
fn large_files(count: u64) -> Files {
    (0..count).map(|n| (format!("{n:02}"), noise(n, 1 << 20))).collect()
}

const END: Position = Position { epoch: Epoch(1), offset: 30 };

#[tokio::test]
async fn a_backup_is_resumed_after_each_failed_write() {
    let old = large_files(13);
    let mut new = old.clone();
    new.remove("02");
    new.get_mut("00").unwrap()[9000] ^= 1;
    for writes in 0.. {
        let f = Fixture::new().await;
        f.ship(&history(&[], 1), 0..100).await;
        let mut writer = begin(&f, None).await;
        f.bucket.state().writes_left = Some(writes);
        let is_complete = add_all(&mut writer, &old).await.is_ok();
        // The store is still down. This fails if anything is left to write.
        let _ = writer.resume(&f.store, 6).await;
        let packs = |f: &Fixture| f.bucket.names().iter().filter(|name| name.contains("/pack-")).count();
        let packs_before = packs(&f);
        f.bucket.state().writes_left = None;
        assert!(writer.resume(&f.store, 7).await.unwrap());
        add_all(&mut writer, &new).await.unwrap();
        let made = writer.finish(20, END, 8).await.unwrap();
        assert!(made.is_full() && made.started_ms == 7 && made.size == 12 << 20, "{made:?}");
        assert!(f.restore(RestoreTarget::Latest).await.unwrap().0 == new, "after {writes} writes");
        let bytes: usize = f.bucket.state().objects.values().map(|(content, _)| content.len()).sum();
        // The frame that was being added at the failure is stored twice.
        assert!(bytes < 15 << 20, "{bytes} bytes after {packs_before} packs: blocks were stored twice");
        if is_complete {
            break;
        }
    }
}

#[tokio::test]
async fn a_resumed_increment_uses_its_parent_and_its_furthest_attempt() {
    let f = Fixture::new().await;
    f.ship(&history(&[], 1), 0..100).await;
    let full = f.back_up(&large_files(2), (1, 0..10), None, None).await.unwrap();
    let mut writer = begin(&f, Some(&full)).await;
    for count in [4, 1] {
        add_all(&mut writer, &large_files(count)).await.unwrap();
        assert!(writer.resume(&f.store, 6).await.unwrap());
    }
    add_all(&mut writer, &large_files(5)).await.unwrap();
    let made = writer.finish(20, END, 8).await.unwrap();
    assert_eq!(made.stored_bytes >> 20, 3);
    assert!(f.restore(RestoreTarget::Latest).await.unwrap().0 == large_files(5));
    f.bucket.state().now_ms = 9;
    assert_eq!(f.back_up(&large_files(5), (1, 40..50), None, Some(&made)).await.unwrap().stored_bytes, 0);
}

#[tokio::test]
async fn a_backup_is_not_resumed_in_another_store_or_if_its_name_is_taken() {
    let f = Fixture::new().await;
    let new = NewBackup { name: Some("a".into()), node: "n1".into(), started_ms: 5, parent: None };
    let mut writer = BaseWriter::begin(&f.store, new).await.unwrap();
    assert!(!writer.resume(&Fixture::new().await.store, 6).await.unwrap());
    assert!(writer.resume(&f.store, 6).await.unwrap());
    f.back_up(&one_file(1), (1, 0..10), Some("a"), None).await.unwrap();
    assert!(!writer.resume(&f.store, 7).await.unwrap());
}

#[tokio::test]
async fn a_backup_with_damaged_pages_is_the_last_resort() {
    let f = Fixture::new().await;
    f.ship(&history(&[], 1), 0..100).await;
    let mut writer = begin(&f, None).await;
    add_all(&mut writer, &one_file(2)).await.unwrap();
    writer.set_damage(Some("a page".into()));
    writer.finish(20, END, 8).await.unwrap();
    assert_eq!(f.restore(RestoreTarget::Latest).await.unwrap().0, one_file(2));
    f.back_up(&one_file(1), (1, 0..10), None, None).await.unwrap();
    assert_eq!(f.restore(RestoreTarget::Latest).await.unwrap().0, one_file(1));
}
