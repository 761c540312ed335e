//! Reads a range of the log from the store.

use std::fmt;

use bytes::Bytes;
use futures::stream::{self, BoxStream, StreamExt, TryStreamExt};

use super::{LogHistory, PieceSpan};
use crate::store::PARALLEL_REQUESTS;
use crate::{Store, StoreError};

/// Returns the bytes of a range of the log, in their order and without a gap.
pub struct LogReader {
    /// The history of the log up to `to`.
    pub history: LogHistory,
    /// The offset of the first byte.
    pub from: u64,
    /// The offset after the last byte.
    pub to: u64,
    parts: BoxStream<'static, Result<Bytes, StoreError>>,
}

impl LogReader {
    pub(crate) fn new(store: &Store, history: &LogHistory, spans: Vec<PieceSpan>) -> Self {
        let from = spans.first().map_or(0, |span| span.from);
        let to = spans.last().map_or(0, |span| span.to);
        let store = store.clone();
        let read = move |span: PieceSpan| {
            let store = store.clone();
            async move {
                let log = store.read_piece(span.piece).await?.log;
                // A span is within its piece, and `read_piece` has checked the length of the piece.
                let index = |offset: u64| usize::try_from(offset - span.piece.from).unwrap_or(log.len());
                Ok(log.slice(index(span.from)..index(span.to)))
            }
        };
        let parts = stream::iter(spans).map(read).buffered(PARALLEL_REQUESTS).boxed();
        Self { history: history.up_to(to), from, to, parts }
    }

    /// Returns the next bytes. `None`: all bytes up to `to` were returned.
    ///
    /// # Errors
    /// A piece is damaged or missing, or the storage fails.
    pub async fn next_bytes(&mut self) -> Result<Option<Bytes>, StoreError> {
        self.parts.try_next().await
    }
}

impl fmt::Debug for LogReader {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("LogReader").field("from", &self.from).field("to", &self.to).finish_non_exhaustive()
    }
}
