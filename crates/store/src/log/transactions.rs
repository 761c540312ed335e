//! Logs whose offsets are numbers of transactions.
//!
//! The offset after a transaction is its number. So the range from `from` to `to` has the transactions with
//! the numbers above `from`, up to and including `to`. Each node has the same transactions, but other bytes.
//!
//! The numbers rise by one, except at the beginning of an epoch. The transaction after such a jump has a
//! piece of its own. A transaction that is larger than a piece is stored in parts, and its piece names them.

use futures::stream::{self, BoxStream, StreamExt, TryStreamExt};
use serde::{Deserialize, Serialize};
use trine_protocol::Epoch;

use super::{MAX_PIECE_BYTES, Mark, Marks, Piece, PieceName, PieceSpan};
use crate::keyring::random_hex;
use crate::store::PARALLEL_REQUESTS;
use crate::{Store, StoreError};

/// The maximum number of transactions in a piece. Listings rely on this limit, so it is part of the format.
pub const MAX_PIECE_TRANSACTIONS: u64 = 4096;

/// The folder of the parts: `parts/PIECE/UPLOAD-N`.
pub(crate) const PARTS: &str = "parts";

/// A transaction, as one node has logged it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LoggedTransaction {
    /// The offset after the transaction.
    pub number: u64,
    /// The transaction in the form of the database.
    pub bytes: Vec<u8>,
}

/// Transactions that follow each other in a log.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TransactionBatch {
    /// What the database needs to understand the bytes of the transactions.
    pub header: Vec<u8>,
    /// The transactions, in the order of their numbers.
    pub transactions: Vec<LoggedTransaction>,
}

/// What a piece has after its marks.
#[derive(Serialize, Deserialize)]
struct PieceContent {
    batch: TransactionBatch,
    /// The parts with the bytes of the only transaction. `None`: the batch has the bytes.
    parts: Option<Parts>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
struct Parts {
    /// A random text. It keeps the parts of two shippers apart, whose bytes differ.
    upload: String,
    count: u64,
}

impl Parts {
    fn name(&self, piece: PieceName, index: u64) -> String {
        format!("{PARTS}/{}/{}-{index}", piece.name(), self.upload)
    }
}

/// Stores a transaction that is larger than a piece. The transaction is in the log only after
/// [`finish`](Self::finish). The parts of a writer that never finishes expire with the log around them.
#[derive(Debug)]
pub struct TransactionWriter {
    store: Store,
    piece: PieceName,
    marks: Vec<Mark>,
    parts: Parts,
}

impl TransactionWriter {
    /// Begins the transaction `number`, which follows the offset `from` in the log of `epoch`.
    ///
    /// # Errors
    /// The system gives no random numbers.
    pub fn new(
        store: &Store,
        epoch: Epoch,
        (from, number): (u64, u64),
        marks: &Marks,
    ) -> Result<Self, StoreError> {
        let marks = marks.between(from, number).to_vec();
        let piece = PieceName::new(epoch, from, number, &marks);
        Ok(Self { store: store.clone(), piece, marks, parts: Parts { upload: random_hex(8)?, count: 0 } })
    }

    /// Stores the next bytes of the transaction, at most [`MAX_PIECE_BYTES`].
    ///
    /// # Errors
    /// The storage fails.
    pub async fn add(&mut self, bytes: Vec<u8>) -> Result<(), StoreError> {
        self.begin_part(bytes).await.inspect_err(|_| self.parts.count -= 1)
    }

    /// Like [`add`](Self::add), for uploads that overlap. Each must succeed before [`finish`](Self::finish).
    pub fn begin_part(&mut self, bytes: Vec<u8>) -> impl Future<Output = Result<(), StoreError>> + use<> {
        let (store, name) = (self.store.clone(), self.parts.name(self.piece, self.parts.count));
        self.parts.count += 1;
        async move { store.create(&name, bytes.into(), |a, b| a == b).await }
    }

    /// Adds the transaction to the log. `header` is that of a [`TransactionBatch`].
    ///
    /// # Errors
    /// The storage fails.
    pub async fn finish(self, header: Vec<u8>) -> Result<(), StoreError> {
        let transactions = vec![LoggedTransaction { number: self.piece.to, bytes: Vec::new() }];
        let batch = TransactionBatch { header, transactions };
        let content = PieceContent { batch, parts: Some(self.parts) };
        self.store.create_transaction_piece(self.piece, &self.marks, &content).await
    }
}

impl Store {
    /// Stores the transactions that follow the offset `from` in the log of `epoch`. Returns the offset after
    /// them. The batch has 1 to [`MAX_PIECE_TRANSACTIONS`] transactions, with at most [`MAX_PIECE_BYTES`]
    /// bytes. If it has more than one, their numbers count on from `from`.
    ///
    /// # Errors
    /// [`StoreError::Encode`]: the batch breaks these rules. Or the storage fails.
    pub async fn write_transactions(
        &self,
        epoch: Epoch,
        from: u64,
        batch: TransactionBatch,
        marks: &Marks,
    ) -> Result<u64, StoreError> {
        let to = batch.transactions.last().map_or(from, |last| last.number);
        let marks = marks.between(from, to);
        let piece = self.piece_name(epoch, from, to, marks);
        self.create_batch_piece(piece, marks, batch).await.map(|()| to)
    }

