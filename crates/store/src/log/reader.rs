//! Reads a range of the log from the store.

use std::path::PathBuf;

use bytes::Bytes;
use futures::stream::{self, BoxStream, StreamExt, TryStreamExt};

use super::transactions::count_transactions;
use super::{LogHistory, Piece, PieceSpan, TransactionBatch};
use crate::object_cache::ObjectCache;
use crate::{Store, StoreError};

/// Returns the bytes or the transactions of a range of the log, in their order and without a gap.
#[derive(derive_more::Debug)]
#[debug("LogReader({from:?}, {to:?})")]
pub struct LogReader {
    /// The history of the log up to `to`.
    pub history: LogHistory,
    /// The offset of the first byte.
    pub from: u64,
    /// The offset after the last byte.
    pub to: u64,
    /// The number of transactions. `None`: the offsets of the log count bytes.
    pub transactions: Option<u64>,
    /// What the reader was made of.
    pub(crate) source: (Store, Vec<PieceSpan>),
    parts: BoxStream<'static, Result<Bytes, StoreError>>,
    batches: BoxStream<'static, Result<TransactionBatch, StoreError>>,
}

impl LogReader {
    pub(crate) fn new(store: &Store, history: &LogHistory, spans: Vec<PieceSpan>) -> Self {
        let from = spans.first().map_or(0, |span| span.from);
        let to = spans.last().map_or(0, |span| span.to);
        let history = history.up_to(to);
        let source = (store.clone(), spans.clone());
        if store.descriptor().counts_transactions() {
            let transactions = Some(spans.iter().map(count_transactions).sum());
            let (parts, batches) = (stream::empty().boxed(), store.read_transactions(spans));
            return Self { history, from, to, transactions, source, parts, batches };
        }
        let cut = |(span, Piece { log, .. }): (PieceSpan, Piece)| {
            // A span is within its piece, and `read_pieces` has checked the length of the piece.
            let index = |offset: u64| usize::try_from(offset - span.piece.from).unwrap_or(log.len());
            log.slice(index(span.from)..index(span.to))
        };
        let parts = store.read_pieces(spans).map_ok(cut).boxed();
        Self { history, from, to, transactions: None, source, parts, batches: stream::empty().boxed() }
    }

    /// The length of the whole log, in bytes or in transactions.
    #[must_use]
    pub fn length(&self) -> u64 {
        self.transactions.unwrap_or(self.to - self.from)
    }

    /// Begins anew, and keeps the fetched pieces in `folder`, up to `room` further bytes. A later reader with
    /// this folder does not fetch the large ones again. Nobody else may have access to the folder.
    #[must_use]
    pub fn with_cache(self, folder: PathBuf, room: u64) -> Self {
        let (store, spans) = self.source;
        Self::new(&store.with_cache(ObjectCache::new(folder, room)), &self.history, spans)
    }

    /// Returns the next bytes. `None`: all bytes up to `to` were returned, or the log counts transactions.
    ///
    /// # Errors
    /// A piece is damaged or missing, or the storage fails.
    pub async fn next_bytes(&mut self) -> Result<Option<Bytes>, StoreError> {
        self.parts.try_next().await
    }

    /// Returns the next transactions. The bytes of a large transaction come in several batches, each time
    /// with its number. `None`: all transactions up to `to` were returned, or the log counts bytes.
    ///
    /// # Errors
    /// A piece or a part is damaged or missing, or the storage fails.
    pub async fn next_transactions(&mut self) -> Result<Option<TransactionBatch>, StoreError> {
        self.batches.try_next().await
    }
}
