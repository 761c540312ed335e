//! Base backups.

use trine_store::{RestoreTarget, StoreError};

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
