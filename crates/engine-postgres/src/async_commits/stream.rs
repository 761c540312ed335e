//! A client's connection to the primary, with the waits that its requests and those of others need.

use std::collections::HashMap;
use std::io;
use std::mem::{replace, take};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, ReadBuf};
use tokio::time::Instant;
use trine_engine_core::common::answer_gate::AnswerGate;
use trine_platform::{BoxFuture, BoxStream};

use super::commits::{Commits, Running};
use super::session::Session;
use super::stored_code::{StoredCode, unknown};
use super::words::{COUNTS, DECODES, DEFINES, Effects, INSTALLS, LOOKS, LOWERS, RESETS, RISKS};

/// Messages that call `current_setting`, `pg_backend_pid` and `current_database`. Unlike a query, a
/// `FunctionCall` leaves the session's unnamed statement alone.
const ASK_LEVEL: &[u8] = b"F\0\0\0\x24\0\0\x08\x1d\0\0\0\x01\0\0\0\x12synchronous_commit\0\0";
const ASK_PID: &[u8] = b"F\0\0\0\x0e\0\0\x07\xea\0\0\0\0\0\0";
const ASK_DATABASE: &[u8] = b"F\0\0\0\x0e\0\0\x03\x5d\0\0\0\0\0\0";

/// What the sessions of one primary share.
#[derive(Debug)]
pub(crate) struct CommitWatch {
    pub(super) commits: Arc<Commits>,
    pub(crate) gate: Arc<AnswerGate>,
    pub(super) databases: Mutex<HashMap<String, Arc<StoredCode>>>,
}

/// A session's `synchronous_commit`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Level {
    Safe,
    Off,
    /// `local` or `remote_write`.
    Lowered,
    /// A request may have changed it. The server is asked when the transaction has ended.
    Unknown,
}

pub(super) fn watched(stream: BoxStream, watch: Arc<CommitWatch>, has_logged_in: bool) -> BoxStream {
    let mut watched = WatchedStream::Ready(Box::new(Connection {
        stream,
        watch,
        session: Session::new(unknown(), has_logged_in),
        backend: None,
        level: Level::Unknown,
        login_level: None,
        running: None,
        unanswered: 0,
        uncommitted: 0,
        needs_round: false,
        has_changes: false,
        scanned: 0,
        held: Vec::new(),
    }));
    if has_logged_in {
        watched.begin(Connection::ask_questions);
    }
    Box::new(watched)
}

struct Connection {
    stream: BoxStream,
    watch: Arc<CommitWatch>,
    session: Session,
    /// The PID and the database, once the server has told them.
    backend: Option<(i32, Arc<StoredCode>)>,
    level: Level,
    /// The level to which `RESET` leads.
    login_level: Option<Level>,
    running: Option<Running>,
    /// The effects of the unanswered requests, and of the whole transaction.
    unanswered: Effects,
    uncommitted: Effects,
    /// Why the held answer waits: for a round of the gate, or because it may have a logical slot's changes.
    needs_round: bool,
    has_changes: bool,
    /// How many of the bytes that the caller offers have been read, but not yet sent.
    scanned: usize,
    /// The server's bytes that the caller gets next.
    held: Vec<u8>,
}

impl Connection {
    /// Returns whether the request must wait for [`Self::level_sequences`].
    fn on_request(&mut self, bytes: &[u8]) -> bool {
        if let Some((_, code)) = &self.backend {
            let (names, is_due) = code.names();
            self.session.set_names(names);
            if is_due {
                drop(self.read_code(code));
            }
        }
        let Some(effects) = self.session.on_request(bytes) else { return false };
        let is_plain = self.level == Level::Safe && self.login_level == Some(Level::Safe);
        if effects & LOWERS != 0 || (effects & RESETS != 0 && !is_plain) {
            self.level = Level::Unknown;
        }
        if self.level != Level::Safe {
            self.running.get_or_insert_with(|| Running::new(&self.watch.commits));
        }
        (self.unanswered, self.uncommitted) = (self.unanswered | effects, self.uncommitted | effects);
        effects & LOOKS != 0 && self.backend.as_ref().is_some_and(|(_, code)| !code.levelled.initialized())
    }

