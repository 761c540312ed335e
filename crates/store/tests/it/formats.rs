//! Stores that releases have written, with each kind of object. See docs/internals/formats.md.

#[path = "../../../../tests/formats/samples/mod.rs"]
mod samples;

use std::sync::Arc;

use samples::Sample;
use trine_protocol::Epoch;
use trine_store::{
    AccessRules, BackupVerification, Catalog, HoldScope, Keyring, LoggedTransaction, Marks, NewHold,
    NewSeries, PrimarySettings, RestoreTarget, RetentionPolicy, Store, TransactionBatch, TransactionWriter,
};

use crate::fixture::{Files, Fixture, history, log_bytes, series};
use crate::memory_bucket::MemoryBucket;

/// Two blocks, of which only the second depends on `last`.
fn files(last: u8) -> Files {
    [("file".into(), [&[7; 8192][..], &[last]].concat()), ("empty".into(), Vec::new())].into()
}

/// Opens the recorded stores, and today's. Ids and nonces are random, so the bytes can't be compared.
async fn with_recorded(kind: &str, today: Fixture) -> Vec<Fixture> {
    let objects = today.bucket.state().objects.clone();
    let mut sample: Sample = objects.into_iter().map(|(name, (bytes, _))| (name, bytes.into())).collect();
    sample.insert("store.key".into(), today.keys.to_file().into());
    let mut all = vec![today];
    for mut sample in samples::recorded(kind, &sample) {
        let keys: Keyring = String::from_utf8(sample.remove("store.key").unwrap()).unwrap().parse().unwrap();
        let bucket = Arc::new(MemoryBucket::default());
        bucket.state().objects = sample.into_iter().map(|(name, bytes)| (name, (bytes.into(), 0))).collect();
        let store = Store::open(bucket.clone(), "c1", keys.clone()).await.unwrap();
        assert_eq!(Catalog::read(&store).await.unwrap().verify(&|_| {}).await.problems, [""; 0]);
        all.push(Fixture { bucket, store, keys });
    }
    all
}

#[tokio::test]
async fn released_stores_with_a_log_of_bytes_are_read() {
    let (f, line) = (Fixture::new().await, history(&[(1, 40)], 2));
    f.ship(&history(&[], 1), 0..40).await;
    f.back_up(&files(0), (1, 0..10), None, None).await.unwrap();
    f.bucket.state().now_ms = 20_000;
    let full = f.back_up(&files(1), (1, 20..30), None, None).await.unwrap();
    assert!(f.store.expire(&RetentionPolicy::default(), 20_000).await.unwrap().has_moved);
    f.bucket.state().now_ms = 60_000;
    f.ship(&line, 40..80).await;
    f.back_up(&files(2), (2, 60..70), None, Some(&full)).await.unwrap();
    let verification = BackupVerification { time_ms: 5, version: "0.1.0".into(), replay: None };
    f.store.record_verified(&full.id, verification.clone()).await.unwrap();
    let scope = HoldScope::Restore(Box::new(full), 50);
    f.store.add_hold(NewHold { name: "audit".into(), created_ms: 6, expires_ms: None, scope }).await.unwrap();
    let rules = PrimarySettings { requires_tls: true, ..Default::default() };
    f.store.publish_settings(Epoch(2), &rules).await.unwrap();
    f.store.create_claim(12, &34).await.unwrap();
    f.store.create_secrets(&56).await.unwrap();

    for f in with_recorded("store-postgres", f).await {
        for (target, last, log) in
            [(RestoreTarget::Time(55_000), 1, 20..50), (RestoreTarget::Latest, 2, 60..80)]
        {
            assert_eq!(f.restore(target).await.unwrap(), (files(last), log.clone(), log_bytes(&line, log)));
        }
        assert_eq!(f.end_of(RestoreTarget::Offset(10)).await, None, "it lies before the boundary");
        assert_eq!(f.store.last_verification().await.unwrap().unwrap(), verification);
        assert_eq!(f.store.holds().await.unwrap()[0].name, "audit");
        assert_eq!(
            f.store.access_rules().await.unwrap().unwrap(),
            AccessRules { requires_tls: true, hba: Vec::new() }
        );
        assert_eq!(f.store.read_claim(12).await.unwrap(), Some(34));
        assert_eq!(f.store.read_secrets().await.unwrap(), Some(56));
        // During an upgrade, two versions may ship the same piece.
        let before = f.bucket.names();
        f.ship(&line, 40..80).await;
        assert_eq!(f.bucket.names(), before);
    }
}

#[tokio::test]
async fn released_stores_with_a_log_of_transactions_are_read() {
    const FIRST: u64 = 2 << 40;
    let (bucket, keys) = (Arc::new(MemoryBucket::default()), Keyring::generate().unwrap());
    let new = NewSeries { engine: "mariadb".into(), ..series() };
    let (store, _) = Store::open_or_create(bucket.clone(), new, keys.clone(), false).await.unwrap();
    let (f, marks) = (Fixture { bucket, store, keys }, Marks::default());
    f.store.write_history(&history(&[], 2)).await.unwrap();
    let transactions = vec![LoggedTransaction { number: FIRST + 1, bytes: b"small".into() }];
    let batch = TransactionBatch { header: b"header".into(), transactions };
    f.store.write_transactions(Epoch(2), FIRST, batch, &marks).await.unwrap();
    let mut writer = TransactionWriter::new(&f.store, Epoch(2), (FIRST + 1, FIRST + 2), &marks).unwrap();
    writer.add(b"large".into()).await.unwrap();
    writer.finish(b"header".into()).await.unwrap();
    f.back_up(&files(1), (2, FIRST..FIRST), None, None).await.unwrap();

    for f in with_recorded("store-mariadb", f).await {
        let mut log = Catalog::read(&f.store).await.unwrap().plan(&RestoreTarget::Latest).await.unwrap().log;
        let mut read = Vec::new();
        while let Some(batch) = log.next_transactions().await.unwrap() {
            assert_eq!(batch.header, b"header");
            read.extend(batch.transactions.into_iter().map(|one| (one.number - FIRST, one.bytes)));
        }
        assert_eq!(read, [(1, b"small".to_vec()), (2, b"large".to_vec())]);
    }
}
