//! The log in the store: histories, and pieces with their marks.

mod cover;
mod history;
mod join;
mod marks;
mod piece;
mod read_ahead;
mod reader;
mod tail;
mod time_search;
mod transactions;

use bytes::Bytes;
use trine_protocol::{Epoch, Position};

use crate::{ObjectInfo, Store, StoreError};

pub(crate) use cover::{Cover, PieceSpan};
pub use history::LogHistory;
pub(crate) use join::{Join, contained_pieces};
pub use marks::{Mark, Marks};
pub use piece::MAX_PIECE_BYTES;
pub(crate) use piece::{Piece, PieceName};
pub use reader::LogReader;
pub use tail::{LogTail, TailRead};
pub(crate) use time_search::TimeSearch;
pub(crate) use transactions::PARTS;
pub use transactions::{LoggedTransaction, MAX_PIECE_TRANSACTIONS, TransactionBatch, TransactionWriter};

pub(crate) const EPOCHS: &str = "epochs";
pub(crate) const LOG: &str = "log";

impl Store {
    /// Stores the history of an epoch. This must happen before a piece or a backup of the epoch is stored.
    ///
    /// # Errors
    /// [`StoreError::Conflict`]: the store has another history of this epoch.
    pub async fn write_history(&self, history: &LogHistory) -> Result<(), StoreError> {
        self.create_json(&history_name(history.epoch), history).await
    }

    /// Stores the bytes from the offset `from` on of the log of `epoch`. `bytes` has 1 to
    /// [`MAX_PIECE_BYTES`] bytes. The piece gets those of the `marks` that concern it.
    ///
    /// # Errors
    /// [`StoreError::Conflict`]: the store has other bytes for these offsets of this epoch.
    pub async fn write_log(
        &self,
        epoch: Epoch,
        from: u64,
        bytes: Vec<u8>,
        marks: &Marks,
    ) -> Result<(), StoreError> {
        let to = from + bytes.len() as u64;
        let marks = marks.between(from, to);
        let name = self.piece_name(epoch, from, to, marks).path();
        let fits = (1..=MAX_PIECE_BYTES).contains(&bytes.len());
        let content =
            Piece::encode(marks, &bytes).filter(|_| fits).ok_or(StoreError::Encode(name.clone()))?;
        // Otherwise the log would be in memory three times while it is compressed.
        drop(bytes);
        self.create(&name, content, Piece::have_same_log).await
    }

    fn piece_name(&self, epoch: Epoch, from: u64, to: u64, marks: &[Mark]) -> PieceName {
        PieceName::new(epoch, from, to, if self.is_ahead { &[] } else { marks })
    }

    /// Reads the log of `history` from `from` up to `to`, or up to a gap. `None`: the first byte is missing.
    ///
    /// # Errors
    /// The storage fails.
    pub async fn read_log(
        &self,
        history: &LogHistory,
        from: u64,
        to: u64,
    ) -> Result<Option<LogReader>, StoreError> {
        let cover = Cover::new(history, &self.list_pieces(from).await?);
        let end = cover.runs().filter_map(<[_]>::last).map(|span| span.to).find(|end| *end > from);
        Ok(end
            .and_then(|end| cover.between(from, end.min(to)))
            .map(|spans| LogReader::new(self, history, spans)))
    }

    /// The offset up to which the store has the log of `history`, whatever was lost before it. What was sent
    /// [ahead](Self::ahead) counts only without a gap. `None`: the store has no log from `from` on.
    ///
    /// # Errors
    /// The storage fails.
    pub async fn log_end(&self, history: &LogHistory, from: u64) -> Result<Option<u64>, StoreError> {
        let end = |pieces: &[PieceName]| Some(Cover::new(history, pieces).finished().spans().last()?.to);
        // After a failover, the log ends about where the new epoch begins. A listing from there is short.
        let near =
            history.earlier.last().map_or(0, |end| end.offset.saturating_sub(self.max_piece_length() / 16));
        if near > from
            && let pieces = self.list_pieces(near).await?
            && Cover::new(history, &pieces).spans().iter().any(PieceSpan::has_time)
            && let Some(end) = end(&pieces).filter(|end| *end >= near)
        {
            return Ok(Some(end));
        }
        Ok(end(&self.list_pieces(from).await?))
    }

    /// The end of the newest log in the store, if this end is further than `position`.
    ///
    /// # Errors
    /// The storage fails.
    pub async fn end_beyond(&self, position: Position) -> Result<Option<Position>, StoreError> {
        let Some(epoch) = self.newest_epoch().await?.filter(|epoch| *epoch >= position.epoch) else {
            return Ok(None);
        };
        let history = self.read_history(epoch).await?;
        let from = history.shared_with(position.epoch).map_or(0, |shared| shared.min(position.offset));
        let end = self.log_end(&history, from).await?;
        Ok(end
            .map(|offset| Position { epoch: history.epoch_before(offset), offset })
            .filter(|end| *end > position))
    }

    /// Whether the store has each byte of the log of `history` from `from` up to `to`.
    ///
    /// # Errors
    /// The storage fails.
    pub async fn has_log(&self, history: &LogHistory, from: u64, to: u64) -> Result<bool, StoreError> {
        let covers = |listed_from| async move {
            let objects = self.list_log(listed_from).await?;
            // A crash of a file server can leave a name without its content.
            let filled = objects.iter().filter(|object| object.size > 0);
            let pieces: Vec<_> = filled.filter_map(|object| PieceName::parse(&object.name)).collect();
            Ok::<_, StoreError>(Cover::new(history, &pieces).between(from, to).is_some())
        };
        if from >= to || self.skim_log(history, from, to).await? || covers(from).await? {
            return Ok(true);
        }
        // `from` may be within the jump of the numbers, whose piece begins at the end of the epoch before.
        match history.earlier.iter().rfind(|end| end.offset < from) {
            Some(end) if self.descriptor().counts_transactions() => covers(end.offset).await,
            _ => Ok(false),
        }
    }

