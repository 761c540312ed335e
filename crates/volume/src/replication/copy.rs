//! Makes a copy of a whole volume from another node's copy. If there is an older copy on this node, blocks
//! are compared, and only different blocks are sent.
//!
//! The files change while they are read. This does no harm. The copy begins at a checkpoint, and every later
//! change is in the log. The copy is complete only once it has the log up to the LSN that was applied to the
//! files when the last file was read.

use std::borrow::Cow;
use std::io;

use serde::{Deserialize, Serialize};
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt, BufReader, BufWriter, split};
use trine_protocol::Epoch;
use xxhash_rust::xxh3::xxh3_128;

use super::message;
use crate::checkpoint::Checkpoint;
use crate::storage::{CopyFile, Folder, Storage};
use crate::sums::{SumsState, write_sums};
use crate::{Ino, MAX_FILE_SIZE, Volume, VolumeError};

/// The unit of comparison and transfer, in bytes. This is the size of a page, because databases change pages.
pub const BLOCK: usize = 4096;

/// The number of blocks that are compared at once. Their hashes are 64 KiB.
const BATCH: u64 = 4096;

/// The number of blocks that are requested at once: 1 MiB.
const FETCH: usize = 256;

/// A request of the node that makes a copy.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(super) enum CopyRequest {
    /// Asks for the checkpoint at which the copy begins. From then on the log after this checkpoint is kept.
    Begin,
    /// Asks for the hashes of [`BATCH`] blocks of a file, or of fewer if the file ends before.
    Hashes { ino: Ino, first: u64 },
    /// Asks for blocks of a file, at most [`FETCH`].
    Blocks { ino: Ino, blocks: Vec<u64> },
    /// Says that the node has all files. The log is still kept until the node closes the connection.
    Finish,
}

/// A response of the node that has the volume.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(super) enum CopyResponse<'a> {
    /// A part of the checkpoint.
    Piece(#[serde(borrow, with = "serde_bytes")] Cow<'a, [u8]>),
    /// The checkpoint is complete.
    Begun,
    /// A hash of 16 bytes for each block, and the file's length. Blocks beyond the end have no hash.
    Hashes {
        #[serde(borrow, with = "serde_bytes")]
        hashes: Cow<'a, [u8]>,
        length: u64,
    },
    /// The blocks, one after the other, each with its full size. Data beyond the end of the file is zeros.
    Blocks(#[serde(borrow, with = "serde_bytes")] Cow<'a, [u8]>),
    /// The copy needs the log up to here. The node writes the log in this epoch.
    Finished { upto: u64, epoch: Epoch },
    /// The node has no volume to copy now.
    Refused,
    /// The request has another version than this one, which the node knows.
    OtherVersion(u32),
}

/// The result of [`receive_copy`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ReceivedCopy {
    /// The identity of the volume.
    pub identity: u64,
    /// The copy is complete once it has the log up to here, in bytes.
    pub upto: u64,
    /// The epoch in which the other node writes the log. The copy's checkpoint can belong to an older epoch.
    pub epoch: Epoch,
    /// Bytes of content that were sent.
    pub sent: u64,
}

/// The progress of a copy, in bytes of content.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct CopyProgress {
    /// Bytes that are compared or copied.
    pub done: u64,
    /// Bytes in total.
    pub total: u64,
}

/// Sends a copy of an open volume over `stream`, as the other side requests.
///
/// # Errors
/// The connection broke, or an error of the disk.
pub async fn send_copy<S>(volume: &Volume, node: &str, stream: S) -> Result<(), VolumeError>
where
    S: AsyncRead + AsyncWrite + Unpin,
{
    let link = |source| VolumeError::Connection { node: node.to_owned(), source };
    let (read, write) = split(stream);
    let (mut read, mut write) = (BufReader::new(read), BufWriter::with_capacity(1 << 20, write));
    let mut pin = None;
    let mut content = Vec::new();
    loop {
        let (request, version): (CopyRequest, u32) = match message::read_first(&mut read).await {
            Err(e) if e.kind() == io::ErrorKind::UnexpectedEof => return Ok(()),
            request => request.map_err(link)?,
        };
        let answer = match request {
            CopyRequest::Begin if version != message::VERSION => CopyResponse::OtherVersion(message::VERSION),
            CopyRequest::Begin if volume.primary_epoch().is_none() => CopyResponse::Refused,
            CopyRequest::Begin => {
                let (kept, checkpoint) = Pin::new(volume).inspect_err(|e| volume.shared.note_damage(e))?;
                pin = Some(kept);
                for piece in checkpoint.chunks(1 << 20) {
                    message::write(&mut write, &CopyResponse::Piece(piece.into())).await.map_err(link)?;
                }
                CopyResponse::Begun
            }
            CopyRequest::Hashes { ino, first } => {
                let length = length(volume, ino)?;
                let end = length.div_ceil(BLOCK as u64).min(first.saturating_add(BATCH));
                let mut hashes = Vec::new();
                for from in (first..end).step_by(FETCH) {
                    read_blocks(volume, ino, from, (end - from).min(FETCH as u64), &mut content)?;
                    hashes.extend(content.chunks(BLOCK).flat_map(|block| xxh3_128(block).to_le_bytes()));
                }
                if end < first.saturating_add(BATCH) {
                    volume.shared.check_end(ino, length).map_err(io_failed(volume.storage(), "read"))?;
                }
                CopyResponse::Hashes { hashes: hashes.into(), length }
            }
            CopyRequest::Blocks { ino, blocks } => {
                let mut all = Vec::with_capacity(blocks.len().min(FETCH) * BLOCK);
                for run in
                    blocks.get(..FETCH).unwrap_or(&blocks).chunk_by(|a, b| a.checked_add(1) == Some(*b))
                {
                    read_blocks(
                        volume,
                        ino,
                        run.first().copied().unwrap_or(0),
                        run.len() as u64,
                        &mut content,
                    )?;
                    all.extend_from_slice(&content);
                }
                CopyResponse::Blocks(all.into())
            }
            CopyRequest::Finish => match volume.primary_epoch() {
                Some(epoch) => {
                    let noted = volume.shared.journal.applied();
                    CopyResponse::Finished { upto: noted.max(volume.shared.opened_at()), epoch }
                }
                None => CopyResponse::Refused,
            },
        };
        let answered = async {
            message::write(&mut write, &answer).await?;
            write.flush().await
        };
        answered.await.map_err(link)?;
        if pin.is_none() {
            return Ok(());
        }
    }
}

