//! Holds a primary's answers while it may show a commit that the sync rule lacks.
//!
//! A cancel or a kill ends a commit's wait for the standbys, and the database then shows the commit to every
//! session. Any answer can tell of it: the OK of a retry, a duplicate key, a row. So all answers wait until a
//! later commit has passed the sync rule.
//!
//! # Invariants
//! The database leaves a trace *before* it shows such a commit, and the gate looks for the trace *after* it
//! has read an answer. So no timing is involved.

use std::fmt;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use async_trait::async_trait;
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::Instant;
use trine_platform::{BoxFuture, BoxStream};

use crate::EngineError;

/// Answers that wait for less time are no news.
const ALARM_AFTER: Duration = Duration::from_secs(3);

/// Knows whether a primary has ended a commit's wait for the standbys.
#[async_trait]
pub trait WaitWitness: Send + Sync + fmt::Debug + 'static {
    /// Returns `true` only if no wait was cut short since the last successful [`settle`](Self::settle) began.
    /// Called for each answer, so it may cost two system calls.
    fn is_quiet(&self) -> bool;

    /// Returns once the sync rule has each commit that was visible at the call. Calls never overlap.
    ///
    /// # Errors
    /// Nothing is proven. After [`EngineError::BarrierCancelled`], the gate calls again.
    async fn settle(&self) -> Result<(), EngineError>;

    /// Why clients get no answers while a round lasts.
    fn reason(&self) -> &'static str {
        "all answers wait until the standbys have a commit whose wait was cancelled"
    }
}

/// The gate for the answers of one primary.
#[derive(Debug)]
pub struct AnswerGate {
    witness: Box<dyn WaitWitness>,
    /// The number of the last round of `settle` that has succeeded. Locked during a round.
    settled: Arc<tokio::sync::Mutex<u64>>,
    /// The number of the latest round, and its beginning while it lasts.
    round: Mutex<(u64, Option<Instant>)>,
}

impl AnswerGate {
    /// Creates the gate. The witness must be older than the open barrier, which covers all before it.
    pub fn new(witness: impl WaitWitness) -> Arc<Self> {
        Arc::new(Self { witness: Box::new(witness), settled: Arc::default(), round: Mutex::default() })
    }

    /// Leads a client's connection to the database through the gate.
    pub fn guard(self: Arc<Self>, database: BoxStream) -> BoxStream {
        Box::new(GatedStream { database, gate: self, held: Vec::new(), wait: None })
    }

    /// Says why clients get no answers, if this has lasted for a while.
    pub fn alarm(&self) -> Option<String> {
        let text = self.witness.reason();
        self.round.lock().1.filter(|began| began.elapsed() >= ALARM_AFTER).map(|_| text.to_owned())
    }

    /// Waits for a round in a task. A session stops reading while it moves, and its place in the queue of the
    /// lock would hold up all others.
    pub fn queue(self: &Arc<Self>) -> BoxFuture<'static, io::Result<()>> {
        let mut task = tokio::task::JoinSet::new();
        task.spawn(Arc::clone(self).pass());
        Box::pin(async move { task.join_next().await.ok_or(io::ErrorKind::Interrupted)?? })
    }

    /// Waits for a round that begins after this call. One round serves all who wait for it.
    async fn pass(self: Arc<Self>) -> io::Result<()> {
        let (before, _) = *self.round.lock();
        let mut settled = Arc::clone(&self.settled).lock_owned().await;
        if *settled > before || self.witness.is_quiet() {
            return Ok(());
        }
        // The round outlives its client. Otherwise each client that gives up would leave a commit behind that
        // waits, until the database has no connection left.
        let round = tokio::spawn(async move {
            let number = self.round.lock().0 + 1;
            *self.round.lock() = (number, Some(Instant::now()));
            let mut outcome = self.witness.settle().await;
            while let Err(EngineError::BarrierCancelled(_)) = outcome {
                outcome = self.witness.settle().await;
            }
            self.round.lock().1 = None;
            outcome.map(|()| *settled = number).map_err(|error| {
                tracing::warn!(error = error.chain(), "ended a session: its answer is not known to be safe");
                io::Error::other(error)
            })
        });
        round.await?
    }
}

/// The gate of the database process that was promoted last.
#[derive(Debug, Default)]
pub struct PrimaryGate(Mutex<Option<(u32, Arc<AnswerGate>)>>);

