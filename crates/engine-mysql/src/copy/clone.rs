//! A copy by MySQL's clone plugin.
//!
//! A database on this node fetches the primary's data and writes them into a new folder. This is the database
//! of the old copy, if it runs and can do that. Otherwise it is an empty database that is started only for
//! this. It reaches the primary through the agents, as a receiver does.

use std::net::Ipv4Addr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use std::{fs, io};

use tokio::io::{AsyncReadExt, AsyncWriteExt, copy, copy_bidirectional};
use tokio::net::{TcpListener, TcpStream, UnixStream};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::sleep;
use trine_engine_core::common::files::remove_tree;
use trine_engine_core::{EngineError, PeerConnector, PeerRequest, Progress};
use trine_platform::BoxStream;
use trine_protocol::NodeName;

use super::table_files::ReceivedTables;
use super::{CopyOffer, receive_offer};
use crate::session::{MysqlSession, USER, column, literal};
use crate::settings::{Purpose, value_of};
use crate::state::Mysql;

/// The error code of a primary that is making a copy for another node: it makes one at a time
/// (`ER_CLONE_TOO_MANY_CONCURRENT_CLONES`).
const BUSY: &str = "3634";
/// The pause before a busy primary is asked again.
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// How many bytes of a copy are passed on at once, at most.
const MAX_PIECE: usize = 256 << 10;
/// How often the progress of a copy is read.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// The tables of `table_files.rs` are locked when a clone has this many bytes of files left to copy.
const LAST_BYTES: i64 = 1 << 30;

impl Mysql {
    /// The primary's side: forwards the connection of the other node's database to this node's database.
    pub(crate) async fn serve_clone(&self, stream: BoxStream) -> io::Result<()> {
        self.cache_password(USER, &self.credentials.get().superuser).await.map_err(io::Error::other)?;
        let mut database = UnixStream::connect(self.paths.socket()).await?;
        let (mut from_database, mut to_database) = database.split();
        let (mut from_other, mut to_other) = tokio::io::split(stream);
        let sends = async {
            let mut piece = vec![0; MAX_PIECE];
            loop {
                let length = from_database.read(&mut piece).await?;
                if length == 0 {
                    return Ok(());
                }
                to_other.write_all(piece.get(..length).unwrap_or_default()).await?;
                to_other.flush().await?;
            }
        };
        tokio::select! {
            sent = sends => sent,
            asked = copy(&mut from_other, &mut to_database) => asked.map(drop),
        }
    }

    /// Copies the data of `node`, the primary.
    pub(crate) async fn receive_clone(
        &self,
        offer: &CopyOffer,
        node: &NodeName,
        progress: &watch::Sender<Progress>,
    ) -> Result<(), EngineError> {
        // A folder that the database's user can write to.
        let data = self.paths.tools.join("clone.data");
        let completed = async {
            // The database of the old copy can fetch the new one, if it runs. It need not be a standby.
            let by_the_old = async {
                let mut sessions = (self.new_session().await?, self.new_session().await?);
                self.end_clones(&mut sessions.0, "instance").await?;
                remove_tree(&data)?;
                self.clone_to(&data, sessions, offer, node, progress).await
            };
            let tables = match by_the_old.await {
                Ok(tables) => tables,
                // Another database would fare no better.
                Err(error @ EngineError::Peer { .. }) => return Err(error),
                Err(error) => {
                    tracing::info!(error = %error.chain(), "the old copy's database can't fetch the new one");
                    self.clone_with_temporary_database(&data, offer, node, progress).await?
                }
            };
            self.install_tables(&data, tables).await
        };
        if let Err(e) = completed.await {
            remove_tree(&data)?;
            return Err(e);
        }
        let fresh = &self.paths.fresh;
        fs::rename(&data, fresh).map_err(EngineError::io("move the new copy to", fresh))
    }

