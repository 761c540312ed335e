//! What a node does with its own sessions when another node asks.

use std::sync::OnceLock;
use std::time::Duration;

use bytes::Bytes;
use futures::future::join_all;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::time::timeout;
use trine_endpoint::{Endpoint, EndpointKind, PlacedSession, SessionVerdict, Target};
use trine_engine_core::EngineError;
use trine_protocol::{Epoch, NodeName};
use trine_transport::{CallRefused, parse, response_body};

use super::Context;
use super::listeners::confirm_listener;
use super::routes::{own_moves, target};
use crate::shared::{Core, HandOverNotice};

/// How long sessions may take to get ready for a pause, or to leave a standby. Writes go on meanwhile.
pub(super) const PREPARE_TIMEOUT: Duration = Duration::from_secs(4);

/// How long a switchover waits, while writes go on, for the transactions, cursors and locks that are open.
const GRACE: Duration = Duration::from_secs(5);

/// How long a node may take for an answer that needs no work.
pub(super) const ANSWER_TIMEOUT: Duration = Duration::from_secs(1);

/// A transaction whose client has been silent for so long in a pause may be waiting for a paused session.
pub(super) const STALL_TIME: Duration = Duration::from_millis(200);

/// After these times, an announced stop of a primary or a standby is forgotten.
const PRIMARY_NOTICE: Duration = Duration::from_secs(20);
const STANDBY_NOTICE: Duration = Duration::from_secs(7);

/// The body of the method `sessions`.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum SessionCall {
    /// The steps of a hand-over, in their order. `Prepare` is answered with the number of sessions that have
    /// outlasted their grace. `Pause` is answered with the number of listeners.
    Announce {
        epoch: Epoch,
        is_switchover: bool,
    },
    LogInAhead(Epoch),
    Prepare(Epoch),
    Pause(Epoch),
    /// Whether an open transaction waits for its client.
    HasStalled,
    /// Lets the sessions go on until the next `Pause`, except those that have stalled the last one.
    Interlude(Epoch),
    Settle {
        epoch: Epoch,
        listeners: usize,
    },
    /// The caller is about to stop its standby.
    AnnounceStop,
    AwaitReaders,
    ConfirmListener(Epoch),
    PasswordHashes(String),
    HiddenState,
    RunsDdl,
    CancelKey(Vec<u8>),
    /// The sessions of these nodes' databases.
    Survey(Vec<NodeName>),
    /// The addresses and numbers of the sessions at the database of that node.
    Placed(NodeName),
    /// The counts since the agent's start, or since the hand-over of this epoch began.
    Moves(Option<Epoch>),
}

/// A session that would not move.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct EndingSession {
    pub(crate) node: NodeName,
    pub(crate) endpoint: String,
    pub(crate) verdict: SessionVerdict,
}

/// Calls a node, which may be this one. `None`: it fails, is late, or is too old to know the call.
pub(super) async fn ask<T: DeserializeOwned>(
    node: &Context,
    whom: &NodeName,
    call: &SessionCall,
    limit: Duration,
) -> Option<T> {
    if whom == node.me() {
        return parse(&timeout(limit, answer_session_call(node, whom, call.clone())).await.ok()?.ok()?).ok();
    }
    let answer = node.peers.call(whom, "sessions", call, limit).await;
    answer.inspect_err(|error| tracing::debug!(%whom, %error, "no answer about sessions")).ok()
}

/// Calls several nodes at once, and returns the answers that have come.
pub(super) async fn ask_all<T: DeserializeOwned>(
    node: &Context,
    nodes: &[NodeName],
    call: &SessionCall,
    limit: Duration,
) -> (Vec<NodeName>, Vec<T>) {
    let answers = join_all(nodes.iter().map(|whom| ask(node, whom, call, limit))).await;
    nodes.iter().zip(answers).filter_map(|(name, answer)| Some((name.clone(), answer?))).unzip()
}

pub(super) fn members(node: &Core) -> Vec<NodeName> {
    node.state().members.keys().cloned().collect()
}

