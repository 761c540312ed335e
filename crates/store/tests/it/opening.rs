//! Stores that must not be used.

use std::sync::Arc;

use trine_store::{
    BucketFeatures, Descriptor, Keyring, NewSeries, RestoreTarget, Store, StoreError, StoreUrl,
};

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
        BucketFeatures { is_conditional: false, can_delete: false, time_ms: 0 }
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
async fn no_series_begins_among_the_files_of_another_program() {
    let f = Fixture::new().await;
    let empty = MemoryBucket::default();
    let add = |name: &str| {
        for bucket in [&empty, &*f.bucket] {
            bucket.state().objects.insert(name.into(), ("{}".into(), 0));
        }
    };
    let new = NewSeries { series: "c2".into(), ..series() };
    ["lost+found/1", ".snapshot/a", "c3/probes/1", "c4/epochs/1", "probes/1", "README"]
        .into_iter()
        .for_each(add);
    new.check_may_begin(&empty).await.unwrap();
    add("archive/main/archive.info");
    empty.state().writes_left = Some(0);
    let refusal = new.check_may_begin(&empty).await.unwrap_err().to_string();
    assert!(refusal.contains(r#"another program, such as "archive/main/archive.info""#), "{refusal}");
    // A store that trine uses already stays usable, whatever somebody puts there.
    new.check_may_begin(&*f.bucket).await.unwrap();
}

#[tokio::test]
async fn no_series_begins_by_a_clock_that_is_an_hour_off() {
    const MINUTE_MS: u64 = 60_000;
    let bucket = MemoryBucket::default();
    bucket.state().now_ms = 60 * MINUTE_MS;
    let begin = async |minute| {
        NewSeries { created_ms: minute * MINUTE_MS, ..series() }.check_may_begin(&bucket).await
    };
    assert!(begin(0).await.unwrap_err().to_string().contains("60 min behind the store's clock"));
    assert!(begin(120).await.unwrap_err().to_string().contains("60 min ahead of the store's clock"));
    begin(70).await.unwrap();
    assert_eq!(bucket.names(), [""; 0]);
}

#[tokio::test]
async fn a_listing_that_begins_at_the_wrong_name_restores_nothing_wrong() {
    let (f, line) = (Fixture::new().await, history(&[], 1));
    f.ship(&line, 0..50).await;
    f.ship(&line, 50..90).await;
    f.back_up(&one_file(1), (1, 0..10), None, None).await.unwrap();
    for is_late in [false, true] {
        f.bucket.state().ignores_start = !is_late;
        f.bucket.state().starts_late = is_late;
        match f.restore(RestoreTarget::Latest).await {
            Ok(restored) => assert_eq!(restored, (one_file(1), 0..90, log_bytes(&line, 0..90))),
            Err(error) => assert!(is_late && matches!(error, StoreError::NothingRestorable), "{error}"),
        }
        assert_eq!(matches!(f.store.probe().await, Err(StoreError::Forgetful(_))), is_late);
    }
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
