//! Small pieces of the log are replaced by joined ones.

use trine_protocol::Epoch;
use trine_store::{Catalog, HoldScope, Mark, Marks, NewHold, RestoreTarget};

use crate::fixture::{Fixture, history, log_bytes, one_file};
use crate::retention::{DAY_MS, RETENTION};

/// The result of a restore to each of many times, without the files.
async fn answers(f: &Fixture) -> Vec<String> {
    let (catalog, mut answers) = (Catalog::read(&f.store).await.unwrap(), Vec::new());
    for second in (0..420).step_by(7) {
        let plan = catalog.plan(&RestoreTarget::Time(second * 1000)).await;
        answers.push(format!("{:?}", plan.map(|plan| plan.point)));
    }
    answers
}

fn pieces(f: &Fixture) -> Vec<String> {
    f.bucket.names().into_iter().filter(|name| name.contains("/log/")).collect()
}

/// Lets a day pass. A janitor takes its time from the newest manifest.
async fn next_day(f: &Fixture) -> u64 {
    let now_ms = f.bucket.state().now_ms + DAY_MS;
    f.bucket.state().now_ms = now_ms;
    f.back_up(&one_file(1), (1, 0..10), None, None).await.unwrap();
    now_ms
}

/// Forty small pieces of two epochs, with a dead tail and a piece of a second shipper.
async fn small_pieces() -> Fixture {
    let (f, first, second) = (Fixture::new().await, history(&[], 1), history(&[(1, 200)], 2));
    for from in (0..400).step_by(10) {
        f.ship(if from < 200 { &first } else { &second }, from..from + 10).await;
    }
    f.ship(&first, 200..230).await;
    f.ship(&second, 245..268).await;
    f.back_up(&one_file(1), (1, 0..10), None, None).await.unwrap();
    f
}

#[tokio::test]
async fn joining_changes_no_restore_wherever_it_is_interrupted() {
    let f = small_pieces().await;
    let expected = answers(&f).await;
    // The second shipper's piece replaces one of the small ones at once.
    for count in [43, 3] {
        let now_ms = next_day(&f).await;
        let before = f.bucket.state().clone();
        for writes in (0..3).chain([20, 100]) {
            *f.bucket.state() = before.clone();
            f.bucket.state().writes_left = Some(writes);
            let _ = f.store.expire(&RETENTION, now_ms).await;
            assert_eq!(answers(&f).await, expected);
            let log = f.restore(RestoreTarget::Latest).await.unwrap().2;
            assert_eq!(log, log_bytes(&history(&[(1, 200)], 2), 0..400));
        }
        assert_eq!(pieces(&f).len(), count);
    }
}

#[tokio::test]
async fn the_parts_stay_for_a_restore_and_while_the_joined_piece_is_damaged() {
    let f = small_pieces().await;
    let (small, catalog) = (pieces(&f), Catalog::read(&f.store).await.unwrap());
    let scope = HoldScope::of(&catalog.plan(&RestoreTarget::Offset(100)).await.unwrap());
    f.store.add_hold(NewHold { name: "a".into(), created_ms: 0, expires_ms: None, scope }).await.unwrap();
    f.store.expire(&RETENTION, next_day(&f).await).await.unwrap();
    let joined = pieces(&f).into_iter().rfind(|name| !small.contains(name)).unwrap();
    f.bucket.state().objects.get_mut(&joined).unwrap().0.truncate(50);
    let refused = f.store.expire(&RETENTION, next_day(&f).await).await.unwrap_err();
    assert!(refused.to_string().contains(&joined), "{refused}");
    assert_eq!(small.iter().filter(|name| !pieces(&f).contains(name)).count(), 1, "only 250..260 is gone");
}

#[tokio::test]
async fn a_clock_that_was_set_back_stays_visible() {
    let (f, mut marks) = (Fixture::new().await, Marks::default());
    f.store.write_history(&history(&[], 1)).await.unwrap();
    for (second, offset) in [10, 20, 40, 80, 15, 25, 50, 90].into_iter().zip((10..).step_by(10)) {
        marks.add(Mark { time_ms: second * 1000, offset });
        f.store.write_log(Epoch(1), offset - 10, vec![0; 10], &marks).await.unwrap();
    }
    f.back_up(&one_file(1), (1, 0..10), None, None).await.unwrap();
    let expected = answers(&f).await;
    for _ in 0..2 {
        f.store.expire(&RETENTION, next_day(&f).await).await.unwrap();
    }
    assert!(pieces(&f).len() < 8);
    assert_eq!(answers(&f).await, expected);
}
