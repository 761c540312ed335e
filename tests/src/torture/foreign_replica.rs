//! A replica outside a cluster of MariaDB or MySQL that tries to acknowledge commits through an endpoint.

use std::io::{ErrorKind, Read, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use rustls::{ClientConnection, StreamOwned};

use super::user_faults::LOG_ROLE;
use crate::cluster::{Cluster, TestDatabase};
use crate::mariadb::NodeSession;
use crate::status::StatusOutput;

/// The time limit for each answer before the log.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);
/// The longest pause between two acknowledgements.
const ACK_INTERVAL: Duration = Duration::from_millis(20);
/// The alarm lasts 70 s longer than the replica's last connection.
const ALARM_TIMEOUT: Duration = Duration::from_secs(100);
/// The acknowledged position. It is beyond the end of the file, so it would cover commits that come later.
const FAR_AHEAD: u64 = 1 << 30;

/// Creates the replica's account, which has no password.
///
/// # Errors
/// The primary accepts no session of the superuser.
pub fn create_account(cluster: &Cluster) -> Result<()> {
    let primary = cluster.primary()?;
    let session = NodeSession::of(cluster, &primary)?;
    session.rows(&format!("create user if not exists {LOG_ROLE}@'%' identified by ''"))?;
    session.rows(&format!("grant replication slave on *.* to {LOG_ROLE}@'%'"))?;
    Ok(())
}

/// Reads the log through the writer endpoint of `node` and acknowledges it, until the step is over. The
/// replica connects again whenever it is refused, or its connection is ended. It has an effect if it gets the
/// log.
pub(super) fn acknowledge_log(
    cluster: &Cluster,
    node: &str,
    stop: &AtomicBool,
    has_effect: &mut bool,
) -> Result<()> {
    let (request, ack) = request_and_ack(cluster, node)?;
    // The endpoint may end a session whose acknowledgement comes with the request, before its first event.
    let requests = [request.clone(), [&request[..], &ack].concat()];
    let mut refusal = None;
    for request in requests.iter().cycle().take_while(|_| !stop.load(Ordering::Relaxed)) {
        let mut replica = match request_log(cluster, node, request) {
            Ok(replica) => replica,
            Err(e) => {
                refusal.get_or_insert(e);
                thread::sleep(5 * ACK_INTERVAL);
                continue;
            }
        };
        *has_effect = true;
        replica.sock.set_read_timeout(Some(ACK_INTERVAL))?;
        while !stop.load(Ordering::Relaxed) && replica.write_all(&ack).is_ok() {
            match replica.read(&mut [0; 8192]) {
                Ok(1..) => {}
                Err(e) if e.kind() == ErrorKind::WouldBlock => {}
                Ok(0) | Err(_) => break,
            }
        }
        thread::sleep(ACK_INTERVAL);
    }
    refusal.filter(|_| !*has_effect).map_or(Ok(()), Err)
}

/// Waits for the end of the alarm that the replica has caused. The cluster is not healthy before.
///
/// # Errors
/// The alarm stays.
pub fn wait_alarm_over(cluster: &Cluster) -> Result<()> {
    let is_about_replica = |alarm: &String| alarm.contains("a replica outside the cluster");
    let is_over = |status: &StatusOutput| !status.alarms.iter().any(is_about_replica);
    cluster.wait_status("the end of the alarm about a foreign replica", ALARM_TIMEOUT, is_over).map(drop)
}

/// Returns the packet that requests the log from its end, and the packet that acknowledges more than exists.
fn request_and_ack(cluster: &Cluster, node: &str) -> Result<(Vec<u8>, Vec<u8>)> {
    let session = NodeSession::of(cluster, node)?;
    // MySQL 8.2 has renamed the statement.
    let end = session.rows("show master status").or_else(|_| session.rows("show binary log status"))?;
    let end = end.concat();
    let [file, position, ..] = end.as_slice() else { bail!("the database has no log") };
    let position: u32 = position.parse()?;
    // After the position come the flags and the replica's server id.
    let request = [&[0x12][..], &position.to_le_bytes(), &[0, 0, 99, 0, 0, 0], file.as_bytes()].concat();
    let ack = [&[0xef][..], &FAR_AHEAD.to_le_bytes(), file.as_bytes()].concat();
    Ok((packet(0, &request), packet(0, &ack)))
}

/// Opens a session that asks for semi-synchronous replication, sends `request`, and reads the first event.
fn request_log(
    cluster: &Cluster,
    node: &str,
    request: &[u8],
) -> Result<StreamOwned<ClientConnection, TcpStream>> {
    let is_mysql = cluster.test_database() == TestDatabase::Mysql;
    let plugin = if is_mysql { "caching_sha2_password" } else { "mysql_native_password" };
    let address: SocketAddr = (cluster.node(node).address.parse::<std::net::IpAddr>()?, 6432).into();
    let connect = move || Ok(TcpStream::connect_timeout(&address, ANSWER_TIMEOUT)?);
    let mut replica = cluster.client_namespace().enter(connect)?;
    replica.set_read_timeout(Some(ANSWER_TIMEOUT))?;
    replica.set_write_timeout(Some(ANSWER_TIMEOUT))?;
    receive(&mut replica).context("reading the greeting")?;
    // The protocol of version 4.1, with TLS and the name of a plugin.
    let flags = (1_u32 | 1 << 9 | 1 << 11 | 1 << 15 | 1 << 19).to_le_bytes();
    let head = [&flags[..], &[0, 0, 0, 1, 45], &[0; 23]].concat();
    replica.write_all(&packet(1, &head))?;
    let tls = Arc::new(trine_egress::checking(None, false, false)?.with_no_client_auth());
    let mut replica = StreamOwned::new(ClientConnection::new(tls, address.ip().into())?, replica);
    let account = format!("{LOG_ROLE}\0\0{plugin}\0");
    replica.write_all(&packet(2, &[&head, account.as_bytes()].concat()))?;
    receive_ok(&mut replica).context("logging in")?;
    let variables = "\x03set @rpl_semi_sync_slave = 1, @rpl_semi_sync_replica = 1, \
        @master_binlog_checksum = 'NONE', @source_binlog_checksum = 'NONE', @mariadb_slave_capability = 4";
    replica.write_all(&packet(0, variables.as_bytes()))?;
    receive_ok(&mut replica).context("asking for semi-synchronous replication")?;
    replica.write_all(request)?;
    receive_ok(&mut replica).context("requesting the log")?;
    Ok(replica)
}

fn packet(sequence: u8, body: &[u8]) -> Vec<u8> {
    [&body.len().to_le_bytes()[..3], &[sequence], body].concat()
}

fn receive(from: &mut impl Read) -> Result<Vec<u8>> {
    let mut header = [0; 4];
    from.read_exact(&mut header)?;
    header[3] = 0;
    let mut body = vec![0; usize::try_from(u32::from_le_bytes(header))?];
    from.read_exact(&mut body)?;
    Ok(body)
}

/// Reads an OK packet, or an event of the log. Both begin with a zero.
fn receive_ok(from: &mut impl Read) -> Result<()> {
    let answer = receive(from)?;
    ensure!(answer.first() == Some(&0), "the answer is {}", answer.escape_ascii());
    Ok(())
}
