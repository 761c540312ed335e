//! Holds, and the backups that stay for their days, weeks and months.

use std::time::Duration;

use trine_store::{
    BackupFate, Catalog, ExpiryPlan, HoldScope, NewHold, RestoreTarget, RetentionPeriod, RetentionPolicy,
    StoreError,
};

use crate::fixture::{Fixture, one_file};
use crate::retention::{DAY_MS, RETENTION, old_store, pass_day};

fn hold(name: &str, scope: HoldScope, expires_day: Option<u64>) -> NewHold {
    NewHold { name: name.into(), created_ms: 0, expires_ms: expires_day.map(|day| day * DAY_MS), scope }
}

async fn scope(f: &Fixture, offset: u64) -> HoldScope {
    HoldScope::of(&Catalog::read(&f.store).await.unwrap().plan(&RestoreTarget::Offset(offset)).await.unwrap())
}

async fn pass_days(f: &Fixture, days: std::ops::RangeInclusive<u64>, policy: &RetentionPolicy) {
    let mut parent = None;
    for day in days {
        pass_day(f, day, &mut parent).await;
        f.store.expire(policy, day * DAY_MS).await.unwrap();
    }
}

#[tokio::test]
async fn days_weeks_and_months_keep_one_backup_each_with_its_log() {
    let f = Fixture::new().await;
    let policy =
        RetentionPolicy { window: Duration::from_millis(3 * DAY_MS), daily: 2, weekly: 2, monthly: 3 };
    pass_days(&f, 0..=100, &policy).await;
    let before = f.bucket.names();
    let plan = ExpiryPlan::new(&f.store, &policy, 100 * DAY_MS).await.unwrap();
    assert_eq!(f.bucket.names(), before);
    let periodic = plan.backups.iter().filter_map(|(backup, fate)| match fate {
        BackupFate::Periodic(period) => Some((backup.started_ms / DAY_MS, *period)),
        _ => None,
    });
    // Each third backup is a full one. Months begin on the days 31, 59 and 90, and weeks on 88 and 95.
    let [day, week, month] = [RetentionPeriod::Day, RetentionPeriod::Week, RetentionPeriod::Month];
    let expected = [(33, month), (60, month), (90, month), (95, day), (96, week)];
    assert_eq!(periodic.collect::<Vec<_>>(), expected);
    for (day, _) in expected {
        assert_eq!(f.restore(RestoreTarget::Offset(day * 100 + 10)).await.unwrap().0, one_file(day));
    }
    assert_eq!(f.end_of(RestoreTarget::Offset(6110)).await, None);
    let of_day_60 = before.iter().filter(|name| name.contains(&format!("data/{:013}", 60 * DAY_MS)));
    assert_eq!(of_day_60.count(), 2, "a full backup does not need its increments");
    assert!(before.len() < 75, "{before:#?}");
    assert_eq!(Catalog::read(&f.store).await.unwrap().verify(&|_| {}).await.problems, [""; 0]);

    // A listing that misses an object costs none of them.
    let intact = f.bucket.state().clone();
    let longer = RetentionPolicy { window: Duration::from_millis(2 * DAY_MS), ..policy };
    for name in before {
        *f.bucket.state() = intact.clone();
        f.bucket.state().unlisted = Some(name.clone());
        let _ = f.store.expire(&longer, 100 * DAY_MS).await;
        f.bucket.state().unlisted = None;
        assert_eq!(f.end_of(RestoreTarget::Offset(3310)).await, Some(3310), "{name}");
    }
}

#[tokio::test]
async fn a_hold_keeps_its_state_until_it_ends_or_is_removed() {
    let f = old_store().await;
    f.store.add_hold(hold("audit", scope(&f, 880).await, None)).await.unwrap();
    f.store.add_hold(hold("restore", scope(&f, 1080).await, Some(20))).await.unwrap();
    pass_days(&f, 11..=19, &RETENTION).await;
    assert_eq!(f.restore(RestoreTarget::Offset(880)).await.unwrap().0, one_file(8));
    assert_eq!(f.end_of(RestoreTarget::Offset(1080)).await, Some(1080));
    pass_days(&f, 20..=20, &RETENTION).await;
    assert_eq!(f.end_of(RestoreTarget::Offset(1080)).await, None);
    assert_eq!(f.store.holds().await.unwrap().len(), 1);
    f.store.remove_hold("audit").await.unwrap();
    pass_days(&f, 21..=22, &RETENTION).await;
    assert!(!f.bucket.names().iter().any(|name| name.contains(&format!("data/{:013}", 6 * DAY_MS))));
    assert!(matches!(f.store.remove_hold("audit").await, Err(StoreError::NoSuchHold(_))));
}

#[tokio::test]
async fn a_hold_on_everything_stops_expiry_and_deletion() {
    let f = old_store().await;
    f.store.add_hold(hold("legal", HoldScope::Everything, None)).await.unwrap();
    let before = f.bucket.names();
    pass_days(&f, 11..=20, &RETENTION).await;
    assert!(before.iter().all(|name| f.bucket.state().objects.contains_key(name)));
    assert_eq!(f.end_of(RestoreTarget::Offset(1190)).await, Some(1190));
    assert!(matches!(f.store.delete_backup("kept", 0).await, Err(StoreError::Held { .. })));
    f.store.remove_hold("legal").await.unwrap();
    f.store.delete_backup("kept", 0).await.unwrap();
}

#[tokio::test]
async fn a_hold_is_refused_if_it_is_late_or_has_a_wrong_name() {
    let f = old_store().await;
    let old = scope(&f, 650).await;
    pass_days(&f, 11..=12, &RETENTION).await;
    assert!(matches!(f.store.add_hold(hold("late", old, None)).await, Err(StoreError::NoSuchBackup(_))));
    assert_eq!(f.store.holds().await.unwrap(), []);
    let add = async |name| f.store.add_hold(hold(name, HoldScope::Everything, None)).await;
    add("v1.2").await.unwrap();
    add("v1").await.unwrap();
    assert!(matches!(add("v1.2").await, Err(StoreError::HoldExists(_))));
    assert!(matches!(add("../x").await, Err(StoreError::InvalidHoldName(_))));
}
