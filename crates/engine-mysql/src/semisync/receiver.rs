//! What a standby's agent does for its receiver: it forwards the receiver's connections to the primary,
//! exchanges messages with the primary's agent, and keeps the receiver as the primary wants it.

use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, MissedTickBehavior, interval, sleep, timeout};
use trine_engine_core::{EngineError, PeerConnector, PeerRequest};
use trine_protocol::{Epoch, NodeName};

use super::stream::{EventReader, READ_SIZE};
use crate::dialect::Dialect;
use crate::receiver_proxy::ReceiverProxy;
use crate::relay_flush::RelayFlush;
use crate::session::MysqlSession;
use crate::standby_registry::StandbyProgress;
use crate::state::Mysql;
use crate::tunnel_messages::{TunnelHello, TunnelReply, receive_json, send_json};

/// The pause before a broken connection is tried again.
const RETRY_DELAY: Duration = Duration::from_millis(50);
/// How often a standby reads and reports its progress. It also does so after each reply of the primary.
const REPORT_INTERVAL: Duration = Duration::from_millis(25);
/// How often it asks whether its receiver still acknowledges. The database computes all its counters for
/// that.
const ACK_CHECK_INTERVAL: Duration = Duration::from_millis(250);

impl ReceiverProxy {
    /// Serves the receiver on `port`, and opens a stream on which the primary says whether this standby's
    /// acknowledgements count.
    ///
    /// `applied`: the last transaction that this standby has applied. `cut_after`: the relay log may end
    /// with a part of the transaction after this one, from another server.
    pub(crate) fn open(
        engine: &Arc<Mysql>,
        port: io::Result<TcpListener>,
        upstream: NodeName,
        epoch: Epoch,
        applied: u64,
        cut_after: Option<u64>,
    ) -> Result<Self, EngineError> {
        let failed = |source| EngineError::Peer { action: "open a port for", node: upstream.clone(), source };
        let listener = port.map_err(failed)?;
        let address = listener.local_addr().map_err(failed)?;
        let peers = engine.peers()?;
        let acknowledges = Arc::new(AtomicBool::new(false));
        let (replies, reply) = watch::channel(None);
        let progress = watch::channel(StandbyProgress { received: 0, applied, streaming: false }).0;
        let flush =
            engine.running().relay_flush.get_or_insert_with(|| RelayFlush::new(engine.paths.logs())).clone();
        let route = ReceiverRoute {
            flush: flush.clone(),
            engine: Arc::downgrade(engine),
            peers: Arc::clone(&peers),
            upstream: upstream.clone(),
            epoch,
            acknowledges: Arc::clone(&acknowledges),
            skipped_server: (engine.config.dialect == Dialect::MariaDb).then_some(engine.config.server_id),
        };
        let forwarder = forward_connections(listener, route, cut_after);
        let report = report_progress(peers, upstream, progress.subscribe(), replies);
        Ok(Self {
            address,
            acknowledges,
            reply,
            progress,
            flush,
            forwarder: engine.threads.start_task(forwarder),
            report: engine.threads.start_task(report),
            reconcile: None,
        })
    }

    /// Keeps the receiver as the primary wants it from now on. The receiver does not acknowledge before it
    /// has received the log up to `caught_up`.
    pub(crate) fn start_reconciling(&mut self, engine: &Arc<Mysql>, caught_up: u64) {
        let (reply, acknowledges) = (self.reply.clone(), Arc::clone(&self.acknowledges));
        let (progress, flush) = (self.progress.clone(), self.flush.clone());
        let work =
            reconcile_receiver(Arc::downgrade(engine), reply, acknowledges, progress, flush, caught_up);
        self.reconcile = engine.threads.start_task(work);
    }
}

impl Mysql {
    /// Closes the proxy, if there is one. Then nothing comes in from a primary's agent any more.
    pub(crate) async fn close_receiver_proxy(&self) {
        let mut receiver_proxy = self.receiver_proxy.lock().await;
        if let Some(open) = receiver_proxy.as_mut() {
            open.close().await;
        }
        *receiver_proxy = None;
    }
}

/// Where the receiver's connections are forwarded to, and what the primary's agent is told of them.
#[derive(Clone)]
struct ReceiverRoute {
    flush: RelayFlush,
    engine: Weak<Mysql>,
    peers: Arc<dyn PeerConnector>,
    upstream: NodeName,
    epoch: Epoch,
    acknowledges: Arc<AtomicBool>,
    /// The server whose transactions the receiver would skip.
    skipped_server: Option<u32>,
}

