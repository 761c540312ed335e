//! Looks at a client's logins and at its request for the binary log.
//!
//! MariaDB learns the client's address from a PROXY header, and MySQL never does. A login is refused if the
//! database could take another account than a plain server would.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use tokio::io::AsyncWriteExt;
use trine_engine_core::common::client_filter::{ClientFilter, Verdict, filtered, refusal};
use trine_engine_core::common::refused_logins;
use trine_platform::{BoxFuture, BoxStream, LocalStream};
use trine_protocol::ClientOrigin;

use crate::client_accounts::takes_same_account;
use crate::dialect::Dialect;
use crate::probe_tls::SSL_BIT;
use crate::socket_tls::log_in_with_tls;
use crate::state::Mysql;

const HEADER: usize = 4;
/// Where the user's name begins in the packet of a login.
const USER_OFFSET: usize = HEADER + 32;
/// The longest packet of a login, in bytes. Both kinds of PROXY header look like longer ones.
const MAX_LOGIN: usize = 256 << 10;
/// `CLIENT_PROTOCOL_41`, in the second byte of a login.
const PROTOCOL_41_BIT: u8 = 0x02;
const CHANGE_USER: u8 = 0x11;
const BINLOG_DUMP: u8 = 0x12;
const BINLOG_DUMP_GTID: u8 = 0x1e;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    Login,
    /// MariaDB would still take a PROXY header.
    Authentication,
    Commands,
    /// The next packet goes on with a file, although its number is 0 again.
    Wrapped,
}

impl Phase {
    fn classify(&mut self, bytes: &[u8]) -> Verdict {
        let Some(&[a, b, c, number]) = bytes.first_chunk() else { return Verdict::Incomplete };
        let length = HEADER + u32::from_le_bytes([a, b, c, 0]) as usize;
        let is_command = number == 0 && length > HEADER && *self != Self::Wrapped;
        match (*self, bytes.get(HEADER)) {
            (Self::Login | Self::Authentication, _) if length > MAX_LOGIN => return Verdict::Check(HEADER),
            (Self::Login, _) => return Verdict::Check(length),
            (_, None) if is_command => return Verdict::Incomplete,
            (_, Some(&(CHANGE_USER | BINLOG_DUMP | BINLOG_DUMP_GTID))) if is_command => {
                return Verdict::Check(length);
            }
            (Self::Authentication, _) if !is_command => {}
            _ => *self = if number == u8::MAX && length > HEADER { Self::Wrapped } else { Self::Commands },
        }
        Verdict::Pass(length)
    }
}

#[derive(Clone)]
struct LoginFilter {
    mysql: Arc<Mysql>,
    database: u32,
    origin: ClientOrigin,
    phase: Phase,
}

impl ClientFilter for LoginFilter {
    fn classify(&mut self, bytes: &[u8]) -> Verdict {
        self.phase.classify(bytes)
    }

    fn check(&mut self, packet: Vec<u8>, stream: BoxStream) -> BoxFuture<'static, io::Result<BoxStream>> {
        let this = self.clone();
        self.phase = if self.phase == Phase::Login { Phase::Authentication } else { Phase::Commands };
        Box::pin(this.send(packet, stream))
    }
}

