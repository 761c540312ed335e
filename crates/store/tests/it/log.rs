//! The log across failovers, and the targets of a restore.

use trine_protocol::Epoch;
use trine_store::{Catalog, LogTail, Mark, Marks, RestoreTarget, StoreError, TailRead};

use crate::fixture::{Fixture, history, log_bytes, one_file};

#[tokio::test]
async fn what_a_stale_primary_ships_is_never_restored() {
    let f = Fixture::new().await;
    let (stale, abandoned, newest) = (history(&[], 1), history(&[(1, 45)], 2), history(&[(1, 55)], 3));
    f.ship(&stale, 0..40).await;
    f.back_up(&one_file(1), (1, 0..10), None, None).await.unwrap();
    f.ship(&newest, 40..80).await;
    f.ship(&abandoned, 30..200).await;
    f.ship(&stale, 40..300).await;
    f.back_up(&one_file(2), (1, 40..60), Some("stale"), None).await.unwrap();
    assert_eq!(
        f.restore(RestoreTarget::Latest).await.unwrap(),
        (one_file(1), 0..80, log_bytes(&newest, 0..80))
    );
    assert_eq!(f.end_of(RestoreTarget::Time(250_000)).await, Some(80));
    assert_eq!(f.store.log_end(&newest, 0).await.unwrap(), Some(80));
    let tails = Catalog::read(&f.store).await.unwrap().dead_tails();
    let tails: Vec<_> = tails.iter().map(|tail| (tail.position.epoch.0, tail.position.offset)).collect();
    assert_eq!(tails, [(1, 300), (2, 200)]);
    // Who asks for this backup by its name gets the log of its own epoch.
    let by_name = f.restore(RestoreTarget::Backup("stale".into())).await.unwrap();
    assert_eq!(by_name, (one_file(2), 40..60, log_bytes(&stale, 40..60)));
}

#[tokio::test]
async fn two_shippers_write_the_same_log_and_two_clusters_do_not() {
    let f = Fixture::new().await;
    let line = history(&[], 1);
    for range in [0..30, 0..30, 0..50, 20..70, 60..100] {
        f.ship(&line, range).await;
    }
    f.back_up(&one_file(1), (1, 5..10), None, None).await.unwrap();
    assert_eq!(f.restore(RestoreTarget::Latest).await.unwrap().2, log_bytes(&line, 5..100));
    let write =
        async |bytes: &[u8]| f.store.write_log(Epoch(1), 100, bytes.to_vec(), &Marks::default()).await;
    write(b"one").await.unwrap();
    assert!(matches!(write(b"two").await, Err(StoreError::Conflict(_))));
    assert!(matches!(f.store.write_history(&history(&[(0, 5)], 1)).await, Err(StoreError::Conflict(_))));
}

#[tokio::test]
async fn a_time_is_restored_to_the_last_mark_before_it_and_never_across_a_gap() {
    let f = Fixture::new().await;
    let line = history(&[], 1);
    for range in [0..25, 25..28, 28..50, 205..260] {
        f.ship(&line, range).await;
    }
    f.back_up(&one_file(1), (1, 0..20), None, None).await.unwrap();
    assert_eq!(f.end_of(RestoreTarget::Latest).await, None, "the newest log has no base backup");
    f.back_up(&one_file(2), (1, 205..220), None, None).await.unwrap();
    let expected =
        [(19_999, None), (20_000, Some(20)), (29_999, Some(20)), (30_000, Some(30)), (100_000, None)];
    let after_gap = [(209_000, None), (219_999, None), (220_000, Some(220)), (999_000, Some(260))];
    for (time_ms, end) in expected.into_iter().chain(after_gap) {
        assert_eq!(f.end_of(RestoreTarget::Time(time_ms)).await, end, "at {time_ms}");
    }
    for (offset, is_restorable) in [(19, false), (50, true), (51, false), (260, true), (261, false)] {
        assert_eq!(f.end_of(RestoreTarget::Offset(offset)).await.is_some(), is_restorable, "{offset}");
    }
    let windows = Catalog::read(&f.store).await.unwrap().windows();
    let offsets: Vec<_> = windows.iter().map(|w| (w.from.position.offset, w.to.position.offset)).collect();
    assert_eq!(offsets, [(20, 50), (220, 260)]);
}

#[tokio::test]
async fn a_time_that_the_log_has_twice_is_refused() {
    let f = Fixture::new().await;
    f.store.write_history(&history(&[], 1)).await.unwrap();
    let mut marks = Marks::default();
    // The clock is set back by 25 s after the third piece.
    for (second, offset) in [(10, 10), (20, 20), (40, 30), (15, 40), (25, 50), (50, 60)] {
        marks.add(Mark { time_ms: second * 1000, offset });
        f.store.write_log(Epoch(1), offset - 10, vec![0; 10], &marks).await.unwrap();
    }
    f.back_up(&one_file(1), (1, 0..10), None, None).await.unwrap();
    assert_eq!(f.end_of(RestoreTarget::Time(12_000)).await, Some(10));
    assert!(matches!(f.restore(RestoreTarget::Time(30_000)).await, Err(StoreError::AmbiguousTime(20, 50))));
    assert_eq!(f.end_of(RestoreTarget::Time(45_000)).await, Some(50));
}

