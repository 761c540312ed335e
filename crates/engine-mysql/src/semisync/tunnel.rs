//! The stream that carries the log from the primary's database to a standby's, through both agents.

use std::io::{self, ErrorKind};
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use trine_engine_core::PeerRequest;
use trine_platform::{BoxStream, LocalStream};
use trine_protocol::NodeName;

use crate::dialect::mysql::dump::{COM_BINLOG_DUMP_GTID, restrict_request};
use crate::dialect::mysql::executed;
use crate::dialect::{Dialect, GtidSet, KnownTransactions};
use crate::session::REPLICATION;
use crate::standby_registry::{Registration, StandbyProgress};
use crate::state::Mysql;
use crate::tunnel_messages::{TunnelHello, TunnelReply, receive_json, send_json};

/// A registration that is removed when this value is dropped.
#[derive(Debug)]
struct RegistrationGuard {
    registration: Registration,
    engine: Arc<Mysql>,
}

impl Drop for RegistrationGuard {
    fn drop(&mut self) {
        self.engine.standby_registry.unregister(&self.registration);
    }
}

impl Mysql {
    /// Serves a stream that another node's engine has opened.
    pub(crate) async fn serve(this: &Arc<Self>, from: &NodeName, request: PeerRequest, stream: BoxStream) {
        let outcome = match request {
            PeerRequest::Log => Self::serve_log(this, from, stream).await,
            PeerRequest::Progress => Self::serve_progress(this, from, stream).await,
            PeerRequest::TableFiles => this.serve_table_files(from, stream).await,
            PeerRequest::Copy => Self::serve_copy(this, from, stream).await,
            PeerRequest::Compare => this.serve_comparison(stream).await,
            PeerRequest::MemoryTable => this.serve_rows(from, stream).await,
            PeerRequest::Nothing | PeerRequest::LogicalSlots => Ok(()),
        };
        let Err(error) = outcome else { return };
        let left = matches!(
            error.kind(),
            ErrorKind::UnexpectedEof | ErrorKind::BrokenPipe | ErrorKind::ConnectionReset
        );
        if request == PeerRequest::Copy && !left {
            // The other node sees only that the stream has ended, and not why.
            tracing::warn!(to = %from, %error, "can't copy the data to another node");
        } else {
            tracing::debug!(%from, ?request, %error, "a stream to another node's engine has ended");
        }
    }

    async fn serve_log(this: &Arc<Self>, from: &NodeName, mut stream: BoxStream) -> io::Result<()> {
        let hello: TunnelHello = receive_json(&mut stream).await?;
        let Some(registration) = this.standby_registry.register(from, hello.epoch, hello.acknowledges) else {
            tracing::debug!(%from, ?hello, "a standby's connection is refused");
            return Ok(());
        };
        let stay = RegistrationGuard { registration, engine: Arc::clone(this) };
        if hello.acknowledges {
            let engine = Arc::clone(this);
            this.threads.spawn(async move { engine.commit_for_standby(hello.epoch).await });
        }
        let pass = async {
            this.cache_password(REPLICATION, &this.credentials.get().superuser)
                .await
                .map_err(io::Error::other)?;
            let mut database = LocalStream::connect(this.paths.socket()).await?;
            let (thread, greeting) = greeting(&mut database).await?;
            this.standby_registry.set_thread(&stay.registration, thread);
            stream.write_all(&greeting).await?;
            stream.flush().await?;
            match this.config.dialect {
                Dialect::MariaDb => {
                    this.forward_mariadb_receiver(
                        &stay.registration,
                        stream,
                        database,
                        hello.acknowledges.then_some(hello.received),
                    )
                    .await
                }
                Dialect::MySql => this.forward_mysql_receiver(&stay.registration, stream, database).await,
            }
        };
        tokio::select! {
            biased;
            () = stay.registration.end.cancelled() => Ok(()),
            passed = pass => passed,
        }
    }

    /// Forwards the connection of a standby's receiver to the database, until one of the two ends it.
    async fn forward_mariadb_receiver(
        &self,
        standby: &Registration,
        stream: BoxStream,
        database: LocalStream,
        received: Option<u64>,
    ) -> io::Result<()> {
        let (from_standby, to_standby) = tokio::io::split(stream);
        let (from_database, to_database) = tokio::io::split(database);
        let names = Mutex::new(Some(KnownTransactions::MariaDb(0)));
        tokio::select! {
            ended = self.forward_acks(standby, from_standby, to_database, received) => ended,
            ended = self.forward_log(from_database, to_standby, &names) => ended,
        }
    }

    /// Forwards the connection of a standby's receiver to the database, until one of the two ends it.
    async fn forward_mysql_receiver(
        &self,
        standby: &Registration,
        stream: BoxStream,
        database: LocalStream,
    ) -> io::Result<()> {
        let (mut from_standby, to_standby) = tokio::io::split(stream);
        let (from_database, mut to_database) = tokio::io::split(database);
        let names = Mutex::new(None);
        let asks = async {
            self.forward_until_dump(standby, &mut from_standby, &mut to_database, &names).await?;
            // The agent need not acknowledge for the standby: MySQL sends again what commits wait for, see
            // `restrict_request`.
            self.forward_acks(standby, from_standby, to_database, None).await
        };
        tokio::select! {
            ended = asks => ended,
            ended = self.forward_log(from_database, to_standby, &names) => ended,
        }
    }