impl LoginFilter {
    async fn send(self, mut packet: Vec<u8>, mut stream: BoxStream) -> io::Result<BoxStream> {
        let (mysql, is_login) = (&self.mysql, self.phase == Phase::Login);
        let flags = packet.get(HEADER + 1).map(|flags| flags & (PROTOCOL_41_BIT | SSL_BIT));
        let rest = match packet.get(HEADER) {
            Some(_) if is_login => packet.get(USER_OFFSET..).filter(|_| flags == Some(PROTOCOL_41_BIT)),
            Some(&CHANGE_USER) => packet.get(HEADER + 1..),
            Some(_) => {
                stream.write_all(&packet).await?;
                return Ok(mysql.guard_consumer(self.database, stream));
            }
            None => None,
        };
        let Some(user) = rest.and_then(|rest| rest.split(|byte| *byte == 0).next()).map(<[u8]>::to_vec)
        else {
            return Ok(error(&packet, 1043, "08S01", "Bad handshake"));
        };
        // An endpoint that does not tell the address does not set the mark either.
        let mark = packet.get_mut(ClientOrigin::MYSQL_MARK).filter(|_| is_login).map(std::mem::take);
        let mark = self.origin.address.and(mark).unwrap_or(0);
        let address = self.origin.address.filter(|_| self.origin.keeps_hosts);
        // The nodes' own checks log in as `app`.
        let checked = address.filter(|_| user != b"app");
        let mut tls = None;
        if checked.is_some() || mark > 0 {
            let (this, name) = (Arc::clone(mysql), user.clone());
            let look = async move {
                let accounts = this.account_rules(Some(&name)).await?;
                let needs_tls = mark > 0 && accounts.iter().any(|account| account.tls > 0);
                Ok((accounts, needs_tls.then(|| this.socket_tls(mark > 1).ok()).flatten()))
            };
            let looked: Result<_, trine_engine_core::EngineError> = mysql.threads.finish(look).await;
            match (looked, checked) {
                (Ok((accounts, _)), Some(from))
                    if !takes_same_account(mysql.config.dialect, &accounts, &user, from.ip()) =>
                {
                    let text = format!(
                        "Access denied for user '{}'@'{}' (the hosts of its accounts: see trine doctor)",
                        String::from_utf8_lossy(user.get(..96).unwrap_or(&user)),
                        from.ip()
                    );
                    refused_logins::note(Some(from));
                    return Ok(error(&packet, 1045, "28000", &text));
                }
                (Ok((_, config)), _) => tls = config,
                (Err(why), Some(_)) => return Ok(error(&packet, 1040, "08004", &why.chain())),
                // The database itself refuses an account that needs TLS.
                (Err(_), None) => {}
            }
        }
        if let Some(from) = address.filter(|_| is_login && mysql.config.dialect == Dialect::MariaDb) {
            stream.write_all(proxy_header(from).as_bytes()).await?;
        }
        match tls {
            Some(config) => log_in_with_tls(stream, config, packet.split_off(HEADER)).await,
            None => stream.write_all(&packet).await.map(|()| stream),
        }
    }
}

fn proxy_header(from: SocketAddr) -> String {
    let (family, own) = if from.is_ipv4() { ("TCP4", "127.0.0.1") } else { ("TCP6", "::1") };
    format!("PROXY {family} {} {own} {} 3306\r\n", from.ip(), from.port())
}

/// Answers `request` with an error, and ends the session.
fn error(request: &[u8], code: u16, state: &str, text: &str) -> BoxStream {
    let content = [&[0xff][..], &code.to_le_bytes(), b"#", state.as_bytes(), text.as_bytes()].concat();
    let [a, b, c, ..] = content.len().to_le_bytes();
    let number = request.get(HEADER - 1).map_or(0, |number| number.wrapping_add(1));
    refusal(text, [&[a, b, c, number], content.as_slice()].concat())
}

impl Mysql {
    pub(crate) async fn connect_client(self: &Arc<Self>, origin: ClientOrigin) -> io::Result<BoxStream> {
        let stream = LocalStream::connect(self.paths.socket()).await?;
        let database = self.database_pid().map_err(io::Error::other)?;
        let filter = LoginFilter { mysql: Arc::clone(self), database, origin, phase: Phase::Login };
        Ok(self.gate.guard(database, filtered(Box::new(stream), filter)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_commands_are_checked_and_no_client_sends_a_proxy_header() {
        for mut phase in [Phase::Login, Phase::Authentication] {
            for header in [&b"PROXY TCP4"[..], b"\r\n\r\n\0\r\nQUIT"] {
                assert_eq!(phase.classify(header), Verdict::Check(HEADER));
            }
        }
        let mut phase = Phase::Authentication;
        for (packet, verdict) in [
            (&[1, 0, 0, 3, CHANGE_USER][..], Verdict::Pass(5)),
            (&[9, 0, 0, 0], Verdict::Incomplete),
            (&[9, 0, 0, 0, CHANGE_USER], Verdict::Check(13)),
            (&[9, 0, 0, 0, 3], Verdict::Pass(13)),
            (&[9, 0, 0, 255], Verdict::Pass(13)),
            (&[9, 0, 0, 0, BINLOG_DUMP], Verdict::Pass(13)),
            (&[0, 0, 0, 255], Verdict::Pass(4)),
            (&[9, 0, 0, 0, BINLOG_DUMP], Verdict::Check(13)),
        ] {
            assert_eq!(phase.classify(packet), verdict, "{packet:?}");
        }
    }
}
