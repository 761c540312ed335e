//! The protocol by which the primary asks a standby for its content, over the streams of the agents.

use std::io::{self, ErrorKind};
use std::marker::PhantomData;
use std::time::Duration;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep, timeout};
use trine_platform::BoxStream;

use super::{BATCH_PARTS, ComparedTable, Content, PartRead, Reader};
use crate::EngineError;
use crate::common::json_message::{receive, send};

/// How long a standby may take to apply the log that the primary had written. A standby that is further
/// behind is not compared.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(30);
/// How long an answer may take after that.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(120);
/// The same for a flush, which may have to write all of the database's memory.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(3600);
const POLL_INTERVAL: Duration = Duration::from_millis(3);

/// What the primary asks for. A node of 0.3.0 knows only the first three, and closes the stream at any other.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum RequestedContent<P> {
    /// The database's version.
    Version,
    /// Everything except rows.
    Things,
    /// A part of a table.
    Rows(P),
    /// The sum of each of these parts.
    Sums(Vec<P>),
    /// The beginning of a part that the primary can't read.
    First(P),
    Tables,
    Flush,
    Doubt,
}

#[derive(Debug, Serialize, Deserialize)]
struct CompareRequest<P> {
    what: RequestedContent<P>,
    /// The offset in the log that the standby must have applied before it answers.
    place: u64,
    /// Whether every entry is requested. False: only the sum of all entries is requested.
    each: bool,
}

/// The content that a standby has.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum ReturnedContent<P> {
    Version(String),
    Sum(u64),
    Each(Content),
    /// `None`: the part can't be read now.
    Sums(Vec<Option<u64>>),
    First(PartRead<P>),
    Tables(Vec<ComparedTable<P>>),
    Flushed(u64),
    Doubt(bool),
    /// The standby has caught up, but its reader has failed with this error.
    Failed(String),
}

#[derive(Debug, Serialize, Deserialize)]
struct CompareResponse<P> {
    /// The offset up to which the log is applied, after the content was read.
    place: u64,
    has: Result<ReturnedContent<P>, String>,
}

/// The connection to a standby that can be asked.
pub struct RemoteReader<P> {
    stream: BoxStream,
    part: PhantomData<fn(P)>,
}

impl<P: Serialize + DeserializeOwned + Clone> RemoteReader<P> {
    /// Creates the connection. [`serve`] answers at the other end of the stream.
    pub fn new(stream: BoxStream) -> Self {
        Self { stream, part: PhantomData }
    }

    /// Returns the standby's [`Reader::is_doubted`].
    pub async fn is_doubted(&mut self) -> bool {
        matches!(
            self.request(&RequestedContent::Doubt, 0, false).await,
            Ok((_, ReturnedContent::Doubt(true)))
        )
    }

    /// Asks for the content at the offset `place` of the log or later. Also returns the offset that the
    /// standby had reached by then.
    pub(super) async fn request(
        &mut self,
        what: &RequestedContent<P>,
        place: u64,
        each: bool,
    ) -> io::Result<(u64, ReturnedContent<P>)> {
        let asked = async {
            send(&mut self.stream, &CompareRequest { what: what.clone(), place, each }).await?;
            receive::<CompareResponse<P>>(&mut self.stream).await
        };
        let limit = if matches!(what, RequestedContent::Flush) { FLUSH_TIMEOUT } else { RESPONSE_TIMEOUT };
        let answer = timeout(CATCH_UP_TIMEOUT + limit, asked)
            .await
            .map_err(|_| io::Error::from(ErrorKind::TimedOut))??;
        Ok((answer.place, answer.has.map_err(io::Error::other)?))
    }
}

/// Answers the primary's questions on a standby, until the primary closes the stream.
pub async fn serve<R: Reader>(mut stream: BoxStream, mut reader: R) -> io::Result<()> {
    loop {
        let question: CompareRequest<R::Part> = match receive(&mut stream).await {
            Err(e) if e.kind() == ErrorKind::UnexpectedEof => return Ok(()),
            other => other?,
        };
        let has = match wait_until_applied(&mut reader, question.place).await {
            Ok(()) => {
                let read = read_content(&mut reader, &question.what, question.each).await;
                Ok(read.unwrap_or_else(|error| ReturnedContent::Failed(error.chain())))
            }
            Err(behind) => Err(behind),
        };
        let place = reader.log_position().await.map_err(|e| io::Error::other(e.chain()))?;
        send(&mut stream, &CompareResponse { place, has }).await?;
    }
}

async fn wait_until_applied<R: Reader>(reader: &mut R, place: u64) -> Result<(), String> {
    let began = Instant::now();
    while reader.log_position().await.map_err(|e| e.chain())? < place {
        if began.elapsed() > CATCH_UP_TIMEOUT {
            return Err("the copy is too far behind the primary".to_owned());
        }
        sleep(POLL_INTERVAL).await;
    }
    Ok(())
}

pub(super) async fn read_content<R: Reader>(
    reader: &mut R,
    what: &RequestedContent<R::Part>,
    each: bool,
) -> Result<ReturnedContent<R::Part>, EngineError> {
    let show = |content: Content| {
        if each { ReturnedContent::Each(content) } else { ReturnedContent::Sum(content.sum()) }
    };
    Ok(match what {
        RequestedContent::Version => ReturnedContent::Version(reader.version().await?),
        RequestedContent::Things => show(reader.objects().await?),
        RequestedContent::Rows(part) => show(reader.rows(part).await?),
        RequestedContent::Sums(parts) => {
            let mut sums = Vec::new();
            for parts in parts.chunks(BATCH_PARTS) {
                sums.extend(
                    reader.rows_of_each(parts).await.iter().map(|read| read.as_ref().map(Content::sum)),
                );
            }
            ReturnedContent::Sums(sums)
        }
        RequestedContent::First(part) => ReturnedContent::First(reader.read_first(part.clone()).await?),
        RequestedContent::Tables => ReturnedContent::Tables(reader.tables().await?),
        RequestedContent::Flush => ReturnedContent::Flushed(reader.flush().await?),
        RequestedContent::Doubt => ReturnedContent::Doubt(reader.is_doubted()),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn what_is_no_message_is_refused() {
        let mut stream = Vec::new();
        send(&mut stream, &ReturnedContent::<()>::Sum(u64::MAX)).await.unwrap();
        let whole = receive::<ReturnedContent<()>>(&mut stream.as_slice()).await;
        assert!(matches!(whole, Ok(ReturnedContent::Sum(u64::MAX))));
        for cut in 0..stream.len() {
            assert!(
                receive::<ReturnedContent<()>>(&mut stream.get(..cut).unwrap()).await.is_err(),
                "cut at {cut}"
            );
        }
        assert!(receive::<ReturnedContent<()>>(&mut [0xff; 64].as_slice()).await.is_err());
        assert!(receive::<ReturnedContent<()>>(&mut b"\0\0\0\x02{}".as_slice()).await.is_err());
    }
}
