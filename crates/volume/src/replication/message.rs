//! The messages of a stream. Each message is encoded with postcard, after its length (4 bytes).

use std::borrow::Cow;
use std::io;

use serde::{Deserialize, Serialize, de::DeserializeOwned};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use trine_protocol::Epoch;

use crate::{CopyDigest, LogMark, StandbyAck, VolumeSize};

/// The largest message, in bytes.
const MAX_MESSAGE_SIZE: usize = 2 << 20;

/// The version of the messages of all streams. The first message of a stream ends with this number. So the
/// first message keeps its form in every version.
pub(super) const VERSION: u32 = 1;

/// The first message of a standby: its request for the log.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(super) struct LogRequest {
    /// The identity of the volume.
    pub(super) identity: u64,
    /// The epoch of the primary whose log is requested.
    pub(super) epoch: Epoch,
    /// The end of the log that the standby has on its disk.
    pub(super) from: LogMark,
    /// Set if the standby's disk is full: the size of its copy. The standby can't take the log then, and asks
    /// whether a new copy would be smaller.
    pub(super) full: Option<VolumeSize>,
}

/// A message of the primary.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(super) enum PrimaryMessage<'a> {
    /// The request is accepted. The log follows, from the requested LSN on.
    Welcome,
    /// The request is refused.
    Refused(Refusal),
    /// Bytes of log. They can end inside an entry.
    Log(#[serde(borrow, with = "serde_bytes")] Cow<'a, [u8]>),
    /// The progress of the log on the primary.
    Now {
        /// The log is acknowledged up to here.
        commit: u64,
        /// Somebody waits until the log is acknowledged up to here.
        wanted: u64,
    },
}

/// Why a standby does not get the log.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Refusal {
    /// The primary has another volume, with this identity.
    OtherVolume(u64),
    /// The node does not write the log in that epoch.
    NotLeading,
    /// The standby's log is not a prefix of the primary's log.
    Parted,
    /// The primary no longer has the log that the standby needs. Its log begins here.
    TooFar(u64),
    /// The standby's disk is full.
    Full,
    /// The standby's disk is full, and a new copy would need much less space than its old one.
    Smaller,
    /// The standby's messages have another version than this one, which the primary knows.
    OtherVersion(u32),
}

/// A message of the standby.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(super) enum StandbyMessage {
    /// The standby's progress.
    Acked(StandbyAck),
    /// The result of a comparison that the log asked for.
    Found {
        /// The end of the entry that asked for the comparison.
        lsn: u64,
        /// The result.
        found: CopyDigest,
    },
}

/// Writes a message. The caller must flush the stream.
pub(super) async fn write<T: Serialize + Sync>(
    to: &mut (impl AsyncWrite + Unpin),
    frame: &T,
) -> io::Result<()> {
    let mut bytes = vec![0; 4];
    postcard::to_extend(frame, &mut bytes).map_err(io::Error::other)?;
    let length = u32::try_from(bytes.len() - 4).map_err(io::Error::other)?;
    for (to, from) in bytes.iter_mut().zip(length.to_le_bytes()) {
        *to = from;
    }
    to.write_all(&bytes).await
}

/// Reads the bytes of one message into `buffer`.
///
/// The future must not be dropped before it is finished. Otherwise the rest of the message would be read as
/// the next one.
pub(super) async fn read<'b>(
    from: &mut (impl AsyncRead + Unpin),
    buffer: &'b mut Vec<u8>,
) -> io::Result<&'b [u8]> {
    let length = from.read_u32_le().await? as usize;
    if length > MAX_MESSAGE_SIZE {
        return Err(io::Error::new(io::ErrorKind::InvalidData, format!("message too long: {length} bytes")));
    }
    buffer.clear();
    buffer.resize(length, 0);
    from.read_exact(buffer).await?;
    Ok(buffer)
}

/// Decodes a message.
pub(super) fn parse<'a, T: Deserialize<'a>>(bytes: &'a [u8]) -> io::Result<T> {
    postcard::from_bytes(bytes).map_err(|e| io::Error::new(io::ErrorKind::InvalidData, e))
}

/// Reads a message that does not borrow from a buffer.
pub(super) async fn read_owned<T: DeserializeOwned>(from: &mut (impl AsyncRead + Unpin)) -> io::Result<T> {
    let mut buffer = Vec::new();
    parse(read(from, &mut buffer).await?)
}