/// Keeps the log until it is dropped.
struct Pin<'a> {
    volume: &'a Volume,
    number: u64,
}

impl<'a> Pin<'a> {
    fn new(volume: &'a Volume) -> Result<(Self, Vec<u8>), VolumeError> {
        // The log is pinned first, because the checkpoint can be replaced before it is read.
        let number = volume.pin();
        let this = Self { volume, number };
        let checkpoint = Checkpoint::read(volume.storage())?;
        let checkpoint = checkpoint.ok_or_else(|| VolumeError::Missing(volume.storage().place()))?;
        Ok((this, checkpoint.to_bytes()?))
    }
}

impl Drop for Pin<'_> {
    fn drop(&mut self) {
        self.volume.unpin(self.number);
    }
}

fn io_failed<'a>(storage: &'a dyn Storage, action: &'static str) -> impl Fn(io::Error) -> VolumeError + 'a {
    move |source| VolumeError::Io { action, place: storage.place(), source }
}

fn length(volume: &Volume, ino: Ino) -> Result<u64, VolumeError> {
    let storage = volume.storage();
    Ok(storage.length(CopyFile::Object(ino)).map_err(io_failed(storage, "read"))?.unwrap_or(0))
}

/// Reads and checks `count` blocks. Data beyond the end of the file is zeros.
fn read_blocks(
    volume: &Volume,
    ino: Ino,
    first: u64,
    count: u64,
    content: &mut Vec<u8>,
) -> Result<(), VolumeError> {
    let offset = first.saturating_mul(BLOCK as u64).min(MAX_FILE_SIZE);
    let read = volume.shared.read_content(ino, &(offset..offset + count * BLOCK as u64), content);
    read.map(drop).map_err(io_failed(volume.storage(), "read"))
}

/// Makes a copy of the volume at the other end of `stream`. `new` must be empty. Data that is the same in
/// `old` is not sent.
///
/// The copy is complete once it has the log up to [`ReceivedCopy::upto`]. The other side keeps the log while
/// `stream` is open, so `stream` is returned. This function waits for the disk on the calling thread, so it
/// needs a thread that may block.
///
/// # Errors
/// The connection broke. The other side has nothing to copy, or sends something invalid. The errors of the
/// disk.
pub async fn receive_copy<S>(
    new: &dyn Storage,
    old: Option<&dyn Storage>,
    stream: S,
    mut progress: impl FnMut(CopyProgress),
) -> Result<(ReceivedCopy, S), VolumeError>
where
    S: AsyncRead + AsyncWrite + Unpin + Send,
{
    let mut client = CopyClient { stream, buffer: Vec::new() };
    let mut checkpoint = Vec::new();
    client.send(&(CopyRequest::Begin, message::VERSION)).await?;
    loop {
        match client.receive().await? {
            CopyResponse::Piece(piece) => checkpoint.extend_from_slice(&piece),
            CopyResponse::Begun => break,
            CopyResponse::OtherVersion(known) => {
                return Err(VolumeError::MessageVersion { known, sent: message::VERSION });
            }
            CopyResponse::Refused => return Err(VolumeError::Invalid("a refusal: it is not the primary")),
            _ => return Err(VolumeError::Invalid("an answer to another request")),
        }
    }
    let mut found = Checkpoint::parse(&checkpoint, "the other node")?;
    found.tree.check().map_err(|_| VolumeError::Invalid("an invalid file tree"))?;
    // This copy does not have the log before its checkpoint.
    found.marks.clear();
    let files: Vec<(Ino, u64)> =
        found.tree.iter().filter_map(|(ino, _)| Some((ino, found.tree.size(ino)?))).collect();
    let mut copied = CopyProgress { done: 0, total: files.iter().map(|(_, size)| size).sum() };
    let (mut sent, mut sums) = (0, SumsState::complete(&found.tree));
    for (ino, size) in files {
        if size > 0 {
            sent += copy_file(&mut client, new, old, ino, size, &mut copied, &mut progress).await?;
            sums.finish_file(new, ino).map_err(io_failed(new, "sync"))?;
        }
    }
    for folder in [Folder::Sums, Folder::Objects] {
        new.sync_names(folder).map_err(io_failed(new, "sync"))?;
    }
    client.send(&CopyRequest::Finish).await?;
    let (upto, epoch) = match client.receive().await? {
        CopyResponse::Finished { upto, epoch } => (upto, epoch),
        CopyResponse::Refused => return Err(VolumeError::Invalid("a refusal: it is not the primary")),
        _ => return Err(VolumeError::Invalid("an answer to another request")),
    };
    // The checkpoint is written last, because a folder without a checkpoint does not count as a copy.
    Checkpoint::write(&found.to_bytes_with(&sums)?, new)?;
    Ok((ReceivedCopy { identity: found.identity, upto, epoch, sent }, client.stream))
}

