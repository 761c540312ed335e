//! Joins small pieces of the log, so that listings stay short.
//!
//! A joined piece is a piece like any other: it has the same bytes and marks as its parts, and a cover
//! prefers it because it is longer. So readers know nothing of this, and an interruption does no harm.

use std::cmp::Reverse;

use futures::{StreamExt, TryStreamExt, stream};

use super::{Cover, MAX_PIECE_BYTES, Mark, Piece, PieceName, PieceSpan};
use crate::store::PARALLEL_REQUESTS;
use crate::{Store, StoreError};

/// A joined piece has the log of at most one hour of the clock. This limits its marks.
const PERIOD_MS: u64 = 3_600_000;
/// Fewer pieces are not worth writing again.
const MIN_PIECES: usize = 4;

/// Spans of one epoch that follow each other, and fit into one piece.
#[derive(Debug)]
pub(crate) struct Join(Vec<PieceSpan>);

impl Join {
    /// Groups the pieces of the hours that have ended at the time `now_ms`.
    pub(crate) fn find(cover: &Cover, now_ms: u64) -> Vec<Self> {
        let period = |span: &PieceSpan| span.piece.time_ms / PERIOD_MS;
        let mut joins: Vec<Self> = Vec::new();
        let spans = cover.spans().iter();
        for span in spans.filter(|span| span.to == span.piece.to && period(span) < now_ms / PERIOD_MS) {
            let takes = |Self(spans): &&mut Self| {
                spans.first().zip(spans.last()).is_some_and(|(first, last)| {
                    (last.to, last.piece.epoch, period(last)) == (span.from, span.piece.epoch, period(span))
                        && span.to - first.piece.from <= MAX_PIECE_BYTES as u64
                })
            };
            match joins.last_mut().filter(takes) {
                Some(join) => join.0.push(*span),
                // The first piece is taken whole, so that the joined piece contains it.
                None => joins.push(Self(vec![PieceSpan { from: span.piece.from, ..*span }])),
            }
        }
        joins.retain(|join| join.0.len() >= MIN_PIECES);
        joins
    }

    pub(crate) fn pieces(&self) -> impl Iterator<Item = &PieceName> {
        self.0.iter().map(|span| &span.piece)
    }

    /// Writes the joined piece. Deletes nothing.
    pub(crate) async fn write(self, store: &Store) -> Result<(), StoreError> {
        let read = |span: PieceSpan| async move {
            let Piece { marks, log } = store.read_piece(span.piece).await?;
            let skipped = usize::try_from(span.from - span.piece.from).unwrap_or(log.len());
            Ok::<_, StoreError>((span, Piece { marks, log: log.slice(skipped..) }))
        };
        let parts: Vec<_> = stream::iter(self.0).map(read).buffered(PARALLEL_REQUESTS).try_collect().await?;
        // Only the names of two pieces show that a clock was set back, so such pieces stay apart.
        let runs: Vec<_> = parts.chunk_by(|(_, before), (_, after)| is_steady(before, after)).collect();
        for run in runs {
            let [(first, _), .., (last, _)] = run else { continue };
            let (mut marks, mut log) = (Vec::<Mark>::new(), Vec::new());
            for (_, piece) in run {
                let known = marks.last().map(|mark| mark.offset);
                marks.extend(piece.marks.iter().filter(|mark| Some(mark.offset) > known));
                log.extend_from_slice(&piece.log);
            }
            let time_ms = marks.last().map_or(0, |mark| mark.time_ms);
            let name = PieceName { from: first.from, to: last.to, epoch: first.piece.epoch, time_ms }.path();
            let content = Piece::encode(&marks, &log).ok_or_else(|| StoreError::Encode(name.clone()))?;
            store.create(&name, content, Piece::have_same_log).await?;
        }
        Ok(())
    }
}

/// Whether no mark of two neighbours has an earlier time than the mark before it.
fn is_steady(before: &Piece, after: &Piece) -> bool {
    let last = before.marks.last();
    let later = after.marks.iter().filter(|mark| Some(mark.offset) > last.map(|last| last.offset));
    before.marks.iter().chain(later).is_sorted_by_key(|mark| mark.time_ms)
}

/// Finds the pieces whose whole range is in a longer piece of the same epoch. Returns each longer piece with
/// the pieces that it contains. `may_replace` says which pieces count as longer ones.
pub(crate) fn contained_pieces(
    mut pieces: Vec<PieceName>,
    may_replace: impl Fn(&PieceName) -> bool,
) -> Vec<(PieceName, Vec<PieceName>)> {
    pieces.sort_by_key(|piece| (piece.epoch, piece.from, Reverse(piece.to)));
    let mut groups: Vec<(PieceName, Vec<PieceName>)> = Vec::new();
    for piece in pieces {
        match groups.last_mut().filter(|(long, _)| long.epoch == piece.epoch && piece.to <= long.to) {
            // Two janitors might each delete the other of two pieces with the same range.
            Some((long, _)) if (long.from, long.to) == (piece.from, piece.to) => {}
            Some((_, contained)) => contained.push(piece),
            None if may_replace(&piece) => groups.push((piece, Vec::new())),
            None => {}
        }
    }
    groups.retain(|(_, contained)| !contained.is_empty());
    groups
}