    /// Copies this node's own data into the new folder `to`, at no more than `rate` bytes a second.
    pub(crate) async fn clone_own(&self, to: &Path, rate: u64) -> Result<(), EngineError> {
        // The session is not one of the agent's own, so a seal may end it.
        let (socket, password) = (self.paths.socket(), &self.credentials.get().superuser);
        let mut cloning = MysqlSession::open(&socket, self.info(), USER, password).await?;
        // A rebuild sets its own limit.
        let limit = format!("set global clone_max_data_bandwidth = {}", rate >> 20);
        cloning.run("limit the copy for a base backup", &limit).await?;
        let (sessions, offer) =
            ((cloning, self.new_session().await?), self.offer(self.config.identity).await);
        let progress = watch::Sender::new(Progress::default());
        let tables = self.clone_to(to, sessions, &offer, &self.config.me, &progress).await?;
        self.install_tables(to, tables).await
    }

    /// Ends the agent's clones of a kind, `local` or `instance`. MySQL goes on with a clone although its
    /// client has left, tries for minutes to reach a lost primary again, and begins no other clone meanwhile.
    pub(crate) async fn end_clones(&self, session: &mut MysqlSession, kind: &str) -> Result<(), EngineError> {
        let list = self.info().process_list;
        let asked = format!("select id from {list} where user = '{USER}' and info like 'clone {kind} %'");
        let rows = session.rows("end a copy", &asked).await?;
        let all: Vec<u64> = rows.iter().filter_map(|row| column(row, 0)).collect();
        self.kill_connections(session, &all).await
    }

    /// Makes the copy with an empty database that is started only for this.
    async fn clone_with_temporary_database(
        &self,
        data: &Path,
        offer: &CopyOffer,
        node: &NodeName,
        progress: &watch::Sender<Progress>,
    ) -> Result<ReceivedTables, EngineError> {
        remove_tree(data)?;
        let scratch = self.paths.tools.join("clone");
        remove_tree(&scratch)?;
        self.account.make_dir(&scratch)?;
        let _one = self.private_run_lock.lock().await;
        self.mysql_install(&scratch).await?;
        let mut server =
            self.start_private_run(&scratch, Purpose::NewCopy, &["--plugin-load-add=mysql_clone.so"])?;
        let done = async {
            let sessions =
                (self.private_session(&mut server).await?, self.private_session(&mut server).await?);
            self.clone_to(data, sessions, offer, node, progress).await
        };
        let done = done.await;
        // This database has no data that must be kept.
        let _ = server.kill().await;
        remove_tree(&scratch)?;
        done
    }

    /// Makes the copy in the first session, and reads the progress in the second.
    async fn clone_to(
        &self,
        data: &Path,
        (mut session, mut watch): (MysqlSession, MysqlSession),
        offer: &CopyOffer,
        node: &NodeName,
        progress: &watch::Sender<Progress>,
    ) -> Result<ReceivedTables, EngineError> {
        let broke = |source| EngineError::Peer { action: "copy the data of", node: node.clone(), source };
        // The lock makes clients wait, so the first try takes it late. If there is nothing to lock, or the
        // first try was too late, the lock comes first.
        let mut is_late = offer.has_table_files == Some(true);
        loop {
            let mut lock = None;
            if !is_late && offer.has_table_files.is_some() {
                lock = Some(self.lock_tables_of(node).await.map_err(broke)?);
            }
            let watched = async {
                loop {
                    sleep(POLL_INTERVAL).await;
                    // The end of the first try may have cancelled a statement.
                    if watch.is_usable() {
                        report_progress(&mut watch, offer, progress).await;
                    }
                    if let Some(lock) = &mut lock {
                        // The fetch reports a lost lock. A clone that is abandoned would go on writing.
                        let _ = lock.renew().await;
                    } else if is_late && bytes_left(&mut watch).await.is_some_and(|left| left < LAST_BYTES) {
                        let taken = self.lock_tables_of(node).await.ok();
                        // A clone shows a moment after the copy of the files.
                        lock = bytes_left(&mut watch).await.and(taken);
                    }
                }
            };
            tokio::select! {
                done = self.clone_through(node, &mut session, data) => done?,
                () = watched => {}
            }
            match lock {
                Some(lock) => return self.fetch_tables(lock, data).await.map_err(broke),
                None if std::mem::take(&mut is_late) => remove_tree(data)?,
                None => return Ok(ReceivedTables::default()),
            }
        }
    }