impl PrimaryGate {
    /// Gives the process `database` a new gate.
    pub fn set(&self, database: u32, witness: impl WaitWitness) {
        *self.0.lock() = Some((database, AnswerGate::new(witness)));
    }

    /// The gate of the process `database`. `None`: it is a standby.
    pub fn of(&self, database: u32) -> Option<Arc<AnswerGate>> {
        let gate = self.0.lock().clone();
        gate.filter(|(of, _)| *of == database).map(|(_, gate)| gate)
    }

    /// Leads a connection to the process `database` through its gate, if it has one.
    pub fn guard(&self, database: u32, stream: BoxStream) -> BoxStream {
        match self.of(database) {
            Some(gate) => gate.guard(stream),
            None => stream,
        }
    }
}

struct GatedStream {
    database: BoxStream,
    gate: Arc<AnswerGate>,
    /// Bytes of the database that the reader gets once `wait` is over.
    held: Vec<u8>,
    wait: Option<BoxFuture<'static, io::Result<()>>>,
}

impl AsyncRead for GatedStream {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        if this.held.is_empty() {
            let before = buf.filled().len();
            ready!(Pin::new(&mut this.database).poll_read(cx, buf))?;
            if buf.filled().len() == before || this.gate.witness.is_quiet() {
                return Poll::Ready(Ok(()));
            }
            this.held = buf.filled().get(before..).unwrap_or_default().to_vec();
            buf.set_filled(before);
            this.wait = Some(this.gate.queue());
        }
        if let Some(wait) = &mut this.wait {
            if let Err(error) = ready!(wait.as_mut().poll(cx)) {
                // A reader that tries again must not get the bytes for free.
                *wait = this.gate.queue();
                return Poll::Ready(Err(error));
            }
            this.wait = None;
        }
        let rest = this.held.split_off(this.held.len().min(buf.remaining()));
        buf.put_slice(&std::mem::replace(&mut this.held, rest));
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for GatedStream {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.database).poll_write(cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.database).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.database).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::sync::Semaphore;
    use tokio::time::sleep;

    use super::*;

    /// Never quiet. Each round takes one permit, and fails if the semaphore is closed.
    #[async_trait]
    impl WaitWitness for Arc<Semaphore> {
        fn is_quiet(&self) -> bool {
            false
        }

        async fn settle(&self) -> Result<(), EngineError> {
            self.acquire().await.map(|permit| permit.forget()).map_err(|_| EngineError::NotRunning)
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_session_that_stops_reading_holds_up_no_other() {
        let rounds = Arc::new(Semaphore::new(0));
        let (gate, mut streams) = (AnswerGate::new(rounds.clone()), Vec::new());
        for byte in 0..3 {
            let (near, mut far) = tokio::io::duplex(8);
            far.write_u8(byte).await.unwrap();
            let mut stream = gate.clone().guard(Box::new(near));
            assert!(tokio::time::timeout(ALARM_AFTER, stream.read_u8()).await.is_err());
            streams.push(stream);
        }
        rounds.add_permits(2);
        let mut last = streams.pop().unwrap();
        assert_eq!(tokio::time::timeout(ALARM_AFTER, last.read_u8()).await.unwrap().unwrap(), 2);
    }

    #[tokio::test(start_paused = true)]
    async fn an_answer_needs_a_round_that_began_after_it() {
        let rounds = Arc::new(Semaphore::new(0));
        let gate = AnswerGate::new(rounds.clone());
        #[expect(clippy::async_yields_async, reason = "the read goes on in its task")]
        let answer = async |byte| {
            let (near, mut far) = tokio::io::duplex(8);
            far.write_u8(byte).await.unwrap();
            let mut stream = gate.clone().guard(Box::new(near));
            let read = tokio::spawn(async move { stream.read_u8().await.ok() });
            sleep(ALARM_AFTER).await;
            read
        };
        let (first, second, third) = (answer(1).await, answer(2).await, answer(3).await);
        assert!(!first.is_finished() && gate.alarm().is_some());
        rounds.add_permits(1);
        assert_eq!(first.await.unwrap(), Some(1));
        sleep(ALARM_AFTER).await;
        assert!(!second.is_finished() && !third.is_finished());
        second.abort();
        rounds.add_permits(1);
        assert_eq!((third.await.unwrap(), gate.alarm()), (Some(3), None));
        rounds.close();
        assert_eq!(answer(4).await.await.unwrap(), None);
    }
}
