//! Stores the log of one order, with uploads that overlap.
//!
//! # Invariants
//! - The progress names only the end of the part without a gap.
//! - A piece gets a time in its name only when all earlier ones are stored: see [`Store::ahead`].

use std::pin::pin;

use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt, TryStreamExt, stream};
use tokio::sync::watch;
use trine_engine_core::{LargeTransaction, LogRead};
use trine_platform::BoxFuture;
use trine_store::{Store, StoreError, TransactionWriter};

use crate::shared::{ShipOrder, ShipOutcome, ShipProgress};

/// One request carries 4 MiB in 100 to 200 ms. Each needs about twice its size in memory.
pub(super) const UPLOADS_AT_ONCE: usize = 8;

/// At least one of so many pieces has a time, because the search for a time reads all pieces between two.
const MAX_AHEAD: u64 = 32;

/// The log after an offset, or why this node has none.
type Read = Result<LogRead, ShipOutcome>;

pub(super) struct Shipment<'a> {
    pub(super) store: &'a Store,
    pub(super) order: &'a ShipOrder,
    pub(super) progress: &'a watch::Sender<ShipProgress>,
    /// Is called for each stored part of a large transaction.
    pub(super) on_part: &'a (dyn Fn() + Sync),
}

impl<'a> Shipment<'a> {
    /// Ships from `from` to the end of the order. `on_stored` must put its offset into the progress.
    pub(super) async fn run(
        &'a self,
        from: u64,
        at_once: usize,
        read: &'a (dyn Fn(u64) -> BoxFuture<'a, Read> + Sync),
        on_stored: &(dyn Fn(u64) + Sync),
    ) -> Result<ShipOutcome, StoreError> {
        let next = move |(from, number): (Option<u64>, u64)| {
            async move {
                let from = from.filter(|from| *from < self.order.end)?;
                let log = read(from).await;
                let to = log.as_ref().ok().and_then(|log| end_of(log, from));
                let may_pass = number % MAX_AHEAD != 0 && to < Some(self.order.end);
                Some((self.upload(from, log, may_pass).boxed(), (to, number + 1)))
            }
            .boxed()
        };
        let mut uploads = pin!(stream::unfold((Some(from), 0), next).buffered(at_once).boxed());
        while let Some(uploaded) = uploads.try_next().await? {
            match uploaded {
                Ok(to) => on_stored(to),
                Err(outcome) => return Ok(outcome),
            }
        }
        Ok(ShipOutcome::Done)
    }

    /// Returns the offset after the piece. Unless it `may_pass`, the piece waits for all earlier ones.
    async fn upload(
        &self,
        from: u64,
        log: Read,
        may_pass: bool,
    ) -> Result<Result<u64, ShipOutcome>, StoreError> {
        let (epoch, marks) = (self.order.log.epoch, &self.order.marks);
        let is_next = |progress: &ShipProgress| progress.stored >= Some(from);
        if !may_pass || matches!(log, Ok(LogRead::LargeTransaction(_))) {
            drop(self.progress.subscribe().wait_for(is_next).await);
        }
        let store = if is_next(&self.progress.borrow()) { self.store.clone() } else { self.store.ahead() };
        Ok(match log {
            Ok(LogRead::Bytes(bytes)) => {
                let to = from + bytes.len() as u64;
                store.write_log(epoch, from, bytes, marks).await?;
                Ok(to)
            }
            Ok(LogRead::Transactions(batch)) => {
                Ok(store.write_transactions(epoch, from, batch, marks).await?)
            }
            Ok(LogRead::LargeTransaction(large)) => {
                let writer = TransactionWriter::new(&store, epoch, (from, large.number), marks)?;
                self.upload_parts(large, writer).await?
            }
            Ok(LogRead::Gone | LogRead::NotYet) => Err(ShipOutcome::Gone),
            Err(outcome) => Err(outcome),
        })
    }

    async fn upload_parts(
        &self,
        mut large: LargeTransaction,
        mut writer: TransactionWriter,
    ) -> Result<Result<u64, ShipOutcome>, StoreError> {
        let mut under_way = FuturesUnordered::new();
        loop {
            while under_way.len() < UPLOADS_AT_ONCE {
                match large.next_part().await {
                    Ok(Some(part)) => under_way.push(writer.begin_part(part)),
                    Ok(None) => break,
                    Err(error) => {
                        return Ok(Err(ShipOutcome::Unavailable(format!(
                            "can't read the transaction log: {error}"
                        ))));
                    }
                }
            }
            if under_way.try_next().await?.is_none() {
                return writer.finish(large.header).await.map(|()| Ok(large.number));
            }
            (self.on_part)();
        }
    }
}