    /// Looks for the log from `from` up to `to`, and skips the names of a joined piece's parts.
    /// `false` proves nothing: a piece of a second shipper may begin among the skipped names.
    async fn skim_log(&self, history: &LogHistory, mut from: u64, to: u64) -> Result<bool, StoreError> {
        let folder = self.full_name(LOG);
        let mut after = PieceName::before_all_that_reach(from, self.max_piece_length());
        while from < to {
            let page = self.bucket().list_page(&folder, &format!("{folder}/{after}")).await;
            let page = page.map_err(StoreError::bucket("list", &folder))?.unwrap_or_default();
            let parse = |object: &ObjectInfo| PieceName::parse(object.name.strip_prefix(&folder)?.get(1..)?);
            let pieces: Vec<_> = page.iter().filter(|object| object.size > 0).filter_map(parse).collect();
            let Some(last) = pieces.iter().max().filter(|last| last.name() > after) else { break };
            after = last.name();
            for span in Cover::new(history, &pieces).spans() {
                if span.from > from {
                    return Ok(from >= to);
                }
                from = from.max(span.to);
                after = after.max(PieceName::before_all_that_reach(span.to, 0));
            }
        }
        Ok(from >= to)
    }

    /// Lists at least the pieces that end at or after `from`. Only the piece of an epoch's first transaction
    /// may be missing, if it begins before `from`.
    pub(crate) async fn list_pieces(&self, from: u64) -> Result<Vec<PieceName>, StoreError> {
        Ok(self.list_pieces_with_size(from).await?.0)
    }

    /// Like [`list_pieces`](Self::list_pieces), and returns the size of the listed objects in bytes.
    pub(crate) async fn list_pieces_with_size(&self, from: u64) -> Result<(Vec<PieceName>, u64), StoreError> {
        let objects = self.list_log(from).await?;
        let size = objects.iter().map(|object| object.size).fold(0, u64::saturating_add);
        Ok((objects.iter().filter_map(|object| PieceName::parse(&object.name)).collect(), size))
    }

    async fn list_log(&self, from: u64) -> Result<Vec<ObjectInfo>, StoreError> {
        self.list(LOG, &PieceName::before_all_that_reach(from, self.max_piece_length())).await
    }

    /// The greatest distance between the two offsets of a piece, apart from the jump to a new epoch.
    pub(crate) fn max_piece_length(&self) -> u64 {
        if self.descriptor().counts_transactions() { MAX_PIECE_TRANSACTIONS } else { MAX_PIECE_BYTES as u64 }
    }

    pub(crate) async fn read_piece(&self, piece: PieceName) -> Result<Piece, StoreError> {
        self.decode_piece(piece, &self.read(&piece.path()).await?)
    }

    fn decode_piece(&self, piece: PieceName, content: &Bytes) -> Result<Piece, StoreError> {
        let is_whole = |p: &Piece| {
            self.descriptor().counts_transactions() || p.log.len() as u64 == piece.to - piece.from
        };
        Piece::decode(content).filter(is_whole).ok_or_else(|| self.undecodable(&piece.path()))
    }

    /// The history of the newest epoch. `None`: the store has no log.
    ///
    /// # Errors
    /// The history is damaged, or the storage fails.
    pub async fn newest_history(&self) -> Result<Option<LogHistory>, StoreError> {
        let Some(epoch) = self.newest_epoch().await? else { return Ok(None) };
        self.read_history(epoch).await.map(Some)
    }

    /// Reads on in the names of the log of another series, which needs no key. `last` is the last piece that
    /// was seen, and becomes a later one. A long log takes several calls.
    ///
    /// # Errors
    /// The storage fails.
    pub async fn follow_names(&self, series: &str, last: &mut Option<ObjectInfo>) -> Result<(), StoreError> {
        const MAX_PAGES: usize = 200;
        let (bucket, folder) = (self.bucket(), format!("{series}/{LOG}"));
        for _ in 0..MAX_PAGES {
            let after = last.as_ref().map_or("", |piece| &piece.name);
            let page = match bucket.list_page(&folder, after).await.transpose() {
                Some(page) => page,
                None => bucket.list(&folder, after).await,
            };
            let page = page.map_err(StoreError::bucket("list", &folder))?;
            let Some(piece) = page.into_iter().max_by(|a, b| a.name.cmp(&b.name)) else { break };
            *last = Some(piece);
        }
        Ok(())
    }

    /// The newest epoch with a history.
    pub(crate) async fn newest_epoch(&self) -> Result<Option<Epoch>, StoreError> {
        let objects = self.list(EPOCHS, "").await?;
        Ok(objects.iter().filter_map(|object| object.name.parse().ok()).max().map(Epoch))
    }

    pub(crate) async fn read_history(&self, epoch: Epoch) -> Result<LogHistory, StoreError> {
        self.read_json(&history_name(epoch)).await
    }
}

fn history_name(epoch: Epoch) -> String {
    format!("{EPOCHS}/{:010}", epoch.0)
}
