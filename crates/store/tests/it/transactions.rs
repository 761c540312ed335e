//! Logs whose offsets are numbers of transactions.

use std::sync::Arc;
use std::time::Duration;

use trine_protocol::Epoch;
use trine_store::{
    Catalog, Keyring, LoggedTransaction, Marks, NewSeries, RestoreTarget, Store, StoreError,
    TransactionBatch, TransactionWriter,
};

use crate::fixture::{Fixture, history, one_file, series};
use crate::memory_bucket::MemoryBucket;
use crate::retention::RETENTION;

/// The first numbers of the epochs 2 and 3.
const TWO: u64 = 2 << 40;
const THREE: u64 = 3 << 40;

async fn fixture() -> Fixture {
    let (bucket, new) =
        (Arc::new(MemoryBucket::default()), NewSeries { engine: "mariadb".into(), ..series() });
    let keys = Keyring::generate().unwrap();
    let opened = Store::open_or_create(bucket.clone(), new, keys.clone(), false).await;
    let f = Fixture { bucket, store: opened.unwrap().0, keys };
    f.store.write_history(&history(&[], 2)).await.unwrap();
    f
}

/// Ships one piece. The bytes of each transaction are the name of the node.
async fn ship(f: &Fixture, node: u8, (epoch, from): (u64, u64), numbers: &[u64]) -> Result<u64, StoreError> {
    let transactions =
        numbers.iter().map(|&number| LoggedTransaction { number, bytes: vec![node] }).collect();
    let batch = TransactionBatch { header: vec![node], transactions };
    f.store.write_transactions(Epoch(epoch), from, batch, &Marks::default()).await
}

/// Stores two parts of the transaction after `from`.
async fn begin_large(f: &Fixture, node: u8, from: u64) -> TransactionWriter {
    let mut writer = TransactionWriter::new(&f.store, Epoch(2), (from, from + 1), &Marks::default()).unwrap();
    for part in 0..2 {
        writer.add(vec![node, part]).await.unwrap();
    }
    writer
}

/// Returns the number of transactions that the plan names, and what the reader gives.
async fn restore(f: &Fixture, target: RestoreTarget) -> Result<(u64, Vec<(u64, Vec<u8>)>), StoreError> {
    let (mut log, mut all) = (Catalog::read(&f.store).await?.plan(&target).await?.log, Vec::new());
    while let Some(batch) = log.next_transactions().await? {
        all.extend(batch.transactions.into_iter().map(|transaction| (transaction.number, transaction.bytes)));
    }
    Ok((log.transactions.unwrap(), all))
}

#[tokio::test]
async fn each_transaction_of_the_history_comes_once_whoever_has_shipped_it() {
    let (f, newest) = (fixture().await, history(&[(2, TWO + 3)], 3));
    ship(&f, 1, (2, TWO), &[TWO + 1, TWO + 2]).await.unwrap();
    ship(&f, 2, (2, TWO), &[TWO + 1, TWO + 2]).await.unwrap();
    ship(&f, 2, (2, TWO + 1), &[TWO + 2, TWO + 3, TWO + 4]).await.unwrap();
    f.back_up(&one_file(1), (2, TWO..TWO + 1), None, None).await.unwrap();
    f.store.write_history(&newest).await.unwrap();
    ship(&f, 3, (3, TWO + 3), &[THREE]).await.unwrap();
    ship(&f, 3, (3, THREE), &[THREE + 1, THREE + 2]).await.unwrap();
    let expected = [(TWO + 1, 1), (TWO + 2, 1), (TWO + 3, 2), (THREE, 3), (THREE + 1, 3)];
    let expected = expected.map(|(number, node)| (number, vec![node])).to_vec();
    assert_eq!(restore(&f, RestoreTarget::Offset(THREE + 1)).await.unwrap(), (5, expected));
    assert!(f.store.has_log(&newest, THREE - 1, THREE + 2).await.unwrap());
    assert!(!f.store.has_log(&newest, THREE - 1, THREE + 3).await.unwrap());
}

#[tokio::test]
async fn a_piece_that_would_hide_a_gap_is_refused() {
    let f = fixture().await;
    for numbers in [&[][..], &[TWO + 2], &[TWO + 1, TWO + 3], &[TWO + 1, THREE], &[THREE, THREE + 1], &[TWO]]
    {
        assert!(matches!(ship(&f, 1, (2, TWO), numbers).await, Err(StoreError::Encode(_))), "{numbers:?}");
    }
}