/// The sessions that the endpoints of all nodes have at the database of `name`.
pub(crate) async fn placed_sessions(node: &Context, name: &NodeName) -> Vec<PlacedSession> {
    let call = SessionCall::Placed(name.clone());
    ask_all::<Vec<PlacedSession>>(node, &members(node), &call, ANSWER_TIMEOUT).await.1.concat()
}

pub(crate) async fn answer_session_call(
    node: &Context,
    from: &NodeName,
    call: SessionCall,
) -> Result<Bytes, CallRefused> {
    let [Some(writer), Some(reader), Some(instance)] =
        [&node.ports.writer, &node.ports.reader, &node.ports.instance].map(OnceLock::get)
    else {
        return Err(CallRefused::Unavailable("the endpoints are not open".to_owned()));
    };
    let (routes, failed) = (&node.routes, |error: EngineError| CallRefused::Failed(error.chain()));
    let is_meant =
        |notice: &HandOverNotice, epoch| notice.epoch == epoch && notice.nodes.first() == Some(from);
    let announced = |epoch| {
        let notice = routes.notices.borrow().hand_over.clone();
        notice
            .filter(|notice| is_meant(notice, epoch))
            .ok_or_else(|| CallRefused::Failed("no hand-over is under way".to_owned()))
    };
    match call {
        SessionCall::Announce { epoch, is_switchover } => {
            note_hand_over(node, from, epoch, is_switchover).await?
        }
        SessionCall::LogInAhead(epoch) => {
            if let [_, successor] = announced(epoch)?.nodes.as_slice() {
                writer.log_in_ahead(epoch, target(node, successor)).await;
            }
        }
        SessionCall::Prepare(epoch) => {
            let notice = announced(epoch)?;
            routes.notices.send_modify(|notices| notices.hand_over.iter_mut().for_each(|n| n.is_near = true));
            let leaving: Vec<Target> = notice.nodes.iter().map(|name| target(node, name)).collect();
            let readers = join_all(leaving.iter().map(|target| reader.left(target)));
            let is_urgent = notice.until.is_some() || node.state().is_slow(from);
            let prepared = writer.prepare(epoch, if is_urgent { Duration::ZERO } else { GRACE });
            return response_body(&tokio::join!(prepared, timeout(PREPARE_TIMEOUT, readers)).0);
        }
        SessionCall::Placed(name) => {
            let at = target(node, &name);
            return response_body(
                &[writer, reader, instance].map(|endpoint| endpoint.placed_at(&at)).concat(),
            );
        }
        SessionCall::Pause(epoch) => {
            announced(epoch)?;
            pause_own_sessions(node, epoch).await;
            return response_body(&writer.listeners());
        }
        SessionCall::HasStalled => return response_body(&writer.has_stalled(STALL_TIME).await),
        // The router calls a hand-over off under the same lock, so no interlude is left behind.
        SessionCall::Interlude(epoch) => routes.notices.send_modify(|notices| {
            if let Some(notice) = notices.hand_over.as_mut().filter(|notice| is_meant(notice, epoch)) {
                writer.announce_interlude(epoch);
                notice.is_paused = false;
            }
        }),
        SessionCall::Settle { epoch, listeners } => {
            announced(epoch)?;
            // The gate of an epoch that has begun may have let a client through.
            let gate = || (node.state().epoch == epoch).then(|| (epoch.next(), listeners));
            routes.awaited_listeners.send_modify(|awaited| *awaited = gate());
            writer.settle_listeners().await;
        }
        SessionCall::AnnounceStop => routes.notices.send_modify(|notices| {
            notices.stopping.insert(from.clone(), node.clock.now() + STANDBY_NOTICE);
        }),
        SessionCall::AwaitReaders => {
            let (standby, mut notices) = (target(node, from), routes.notices.subscribe());
            tokio::select! {
                () = reader.left(&standby) => {}
                _ = notices.wait_for(|notices| !notices.stopping.contains_key(from)) => {}
            }
        }
        SessionCall::ConfirmListener(epoch) => {
            return response_body(&confirm_listener(routes, epoch, &*node.clock).await);
        }
        SessionCall::PasswordHashes(user) => {
            let stored = match &node.sessions {
                Some(sessions) => sessions.password_hashes(&user).await.map_err(failed)?,
                None => Vec::new(),
            };
            return response_body(&[stored, trine_endpoint::heard_passwords(&user)].concat());
        }
        SessionCall::HiddenState => {
            return response_body(&match &node.sessions {
                Some(sessions) => sessions.hidden_state().await.map_err(failed)?,
                None => Vec::new(),
            });
        }
        SessionCall::RunsDdl => {
            let Some(checks) = &node.switchover else { return response_body(&false) };
            return response_body(&checks.running_ddl(ANSWER_TIMEOUT).await.map_err(failed)?.is_some());
        }
        SessionCall::CancelKey(key) => {
            return response_body(&writer.cancel(&key).or_else(|| reader.cancel(&key)));
        }
        SessionCall::Survey(nodes) => {
            return response_body(&survey(node, [writer, reader, instance], &nodes).await);
        }
        SessionCall::Moves(None) => return response_body(&own_moves(node)),
        SessionCall::Moves(Some(epoch)) => {
            let before = routes.moves_before.borrow().clone().filter(|(of, _)| *of == epoch);
            return response_body(&before.map(|(_, before)| own_moves(node).since(&before)));
        }
    }
    response_body(&())
}

