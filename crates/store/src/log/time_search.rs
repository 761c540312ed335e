//! Turns a time into an offset of the log.

use super::{LogHistory, Mark, PieceSpan};
use crate::{Store, StoreError};

/// A mark stands for this many milliseconds after its time in any case. No primary makes marks more often.
const PRECISION_MS: u64 = 100;

/// The search for the last mark at or before a time.
pub(crate) struct TimeSearch<'a> {
    pub(crate) store: &'a Store,
    pub(crate) history: &'a LogHistory,
    /// The cover of the history.
    pub(crate) spans: &'a [PieceSpan],
    /// In milliseconds since the Unix epoch.
    pub(crate) time_ms: u64,
}

/// The last mark at or before the time.
#[derive(Clone, Copy)]
struct Found {
    mark: Mark,
    /// The last offset before the next mark. Without a next mark, the end of the searched log.
    unmarked_to: u64,
}

impl TimeSearch<'_> {
    /// `None`: the time is before the log, or in a gap.
    pub(crate) async fn find(&self) -> Result<Option<Mark>, StoreError> {
        let (spans, time_ms) = (self.spans, self.time_ms);
        let first_later = spans.iter().position(|span| span.piece.time_ms > time_ms).unwrap_or(spans.len());
        let first = self.last_mark(first_later).await?;
        // Two shippers may cut the same log into different pieces, so a piece may repeat earlier marks.
        let passed = spans.get(first_later).map_or(u64::MAX, |span| span.to);
        let is_earlier =
            |span: &PieceSpan| span.piece.from >= passed && (1..=time_ms).contains(&span.piece.time_ms);
        let last = match spans.iter().rposition(is_earlier) {
            Some(last_earlier) => self.last_mark(last_earlier + 1).await?,
            None => None,
        };
        match (first, last) {
            (Some(first), Some(last)) if first.mark.offset != last.mark.offset => {
                Err(StoreError::AmbiguousTime(first.mark.offset, last.mark.offset))
            }
            _ => last.or(first).map(|found| self.check_epoch_ends(found)).transpose(),
        }
    }

    /// An epoch ends with a mark if a node has watched its end. Otherwise its last commits may be of any time
    /// up to the next mark.
    fn check_epoch_ends(&self, Found { mark, unmarked_to }: Found) -> Result<Mark, StoreError> {
        let ends = self.history.earlier.iter().map(|end| end.offset);
        match ends.filter(|end| mark.offset < *end && *end <= unmarked_to).max() {
            Some(end) if self.time_ms.saturating_sub(mark.time_ms) > PRECISION_MS => {
                Err(StoreError::UnmarkedTime { marked: mark.offset, marked_ms: mark.time_ms, end })
            }
            _ => Ok(mark),
        }
    }

    /// Searches backwards from the span with the index `start`, up to a gap.
    async fn last_mark(&self, start: usize) -> Result<Option<Found>, StoreError> {
        let (mut next_from, mut unmarked_to) = (None, None);
        for span in self.spans.iter().take(start + 1).rev() {
            if next_from.is_some_and(|from| from != span.to) {
                return Ok(None);
            }
            for mark in self.marks_of(span).await?.into_iter().rev() {
                if mark.time_ms <= self.time_ms {
                    return Ok(Some(Found { mark, unmarked_to: unmarked_to.unwrap_or(span.to) }));
                }
                unmarked_to = Some(mark.offset.saturating_sub(1));
            }
            (next_from, unmarked_to) = (Some(span.from), unmarked_to.or(Some(span.to)));
        }
        Ok(None)
    }

    /// A mark before the span counts only if the span before has no later one, so it is left out. If a later
    /// epoch has cut the piece, the first mark after the cut says by when the log had reached the cut.
    async fn marks_of(&self, span: &PieceSpan) -> Result<Vec<Mark>, StoreError> {
        let mut marks = self.store.read_piece(span.piece).await?.marks;
        marks.retain(|mark| mark.offset >= span.from);
        marks.iter_mut().for_each(|mark| mark.offset = mark.offset.min(span.to));
        marks.dedup_by_key(|mark| mark.offset);
        Ok(marks)
    }
}
