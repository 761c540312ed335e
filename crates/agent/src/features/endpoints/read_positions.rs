//! Asks databases for their positions on behalf of strong readers. One question serves all requests that
//! have arrived before it was sent. The questions have streams of their own, because calls share their
//! connection and their thread with the heartbeat.

use std::io;
use std::sync::{Arc, Weak};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, sleep, timeout};
use trine_engine_core::Role;
use trine_platform::BoxStream;
use trine_protocol::{Epoch, NodeName, Position};

use super::Context;
use crate::shared::{Waiter, primary_permit};

/// A standby looks at its replay at this interval, and answers after so many looks in any case. Timers round
/// up to the next millisecond.
const POLLS: (Duration, usize) = (Duration::from_micros(50), 10);

/// How long a question to the primary waits for the readers that the one before has led it to expect.
const FILL_TIMEOUT: Duration = Duration::from_micros(500);

/// A lost machine sends no reset. After this time, the question is repeated on a new stream.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(1);
const RETRY_DELAY: Duration = Duration::from_millis(10);

/// The answering node closes a stream after this time without a question.
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);

/// The first line of a stream of questions. Each question and each answer is a position, and epoch 0 is none.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct PositionsPreface {
    asks_primary: bool,
    /// A reformed group may use the number of an epoch again.
    group: String,
}

impl PositionsPreface {
    fn new(node: &Context, asks_primary: bool) -> Self {
        let state = node.state();
        Self { asks_primary, group: format!("{}-{}", state.generation, state.group) }
    }
}

/// Waits until the database of `whom` has reached `wanted`, and returns a position from after this call.
pub(super) fn ask(
    node: &Arc<Context>,
    whom: &NodeName,
    is_primary: bool,
    wanted: Position,
) -> oneshot::Receiver<Position> {
    let start = || {
        let (queue, waiters) = mpsc::unbounded_channel();
        tokio::spawn(keep_asking(Arc::downgrade(node), whom.clone(), is_primary, waiters));
        queue
    };
    let mut queues = node.routes.strong.queues.lock();
    queues.retain(|_, queue| !queue.is_closed());
    let (tell, answer) = oneshot::channel();
    let _ = queues.entry((whom.clone(), is_primary)).or_insert_with(start).send((wanted, tell));
    answer
}

async fn keep_asking(
    node: Weak<Context>,
    whom: NodeName,
    is_primary: bool,
    mut queue: mpsc::UnboundedReceiver<Waiter>,
) {
    let (mut waiters, mut stream, mut expected) = (Vec::new(), None, 0);
    while !waiters.is_empty() || queue.recv_many(&mut waiters, 1).await > 0 {
        // A question costs the same for one reader as for thirty.
        let fill =
            async { while waiters.len() < expected && queue.recv_many(&mut waiters, expected).await > 0 {} };
        let _ = timeout(FILL_TIMEOUT, fill).await;
        waiters.extend(std::iter::from_fn(|| queue.try_recv().ok()));
        waiters.retain(|(_, tell)| !tell.is_closed());
        let Some(wanted) = waiters.iter().map(|(wanted, _)| *wanted).min() else { continue };
        let Some(node) = node.upgrade() else { return };
        let question = async {
            if whom == *node.me() {
                return Ok(own_position(&node, is_primary, wanted).await);
            }
            // A stream whose question is dropped must go, too: its next answer would be an old one.
            let mut open = match stream.take() {
                Some(open) => open,
                None => node
                    .peers
                    .open_stream(&whom, &PositionsPreface::new(&node, is_primary))
                    .await
                    .map_err(io::Error::other)?,
            };
            send(&mut open, wanted).await?;
            let answer = receive(&mut open).await?;
            stream = Some(open);
            io::Result::Ok(Some(answer).filter(|at| at.epoch != Epoch::ZERO))
        };
        let asked = Instant::now();
        match timeout(node.clock.patient(ANSWER_TIMEOUT), question).await {
            Ok(Ok(Some(at))) => {
                if is_primary {
                    // The slowest quarter is not waited for, and neither is anybody with one or two readers.
                    expected = (waiters.len() + queue.len()) * 3 / 4;
                } else {
                    node.routes.strong.shown.lock().insert(whom.clone(), (asked, at));
                }
                for (_, tell) in waiters.extract_if(.., |(wanted, _)| *wanted <= at) {
                    let _ = tell.send(at);
                }
            }
            _ => sleep(RETRY_DELAY).await,
        }
    }
}

/// Answers the questions of another node.
pub(crate) async fn tell_positions(node: &Context, preface: PositionsPreface, mut stream: BoxStream) {
    while let Ok(Ok(wanted)) = timeout(IDLE_TIMEOUT, receive(&mut stream)).await
        && let Ok(at) =
            timeout(node.clock.patient(ANSWER_TIMEOUT), own_position(node, preface.asks_primary, wanted))
                .await
        && preface == PositionsPreface::new(node, preface.asks_primary)
        && send(&mut stream, at.unwrap_or_default()).await.is_ok()
    {}
}

async fn own_position(node: &Context, is_primary: bool, wanted: Position) -> Option<Position> {
    if is_primary {
        let epoch = node.serving.epoch().filter(|epoch| primary_permit(node, *epoch).is_some())?;
        let offset = node.connections.read_offset(Role::Primary).await.ok()?;
        return primary_permit(node, epoch).map(|_| Position { epoch, offset });
    }
    // The epoch comes first: a copy that has had its log never returns to an earlier one's.
    let epoch = node.inspection.borrow().position?.epoch;
    if epoch < wanted.epoch || !crate::shared::is_readable(node) {
        return None;
    }
    let mut at = Position { epoch, offset: 0 };
    for _ in 0..POLLS.1 {
        at.offset = node.connections.read_offset(Role::Standby).await.ok()?;
        if at >= wanted {
            break;
        }
        sleep(POLLS.0).await;
    }
    Some(at)
}

async fn send(stream: &mut BoxStream, at: Position) -> io::Result<()> {
    stream.write_all([at.epoch.0, at.offset].map(u64::to_be_bytes).as_flattened()).await?;
    stream.flush().await
}

async fn receive(stream: &mut BoxStream) -> io::Result<Position> {
    Ok(Position { epoch: Epoch(stream.read_u64().await?), offset: stream.read_u64().await? })
}
