//! `GET /v1/stream`: the cluster's status and events as they happen, as server-sent events.
//!
//! | event | data | when |
//! |---|---|---|
//! | `status` | a [`Status`](crate::Status) | at first, and when it has changed; at most once a second |
//! | `event`, with an `id` | an [`EventView`](crate::EventView) | each event after `Last-Event-ID` |
//! | a comment | | after 10 s without anything else |
//!
//! A writer for each stream waits until the reader has taken the last part, and only then makes the next one.
//! So a slow reader gets fewer statuses, and needs no memory.

use std::convert::Infallible;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use axum::body::{Body, Bytes};
use axum::extract::{Extension, State};
use axum::response::{IntoResponse, Response};
use http::{HeaderMap, header};
use hyper::body::Frame;
use serde::Serialize;
use tokio::sync::{Mutex, OwnedSemaphorePermit, Semaphore, mpsc};
use tokio::time::{Instant, MissedTickBehavior, interval, sleep, timeout};

use crate::answers::refusal_response;
use crate::http_server::Caller;
use crate::openapi::{Described, Operation};
use crate::permission::Reader;
use crate::server_state::ServerState;
use crate::{ApiError, Control};

/// The maximum number of streams at a time.
const MAX_STREAMS: usize = 64;
/// The minimum time between two statuses of one stream.
const STATUS_INTERVAL: Duration = Duration::from_secs(1);
/// How old a status may be that several streams share.
const MAX_STATUS_AGE: Duration = Duration::from_millis(500);
/// After this time without anything else, a comment shows that the server is still there.
const COMMENT_INTERVAL: Duration = Duration::from_secs(10);
/// How long a reader may take nothing before the stream ends.
const READER_TIMEOUT: Duration = Duration::from_secs(30);
/// How long a stream lasts in a session. The page's next request then renews the session before it is idle
/// for too long.
const SESSION_STREAM_TIME: Duration = Duration::from_secs(20 * 60);
/// The maximum number of events in one part of a stream.
const PAGE_SIZE: usize = 100;

/// What all streams of a server share.
pub(crate) struct Streams {
    free: Arc<Semaphore>,
    /// The latest status as a part of a stream, and its time.
    status: Mutex<Option<(Instant, Bytes)>>,
}

impl Default for Streams {
    fn default() -> Self {
        Self { free: Arc::new(Semaphore::new(MAX_STREAMS)), status: Mutex::default() }
    }
}

impl Streams {
    /// The present status as a part of a stream. However many streams there are, it is made twice a second at
    /// most.
    async fn status(&self, control: &dyn Control) -> Option<Bytes> {
        let mut latest = self.status.lock().await;
        if let Some((at, status)) = latest.as_ref()
            && at.elapsed() < MAX_STATUS_AGE
        {
            return Some(status.clone());
        }
        let status = Bytes::from(part("status", None, &control.status().await.ok()?)?);
        *latest = Some((Instant::now(), status.clone()));
        Some(status)
    }
}

/// A stream, or a refusal.
pub(crate) struct EventStream(Response);

impl IntoResponse for EventStream {
    fn into_response(self) -> Response {
        self.0
    }
}

impl Described for EventStream {
    fn describe(operation: &mut Operation<'_>) {
        operation
            .header("Last-Event-ID", "The number of the last event seen. By default, only new ones follow.");
        operation.text(200, "text/event-stream", "`status` carries a `Status`, and `event` an `EventView`.");
        operation.refusals();
    }
}

/// Answers with a stream that ends when the reader leaves, or when the reader's session or token ends.
pub(crate) async fn stream(
    _: Reader,
    State(s): State<Arc<ServerState>>,
    Extension(streams): Extension<Arc<Streams>>,
    Extension(caller): Extension<Caller>,
    headers: HeaderMap,
) -> EventStream {
    let last_event = match s.control.status().await {
        Ok(status) => status.last_event,
        Err(refusal) => return EventStream(refusal_response(&refusal)),
    };
    let seen = headers.get("last-event-id").and_then(|id| id.to_str().ok()?.parse().ok());
    // Only a caller on this machine can have come here without credentials.
    let is_exempt = caller.address.to_canonical().is_loopback() && s.access.holder(&headers).is_none();
    let credentials = (!is_exempt).then_some(headers);
    EventStream(
        match start(s, streams, credentials, seen.map_or(last_event, |seen: u64| seen.min(last_event))) {
            Some(body) => {
                let headers =
                    [(header::CONTENT_TYPE, "text/event-stream"), (header::CACHE_CONTROL, "no-store")];
                (headers, Body::new(body)).into_response()
            }
            None => refusal_response(&ApiError::failed(format!(
                "{MAX_STREAMS} consoles are open at this node: close one, or use another node"
            ))),
        },
    )
}