/// Forwards the receiver's connections to the primary's database.
async fn forward_connections(listener: TcpListener, route: ReceiverRoute, cut_after: Option<u64>) {
    let mut is_first = true;
    let mut open = JoinSet::new();
    let why = loop {
        let accepted = tokio::select! {
            why = route.flush.failure() => break why,
            accepted = listener.accept() => accepted,
        };
        let receiver = match accepted {
            Ok((receiver, _)) => receiver,
            Err(error) => {
                tracing::debug!(%error, "can't accept the receiver's connection");
                sleep(RETRY_DELAY).await;
                continue;
            }
        };
        let route = route.clone();
        let must_exceed = cut_after.filter(|_| !is_first);
        is_first = false;
        open.spawn(async move {
            if let Err(error) = forward_connection(receiver, &route, must_exceed).await {
                let upstream = &route.upstream;
                tracing::debug!(%upstream, %error, "the connection to the primary's binlog has ended");
            }
        });
        while open.try_join_next().is_some() {}
    };
    // The next start applies the relay log, and begins a new one.
    let Some(engine) = route.engine.upgrade() else { return };
    tracing::error!(why, "the database is restarted");
    engine.notice(format!("the database of {} is restarted: {why}", engine.config.me));
    engine.guard.kill();
}

async fn forward_connection(
    mut receiver: TcpStream,
    route: &ReceiverRoute,
    must_exceed: Option<u64>,
) -> io::Result<()> {
    // Only on its first connection does MariaDB see that the server is another, and drop the part of a
    // transaction. Later it might complete the part with that server's events, which can be split otherwise.
    if let Some((end, engine)) = must_exceed.zip(route.engine.upgrade())
        && engine.last_received(&route.flush).await.map_err(io::Error::other)? <= end
    {
        engine.running().following = None;
        return Err(io::Error::other("the receiver needs a new setup"));
    }
    receiver.set_nodelay(true)?;
    let acknowledges = route.acknowledges.load(Ordering::SeqCst);
    let received = match route.engine.upgrade().filter(|_| acknowledges) {
        Some(engine) => engine.last_received(&route.flush).await.map_err(io::Error::other)?,
        None => 0,
    };
    let hello = TunnelHello { epoch: route.epoch, acknowledges, received };
    let mut stream = route.peers.open(&route.upstream, PeerRequest::Log).await?;
    send_json(&mut stream, &hello).await?;
    let ((log, to_primary), (acks, mut to_receiver)) = (tokio::io::split(stream), receiver.split());
    tokio::select! {
        ended = deliver_log(log, &mut to_receiver, route) => ended,
        ended = route.flush.forward_acks(acks, to_primary) => ended,
    }
}

/// Passes the log on to the receiver. MariaDB's would silently skip a transaction of its own server, which
/// this copy lacks if its disk has lost it, or if it is from a backup. So the log ends before such a one.
async fn deliver_log(
    mut from: impl AsyncRead + Unpin,
    mut to: impl AsyncWrite + Unpin,
    route: &ReceiverRoute,
) -> io::Result<()> {
    let (mut events, mut piece) = (EventReader::default(), vec![0; READ_SIZE]);
    loop {
        let length = from.read(&mut piece).await?;
        let Some(read) = piece.get(..length).filter(|read| !read.is_empty()) else { return Ok(()) };
        if let Some(number) = route.skipped_server.and_then(|server| events.transaction_of(read, server)) {
            tracing::warn!(number, "this copy lacks a transaction that its own server has written");
            if let Some(engine) = route.engine.upgrade() {
                engine.running().lacks_own = Some((route.epoch, number));
            }
            return Err(io::Error::other("the receiver would skip a transaction"));
        }
        to.write_all(read).await?;
    }
}

/// Reports this standby's progress to the primary, and receives the primary's replies.
async fn report_progress(
    peers: Arc<dyn PeerConnector>,
    upstream: NodeName,
    mut progress: watch::Receiver<StandbyProgress>,
    replies: watch::Sender<Option<TunnelReply>>,
) {
    loop {
        let ended = async {
            let stream = peers.open(&upstream, PeerRequest::Progress).await?;
            let (mut read, mut write) = tokio::io::split(stream);
            let send = async {
                loop {
                    let now = *progress.borrow_and_update();
                    send_json(&mut write, &now).await?;
                    // Each reading is reported at once. The reports go on if the readings hang.
                    if let Ok(Err(closed)) = timeout(REPORT_INTERVAL * 2, progress.changed()).await {
                        return Err(io::Error::other(closed));
                    }
                }
            };
            let listen = async {
                loop {
                    let reply: TunnelReply = receive_json(&mut read).await?;
                    replies.send_replace(Some(reply));
                }
            };
            let ended: io::Result<()> = tokio::select! { ended = send => ended, ended = listen => ended };
            ended
        };
        if let Err(error) = ended.await {
            tracing::trace!(%upstream, %error, "can't report the progress to the primary");
        }
        sleep(RETRY_DELAY).await;
    }
}