    async fn level_sequences(self: Box<Self>) -> io::Result<Box<Self>> {
        if let Some((_, code)) = self.backend.clone() {
            let level = self.watch.commits.spawn(|engine| async move {
                code.levelled.get_or_try_init(|| code.level_sequences(&engine)).await.copied()
            });
            if let Err(error) = level.await? {
                tracing::warn!(error = error.chain(), "sequences may be behind on another node");
            }
        }
        Ok(self)
    }

    fn read_code(&self, code: &Arc<StoredCode>) -> impl Future<Output: Send> + Send + use<> {
        let (code, asked) = (Arc::clone(code), Instant::now());
        self.watch.commits.spawn(|engine| async move {
            code.read(&engine, asked).await;
            Ok(())
        })
    }

    fn is_at_rest(&self) -> bool {
        self.scanned == 0 && self.session.is_at_rest()
    }

    /// Whether a transaction has ended after which the server must be asked something.
    fn has_questions(&self) -> bool {
        self.is_at_rest()
            && !self.session.is_in_transaction
            && (self.level == Level::Unknown || self.has_changed_code())
    }

    fn has_changed_code(&self) -> bool {
        self.uncommitted & INSTALLS != 0 || (self.uncommitted & DEFINES != 0 && self.uncommitted & RISKS != 0)
    }

    /// Returns whether the answer that has just been read must wait for the standbys.
    fn must_wait(&mut self) -> bool {
        let counts = self.unanswered & COUNTS != 0;
        self.has_changes = self.unanswered & DECODES != 0;
        if self.is_at_rest() {
            (self.running, self.unanswered) = (None, 0);
            if !self.session.is_in_transaction {
                self.uncommitted = 0;
            }
        }
        let commits = &self.watch.commits;
        self.needs_round = (counts || !commits.are_replicated())
            && !(self.level == Level::Off && commits.are_within_off_window());
        self.needs_round || self.has_changes
    }

    async fn ask_questions(mut self: Box<Self>) -> io::Result<Box<Self>> {
        let (is_first, before) = (self.backend.is_none(), self.level);
        let calls = [ASK_LEVEL, ASK_PID, ASK_DATABASE];
        let mut values =
            self.call(calls.get(..if is_first { 3 } else { 1 }).unwrap_or_default()).await.into_iter();
        let level = match values.next().flatten().as_deref() {
            Some("on" | "remote_apply") => Level::Safe,
            Some("off") => Level::Off,
            Some(_) => Level::Lowered,
            None => Level::Unknown,
        };
        if let (Some(Some(pid)), Some(Some(name))) = (values.next(), values.next()) {
            let mut databases = self.watch.databases.lock();
            let code = databases.entry(name.clone()).or_insert_with(|| Arc::new(StoredCode::new(name)));
            self.backend = pid.parse().ok().map(|pid| (pid, Arc::clone(code)));
        }
        if let Some((_, code)) = &self.backend
            && (self.has_changed_code() || (is_first && !code.is_known()))
        {
            self.read_code(code).await;
        }
        // The answer is for a transaction that may have had another level.
        self.level = before;
        let at_login = if self.uncommitted == 0 { level } else { Level::Unknown };
        let waits = self.must_wait();
        self.level = if self.backend.is_some() { level } else { Level::Unknown };
        self.login_level.get_or_insert(at_login);
        if waits { self.wait().await } else { Ok(self) }
    }