#[tokio::test]
async fn a_large_transaction_has_the_parts_of_one_shipper_and_needs_all_of_them() {
    let f = fixture().await;
    ship(&f, 1, (2, TWO), &[TWO + 1]).await.unwrap();
    f.back_up(&one_file(1), (2, TWO..TWO + 1), None, None).await.unwrap();
    let (slow, fast) = (begin_large(&f, 1, TWO + 1).await, begin_large(&f, 2, TWO + 1).await);
    assert_eq!(restore(&f, RestoreTarget::Latest).await.unwrap().0, 1);
    fast.finish(Vec::new()).await.unwrap();
    slow.finish(Vec::new()).await.unwrap();
    let expected = vec![(TWO + 1, vec![1]), (TWO + 2, vec![2, 0]), (TWO + 2, vec![2, 1])];
    assert_eq!(restore(&f, RestoreTarget::Latest).await.unwrap(), (2, expected));

    f.bucket.state().objects.retain(|name, _| !(name.contains("/parts/") && name.ends_with("-1")));
    assert!(restore(&f, RestoreTarget::Latest).await.is_err());
    assert_eq!(Catalog::read(&f.store).await.unwrap().verify(&|_| {}).await.problems.len(), 1);
}

#[tokio::test]
async fn parts_expire_with_their_log() {
    const DAY_MS: u64 = 86_400_000;
    let f = fixture().await;
    let policy = trine_store::RetentionPolicy {
        window: Duration::from_millis(DAY_MS),
        daily: 0,
        weekly: 0,
        monthly: 0,
    };
    for day in 0..8 {
        f.bucket.state().now_ms = day * DAY_MS;
        drop(begin_large(&f, 1, TWO + day).await);
        begin_large(&f, 2, TWO + day).await.finish(Vec::new()).await.unwrap();
        f.back_up(&one_file(day), (2, TWO + day..TWO + day + 1), None, None).await.unwrap();
        f.store.expire(&policy, day * DAY_MS).await.unwrap();
    }
    let count = |folder: &str| f.bucket.names().iter().filter(|name| name.contains(folder)).count();
    assert!(count("/log/") < 8);
    assert_eq!(count("/parts/"), 4 * count("/log/"));
    assert_eq!(Catalog::read(&f.store).await.unwrap().verify(&|_| {}).await.problems, [""; 0]);
}

#[tokio::test]
async fn joining_keeps_headers_large_transactions_and_epochs_apart() {
    let (f, newest, day_ms) = (fixture().await, history(&[(2, TWO + 30)], 3), 86_400_000);
    for from in TWO..TWO + 31 {
        match from - TWO {
            20 => begin_large(&f, 2, from).await.finish(vec![2]).await.unwrap(),
            n => drop(ship(&f, if n < 10 { 1 } else { 2 }, (2, from), &[from + 1]).await.unwrap()),
        }
    }
    f.store.write_history(&newest).await.unwrap();
    ship(&f, 2, (3, TWO + 30), &[THREE]).await.unwrap();
    // Four of these fill a piece.
    for number in THREE + 1..=THREE + 6 {
        let transactions = vec![LoggedTransaction { number, bytes: vec![0; 1 << 20] }];
        let batch = TransactionBatch { header: vec![2], transactions };
        f.store.write_transactions(Epoch(3), number - 1, batch, &Marks::default()).await.unwrap();
    }
    f.back_up(&one_file(1), (2, TWO..TWO + 1), None, None).await.unwrap();
    let expected = restore(&f, RestoreTarget::Latest).await.unwrap();

    f.store.join_small_pieces(&newest, day_ms).await.unwrap();
    f.bucket.state().now_ms = day_ms;
    f.back_up(&one_file(1), (2, TWO..TWO + 1), None, None).await.unwrap();
    f.store.expire(&RETENTION, day_ms).await.unwrap();
    assert!(restore(&f, RestoreTarget::Latest).await.unwrap() == expected);
    assert_eq!(restore(&f, RestoreTarget::Offset(TWO + 15)).await.unwrap().1, expected.1[..15]);
    // Five joined pieces, the large transaction, the dead tail, and the jump.
    assert_eq!(f.bucket.names().iter().filter(|name| name.contains("/log/")).count(), 8);
}