    async fn clone_through(
        &self,
        node: &NodeName,
        session: &mut MysqlSession,
        data: &Path,
    ) -> Result<(), EngineError> {
        if *node == self.config.me {
            let clone = format!("clone local data directory = {}", literal(&data.display().to_string()));
            return session.run("copy its data for a base backup", &clone).await;
        }
        let broke = |source| EngineError::Peer { action: "copy the data of", node: node.clone(), source };
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.map_err(broke)?;
        let port = listener.local_addr().map_err(broke)?.port();
        let forwarder = forward_connections(listener, self.peers()?, node.clone());
        let copied = async {
            const ACTION: &str = "copy the primary's data";
            session.run(ACTION, &format!("set global clone_valid_donor_list = '127.0.0.1:{port}'")).await?;
            // A base backup leaves its own limit behind.
            let parameters = self.parameters();
            let own = value_of(&parameters, "clone_max_data_bandwidth");
            let limit: u64 = own.and_then(|limit| limit.parse().ok()).unwrap_or(0);
            session.run(ACTION, &format!("set global clone_max_data_bandwidth = {limit}")).await?;
            let clone = format!(
                "clone instance from {USER}@'127.0.0.1':{port} identified by {} data directory = {} require \
                 no ssl",
                literal(&self.credentials.get().superuser),
                literal(&data.display().to_string())
            );
            loop {
                match session.run(ACTION, &clone).await {
                    Err(EngineError::MySql { source: mysql_async::Error::Server(e), .. })
                        if e.message.contains(BUSY) =>
                    {
                        sleep(RETRY_DELAY).await;
                    }
                    other => return other,
                }
            }
        };
        tokio::select! {
            done = copied => done,
            refused = forwarder => Err(broke(refused)),
        }
    }
}

/// Forwards each connection that comes in at `listener` to the primary's database, until the primary refuses
/// one. After other errors the clone connects again, and goes on where it was.
async fn forward_connections(
    listener: TcpListener,
    peers: Arc<dyn PeerConnector>,
    node: NodeName,
) -> io::Error {
    let mut open = JoinSet::new();
    loop {
        tokio::select! {
            accepted = listener.accept() => match accepted {
                Ok((database, _)) => {
                    let (peers, node) = (Arc::clone(&peers), node.clone());
                    open.spawn(async move { forward_connection(database, peers, &node).await });
                }
                Err(error) => {
                    tracing::debug!(%error, "can't accept the copy's connection");
                    sleep(POLL_INTERVAL).await;
                }
            },
            Some(ended) = open.join_next() => match ended {
                Ok(Err(error)) if error.kind() == io::ErrorKind::ResourceBusy => return error,
                ended => tracing::debug!(%node, ?ended, "the copy's connection has ended"),
            },
        }
    }
}

async fn forward_connection(
    mut database: TcpStream,
    peers: Arc<dyn PeerConnector>,
    node: &NodeName,
) -> io::Result<()> {
    database.set_nodelay(true)?;
    let mut stream = peers.open(node, PeerRequest::Copy).await?;
    receive_offer(&mut stream).await?;
    copy_bidirectional(&mut database, &mut stream).await.map(drop)
}

/// Returns how many bytes of files the clone still has to copy. `None`: it is in another stage.
async fn bytes_left(session: &mut MysqlSession) -> Option<i64> {
    let asked = "select estimate - data from performance_schema.clone_progress \
                 where stage = 'FILE COPY' and state = 'In Progress'";
    session.value("report the progress of the copy", asked).await.ok()
}

async fn report_progress(session: &mut MysqlSession, offer: &CopyOffer, progress: &watch::Sender<Progress>) {
    let asked = "select cast(sum(data) as unsigned) from performance_schema.clone_progress";
    let row = session.row("report the progress of the copy", asked).await;
    let done = row.ok().flatten().and_then(|r| column::<u64>(&r, 0)).unwrap_or(0);
    progress.send_replace(Progress { phase: "copying".into(), done, total: Some(offer.bytes.max(done)) });
}
