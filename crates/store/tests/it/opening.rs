//! Stores that must not be used.

use std::sync::Arc;

use trine_store::{BucketFeatures, Descriptor, Keyring, RestoreTarget, Store, StoreError, StoreUrl};

use crate::fixture::{Fixture, history, log_bytes, one_file, series};
use crate::memory_bucket::MemoryBucket;

async fn open(bucket: &Arc<MemoryBucket>, allow_unconditional: bool) -> Result<BucketFeatures, StoreError> {
    let opened =
        Store::open_or_create(bucket.clone(), series(), Keyring::generate()?, allow_unconditional).await;
    opened.map(|(_, features)| features)
}

#[tokio::test]
async fn a_wrong_key_or_a_newer_format_writes_nothing() {
    let f = Fixture::new().await;
    f.bucket.state().writes_left = Some(0);
    assert!(matches!(open(&f.bucket, false).await, Err(StoreError::WrongKey { .. })));
    let newer = serde_json::to_vec(&Descriptor { format: 2, ..f.store.descriptor().clone() }).unwrap();
    f.bucket.state().objects.insert("c1/store.json".into(), (newer.into(), 0));
    assert!(matches!(open(&f.bucket, false).await, Err(StoreError::NewerFormat(2))));
}

#[tokio::test]
async fn a_storage_that_overwrites_or_does_not_list_is_refused() {
    let bucket = Arc::new(MemoryBucket::default());
    bucket.state().denies_list = true;
    assert!(open(&bucket, false).await.unwrap_err().to_string().starts_with("can't list"));
    bucket.state().denies_list = false;
    bucket.state().overwrites = true;
    assert!(matches!(open(&bucket, false).await, Err(StoreError::Unconditional)));
    assert_eq!(bucket.names(), [""; 0]);
    bucket.state().denies_delete = true;
    assert_eq!(
        open(&bucket, true).await.unwrap(),
        BucketFeatures { is_conditional: false, can_delete: false }
    );
}

#[tokio::test]
async fn backups_and_restores_need_no_right_to_delete() {
    let (bucket, keys) = (Arc::new(MemoryBucket::default()), Keyring::generate().unwrap());
    bucket.state().denies_delete = true;
    let (store, _) = Store::open_or_create(bucket.clone(), series(), keys.clone(), false).await.unwrap();
    let (f, line) = (Fixture { bucket, store, keys }, history(&[], 1));
    f.ship(&line, 0..50).await;
    let full = f.back_up(&one_file(1), (1, 0..10), None, None).await.unwrap();
    f.back_up(&one_file(2), (1, 20..30), None, Some(&full)).await.unwrap();
    let restored = f.restore(RestoreTarget::Latest).await.unwrap();
    assert_eq!(restored, (one_file(2), 20..50, log_bytes(&line, 20..50)));
}

#[tokio::test]
async fn the_objects_of_other_programs_are_ignored() {
    let f = Fixture::new().await;
    for name in ["other/store.json", "photos/a.jpg"] {
        f.bucket.state().objects.insert(name.into(), ("{}".into(), 0));
    }
    assert_eq!(Descriptor::list(&*f.bucket).await.unwrap(), [f.store.descriptor().clone()]);
    f.store.check_present().await.unwrap();
    f.bucket.state().objects.clear();
    assert!(matches!(f.store.check_present().await, Err(StoreError::NoSeries(_))));
}

#[tokio::test]
async fn a_directory_that_is_gone_is_not_created_anew() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("store");
    let url: StoreUrl = path.to_str().unwrap().parse().unwrap();
    assert!(matches!(url.bucket(), Err(StoreError::Unusable { .. })));
    std::fs::create_dir(&path).unwrap();
    let opened =
        Store::open_or_create(url.bucket().unwrap(), series(), Keyring::generate().unwrap(), false).await;
    std::fs::rename(&path, dir.path().join("away")).unwrap();
    assert!(matches!(opened.unwrap().0.write_history(&history(&[], 1)).await, Err(StoreError::NoSeries(_))));
    assert!(!path.exists());
}