/// Copies one file's content. Returns the number of bytes that were sent for it.
async fn copy_file<S: AsyncRead + AsyncWrite + Unpin + Send>(
    client: &mut CopyClient<S>,
    new: &dyn Storage,
    old: Option<&dyn Storage>,
    ino: Ino,
    size: u64,
    copied: &mut CopyProgress,
    progress: &mut impl FnMut(CopyProgress),
) -> Result<u64, VolumeError> {
    let (mut first, mut sent) = (0, 0);
    let mut block = [0; BLOCK];
    // Copies up to the file's size at the checkpoint. Later growth is in the log.
    while first * (BLOCK as u64) < size {
        client.send(&CopyRequest::Hashes { ino, first }).await?;
        let CopyResponse::Hashes { hashes, .. } = client.receive().await? else {
            return Err(VolumeError::Invalid("an answer to another request"));
        };
        let mut differ = Vec::new();
        for (number, hash) in (first..size.div_ceil(BLOCK as u64)).zip(hashes.as_chunks::<16>().0) {
            // The old copy may be damaged in any way: only the hash says that a block is right.
            let same = old.is_some_and(|old| {
                block.fill(0);
                old.read(CopyFile::Object(ino), number * BLOCK as u64, &mut block).is_ok()
                    && xxh3_128(&block).to_le_bytes() == *hash
            });
            if same {
                // A block of zeros is not written, and stays a hole.
                if block.iter().any(|b| *b != 0) {
                    write_block(new, ino, number, size, &block)?;
                }
            } else {
                differ.push(number);
            }
        }
        for some in differ.chunks(FETCH) {
            client.send(&CopyRequest::Blocks { ino, blocks: some.to_vec() }).await?;
            let CopyResponse::Blocks(blocks) = client.receive().await? else {
                return Err(VolumeError::Invalid("an answer to another request"));
            };
            if blocks.len() != some.len() * BLOCK {
                return Err(VolumeError::Invalid("a wrong number of blocks"));
            }
            for (number, block) in some.iter().zip(blocks.as_chunks::<BLOCK>().0) {
                if block.iter().any(|b| *b != 0) {
                    write_block(new, ino, *number, size, block)?;
                }
            }
            sent += blocks.len() as u64;
        }
        first += BATCH;
        copied.done += (size.saturating_sub((first - BATCH) * BLOCK as u64)).min(BATCH * BLOCK as u64);
        progress(*copied);
    }
    Ok(sent)
}

/// Writes the part of a block that is within a file of this size.
fn write_block(new: &dyn Storage, ino: Ino, number: u64, size: u64, block: &[u8]) -> Result<(), VolumeError> {
    let offset = number.saturating_mul(BLOCK as u64);
    let length = usize::try_from(size.saturating_sub(offset)).unwrap_or(usize::MAX).min(block.len());
    let block = block.get(..length).unwrap_or_default();
    let written = new.write(CopyFile::Object(ino), offset, block);
    written
        .and_then(|()| write_sums(new, ino, offset, block))
        .map_err(io_failed(new, "write a file's content in"))
}

struct CopyClient<S> {
    stream: S,
    buffer: Vec<u8>,
}

impl<S: AsyncRead + AsyncWrite + Unpin> CopyClient<S> {
    async fn send(&mut self, request: &(impl Serialize + Sync)) -> Result<(), VolumeError> {
        let asked = async {
            message::write(&mut self.stream, request).await?;
            self.stream.flush().await
        };
        asked.await.map_err(connection_error)
    }

    async fn receive(&mut self) -> Result<CopyResponse<'_>, VolumeError> {
        let bytes = message::read(&mut self.stream, &mut self.buffer).await.map_err(connection_error)?;
        message::parse(bytes).map_err(connection_error)
    }
}

fn connection_error(source: io::Error) -> VolumeError {
    VolumeError::Connection { node: "the node that has the data".to_owned(), source }
}
