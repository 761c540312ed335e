//! Reads everything that a restore may need.

use futures::{StreamExt, stream};
use trine_platform::error_chain;

use crate::Catalog;
use crate::log::PieceSpan;
use crate::store::PARALLEL_REQUESTS;

/// The result of [`Catalog::verify`].
#[derive(Clone, Debug, Default, PartialEq, Eq, serde::Serialize)]
pub struct StoreReport {
    /// The number of base backups whose blocks are all intact.
    pub intact_backups: usize,
    /// The number of intact bytes of log.
    pub intact_log_bytes: u64,
    /// What could not be read, one sentence each. Each sentence names the object.
    pub problems: Vec<String>,
}

impl Catalog {
    /// The number of bytes that [`verify`](Self::verify) reads, after decompression.
    #[must_use]
    pub fn verify_bytes(&self) -> u64 {
        let log = self.cover.spans().iter().map(|span| span.to - span.from);
        self.backups.iter().map(|backup| backup.size).chain(log).sum()
    }

    /// Reads, decrypts and checks each block of each base backup, and each piece of the log. Starts no
    /// database. `progress` is called with the number of bytes that were read since its last call.
    pub async fn verify(&self, progress: &(dyn Fn(u64) + Sync)) -> StoreReport {
        let problems = self.damaged.iter().map(|error| error_chain(error)).collect();
        let mut report = StoreReport { problems, ..StoreReport::default() };
        for backup in &self.backups {
            match self.store.read_backup(backup, None, progress).await {
                Ok(()) => report.intact_backups += 1,
                Err(error) => report.problems.push(format!("backup {}: {}", backup.id, error_chain(&error))),
            }
        }
        let read = |span: PieceSpan| async move {
            self.store.read_piece(span.piece).await.map(|_| span.to - span.from)
        };
        let mut pieces = stream::iter(self.cover.spans().to_vec()).map(read).buffered(PARALLEL_REQUESTS);
        while let Some(result) = pieces.next().await {
            match result {
                Ok(bytes) => {
                    report.intact_log_bytes += bytes;
                    progress(bytes);
                }
                Err(error) => report.problems.push(error_chain(&error)),
            }
        }
        report
    }
}