    async fn forward_until_dump(
        &self,
        standby: &Registration,
        from: &mut (impl AsyncRead + Unpin),
        to: &mut (impl AsyncWrite + Unpin),
        names: &Mutex<Option<KnownTransactions>>,
    ) -> io::Result<()> {
        loop {
            let mut header = [0; 4];
            from.read_exact(&mut header).await?;
            let [a, b, c, number] = header;
            let mut payload = vec![0; usize::from(a) | usize::from(b) << 8 | usize::from(c) << 16];
            from.read_exact(&mut payload).await?;
            self.decline_acks(standby, &mut payload);
            let asks = number == 0 && payload.first() == Some(&COM_BINLOG_DUMP_GTID);
            if asks {
                let mut session = self.session().await.map_err(io::Error::other)?;
                let executed = executed(&mut session).await.map_err(io::Error::other)?;
                // Checked only now: if the log is not reset now, it was complete when `executed` was read.
                if self.is_own_log_reset(&mut session).await.map_err(io::Error::other)? {
                    self.kill_after_log_reset();
                    return Err(io::Error::other("the binlog was reset"));
                }
                self.return_session(session);
                let has = match restrict_request(&payload, &executed) {
                    Some((restricted, has)) => {
                        payload = restricted;
                        has
                    }
                    None => {
                        tracing::warn!(
                            "can't read a standby's request for the binlog: passing it on unchanged"
                        );
                        GtidSet::default()
                    }
                };
                *names.lock() = Some(KnownTransactions::MySql(has));
            }
            let [a, b, c, _] = u32::try_from(payload.len()).unwrap_or(u32::MAX).to_le_bytes();
            to.write_all(&[a, b, c, number]).await?;
            to.write_all(&payload).await?;
            if asks {
                return Ok(());
            }
        }
    }

    /// Receives a standby's progress, and tells the standby whether its acknowledgements count.
    async fn serve_progress(this: &Arc<Self>, from: &NodeName, stream: BoxStream) -> io::Result<()> {
        let (mut read, mut write) = tokio::io::split(stream);
        let (mut counted, mut moved) = (this.standby_registry.counted(), this.standby_registry.changes());
        let tell = async {
            loop {
                moved.mark_unchanged();
                let counts = counted.borrow_and_update().contains(from);
                // A former primary lets no standby in, whatever the standby believes. A reply would only make
                // the standby restart its receiver, and the standby's seal would wait for the restart.
                if this.standby_registry.is_open() {
                    let others = this.standby_registry.can_acknowledge_without(from);
                    send_json(&mut write, &TunnelReply { counts, others }).await?;
                }
                let changed = tokio::select! { changed = counted.changed() => changed,
                changed = moved.changed() => changed };
                if changed.is_err() {
                    return Ok(());
                }
            }
        };
        let listen = async {
            loop {
                let progress: StandbyProgress = receive_json(&mut read).await?;
                this.standby_registry.record_progress(from, progress, this.clock.now());
            }
        };
        let ended: io::Result<()> = tokio::select! { ended = tell => ended, ended = listen => ended };
        this.standby_registry.forget_progress(from);
        ended
    }
}

/// Reads the database's first packet. Returns the thread id that it gives the connection, and the packet.
async fn greeting(database: &mut LocalStream) -> io::Result<(u64, Vec<u8>)> {
    let mut header = [0; 4];
    database.read_exact(&mut header).await?;
    let [a, b, c, _] = header;
    let mut packet = header.to_vec();
    packet.resize(4 + usize::from(a) + (usize::from(b) << 8) + (usize::from(c) << 16), 0);
    database.read_exact(packet.get_mut(4..).unwrap_or_default()).await?;
    let thread = thread_in(packet.get(4..).unwrap_or_default());
    let strange = || io::Error::new(io::ErrorKind::InvalidData, "the database sends no greeting");
    Ok((thread.ok_or_else(strange)?, packet))
}

/// Returns the thread id in a first packet. In protocol 10 this packet has the protocol's version, the
/// server's version as text, and the thread id.
fn thread_in(greeting: &[u8]) -> Option<u64> {
    let (10, rest) = greeting.split_first()? else { return None };
    let end = rest.iter().position(|&b| b == 0)?;
    Some(u32::from_le_bytes(rest.get(end + 1..end + 5)?.try_into().ok()?).into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_number_of_a_connection() {
        assert_eq!(thread_in(b"\x0a5.5.5-10.11.19-MariaDB\0\x11\x02\0\0salt"), Some(0x211));
        assert_eq!(thread_in(b"\x0a5.5.5\0\x11"), None);
        assert_eq!(thread_in(b"\xff\x10\x04Too many connections"), None);
        assert_eq!(thread_in(b""), None);
    }
}