/// The first epoch ends at 25, and its piece at `shipped`. The second epoch begins after 100 s.
async fn after_an_outage(shipped: u64, inherited: &[(u64, u64)]) -> Fixture {
    let f = Fixture::new().await;
    f.ship(&history(&[], 1), 0..shipped).await;
    f.back_up(&one_file(1), (1, 0..10), None, None).await.unwrap();
    let (second, from, mut marks) = (history(&[(1, 25)], 2), shipped.min(25), Marks::default());
    for &(time_ms, offset) in inherited.iter().chain(&[(100_000, 40)]) {
        marks.add(Mark { time_ms, offset });
    }
    f.store.write_history(&second).await.unwrap();
    f.store.write_log(Epoch(2), from, log_bytes(&second, from..40), &marks).await.unwrap();
    f
}

#[tokio::test]
async fn a_time_in_an_outage_has_the_whole_epoch_before_it() {
    // The next primary has the mark of the end, or the old primary has shipped a later mark.
    for f in [after_an_outage(20, &[(30_000, 25)]).await, after_an_outage(30, &[]).await] {
        for (time_ms, end) in [(29_999, 20), (30_000, 25), (99_999, 25), (100_000, 40)] {
            assert_eq!(f.end_of(RestoreTarget::Time(time_ms)).await, Some(end), "at {time_ms}");
        }
    }
}

#[tokio::test]
async fn a_time_whose_marks_are_lost_is_refused_with_both_sides() {
    for shipped in [20, 22, 25, 28] {
        let f = after_an_outage(shipped, &[]).await;
        for time_ms in [20_101, 99_999] {
            let error = f.restore(RestoreTarget::Time(time_ms)).await.unwrap_err();
            assert!(matches!(error, StoreError::UnmarkedTime { marked: 20, marked_ms: 20_000, end: 25 }));
        }
        for (time_ms, end) in [(19_999, 10), (20_100, 20), (100_000, 40)] {
            assert_eq!(f.end_of(RestoreTarget::Time(time_ms)).await, Some(end), "at {time_ms}");
        }
    }
}

#[tokio::test]
async fn the_store_says_whether_it_reaches_further_than_a_copy() {
    let f = Fixture::new().await;
    let at = |epoch, offset| trine_protocol::Position { epoch: trine_protocol::Epoch(epoch), offset };
    assert_eq!(f.store.end_beyond(at(1, 0)).await.unwrap(), None);
    f.ship(&history(&[], 1), 0..100).await;
    f.ship(&history(&[(1, 60)], 3), 60..80).await;
    // The second copy has log that the third epoch has left behind.
    for behind in [at(1, 50), at(1, 100), at(2, 90), at(3, 79)] {
        assert_eq!(f.store.end_beyond(behind).await.unwrap(), Some(at(3, 80)), "{behind:?}");
    }
    for complete in [at(3, 80), at(3, 81), at(4, 70)] {
        assert_eq!(f.store.end_beyond(complete).await.unwrap(), None, "{complete:?}");
    }
}

#[tokio::test]
async fn a_tail_finds_overlapping_pieces_new_epochs_and_gaps() {
    let f = Fixture::new().await;
    let (old, new) = (history(&[], 1), history(&[(1, 55)], 4));
    f.ship(&old, 0..20).await;
    f.ship(&old, 20..30).await;
    let mut tail = LogTail::open(&f.store).await.unwrap();
    let next = async |tail: &mut LogTail, from| {
        tail.poll(from, false).await.unwrap();
        let TailRead::Log(mut log) = tail.read(from) else { return Vec::new() };
        let mut all = Vec::new();
        while let Some(bytes) = log.next_bytes().await.unwrap() {
            all.extend(bytes);
        }
        all
    };
    assert_eq!(next(&mut tail, 5).await, log_bytes(&old, 5..30));
    // A short listing misses a piece that begins before the last one, until another piece follows.
    f.ship(&old, 10..40).await;
    assert!(next(&mut tail, 30).await.is_empty());
    f.ship(&old, 40..50).await;
    assert_eq!(next(&mut tail, 30).await, log_bytes(&old, 30..50));

    f.ship(&old, 50..90).await;
    f.ship(&new, 55..70).await;
    f.ship(&new, 80..100).await;
    assert_eq!(next(&mut tail, 50).await, log_bytes(&new, 50..70));
    assert_eq!(tail.history(), &new);
    // The time of the piece that the failover has cut does not count.
    assert_eq!(tail.marks(51, 70).collect::<Vec<_>>(), [Mark { time_ms: 70_000, offset: 70 }]);
    assert!(matches!((tail.read(70), tail.read(100)), (TailRead::Gap(80), TailRead::End)));
}