    pub(super) async fn create_batch_piece(
        &self,
        piece: PieceName,
        marks: &[Mark],
        batch: TransactionBatch,
    ) -> Result<(), StoreError> {
        self.create_transaction_piece(piece, marks, &PieceContent { batch, parts: None }).await
    }

    async fn create_transaction_piece(
        &self,
        piece: PieceName,
        marks: &[Mark],
        content: &PieceContent,
    ) -> Result<(), StoreError> {
        let log = postcard::to_vec(content).ok().filter(|_| fills(piece, &content.batch.transactions));
        let encoded = log.and_then(|log| Piece::encode(marks, &log));
        // Another node may have stored the same transactions, with other bytes.
        self.create(&piece.path(), encoded.ok_or(StoreError::Encode(piece.path()))?, |_, _| true).await
    }

    /// Reads the transactions of the spans. A transaction in parts comes as one batch for each part.
    pub(crate) fn read_transactions(
        &self,
        spans: Vec<PieceSpan>,
    ) -> BoxStream<'static, Result<TransactionBatch, StoreError>> {
        let store = self.clone();
        let unpack = move |(span, piece)| std::future::ready(store.clone().batches_of(span, &piece));
        self.read_pieces(spans).and_then(unpack).try_flatten().boxed()
    }

    /// What a piece has of a span.
    fn content_of(&self, span: PieceSpan, piece: &Piece) -> Result<PieceContent, StoreError> {
        let content = postcard::from_bytes::<PieceContent>(&piece.log).ok();
        let PieceContent { mut batch, parts } = content
            .filter(|content| fills(span.piece, &content.batch.transactions))
            .ok_or_else(|| self.undecodable(&span.piece.path()))?;
        batch
            .transactions
            .retain(|transaction| span.from < transaction.number && transaction.number <= span.to);
        Ok(PieceContent { batch, parts })
    }

    /// The transactions of a span. `None`: the piece only names their parts.
    pub(super) fn whole_batch(
        &self,
        span: PieceSpan,
        piece: &Piece,
    ) -> Result<Option<TransactionBatch>, StoreError> {
        self.content_of(span, piece).map(|content| content.parts.is_none().then_some(content.batch))
    }

    fn batches_of(
        self,
        span: PieceSpan,
        piece: &Piece,
    ) -> Result<BoxStream<'static, Result<TransactionBatch, StoreError>>, StoreError> {
        let PieceContent { batch, parts } = self.content_of(span, piece)?;
        let Some(parts) = parts.filter(|_| !batch.transactions.is_empty()) else {
            return Ok(stream::iter([Ok(batch)]).boxed());
        };
        let indexes = 0..parts.count;
        let read = move |index| {
            let (store, name, header) = (self.clone(), parts.name(span.piece, index), batch.header.clone());
            async move {
                let part =
                    LoggedTransaction { number: span.piece.to, bytes: store.read(&name).await?.into() };
                Ok(TransactionBatch { header, transactions: vec![part] })
            }
        };
        Ok(stream::iter(indexes).map(read).buffered(PARALLEL_REQUESTS).boxed())
    }

    /// Reads all objects of a span. Returns the size of its log in bytes.
    pub(crate) async fn check_span(&self, span: PieceSpan) -> Result<u64, StoreError> {
        if !self.descriptor().counts_transactions() {
            return self.read_piece(span.piece).await.map(|_| span.to - span.from);
        }
        let (mut batches, mut sum) = (self.read_transactions(vec![span]), 0);
        while let Some(batch) = batches.try_next().await? {
            sum += size_of_all(&batch.transactions) as u64;
        }
        Ok(sum)
    }

    /// The names of the parts whose piece `is_wanted`. Such a piece need not exist.
    pub(crate) async fn list_parts(
        &self,
        is_wanted: impl Fn(&PieceName) -> bool,
    ) -> Result<Vec<String>, StoreError> {
        if !self.descriptor().counts_transactions() {
            return Ok(Vec::new());
        }
        let names = self.list(PARTS, "").await?.into_iter().map(|object| object.name);
        let piece_of = |name: &str| PieceName::parse(name.split_once('/')?.0);
        let wanted = names.filter(|name| piece_of(name).is_some_and(|piece| is_wanted(&piece)));
        Ok(wanted.map(|name| format!("{PARTS}/{name}")).collect())
    }
}

/// The number of transactions in a span.
pub(super) fn count_transactions(span: &PieceSpan) -> u64 {
    let is_jump = span.piece.to - span.piece.from > MAX_PIECE_TRANSACTIONS;
    if is_jump { u64::from(span.to == span.piece.to) } else { span.to - span.from }
}

pub(super) fn size_of_all(transactions: &[LoggedTransaction]) -> usize {
    transactions.iter().map(|transaction| transaction.bytes.len()).sum()
}

/// Whether these are all transactions of the piece, and fit into it.
fn fills(piece: PieceName, transactions: &[LoggedTransaction]) -> bool {
    let numbers = transactions.iter().map(|transaction| transaction.number);
    let Some(before_last) = piece.to.checked_sub(1).filter(|offset| *offset >= piece.from) else {
        return false;
    };
    let from = if piece.to - piece.from > MAX_PIECE_TRANSACTIONS { before_last } else { piece.from };
    numbers.eq(from + 1..=piece.to) && size_of_all(transactions) <= MAX_PIECE_BYTES
}
