//! Reads many pieces at once, within a bound of memory.

use bytes::Bytes;
use futures::stream::{self, BoxStream, StreamExt};

use super::{Piece, PieceSpan};
use crate::store::PARALLEL_REQUESTS;
use crate::{Store, StoreError};

/// The object of a small piece has fewer bytes than this. Its request takes longer than its transfer.
pub(super) const SMALL_PIECE_BYTES: u64 = 64 << 10;
/// How many small pieces are fetched at once. At 25 ms each, these are 5,120 requests a second, and S3
/// allows 5,500.
const PARALLEL_SMALL_PIECES: usize = 128;

impl Store {
    /// Reads the pieces of the spans, in their order.
    ///
    /// A name does not tell the size of its object. So only the beginnings of the objects are fetched far
    /// ahead, and stay compressed. Few pieces are fetched whole, or unpacked, at the same time.
    pub(super) fn read_pieces(
        &self,
        spans: Vec<PieceSpan>,
    ) -> BoxStream<'static, Result<(PieceSpan, Piece), StoreError>> {
        let (store, are_many) = (self.clone(), spans.len() > 2 * PARALLEL_REQUESTS);
        let begin = move |span: PieceSpan| {
            let store = store.clone();
            async move {
                let small = if are_many { store.fetch_if_small(span).await } else { None };
                (store, span, small)
            }
        };
        let finish = |(store, span, small): (Self, PieceSpan, Option<Bytes>)| async move {
            let Some(object) = small else { return Ok((span, store.read_piece(span.piece).await?)) };
            let own = store.clone();
            let content = store.blocking.run(move || own.decrypt(&span.piece.path(), &object)).await?;
            Ok((span, store.decode_piece(span.piece, &content.into())?))
        };
        let begun = stream::iter(spans).map(begin).buffered(PARALLEL_SMALL_PIECES);
        begun.map(finish).buffered(PARALLEL_REQUESTS).boxed()
    }

    /// The object of a small piece. After a failure, the read of the whole piece decides.
    async fn fetch_if_small(&self, span: PieceSpan) -> Option<Bytes> {
        // So much log seldom shrinks to a small object.
        if span.piece.to - span.piece.from > 8 * SMALL_PIECE_BYTES {
            return None;
        }
        let beginning = self.read_raw(&span.piece.path(), Some(0..SMALL_PIECE_BYTES)).await;
        beginning.ok().filter(|bytes| (bytes.len() as u64) < SMALL_PIECE_BYTES)
    }
}