/// Decodes the first message of a stream, and the version of the stream's messages.
pub(super) fn parse_first<'a, T: Deserialize<'a>>(bytes: &'a [u8]) -> io::Result<(T, u32)> {
    let (message, rest) =
        postcard::take_from_bytes(bytes).map_err(|e| io::Error::new(io::ErrorKind::InvalidData, e))?;
    // Nodes that send no version send version 1.
    let version = if rest.is_empty() { 1 } else { parse(rest)? };
    Ok((message, version))
}

/// Like [`read_owned`], for a message that can be the first one of a stream.
pub(super) async fn read_first<T: DeserializeOwned>(
    from: &mut (impl AsyncRead + Unpin),
) -> io::Result<(T, u32)> {
    let mut buffer = Vec::new();
    parse_first(read(from, &mut buffer).await?)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use tokio::io::duplex;
    use trine_protocol::NodeName;

    use super::super::copy::{CopyRequest, CopyResponse};
    use super::super::{ReceiveLogError, receive_copy, receive_log, send_copy, send_log};
    use super::*;
    use crate::{DirectoryStorage, FileTime, Tree, Volume, VolumeError, VolumeSettings};

    fn volume(folder: &tempfile::TempDir) -> Volume {
        let disk = DirectoryStorage::open(folder.path()).unwrap();
        Volume::create(&disk, 7, Epoch(1), Tree::new(0, 0, FileTime { secs: 1, nanos: 0 })).unwrap();
        Volume::open(Arc::new(disk), VolumeSettings::default()).unwrap()
    }

    /// The reason for which the request is refused.
    async fn log_refusal(volume: &Volume, request: &(impl Serialize + Sync)) -> Refusal {
        let (mut here, there) = duplex(1 << 16);
        write(&mut here, request).await.unwrap();
        let standby: NodeName = "b".parse().unwrap();
        send_log(volume, &standby, there).await.unwrap();
        let mut buffer = Vec::new();
        let answer: PrimaryMessage<'_> = parse(read(&mut here, &mut buffer).await.unwrap()).unwrap();
        let PrimaryMessage::Refused(refusal) = answer else { panic!("no refusal") };
        refusal
    }

    /// Whether the request is refused because of its version.
    async fn is_copy_version_refused(volume: &Volume, request: &(impl Serialize + Sync)) -> bool {
        let (mut here, there) = duplex(1 << 16);
        write(&mut here, request).await.unwrap();
        send_copy(volume, "b", there).await.unwrap();
        let mut buffer = Vec::new();
        let answer: CopyResponse<'_> = parse(read(&mut here, &mut buffer).await.unwrap()).unwrap();
        answer == CopyResponse::OtherVersion(VERSION)
    }

    #[tokio::test]
    async fn an_unknown_version_of_the_messages_is_refused_by_name() {
        let folder = tempfile::tempdir().unwrap();
        let volume = volume(&folder);
        let request = LogRequest { identity: 7, epoch: Epoch(2), from: volume.log_end(), full: None };
        // This node is not the primary, so it refuses a known version for this reason.
        assert_eq!(log_refusal(&volume, &request).await, Refusal::NotLeading);
        assert_eq!(log_refusal(&volume, &(request, VERSION)).await, Refusal::NotLeading);
        assert_eq!(log_refusal(&volume, &(request, VERSION + 1)).await, Refusal::OtherVersion(VERSION));
        assert!(!is_copy_version_refused(&volume, &CopyRequest::Begin).await);
        assert!(!is_copy_version_refused(&volume, &(CopyRequest::Begin, VERSION)).await);
        assert!(is_copy_version_refused(&volume, &(CopyRequest::Begin, VERSION + 1)).await);
        volume.close("the test ends");
    }

    #[tokio::test]
    async fn a_node_whose_version_is_refused_says_so() {
        let folder = tempfile::tempdir().unwrap();
        let volume = volume(&folder);
        let (here, mut there) = duplex(1 << 16);
        write(&mut there, &PrimaryMessage::Refused(Refusal::OtherVersion(9))).await.unwrap();
        let Err(error) = receive_log(&volume, Epoch(2), here, || ()).await;
        let named = matches!(error, ReceiveLogError::Volume(VolumeError::MessageVersion { known: 9, .. }));
        assert!(named, "{error}");
        let (here, mut there) = duplex(1 << 16);
        write(&mut there, &CopyResponse::OtherVersion(9)).await.unwrap();
        let new = tempfile::tempdir().unwrap();
        let new = DirectoryStorage::open(new.path()).unwrap();
        let copied = receive_copy(&new, None, here, |_| ()).await.map(|_| ());
        assert!(matches!(copied, Err(VolumeError::MessageVersion { known: 9, .. })), "{copied:?}");
        volume.close("the test ends");
    }
}
