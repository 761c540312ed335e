//! Copies into another storage.

use std::sync::Arc;

use trine_store::{Catalog, Descriptor, RestoreTarget, Store, StoreCopy, StoreError};

use crate::fixture::{Fixture, one_file};
use crate::memory_bucket::MemoryBucket;
use crate::retention::{DAY_MS, RETENTION, old_store, pass_day};

async fn copy(f: &Fixture, target: &MemoryBucket) -> Result<usize, StoreError> {
    let copy = StoreCopy::plan(&f.store, target).await?;
    copy.carry_out(&|_| {}).await.map(|_| copy.objects())
}

async fn open(f: &Fixture, bucket: &Arc<MemoryBucket>) -> Result<Fixture, StoreError> {
    let store = Store::open(bucket.clone(), "c1", f.keys.clone()).await?;
    Ok(Fixture { bucket: bucket.clone(), store, keys: f.keys.clone() })
}

async fn assert_intact(copy: &Fixture) {
    assert_eq!(Catalog::read(&copy.store).await.unwrap().verify(&|_| {}).await.problems, [""; 0]);
}

#[tokio::test]
async fn a_copy_goes_on_after_an_interruption_and_is_never_half_a_store() {
    let (f, target) = (old_store().await, Arc::new(MemoryBucket::default()));
    target.state().loses_replies = true;
    // The test of the target needs three of these requests.
    let step = async || {
        target.state().writes_left = Some(4);
        copy(&f, &target).await.is_ok()
    };
    while !step().await {
        assert!(matches!(open(&f, &target).await, Err(StoreError::NoSeries(_))));
    }
    assert_eq!(target.names(), f.bucket.names());

    let (copied, mut parent) = (open(&f, &target).await.unwrap(), None);
    for day in 11..=13 {
        pass_day(&f, day, &mut parent).await;
        f.store.expire(&RETENTION, day * DAY_MS).await.unwrap();
    }
    while !step().await {
        assert_intact(&copied).await;
    }
    assert_eq!(copied.restore(RestoreTarget::Latest).await.unwrap().0, one_file(13));
    assert_eq!(copied.restore(RestoreTarget::Backup("kept".into())).await.unwrap().0, one_file(99));
    target.state().writes_left = None;
    assert_eq!(copy(&f, &target).await.unwrap(), 0);
}

#[tokio::test]
async fn a_janitor_beside_a_copy_leaves_no_broken_backup() {
    let (f, target) = (old_store().await, Arc::new(MemoryBucket::default()));
    let planned = StoreCopy::plan(&f.store, &*target).await.unwrap();
    f.store.expire(&RETENTION, 10 * DAY_MS).await.unwrap();
    assert!(planned.carry_out(&|_| {}).await.unwrap() > 0);
    assert_intact(&open(&f, &target).await.unwrap()).await;
}

#[tokio::test]
async fn another_series_with_the_same_name_is_left_alone() {
    let (f, other) = (old_store().await, Fixture::new().await);
    other.bucket.state().writes_left = Some(0);
    assert!(matches!(copy(&f, &other.bucket).await, Err(StoreError::OtherCopy(_))));
}

#[tokio::test]
async fn a_copy_without_its_descriptor_is_not_an_unused_folder() {
    let (f, target) = (old_store().await, MemoryBucket::default());
    target.state().objects.insert("c1/probes/left".into(), (vec![0_u8].into(), 0));
    Descriptor::check_not_missing(&target, "c1").await.unwrap();
    copy(&f, &target).await.unwrap();
    Descriptor::check_not_missing(&target, "c1").await.unwrap();
    target.state().objects.remove("c1/store.json");
    assert!(matches!(Descriptor::check_not_missing(&target, "c1").await, Err(StoreError::NoDescriptor(_))));
}

#[tokio::test]
async fn claims_are_not_copied_and_a_target_with_claims_is_refused() {
    let (f, target) = (old_store().await, Arc::new(MemoryBucket::default()));
    assert!(f.store.create_claim(1, &"original").await.unwrap());
    copy(&f, &target).await.unwrap();
    assert_eq!(copy(&f, &target).await.unwrap(), 0);
    assert!(open(&f, &target).await.unwrap().store.create_claim(1, &"copy").await.unwrap());
    assert!(matches!(copy(&f, &target).await, Err(StoreError::CopyInUse(_))));
}
