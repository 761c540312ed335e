//! Fetches from a store in a directory.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tempfile::TempDir;
use trine_platform::Blocking;
use trine_protocol::{Epoch, Position};

use super::*;
use crate::{BaseWriter, CHUNK_BYTES, FileChunk, Keyring, LogHistory, Marks, NewBackup, NewSeries, StoreUrl};

/// A log of 30 bytes, and two backups that end at 10 and at 20. Each byte of a backup is this offset.
struct TwoBackups {
    dir: TempDir,
    folder: TempDir,
    store: Store,
    older: Manifest,
    newer: Manifest,
}

async fn back_up(store: &Store, offset: u8) -> Manifest {
    let end = Position { epoch: Epoch(1), offset: offset.into() };
    let new = NewBackup { name: None, node: "n1".into(), started_ms: end.offset * 1000, parent: None };
    let mut writer = BaseWriter::begin(store, new).await.unwrap();
    for path in ["both".to_owned(), format!("only-{offset}")] {
        writer.add(FileChunk { path, offset: 0, bytes: Some(vec![offset; CHUNK_BYTES]) }).await.unwrap();
    }
    writer.finish(end.offset - 5, end, end.offset * 1000).await.unwrap()
}

impl TwoBackups {
    async fn new() -> Self {
        let (dir, folder) = (TempDir::new().unwrap(), TempDir::new().unwrap());
        let bucket = dir.path().to_str().unwrap().parse::<StoreUrl>().unwrap().bucket().unwrap();
        let (series, cluster, engine) = ("s".into(), "c".into(), "postgres".into());
        let new = NewSeries { series, cluster, engine, preset: None, is_customized: false, created_ms: 0 };
        let (store, _) =
            Store::open_or_create(bucket, new, Keyring::generate().unwrap(), false).await.unwrap();
        store.write_history(&LogHistory { earlier: Vec::new(), epoch: Epoch(1) }).await.unwrap();
        store.write_log(Epoch(1), 0, vec![0; 30], &Marks::default()).await.unwrap();
        let (older, newer) = (back_up(&store, 10).await, back_up(&store, 20).await);
        Self { dir, folder, store, older, newer }
    }

    fn damage(&self, backup: &Manifest) {
        fs::remove_file(self.dir.path().join(format!("s/data/{}/{}/pack-0", backup.chain, backup.id)))
            .unwrap();
    }

    fn fetch(&self) -> BackupFetch<'_> {
        BackupFetch::new(self.folder.path())
    }

    async fn plan(&self, target: RestoreTarget) -> (Catalog, RestorePlan) {
        let catalog = Catalog::read(&self.store).await.unwrap();
        let plan = catalog.plan(&target).await.unwrap();
        assert_eq!(plan.backup.id, self.newer.id);
        (catalog, plan)
    }
}

#[tokio::test]
async fn an_older_backup_leads_to_the_same_state_and_the_damage_is_reported() {
    let (t, told) = (TwoBackups::new().await, Mutex::new(String::new()));
    t.damage(&t.newer);
    let report = |event: FetchEvent<'_>| {
        if let FetchEvent::FellBack(damage, _) = event {
            told.lock().unwrap().push_str(&error_chain(damage));
        }
    };
    let (catalog, plan) = t.plan(RestoreTarget::Offset(25)).await;
    let fetch = BackupFetch { report: Box::new(report), ..t.fetch() };
    let plan = fetch.with_fallback(catalog, plan, |_| 0).await.unwrap();
    assert_eq!((&plan.backup.id, plan.log.from, plan.log.to), (&t.older.id, 5, 25));
    assert!(fs::read(fetch.folder.join("both")).unwrap() == vec![10; CHUNK_BYTES]);
    assert!(!fetch.folder.join("only-20").exists());
    assert!(told.lock().unwrap().contains(&format!("{}/pack-0", t.newer.id)), "{told:?}");
}

#[tokio::test]
async fn without_an_intact_backup_the_error_is_the_damage() {
    let t = TwoBackups::new().await;
    t.damage(&t.newer);
    t.damage(&t.older);
    let (catalog, plan) = t.plan(RestoreTarget::Latest).await;
    let error = t.fetch().with_fallback(catalog, plan, |_| 0).await.unwrap_err();
    assert!(matches!(&error, BackupFetchError::Damaged(id, _) if *id == t.older.id), "{error:?}");
}

#[tokio::test]
async fn a_state_that_a_failover_has_given_up_has_no_fallback() {
    let t = TwoBackups::new().await;
    let earlier = vec![Position { epoch: Epoch(1), offset: 12 }];
    t.store.write_history(&LogHistory { earlier, epoch: Epoch(2) }).await.unwrap();
    t.store.write_log(Epoch(2), 12, vec![1; 30], &Marks::default()).await.unwrap();
    t.damage(&t.newer);
    let (catalog, plan) = t.plan(RestoreTarget::Backup(t.newer.id.to_string())).await;
    let error = t.fetch().with_fallback(catalog, plan, |_| 0).await.unwrap_err();
    assert!(matches!(&error, BackupFetchError::Damaged(id, _) if *id == t.newer.id), "{error:?}");
}

#[tokio::test]
async fn fetched_blocks_are_not_fetched_again() {
    let t = TwoBackups::new().await;
    t.fetch().exactly(&t.store, &t.newer, 0).await.unwrap();
    t.damage(&t.newer);
    t.fetch().exactly(&t.store, &t.newer, 0).await.unwrap();
}

#[tokio::test]
async fn the_longer_log_of_an_older_backup_must_fit_too() {
    let t = TwoBackups::new().await;
    t.damage(&t.newer);
    let (catalog, plan) = t.plan(RestoreTarget::Latest).await;
    let spare = |plan: &RestorePlan| if plan.log_bytes() > Some(15) { u64::MAX } else { 0 };
    let error = t.fetch().with_fallback(catalog, plan, spare).await.unwrap_err();
    assert!(matches!(error, BackupFetchError::NoSpace { .. }), "{error:?}");
    assert!(!t.folder.path().join("only-10").exists());
}

#[tokio::test(start_paused = true)]
async fn no_write_of_a_damaged_backup_outlives_its_fetch() {
    static RUNNING: AtomicU64 = AtomicU64::new(0);
    let t = TwoBackups::new().await;
    t.damage(&t.newer);
    // On this disk, a call takes longer than those that run already.
    let disk = Blocking::Inline(Arc::new(|| {
        Box::pin(async {
            tokio::time::sleep(Duration::from_secs(1 + RUNNING.fetch_add(1, Ordering::Relaxed))).await;
            RUNNING.fetch_sub(1, Ordering::Relaxed);
        })
    }));
    t.fetch().exactly(&t.store.clone().with_blocking(disk), &t.newer, 0).await.unwrap_err();
    assert_eq!(RUNNING.load(Ordering::Relaxed), 0);
}