/// Starts the writer of a stream with the events after the number `after`. `None`: there are too many
/// streams.
fn start(
    state: Arc<ServerState>,
    streams: Arc<Streams>,
    credentials: Option<HeaderMap>,
    after: u64,
) -> Option<StreamBody> {
    let slot = Arc::clone(&streams.free).try_acquire_owned().ok()?;
    let (parts, body) = mpsc::channel(1);
    let now = Instant::now();
    let writer = StreamWriter {
        state,
        streams,
        credentials,
        parts,
        after,
        status: Bytes::new(),
        began: now,
        wrote: now,
    };
    tokio::spawn(writer.run(slot));
    Some(StreamBody(body))
}

/// Writes one stream.
struct StreamWriter {
    state: Arc<ServerState>,
    streams: Arc<Streams>,
    /// The headers with the reader's token or cookie.
    credentials: Option<HeaderMap>,
    parts: mpsc::Sender<Bytes>,
    /// The number of the last event that was written.
    after: u64,
    /// The last status that was written.
    status: Bytes,
    began: Instant,
    /// When the reader took the last part.
    wrote: Instant,
}

impl StreamWriter {
    async fn run(mut self, _slot: OwnedSemaphorePermit) {
        let mut ticks = interval(STATUS_INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            let part = tokio::select! {
                biased;
                () = self.parts.closed() => return,
                _ = ticks.tick() => self.next_status().await,
                () = self.state.control.new_events(self.after) => self.next_events().await,
            };
            if self.is_over() {
                return;
            }
            let Some(part) = part else { continue };
            if !matches!(timeout(READER_TIMEOUT, self.parts.send(part)).await, Ok(Ok(()))) {
                return;
            }
            self.wrote = Instant::now();
        }
    }

    fn is_over(&self) -> bool {
        let access = &self.state.access;
        self.credentials.as_ref().is_some_and(|headers| {
            access.token_holder(headers).is_none()
                && (self.began.elapsed() >= SESSION_STREAM_TIME || access.session(headers).is_none())
        })
    }

    /// The present status if it has changed, or a comment if the stream was silent for a while.
    async fn next_status(&mut self) -> Option<Bytes> {
        let status = self.streams.status(&*self.state.control).await;
        if let Some(status) = status.filter(|status| *status != self.status) {
            self.status = status.clone();
            return Some(status);
        }
        (self.wrote.elapsed() >= COMMENT_INTERVAL).then(|| Bytes::from_static(b":\n\n"))
    }

    async fn next_events(&mut self) -> Option<Bytes> {
        let events = self.state.control.events(self.after, 0, PAGE_SIZE).await.unwrap_or_default();
        let Some(last) = events.last() else {
            // The events can't be read now. Without this pause, the writer would ask again at once.
            sleep(STATUS_INTERVAL).await;
            return None;
        };
        self.after = last.number;
        let parts: String = events.iter().filter_map(|e| part("event", Some(e.number), e)).collect();
        Some(Bytes::from(parts))
    }
}

/// One server-sent event. JSON has no line breaks, so the data is one line.
fn part<T: Serialize>(kind: &str, id: Option<u64>, data: &T) -> Option<String> {
    let data = serde_json::to_string(data).ok()?;
    let id = id.map(|id| format!("id: {id}\n")).unwrap_or_default();
    Some(format!("event: {kind}\n{id}data: {data}\n\n"))
}

/// The body of the answer.
struct StreamBody(mpsc::Receiver<Bytes>);

impl hyper::body::Body for StreamBody {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        self.0.poll_recv(cx).map(|part| part.map(|part| Ok(Frame::data(part))))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fuzzing::server_state;

    fn open(streams: &Arc<Streams>) -> Option<StreamBody> {
        start(server_state(), Arc::clone(streams), None, 0)
    }

    #[tokio::test(start_paused = true)]
    async fn a_reader_that_takes_nothing_loses_its_place() {
        let streams = Arc::new(Streams::default());
        let silent: Vec<_> = (0..MAX_STREAMS).map(|_| open(&streams).unwrap()).collect();
        assert!(open(&streams).is_none());
        // One comment waits for its reader, and the next one can't be written.
        let freed = timeout(READER_TIMEOUT * 3, streams.free.acquire()).await;
        assert!(freed.is_ok());
        drop(silent);
    }

    #[tokio::test(start_paused = true)]
    async fn a_stream_ends_with_its_reader() {
        let streams = Arc::new(Streams::default());
        drop(open(&streams).unwrap());
        let all = u32::try_from(MAX_STREAMS).unwrap();
        assert!(timeout(STATUS_INTERVAL * 5, streams.free.acquire_many(all)).await.is_ok());
    }
}
