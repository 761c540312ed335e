//! Joins small pieces of the log, so that listings stay short and a restore needs few requests.
//!
//! A joined piece is a piece like any other: it has the same bytes and marks as its parts, and a cover
//! prefers it because it is longer. So readers know nothing of this, and an interruption does no harm.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use futures::{StreamExt, TryStreamExt, stream};

use super::read_ahead::SMALL_PIECE_BYTES;
use super::transactions::size_of_all;
use super::{Cover, LogHistory, MAX_PIECE_BYTES, Mark, Piece, PieceName, PieceSpan, TransactionBatch};
use crate::store::PARALLEL_REQUESTS;
use crate::{Store, StoreError};

/// A joined piece has the log of at most one hour of the clock. This limits its marks.
const PERIOD_MS: u64 = 3_600_000;
/// Fewer pieces are not worth writing again.
const MIN_PIECES: usize = 4;

impl Store {
    /// Joins the small pieces that a restore of the latest state would read, up to the last full hour before
    /// `now_ms`. Call this each hour. Deletes nothing: an expiry does that later.
    ///
    /// # Errors
    /// The storage fails, or a piece is damaged. The other pieces are joined in spite of a damaged one.
    pub async fn join_small_pieces(&self, history: &LogHistory, now_ms: u64) -> Result<(), StoreError> {
        let mut backups = self.backups().await?;
        backups.retain(|backup| history.contains(backup.end));
        // An earlier call has seen all of the log before a backup of this age.
        let settled = backups.iter().rfind(|backup| backup.started_ms.abs_diff(now_ms) > 3 * PERIOD_MS);
        let Some(from) = settled.or(backups.first()).map(|backup| backup.start) else { return Ok(()) };
        let (mut pieces, mut large) = (Vec::new(), BTreeSet::new());
        for object in self.list_log(from).await? {
            let piece = PieceName::parse(&object.name).filter(|piece| piece.to > from);
            pieces.extend(piece);
            large.extend(piece.filter(|_| object.size >= SMALL_PIECE_BYTES));
        }
        let mut spans = Cover::new(history, &pieces).spans().to_vec();
        spans.retain(|span| !large.contains(&span.piece));
        let mut result = Ok(());
        for join in Join::find(&spans, self.max_piece_length(), now_ms) {
            match join.write(self).await {
                Err(error) if error.is_damage() => result = Err(error),
                written => written?,
            }
        }
        result
    }
}

/// Spans of one epoch that follow each other, and fit into one piece.
#[derive(Debug)]
pub(crate) struct Join(Vec<PieceSpan>);

impl Join {
    /// Groups the pieces of the hours that have ended at the time `now_ms`.
    pub(crate) fn find(spans: &[PieceSpan], max_length: u64, now_ms: u64) -> Vec<Self> {
        let period = |span: &PieceSpan| span.piece.time_ms / PERIOD_MS;
        let mut joins: Vec<Self> = Vec::new();
        let spans = spans.iter();
        for span in spans.filter(|span| span.to == span.piece.to && period(span) < now_ms / PERIOD_MS) {
            let takes = |Self(spans): &&mut Self| {
                spans.first().zip(spans.last()).is_some_and(|(first, last)| {
                    (last.to, last.piece.epoch, period(last)) == (span.from, span.piece.epoch, period(span))
                        && span.to - first.piece.from <= max_length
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
        let read = |span| Run::read(store, span);
        let mut parts = stream::iter(self.0).map(read).buffered(PARALLEL_REQUESTS);
        let Some(mut run) = parts.try_next().await? else { return Ok(()) };
        while let Some(mut next) = parts.try_next().await? {
            if !run.absorb(&mut next) {
                std::mem::replace(&mut run, next).write(store).await?;
            }
        }
        run.write(store).await
    }
}

/// The log of one span, or of several that follow each other.
struct Run {
    first: PieceSpan,
    to: u64,
    marks: Vec<Mark>,
    log: RunLog,
}

enum RunLog {
    Bytes(Vec<u8>),
    /// Transactions, and their size in bytes.
    Batch(TransactionBatch, usize),
    /// A transaction in parts, or log during which a clock was set back.
    Unjoinable,
}

impl Run {
    async fn read(store: &Store, span: PieceSpan) -> Result<Self, StoreError> {
        let piece = store.read_piece(span.piece).await?;
        let log = if !piece.marks.is_sorted_by_key(|mark| mark.time_ms) {
            RunLog::Unjoinable
        } else if store.descriptor().counts_transactions() {
            store.whole_batch(span, &piece)?.map_or(RunLog::Unjoinable, |batch| {
                let size = size_of_all(&batch.transactions);
                RunLog::Batch(batch, size)
            })
        } else {
            let skipped = usize::try_from(span.from - span.piece.from).unwrap_or(piece.log.len());
            RunLog::Bytes(piece.log.slice(skipped..).into())
        };
        Ok(Self { first: span, to: span.to, marks: piece.marks, log })
    }

    /// Moves the log of `next` to the end of this run, if both fit into one piece. Returns whether they do.
    fn absorb(&mut self, next: &mut Self) -> bool {
        let last = self.marks.last().copied();
        let later = next.marks.iter().filter(|mark| Some(mark.offset) > last.map(|last| last.offset));
        // Only the names of two pieces show that a clock was set back, so such pieces stay apart.
        if !last.iter().chain(later.clone()).is_sorted_by_key(|mark| mark.time_ms) {
            return false;
        }
        match (&mut self.log, &mut next.log) {
            (RunLog::Bytes(own), RunLog::Bytes(more)) => own.append(more),
            (RunLog::Batch(own, size), RunLog::Batch(more, added))
                if own.header == more.header && *size + *added <= MAX_PIECE_BYTES =>
            {
                own.transactions.append(&mut more.transactions);
                *size += *added;
            }
            _ => return false,
        }
        self.marks.extend(later);
        self.to = next.to;
        true
    }

    async fn write(self, store: &Store) -> Result<(), StoreError> {
        let Self { first, to, marks, log } = self;
        let piece = PieceName::new(first.piece.epoch, first.from, to, &marks);
        match log {
            RunLog::Bytes(log) if to > first.to => {
                let content = Piece::encode(&marks, &log).ok_or_else(|| StoreError::Encode(piece.path()))?;
                store.create(&piece.path(), content, Piece::have_same_log).await
            }
            RunLog::Batch(batch, _) if to > first.to => store.create_batch_piece(piece, &marks, batch).await,
            _ => Ok(()),
        }
    }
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