async fn note_hand_over(
    node: &Context,
    from: &NodeName,
    epoch: Epoch,
    is_switchover: bool,
) -> Result<(), CallRefused> {
    // The primary may have heard of the switchover first.
    let mut states = node.consensus.state();
    let known = states.wait_for(|state| {
        state.epoch >= epoch
            && state.leadership().is_some_and(|led| led.successor.is_some() || !is_switchover)
    });
    let _ = timeout(ANSWER_TIMEOUT, known).await;
    let state = node.state();
    let Some(led) = state.leadership().filter(|led| state.epoch == epoch && led.primary == *from) else {
        return Err(CallRefused::NotAllowed(format!("{from} is not the primary of epoch {epoch}")));
    };
    let nodes = std::iter::once(from).chain(&led.successor).cloned().collect();
    let until = (!is_switchover).then(|| node.clock.now() + PRIMARY_NOTICE);
    node.routes.notices.send_modify(|notices| {
        let is_paused = notices.hand_over.as_ref().is_some_and(|last| last.epoch == epoch && last.is_paused);
        notices.hand_over = Some(HandOverNotice { epoch, nodes, until, is_near: is_paused, is_paused });
    });
    Ok(())
}

/// Returns when no session of this node's endpoints has a transaction on the primary, or will begin one.
pub(super) async fn pause_own_sessions(node: &Context, epoch: Epoch) {
    node.routes.notices.send_modify(|notices| notices.hand_over.iter_mut().for_each(|n| n.is_paused = true));
    let Some((writer, instance)) = node.ports.writer.get().zip(node.ports.instance.get()) else {
        return;
    };
    let _ = node.routes.writer.subscribe().wait_for(|route| route.drain || route.epoch != epoch).await;
    let _ = writer.busy().watch().wait_for(|busy| *busy == 0).await;
    if node.routes.instance.borrow().drain {
        let _ = instance.busy().watch().wait_for(|busy| *busy == 0).await;
    }
}

/// The number of sessions that would move, and the others.
async fn survey(node: &Context, endpoints: [&Endpoint; 3], nodes: &[NodeName]) -> (u64, Vec<EndingSession>) {
    let targets: Vec<Target> = nodes.iter().map(|name| target(node, name)).collect();
    let is_meant = |target: &Target| targets.contains(target);
    let verdicts = join_all(endpoints.map(|endpoint| endpoint.survey(is_meant))).await;
    let (mut movable, mut ending) = (0, Vec::new());
    for (kind, verdicts) in
        [EndpointKind::Writer, EndpointKind::Reader, EndpointKind::Instance].iter().zip(verdicts)
    {
        for verdict in verdicts {
            match verdict.obstacle {
                None => movable += 1,
                Some(_) => ending.push(EndingSession {
                    node: node.me().clone(),
                    endpoint: kind.to_string(),
                    verdict,
                }),
            }
        }
    }
    (movable, ending)
}
