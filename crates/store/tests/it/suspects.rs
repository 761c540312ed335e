//! Base backups of a copy that has turned out to be damaged.

use std::sync::Arc;

use trine_protocol::{Epoch, Position};
use trine_store::{
    BackupVerification, BaseWriter, Catalog, FileChunk, Manifest, NewBackup, RestoreTarget, RetentionPolicy,
    Store, StoreCopy,
};

use crate::fixture::{Fixture, history, noise, one_file};
use crate::memory_bucket::MemoryBucket;
use crate::retention::{DAY_MS, RETENTION, pass_day};

/// A backup of one file, which `node` of the cluster `a` has read from 100 to 200 by its own clock.
async fn back_up(f: &Fixture, node: &str, content: &[u8], parent: Option<Manifest>) -> Manifest {
    let new = NewBackup { name: None, node: node.into(), started_ms: 100, parent };
    let mut writer = BaseWriter::begin(&f.store, new).await.unwrap();
    writer.add(FileChunk { path: "file".into(), offset: 0, bytes: Some(content.to_vec()) }).await.unwrap();
    writer.end_reading("a".into(), 200);
    writer.finish(0, Position { epoch: Epoch(1), offset: 10 }, 50).await.unwrap()
}

async fn soundness(store: &Store) -> Vec<bool> {
    store.backups().await.unwrap().iter().map(Manifest::is_sound).collect()
}

#[tokio::test]
async fn a_note_marks_what_the_node_was_reading_in_its_time() {
    for (cluster, node, during, is_sound) in [
        ("a", "n2", 0..101, false),
        ("a", "n2", 120..130, false),
        ("a", "n2", 200..300, false),
        ("a", "n2", 0..100, true),
        ("a", "n2", 201..300, true),
        ("a", "n3", 0..300, true),
        ("second-site", "n2", 0..300, true),
    ] {
        let f = Fixture::new().await;
        for _ in 0..2 {
            f.store.note_suspect_copy(cluster, node, during.clone()).await.unwrap();
        }
        back_up(&f, "n2", b"rows", None).await;
        assert_eq!(soundness(&f.store).await, [is_sound], "{cluster} {node} {during:?}");
    }
}

#[tokio::test]
async fn an_increment_of_another_node_has_none_of_the_damage() {
    let (f, rows) = (Fixture::new().await, noise(1, 100_000));
    f.ship(&history(&[], 1), 0..20).await;
    let damaged = back_up(&f, "n2", &[&[0; 8192], &rows[8192..]].concat(), None).await;
    f.store.note_suspect_copy("a", "n2", 0..300).await.unwrap();
    let next = back_up(&f, "n3", &rows, Some(damaged)).await;
    assert!(!next.is_full() && next.stored_bytes < 20_000);
    assert!(f.restore(RestoreTarget::Latest).await.unwrap().0["file"] == rows);
}

#[tokio::test]
async fn a_suspect_backup_is_the_last_resort_also_after_checks_and_in_a_copy() {
    let (f, mut parent) = (Fixture::new().await, None);
    for day in 2..=3 {
        pass_day(&f, day, &mut parent).await;
    }
    f.store.note_suspect_copy("a", "n1", 2 * DAY_MS + 1..4 * DAY_MS).await.unwrap();
    let passed = BackupVerification { time_ms: 1, version: "1".into(), replay: None };
    f.store.record_verified(&parent.unwrap().id, passed).await.unwrap();
    assert_eq!(Catalog::read(&f.store).await.unwrap().verify_and_note(&|_| {}).await.problems, [""; 0]);
    let target = Arc::new(MemoryBucket::default());
    StoreCopy::plan(&f.store, &*target).await.unwrap().carry_out(&|_| {}).await.unwrap();
    let store = Store::open(target, "c1", f.keys.clone()).await.unwrap();
    let base = async || {
        let catalog = Catalog::read_for(&store, &RestoreTarget::Latest, |_| true).await.unwrap();
        let backup = catalog.plan(&RestoreTarget::Latest).await.unwrap().backup;
        (backup.start, backup.flaw().unwrap_or_default())
    };
    assert_eq!(base().await, (200, String::new()));
    store.note_suspect_copy("a", "n1", DAY_MS..4 * DAY_MS).await.unwrap();
    let (start, flaw) = base().await;
    assert!(start == 300 && flaw.contains("n1") && flaw.contains("since 1970-01-02T00:00:00Z"), "{flaw}");
}

#[tokio::test]
async fn a_sound_backup_expires_only_for_another_sound_one() {
    let (f, mut parent) = (Fixture::new().await, None);
    f.store.note_suspect_copy("a", "n1", 3 * DAY_MS..10 * DAY_MS).await.unwrap();
    for day in 2..=12 {
        pass_day(&f, day, &mut parent).await;
        f.store.expire(&RETENTION, day * DAY_MS).await.unwrap();
    }
    assert_eq!(f.restore(RestoreTarget::Offset(950)).await.unwrap().0, one_file(2));
    pass_day(&f, 13, &mut parent).await;
    f.store.expire(&RETENTION, 13 * DAY_MS).await.unwrap();
    assert_eq!(soundness(&f.store).await, [true; 4]);
}

#[tokio::test]
async fn a_month_keeps_a_sound_backup() {
    let (f, mut parent) = (Fixture::new().await, None);
    f.store.note_suspect_copy("a", "n1", 0..4 * DAY_MS).await.unwrap();
    for day in 3..=12 {
        pass_day(&f, day, &mut parent).await;
        f.store.expire(&RetentionPolicy { monthly: 1, ..RETENTION }, day * DAY_MS).await.unwrap();
    }
    assert_eq!(soundness(&f.store).await, [true; 5]);
}
