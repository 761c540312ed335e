//! The primary's end of a stream: sends the log to a standby.

use std::io;

use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt, BufReader, BufWriter, split};
use tokio::time::timeout;
use trine_protocol::{Epoch, NodeName};

use super::message::{self, LogRequest, PrimaryMessage, Refusal, StandbyMessage};
use crate::entry::MAX_BODY;
use crate::{StandbyAck, Volume, VolumeError};

/// The number of bytes of log that are sent at once.
const CHUNK: usize = 256 << 10;

/// Sends the log to `standby` over `stream`, until the connection breaks or this node no longer writes the
/// log.
///
/// This function reads the log's files on the calling thread, so it needs a thread that may block.
///
/// # Errors
/// The connection broke, the standby sent something invalid, or the log can't be read. A refusal is not an
/// error.
pub async fn send_log<S>(volume: &Volume, standby: &NodeName, stream: S) -> Result<(), VolumeError>
where
    S: AsyncRead + AsyncWrite + Unpin,
{
    let link = |source| VolumeError::Connection { node: standby.to_string(), source };
    let (read, write) = split(stream);
    let (mut read, mut write) = (BufReader::new(read), BufWriter::with_capacity(CHUNK + 64, write));
    let (hello, version): (LogRequest, u32) = message::read_first(&mut read).await.map_err(link)?;
    let refusal = if version == message::VERSION {
        refusal(volume, &hello)?
    } else {
        Some(Refusal::OtherVersion(message::VERSION))
    };
    let mut answer = async |answer: PrimaryMessage<'_>| {
        message::write(&mut write, &answer).await?;
        write.flush().await
    };
    if let Some(refusal) = refusal {
        tracing::debug!(follower = %standby, ?refusal, "the standby's request for the log is refused");
        return answer(PrimaryMessage::Refused(refusal)).await.map_err(link);
    }
    let from = hello.from.lsn;
    let stream = volume.add_standby(
        standby,
        hello.epoch,
        StandbyAck { received: from, durable: from, ..StandbyAck::default() },
    );
    let _guard = StandbyGuard { volume, standby, epoch: hello.epoch, stream };
    answer(PrimaryMessage::Welcome).await.map_err(link)?;
    tokio::select! {
        ended = receive_acks(volume, standby, hello.epoch, stream, &mut read) => ended.map_err(link),
        ended = send_entries(volume, standby, hello, &mut write) => ended,
    }
}

/// Reports the end of the stream, whatever the reason is. Otherwise a comparison would wait forever for a
/// standby that is gone.
struct StandbyGuard<'a> {
    volume: &'a Volume,
    standby: &'a NodeName,
    epoch: Epoch,
    stream: u64,
}

impl Drop for StandbyGuard<'_> {
    fn drop(&mut self) {
        self.volume.remove_standby(self.standby, self.epoch, self.stream);
    }
}

fn refusal(volume: &Volume, hello: &LogRequest) -> Result<Option<Refusal>, VolumeError> {
    if hello.identity != volume.identity() {
        return Ok(Some(Refusal::OtherVolume(volume.identity())));
    }
    if volume.primary_epoch() != Some(hello.epoch) {
        return Ok(Some(Refusal::NotLeading));
    }
    if let Some(holds) = hello.full {
        let smaller = volume.size().is_much_smaller(holds);
        return Ok(Some(if smaller { Refusal::Smaller } else { Refusal::Full }));
    }
    let first = volume.log_start();
    if hello.from.lsn < first {
        return Ok(Some(Refusal::TooFar(first)));
    }
    // Damage in this log must not pass for a fault of the standby. A standby that has refused a damaged entry
    // asks again for the log shortly before it.
    let from = hello.from.lsn;
    volume.read_committed(
        from.saturating_sub(1).max(first),
        from.saturating_add((MAX_BODY + 2 * CHUNK) as u64),
    )?;
    // The same checksum at the same LSN means that everything before it is the same.
    let same = volume.checksum_at(hello.from.lsn)? == Some(hello.from.check);
    Ok((!same).then_some(Refusal::Parted))
}

/// Records the standby's progress and its results of comparisons.
async fn receive_acks(
    volume: &Volume,
    standby: &NodeName,
    epoch: Epoch,
    stream: u64,
    read: &mut (impl AsyncRead + Unpin),
) -> io::Result<()> {
    loop {
        let ack = match message::read_owned(read).await? {
            StandbyMessage::Acked(ack) => ack,
            StandbyMessage::Found { lsn, found } => {
                volume.add_digest(standby, lsn, found);
                continue;
            }
        };
        let end = volume.log_end().lsn;
        if ack.received > end || ack.durable > ack.received {
            return Err(io::Error::new(
                io::ErrorKind::InvalidData,
                "the standby reports more log than the primary has",
            ));
        }
        volume.update_standby(standby, epoch, stream, ack);
    }
}

async fn send_entries(
    volume: &Volume,
    standby: &NodeName,
    hello: LogRequest,
    write: &mut (impl AsyncWrite + Unpin),
) -> Result<(), VolumeError> {
    let link = |source| VolumeError::Connection { node: standby.to_string(), source };
    let mut progress = volume.stream_progress();
    let mut sent = hello.from.lsn;
    let mut said = None;
    let mut piece = vec![0; CHUNK];
    loop {
        let now = *progress.borrow_and_update();
        if now.closed || volume.primary_epoch() != Some(hello.epoch) {
            return Ok(());
        }
        let read = volume.read_log(sent, &mut piece)?;
        let log = piece.get(..read).unwrap_or_default();
        sent += read as u64;
        // The standby is told only of acknowledged log that was sent to it.
        let news = (now.commit.min(sent), now.wanted);
        let write = &mut *write;
        let wrote = async {
            if !log.is_empty() {
                message::write(write, &PrimaryMessage::Log(log.into())).await?;
            }
            if said != Some(news) {
                message::write(write, &PrimaryMessage::Now { commit: news.0, wanted: news.1 }).await?;
            }
            write.flush().await
        };
        wrote.await.map_err(link)?;
        said = Some(news);
        if sent < volume.log_end().lsn {
            // The acknowledgements and the other streams need this thread, too.
            tokio::task::yield_now().await;
            continue;
        }
        let changed = progress.changed();
        let changed = if news.0 < sent {
            // An acknowledgement alone does not wake this task. So the task looks again after a short time,
            // and then tells the standby.
            timeout(volume.shared.tuning.apply_delay, changed).await.unwrap_or(Ok(()))
        } else {
            changed.await
        };
        if changed.is_err() {
            return Ok(());
        }
    }
}
