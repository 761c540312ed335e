//! Expiry and deletion.

use std::time::Duration;

use trine_protocol::{Epoch, Position};
use trine_store::{
    BackupVerification, BaseWriter, Catalog, HoldScope, Manifest, Mark, Marks, NewBackup, NewHold,
    RestoreTarget, RetentionPolicy, StoreError,
};

use crate::fixture::{Files, Fixture, history, log_bytes, noise, one_file};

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
        let verification = BackupVerification { time_ms: day * DAY_MS, version: "1".into(), replay: None };
        if day == 2 || day == 12 {
            f.store.record_verified(ids.last().unwrap(), verification.clone()).await.unwrap();
            assert_eq!(Catalog::read(&f.store).await.unwrap().last_verified().unwrap().1, &verification);
        }
        f.store.expire(&RETENTION, day * DAY_MS).await.unwrap();
        if (2..12).contains(&day) {
            assert_eq!(f.restore(RestoreTarget::Backup(ids[2].to_string())).await.unwrap().0, one_file(2));
        }
    }
    let late = f
        .store
        .record_verified(&ids[2], BackupVerification { time_ms: 0, version: "1".into(), replay: None })
        .await;
    assert!(matches!(late, Err(StoreError::NoSuchBackup(_))));
}

#[tokio::test]
async fn a_backup_whose_log_has_expired_does_not_become_the_last_verified_one() {
    let f = old_store().await;
    let old = &f.store.backups().await.unwrap().into_iter().find(|backup| backup.name.is_none()).unwrap();
    f.store.expire(&RETENTION, 10 * DAY_MS).await.unwrap();
    let late = f
        .store
        .record_verified(&old.id, BackupVerification { time_ms: 0, version: "1".into(), replay: None })
        .await;
    assert!(matches!(late, Err(StoreError::NoSuchBackup(_))));
    assert_eq!(Catalog::read(&f.store).await.unwrap().verification(old), None);
}

/// Twenty files of one block. Each day changes one of the first fifteen.
fn files_of_day(day: u64) -> Files {
    let version = |n: u64| if n < 15 { (day + n) / 15 } else { 0 };
    (0..20).map(|n| (format!("{n:02}"), noise(n * 1000 + version(n), 8192))).collect()
}

#[tokio::test]
async fn a_chain_goes_on_for_ever_and_the_store_stops_growing() {
    let (f, line, mut parent) = (Fixture::new().await, history(&[], 1), None::<Manifest>);
    let (size, held_day) = (20 * 8192, 5);
    let data_bytes = || -> usize {
        let state = f.bucket.state();
        state
            .objects
            .iter()
            .filter(|(name, _)| name.contains("/data/"))
            .map(|(_, (bytes, _))| bytes.len())
            .sum()
    };
    for day in 0..45 {
        f.bucket.state().now_ms = day * DAY_MS;
        f.ship(&line, day * 100..day * 100 + 100).await;
        let made = f.back_up(&files_of_day(day), (1, day * 100..day * 100 + 10), None, parent.as_ref()).await;
        let made = parent.insert(made.unwrap());
        assert!(day == 0 || !made.is_full() && made.stored_bytes < size * 3 / 5, "{made:?}");
        if day == held_day {
            let scope = HoldScope::Restore(Box::new(made.clone()), made.end.offset);
            f.store
                .add_hold(NewHold { name: "a".into(), created_ms: 0, expires_ms: None, scope })
                .await
                .unwrap();
        }
        f.store.expire(&RETENTION, day * DAY_MS).await.unwrap();
        let held = (held_day..30).contains(&day).then_some(held_day);
        for day in (day.saturating_sub(3)..=day).chain(held) {
            assert!(f.restore(RestoreTarget::Offset(day * 100 + 10)).await.unwrap().0 == files_of_day(day));
        }
        if day == 30 {
            f.store.remove_hold("a").await.unwrap();
        }
        assert!(day < 33 || (data_bytes() as u64) < 5 * size / 2, "day {day}: {} bytes", data_bytes());
    }
    let (names, chain) = (f.bucket.names(), parent.unwrap().chain);
    assert!(
        !names.iter().any(|name| name.contains(&format!("{chain}/{chain}"))),
        "the full backup has stayed"
    );
    assert_eq!(names.iter().filter(|name| name.contains("/index-")).count(), 5, "{names:#?}");
    let catalog = Catalog::read_with_sizes(&f.store).await.unwrap();
    assert_eq!(catalog.data_stored_bytes, data_bytes() as u64);
    assert_eq!(catalog.verify(&|_| {}).await.problems, [""; 0]);
}

#[tokio::test]
async fn a_backup_is_a_full_one_if_its_parent_has_expired_or_names_no_sources() {
    let f = old_store().await;
    let mut backups = f.store.backups().await.unwrap();
    backups.retain(|backup| backup.name.is_none());
    f.store.expire(&RETENTION, 10 * DAY_MS).await.unwrap();
    let mut of_older_version = serde_json::to_value(backups.last()).unwrap();
    of_older_version.as_object_mut().unwrap().remove("sources").unwrap();
    for parent in [backups[0].clone(), serde_json::from_value(of_older_version).unwrap()] {
        assert!(f.back_up(&one_file(6), (1, 1080..1090), None, Some(&parent)).await.unwrap().is_full());
    }
}
