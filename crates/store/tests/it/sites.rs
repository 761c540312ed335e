//! The chain of claims.

use std::sync::Arc;

use serde_json::json;
use trine_store::{SiteAccess, Store, StoreCopy, StoredClaim};

use crate::fixture::Fixture;
use crate::memory_bucket::MemoryBucket;

async fn claim(store: &Store, last: u64, term: u64, holder: &str) -> Option<StoredClaim> {
    let claim = json!({
        "term": term, "holder": holder, "cluster": holder, "is_forced": false, "after": 0, "epoch": last
    });
    let claim = serde_json::from_value(claim).unwrap();
    Some(store.add_site_claim(last, claim, SiteAccess::default()).await.unwrap().unwrap())
}

#[tokio::test]
async fn a_new_claim_is_seen_although_nfs_remembers_missing_names() {
    let f = Fixture::new().await;
    f.bucket.state().missing_names = Some([].into());
    let first = claim(&f.store, 0, 1, "a").await;
    assert_eq!(f.store.newest_site_claim(first.clone()).await.unwrap(), first);
    let second = claim(&f.store, 1, 2, "b").await;
    assert_eq!(f.store.newest_site_claim(first).await.unwrap(), second);
}

#[tokio::test]
async fn a_claim_that_is_damaged_or_forbidden_is_not_absent() {
    for is_damaged in [true, false] {
        let f = Fixture::new().await;
        let first = claim(&f.store, 0, 1, "a").await;
        claim(&f.store, 1, 2, "b").await;
        let name = f.bucket.names().into_iter().rfind(|name| name.contains("/sites/")).unwrap();
        match is_damaged {
            true => f.bucket.state().objects.get_mut(&name).unwrap().0.truncate(40),
            false => f.bucket.state().archived = Some(name),
        }
        for known in [None, first] {
            let chain = f.store.site_chain(known).await.unwrap();
            assert!(chain.last == 2 && chain.unreadable.is_some(), "{chain:?}");
        }
    }
}

#[tokio::test]
async fn a_copy_goes_on_after_a_move_but_not_after_a_promotion_there() {
    let (f, target) = (Fixture::new().await, Arc::new(MemoryBucket::default()));
    let copy = async || StoreCopy::plan(&f.store, &*target).await?.carry_out(&|_| {}).await;
    claim(&f.store, 0, 1, "a").await;
    copy().await.unwrap();
    let there = Store::open(target.clone(), "c1", f.keys.clone()).await.unwrap();
    claim(&there, 1, 1, "a").await;
    copy().await.unwrap();
    // The primary has changed on both sides of the move.
    claim(&f.store, 1, 1, "a").await;
    let newest = claim(&there, 2, 1, "a").await;
    copy().await.unwrap();
    assert_eq!(there.newest_site_claim(None).await.unwrap(), newest);
    claim(&there, 3, 2, "b").await;
    assert!(copy().await.is_err_and(|error| error.to_string().contains("promoted")));
}
