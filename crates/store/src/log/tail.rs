//! Follows the log while it grows.

use trine_protocol::Epoch;

use super::{Cover, EPOCHS, LOG, LogHistory, LogReader, Mark, PieceName, PieceSpan};
use crate::{Store, StoreError};

/// The maximum number of pieces in one [`TailRead::Log`]. These are at most 64 MiB, apart from large
/// transactions.
const MAX_PIECES: usize = 16;

/// The newest history, and the part of its log that the last [`poll`](Self::poll) has found. Writes nothing.
#[derive(Debug)]
pub struct LogTail {
    store: Store,
    history: LogHistory,
    cover: Cover,
}

/// What a [`LogTail`] has after an offset.
#[derive(Debug)]
pub enum TailRead {
    /// The next part of the log.
    Log(Box<LogReader>),
    /// Nothing.
    End,
    /// The log goes on only at this later offset. The log between was never shipped, or has expired.
    Gap(u64),
}

impl LogTail {
    /// Reads the newest history.
    ///
    /// # Errors
    /// [`StoreError::NothingRestorable`]: the store has no log. Or the storage fails.
    pub async fn open(store: &Store) -> Result<Self, StoreError> {
        let history = store.newest_history().await?.ok_or(StoreError::NothingRestorable)?;
        Ok(Self { store: store.clone(), history, cover: Cover::default() })
    }

    /// The newest history at the time of the last poll.
    #[must_use]
    pub fn history(&self) -> &LogHistory {
        &self.history
    }

    /// Lists the log after the offset `from`, and looks for a newer history.
    ///
    /// The listing begins at the piece that leads to `from`, so it is short. A second shipper may have begun
    /// a piece earlier. The poll finds such a piece as soon as another one follows, or if `is_thorough` is
    /// set.
    ///
    /// # Errors
    /// The storage fails, or the new history is damaged. Nothing has changed then.
    pub async fn poll(&mut self, from: u64, is_thorough: bool) -> Result<(), StoreError> {
        let last = self.cover.spans().iter().rfind(|span| span.from < from).filter(|_| !is_thorough);
        if let Some(start) = last.map(|span| PieceName::before_all_that_reach(span.piece.from, 0)) {
            let objects = self.store.list(LOG, &start).await?;
            let pieces: Vec<_> = objects.iter().filter_map(|object| PieceName::parse(&object.name)).collect();
            let (history, cover) = self.newest_cover(&pieces).await?;
            if cover.spans().iter().find(|span| span.to > from).is_none_or(|span| span.from <= from) {
                (self.history, self.cover) = (history, cover);
                return Ok(());
            }
        }
        let pieces = self.store.list_pieces(from).await?;
        (self.history, self.cover) = self.newest_cover(&pieces).await?;
        Ok(())
    }

    /// A history is written before its pieces, so it is listed after them.
    async fn newest_cover(&self, pieces: &[PieceName]) -> Result<(LogHistory, Cover), StoreError> {
        let objects = self.store.list(EPOCHS, &format!("{:010}", self.history.epoch.0)).await?;
        let newest = objects.iter().filter_map(|object| object.name.parse().ok()).max().map(Epoch);
        let history = match newest.filter(|epoch| *epoch > self.history.epoch) {
            Some(epoch) => self.store.read_history(epoch).await?,
            None => self.history.clone(),
        };
        let cover = Cover::new(&history, pieces);
        Ok((history, cover))
    }

    /// The log after the offset `from`, as far as the last poll has found it. Sends no request.
    #[must_use]
    pub fn read(&self, from: u64) -> TailRead {
        let mut spans = Vec::new();
        let mut end = from;
        for span in self.spans_from(from.saturating_add(1)).iter().take(MAX_PIECES) {
            if span.from > end {
                if spans.is_empty() {
                    return TailRead::Gap(span.from);
                }
                break;
            }
            spans.push(PieceSpan { from: end, ..*span });
            end = span.to;
        }
        if spans.is_empty() {
            return TailRead::End;
        }
        TailRead::Log(Box::new(LogReader::new(&self.store, &self.history, spans)))
    }

    /// One mark for each piece that ends from `from` up to `to`, oldest first. At the time of such a mark,
    /// the log was not longer than the mark's offset.
    pub fn marks(&self, from: u64, to: u64) -> impl Iterator<Item = Mark> {
        self.spans_from(from).iter().take_while(move |span| span.to <= to).filter_map(mark_of)
    }

    /// The last of all [`marks`](Self::marks).
    #[must_use]
    pub fn newest_mark(&self) -> Option<Mark> {
        self.cover.spans().iter().rev().find_map(mark_of)
    }

    /// The spans that end at or after `offset`.
    fn spans_from(&self, offset: u64) -> &[PieceSpan] {
        let spans = self.cover.spans();
        spans.get(spans.partition_point(|span| span.to < offset)..).unwrap_or_default()
    }
}

/// The time in the name of a piece may belong to a part that the history does not contain.
fn mark_of(span: &PieceSpan) -> Option<Mark> {
    let has_time = span.to == span.piece.to && span.piece.time_ms != 0;
    has_time.then_some(Mark { time_ms: span.piece.time_ms, offset: span.to })
}