fn end_of(log: &LogRead, from: u64) -> Option<u64> {
    match log {
        LogRead::Bytes(bytes) => Some(from + bytes.len() as u64),
        LogRead::Transactions(batch) => batch.transactions.last().map(|last| last.number),
        LogRead::LargeTransaction(large) => Some(large.number),
        LogRead::Gone | LogRead::NotYet => None,
    }
}

#[cfg(test)]
mod tests {
    use parking_lot::Mutex;
    use std::ops::Range;
    use std::sync::Arc;

    use async_trait::async_trait;
    use bytes::Bytes;
    use trine_protocol::Epoch;
    use trine_store::{Bucket, BucketError, Keyring, LogHistory, Mark, NewSeries, ObjectInfo, StoreUrl};

    use super::*;
    use crate::shared::LogId;

    /// Refuses the second piece, but only when all that may pass it have arrived.
    #[derive(Debug)]
    struct Overtaken(Arc<dyn Bucket>, watch::Sender<usize>);

    #[async_trait]
    impl Bucket for Overtaken {
        async fn create(&self, name: &str, content: Bytes) -> Result<(), BucketError> {
            if name.contains("/log/000000000000000a") {
                drop(self.1.subscribe().wait_for(|pieces| *pieces >= 4).await);
                return Err(BucketError::Failed("a test".into()));
            }
            self.0.create(name, content).await?;
            self.1.send_modify(|pieces| *pieces += usize::from(name.contains("/log/")));
            Ok(())
        }

        async fn read(&self, name: &str, range: Option<Range<u64>>) -> Result<Bytes, BucketError> {
            self.0.read(name, range).await
        }

        async fn list(&self, folder: &str, after: &str) -> Result<Vec<ObjectInfo>, BucketError> {
            self.0.list(folder, after).await
        }

        async fn top_folders(&self) -> Result<Vec<String>, BucketError> {
            self.0.top_folders().await
        }

        async fn delete(&self, name: &str) -> Result<(), BucketError> {
            self.0.delete(name).await
        }
    }

    #[tokio::test]
    async fn uploads_overlap_and_only_the_part_without_a_gap_counts() {
        let folder = tempfile::tempdir().unwrap();
        let bucket =
            format!("file://{}", folder.path().display()).parse::<StoreUrl>().unwrap().bucket().unwrap();
        let [series, cluster, engine] = ["c", "c", "postgres"].map(String::from);
        let new = NewSeries { series, cluster, engine, preset: None, is_customized: false, created_ms: 0 };
        let opened = Store::open_or_create(bucket.clone(), new, Keyring::generate().unwrap(), false).await;
        let store = opened.unwrap().0;
        let log = LogId { series: "c".into(), instance: None, epoch: Epoch(2), begun_at: None };
        let history = LogHistory { earlier: Vec::new(), epoch: log.epoch };
        let order = serde_json::json!({
            "log": log, "round": 1, "shipper": "n1", "history": history, "end": 60,
            "marks": [Mark { time_ms: 7, offset: 0 }],
        });
        let order: ShipOrder = serde_json::from_value(order).unwrap();
        let progress =
            watch::Sender::new(ShipProgress { log, round: 1, stored: Some(0), parts: 0, outcome: None });
        let reported = Mutex::new(Vec::new());
        let ship = async |store: &Store, from| {
            let read = |_| async { Ok(LogRead::Bytes(vec![1; 10])) }.boxed();
            let on_stored = |to| {
                reported.lock().push(to);
                progress.send_modify(|progress| progress.stored = Some(to));
            };
            let shipment = Shipment { store, order: &order, progress: &progress, on_part: &|| {} };
            shipment.run(from, UPLOADS_AT_ONCE, &read, &on_stored).await.ok()
        };
        let failing = store.in_bucket(Arc::new(Overtaken(bucket.clone(), watch::Sender::new(0))));
        assert_eq!(ship(&failing, 0).await, None);
        assert_eq!(bucket.list("c/log", "").await.unwrap().len(), 4, "the last piece waits for all");
        assert_eq!(store.log_end(&history, 0).await.unwrap(), Some(10));
        assert_eq!(ship(&store, 10).await, Some(ShipOutcome::Done));
        assert_eq!(*reported.lock(), [10, 20, 30, 40, 50, 60]);
        assert_eq!(store.log_end(&history, 0).await.unwrap(), Some(60));
    }
}