    /// Returns the results of function calls. What else the server sends meanwhile is for the client, such as
    /// a notification or the reason for the session's end.
    async fn call(&mut self, calls: &[&[u8]]) -> Vec<Option<String>> {
        let (mut values, mut last) = (Vec::new(), Vec::new());
        let exchange = async {
            self.stream.write_all(&calls.concat()).await?;
            self.stream.flush().await?;
            while values.len() < calls.len() {
                let mut header = [0; 5];
                self.stream.read_exact(&mut header).await?;
                let ([kind, length @ ..], mut message) = (header, header.to_vec());
                let length = u32::from_be_bytes(length).saturating_sub(4);
                (&mut self.stream).take(length.into()).read_to_end(&mut message).await?;
                match (kind, take(&mut last).as_slice()) {
                    (b'Z', [b'V', _, _, _, _, _, _, _, _, value @ ..]) => {
                        values.push(Some(String::from_utf8_lossy(value).into_owned()));
                    }
                    (b'Z', [b'E', ..]) => values.push(None),
                    (b'V' | b'E', _) => last = message,
                    (_, before) => {
                        last = before.to_vec();
                        self.held.extend(message);
                    }
                }
            }
            io::Result::Ok(())
        };
        if exchange.await.is_err() && last.first() == Some(&b'E') {
            self.held.extend(last);
        }
        values
    }

    async fn wait(self: Box<Self>) -> io::Result<Box<Self>> {
        if self.has_changes {
            // A round may commit, and the consumer would get this commit with its next call.
            let postmaster = self.watch.commits.postmaster;
            let replicated =
                self.watch.commits.spawn(|engine| async move { engine.await_sync_rule(postmaster).await });
            replicated.await?.map_err(io::Error::other)?;
        }
        if self.needs_round {
            self.watch.gate.queue().await?;
        }
        Ok(self)
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        if let (Some(running), Some((pid, _))) = (self.running.take(), &self.backend) {
            running.until_exit(*pid);
        }
    }
}

enum WatchedStream {
    Ready(Box<Connection>),
    Waiting(BoxFuture<'static, io::Result<Box<Connection>>>),
    Failed,
}

impl WatchedStream {
    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<&mut Connection>> {
        if let Self::Waiting(step) = self {
            let done = ready!(step.as_mut().poll(cx));
            *self = Self::Failed;
            // The other direction may be waiting, too.
            cx.waker().wake_by_ref();
            *self = Self::Ready(done?);
        }
        Poll::Ready(match self {
            Self::Ready(connection) => Ok(connection),
            _ => Err(io::ErrorKind::BrokenPipe.into()),
        })
    }

    fn begin<F>(&mut self, step: impl FnOnce(Box<Connection>) -> F)
    where
        F: Future<Output = io::Result<Box<Connection>>> + Send + 'static,
    {
        if let Self::Ready(connection) = replace(self, Self::Failed) {
            *self = Self::Waiting(Box::pin(step(connection)));
        }
    }
}

impl AsyncRead for WatchedStream {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        let connection = ready!(this.poll_ready(cx))?;
        if connection.held.is_empty() {
            let before = buf.filled().len();
            ready!(Pin::new(&mut connection.stream).poll_read(cx, buf))?;
            let Some(bytes @ [_, ..]) = buf.filled().get(before..) else { return Poll::Ready(Ok(())) };
            connection.session.on_answer(bytes);
            let has_questions = connection.has_questions();
            if !has_questions && !connection.must_wait() {
                return Poll::Ready(Ok(()));
            }
            connection.held = bytes.to_vec();
            buf.set_filled(before);
            if has_questions { this.begin(Connection::ask_questions) } else { this.begin(Connection::wait) }
        }
        let held = &mut ready!(this.poll_ready(cx))?.held;
        let rest = held.split_off(held.len().min(buf.remaining()));
        buf.put_slice(&replace(held, rest));
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for WatchedStream {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let this = self.get_mut();
        let connection = ready!(this.poll_ready(cx))?;
        if let Some(new @ [_, ..]) = bytes.get(connection.scanned..) {
            connection.scanned = bytes.len();
            if connection.on_request(new) {
                this.begin(Connection::level_sequences);
            }
        }
        let connection = ready!(this.poll_ready(cx))?;
        let written = ready!(Pin::new(&mut connection.stream).poll_write(cx, bytes))?;
        connection.scanned -= written;
        Poll::Ready(Ok(written))
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut ready!(self.get_mut().poll_ready(cx))?.stream).poll_flush(cx)
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut ready!(self.get_mut().poll_ready(cx))?.stream).poll_shutdown(cx)
    }
}