/// Reads the database's progress regularly. Makes the receiver acknowledge only while the primary counts this
/// standby and the standby has caught up. Stops the receiver if the standby has errant transactions.
async fn reconcile_receiver(
    engine: Weak<Mysql>,
    mut reply: watch::Receiver<Option<TunnelReply>>,
    acknowledges: Arc<AtomicBool>,
    progress: watch::Sender<StandbyProgress>,
    flush: RelayFlush,
    caught_up: u64,
) {
    let mut ticks = interval(REPORT_INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut own = None;
    let (mut last_reading, mut ack_check) = ((0, Instant::now()), Instant::now());
    loop {
        tokio::select! {
            _ = ticks.tick() => {}
            Ok(()) = reply.changed() => {}
        }
        let Some(engine) = engine.upgrade() else { return };
        let there = {
            let now = progress.borrow();
            now.received.max(now.applied) >= caught_up
        };
        let wanted = reply.borrow_and_update().map(|t| t.counts && there);
        let done = async {
            if let Some(wanted) = wanted.filter(|w| *w != acknowledges.load(Ordering::SeqCst)) {
                engine.restart_receiver(wanted, &acknowledges).await?;
            }
            let mut session = engine.session().await?;
            let part = engine.own_transactions(&mut session).await?;
            let (on_disk, applied) = engine.config.dialect.standby_ends(&mut session).await?;
            let goes_back = applied < progress.borrow().applied;
            if own.as_ref() != Some(&part) || goes_back || engine.accepts_writes(&mut session).await? {
                let errant = engine.divergence(&mut session).await?;
                // Set only now: if the check has failed, it is made again.
                own = Some(part);
                if let Some(why) = errant {
                    // The standby must acknowledge nothing more. `follow` will report that its log has
                    // diverged.
                    tracing::error!(
                        why,
                        "this standby has diverged from the primary's binlog: its receiver is stopped"
                    );
                    session.run("stop its receiver", engine.info().stop_receiver).await?;
                    progress.send_modify(|p| p.streaming = false);
                    engine.return_session(session);
                    return Ok(());
                }
            }
            let status = engine.replication_status(&mut session).await?.unwrap_or_default();
            let is_due = ack_check.elapsed() >= ACK_CHECK_INTERVAL;
            if is_due {
                ack_check = Instant::now();
            }
            if is_due
                && acknowledges.load(Ordering::SeqCst)
                && status.receiver == "Yes"
                && engine.has_stopped_acknowledging(&mut session).await?
            {
                tracing::warn!("the receiver no longer acknowledges: it is restarted");
                engine.restart_receiver(true, &acknowledges).await?;
            }
            engine.return_session(session);
            // Only what is on disk is reported. As a rule, the flush for an acknowledgement has covered the
            // reading before this one.
            let (written, at) =
                std::mem::replace(&mut last_reading, (status.received.number, Instant::now()));
            if written > on_disk.max(progress.borrow().received) {
                flush.cover(at).await?;
            }
            let received = written.max(on_disk);
            let streaming = status.receiver == "Yes" && status.applies;
            progress.send_replace(StandbyProgress { received, applied, streaming });
            Ok::<(), EngineError>(())
        };
        if let Err(error) = done.await {
            progress.send_modify(|p| p.streaming = false);
            tracing::debug!(error = %error.chain(), "can't read the database's position");
        }
    }
}

impl Mysql {
    /// Returns the last transaction that this standby has on disk. The receiver must not be connected.
    ///
    /// The database is asked each time. The latest report to the primary can be older than the newest
    /// transactions. Commits may wait for exactly those, and MariaDB does not send them again: the primary's
    /// agent acknowledges them for this standby only if it knows that this standby has them.
    async fn last_received(&self, flush: &RelayFlush) -> Result<u64, EngineError> {
        let mut session = self.session().await?;
        let (on_disk, applied) = self.config.dialect.standby_ends(&mut session).await?;
        let status = self.replication_status(&mut session).await?.unwrap_or_default();
        self.return_session(session);
        if status.received.number > on_disk {
            flush.cover(Instant::now()).await?;
        }
        Ok(status.received.number.max(applied))
    }

    /// Returns whether the receiver no longer acknowledges, although it was set to. It gives up if the
    /// primary does not take an acknowledgement in time.
    async fn has_stopped_acknowledging(&self, session: &mut MysqlSession) -> Result<bool, EngineError> {
        const ACTION: &str = "report whether it acknowledges";
        Ok(session.status(ACTION, self.info().ack_status).await? != "ON")
    }

    /// Sets whether the receiver acknowledges from its next start on.
    pub(crate) async fn set_receiver_mode(
        &self,
        session: &mut MysqlSession,
        acknowledges: bool,
    ) -> Result<(), EngineError> {
        session
            .run("set whether its receiver acknowledges", &self.info().set_acknowledging(acknowledges))
            .await
    }

    /// Restarts the receiver, and sets whether it acknowledges. The applier keeps running, so the relay log
    /// stays.
    async fn restart_receiver(&self, wanted: bool, acknowledges: &AtomicBool) -> Result<(), EngineError> {
        let _lock = self.operation_lock.lock().await;
        let mut session = self.session().await?;
        if !self.replication_status(&mut session).await?.is_some_and(|s| s.applies) {
            // If the receiver and the applier are both stopped, the next start would delete the relay log.
            return Err(EngineError::NotConfirmed("the sync rule, because its applier has stopped".into()));
        }
        session.run("stop its receiver", self.info().stop_receiver).await?;
        self.set_receiver_mode(&mut session, wanted).await?;
        acknowledges.store(wanted, Ordering::SeqCst);
        session.run("start its receiver", self.info().start_receiver).await?;
        self.return_session(session);
        tracing::info!(acknowledges = wanted, "the receiver was started again");
        Ok(())
    }
}
