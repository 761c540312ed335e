//! Expiry and deletion.

use std::time::Duration;

use trine_protocol::{Epoch, Position};
use trine_store::{
    BackupVerification, BaseWriter, Catalog, Manifest, Mark, Marks, NewBackup, RestoreTarget,
    RetentionPolicy, StoreError,
};

use crate::fixture::{Fixture, history, log_bytes, one_file};

pub(crate) const DAY_MS: u64 = 86_400_000;
pub(crate) const RETENTION: RetentionPolicy =
    RetentionPolicy { window: Duration::from_millis(3 * DAY_MS), daily: 0, weekly: 0, monthly: 0 };

/// One day of a cluster: 100 bytes of log, and a backup. Each third backup is a full one. Day 1 has a named
/// backup, too.
pub(crate) async fn pass_day(f: &Fixture, day: u64, parent: &mut Option<Manifest>) {
    f.bucket.state().now_ms = day * DAY_MS;
    let (start, line) = (day * 100, history(&[], 1));
    f.store.write_history(&line).await.unwrap();
    for range in [start..start + 50, start + 50..start + 100] {
        let mut marks = Marks::default();
        marks.add(Mark { time_ms: day * DAY_MS, offset: range.end });
        f.store.write_log(Epoch(1), range.start, log_bytes(&line, range), &marks).await.unwrap();
    }
    let previous = parent.take().filter(|_| !day.is_multiple_of(3));
    *parent = Some(f.back_up(&one_file(day), (1, start..start + 10), None, previous.as_ref()).await.unwrap());
    if day == 1 {
        f.back_up(&one_file(99), (1, start + 60..start + 70), Some("kept"), None).await.unwrap();
    }
}

async fn assert_restorable(f: &Fixture, today: u64) {
    for day in today.saturating_sub(3)..=today {
        assert_eq!(f.restore(RestoreTarget::Offset(day * 100 + 10)).await.unwrap().0, one_file(day));
    }
    if today >= 1 {
        assert_eq!(f.restore(RestoreTarget::Backup("kept".into())).await.unwrap().0, one_file(99));
    }
    assert_eq!(Catalog::read(&f.store).await.unwrap().verify(&|_| {}).await.problems, [""; 0]);
}

/// Ten days with expiry, and the beginning of the next day.
pub(crate) async fn old_store() -> Fixture {
    let (f, mut parent) = (Fixture::new().await, None);
    for day in 0..10 {
        pass_day(&f, day, &mut parent).await;
        f.store.expire(&RETENTION, day * DAY_MS).await.unwrap();
        assert_restorable(&f, day).await;
    }
    pass_day(&f, 10, &mut parent).await;
    f
}

#[tokio::test]
async fn the_store_stops_growing_and_keeps_the_retention_and_the_named_backups() {
    let (f, mut parent, mut sizes) = (Fixture::new().await, None, Vec::new());
    for day in 0..=15 {
        pass_day(&f, day, &mut parent).await;
        f.store.expire(&RETENTION, day * DAY_MS).await.unwrap();
        assert_restorable(&f, day).await;
        sizes.push(f.bucket.names().len());
    }
    assert_eq!(sizes[12], sizes[15], "{sizes:?}");
    assert_eq!(f.end_of(RestoreTarget::Offset(1110)).await, None);
    f.store.delete_backup("kept", 0).await.unwrap();
    let automatic = parent.unwrap().id.to_string();
    assert!(matches!(f.store.delete_backup(&automatic, 0).await, Err(StoreError::NotNamed(_))));
}

#[tokio::test]
async fn a_deletion_can_be_interrupted_at_each_step() {
    let f = old_store().await;
    let before = f.bucket.state().clone();
    for writes in 0.. {
        *f.bucket.state() = before.clone();
        f.bucket.state().writes_left = Some(writes);
        let expired = f.store.expire(&RETENTION, 10 * DAY_MS).await;
        assert_restorable(&f, 10).await;
        if let Ok(expired) = expired {
            assert!(expired.deleted > 5, "{expired:?}");
            break;
        }
    }
}

#[tokio::test]
async fn a_clock_that_is_years_ahead_deletes_no_more() {
    let f = old_store().await;
    for _ in 0..3 {
        f.store.expire(&RETENTION, 1000 * DAY_MS).await.unwrap();
    }
    assert_restorable(&f, 10).await;
}

#[tokio::test]
async fn a_listing_that_misses_an_object_deletes_nothing_that_is_needed() {
    let f = old_store().await;
    let before = f.bucket.state().clone();
    for name in f.bucket.names() {
        *f.bucket.state() = before.clone();
        f.bucket.state().unlisted = Some(name);
        let _ = f.store.expire(&RETENTION, 10 * DAY_MS).await;
        f.bucket.state().unlisted = None;
        assert_restorable(&f, 10).await;
    }
}

#[tokio::test]
async fn a_backup_whose_chain_has_expired_meanwhile_does_not_count() {
    let f = old_store().await;
    f.bucket.state().now_ms = 0;
    let late = f.back_up(&one_file(7), (1, 1000..1090), Some("late"), None).await;
    assert!(matches!(late, Err(StoreError::Expired)));
    assert!(f.store.backups().await.unwrap().iter().all(|backup| !backup.is_called("late")));
}

#[tokio::test]
async fn a_primary_whose_clock_is_behind_expires_no_more() {
    let f = old_store().await;
    let new = NewBackup { name: None, node: "n1".into(), started_ms: 10 * DAY_MS, parent: None };
    let end = Position { epoch: Epoch(1), offset: 1090 };
    BaseWriter::begin(&f.store, new).await.unwrap().finish(1080, end, 0).await.unwrap();
    f.store.expire(&RETENTION, 10 * DAY_MS).await.unwrap();
    assert_restorable(&f, 10).await;
}

#[tokio::test]
async fn the_last_verified_backup_stays_until_a_newer_one_is_verified() {
    let (f, mut parent, mut ids) = (Fixture::new().await, None, Vec::new());
    for day in 0..=15 {
        pass_day(&f, day, &mut parent).await;
        ids.push(parent.clone().unwrap().id);
        let verification = BackupVerification { time_ms: day * DAY_MS, version: "1".into() };
        if day == 2 || day == 12 {
            f.store.record_verified(ids.last().unwrap(), verification.clone()).await.unwrap();
            assert_eq!(Catalog::read(&f.store).await.unwrap().last_verified().unwrap().1, &verification);
        }
        f.store.expire(&RETENTION, day * DAY_MS).await.unwrap();
        if (2..12).contains(&day) {
            assert_eq!(f.restore(RestoreTarget::Backup(ids[2].to_string())).await.unwrap().0, one_file(2));
        }
    }
    let late = f.store.record_verified(&ids[2], BackupVerification { time_ms: 0, version: "1".into() }).await;
    assert!(matches!(late, Err(StoreError::NoSuchBackup(_))));
}

#[tokio::test]
async fn a_backup_whose_log_has_expired_does_not_become_the_last_verified_one() {
    let f = old_store().await;
    f.store.expire(&RETENTION, 10 * DAY_MS).await.unwrap();
    let catalog = Catalog::read(&f.store).await.unwrap();
    let old = catalog.backups.iter().find(|backup| !catalog.is_restorable(backup)).unwrap();
    let late = f.store.record_verified(&old.id, BackupVerification { time_ms: 0, version: "1".into() }).await;
    assert!(matches!(late, Err(StoreError::NoSuchBackup(_))));
    assert_eq!(Catalog::read(&f.store).await.unwrap().verification(old), None);
}
