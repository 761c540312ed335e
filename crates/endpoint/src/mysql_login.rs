//! The start of a MySQL session. The server sends the first bytes, so the client already has a database, and
//! can lose it before the login is complete.

use std::net::SocketAddr;
use std::pin::pin;
use std::sync::atomic::Ordering::Relaxed;

use tokio::io::AsyncWriteExt;
use tokio::time::timeout;
use tracing::{debug, info};

use crate::Conn;
use crate::mysql::{self, GreetingReply, MySqlStartupError};
use crate::session_end::SessionEnd;
use crate::session_monitor::{Decision, SessionMonitor, unless_ended};
use crate::shared::EndpointContext;
use crate::tracker::{SessionState, Tracker};

/// The result of the start of a session.
pub(crate) enum LoginOutcome {
    /// The session can begin. `received` contains the bytes that the client has sent. From here on, bytes are
    /// forwarded.
    Session {
        client: Conn,
        received: Vec<u8>,
        tracker: Option<Tracker>,
        /// The client has received a greeting, and can't receive another one.
        is_greeted: bool,
    },
    /// The client has received no bytes yet, so it can be connected to another database.
    NotStarted(Conn, SessionEnd),
    /// The session is over. The state tells how the last message to the client must look.
    Ended(Conn, SessionEnd, Option<SessionState>),
    /// The session is over, and no message can be sent to the client.
    Closed,
}

/// The start of one session.
pub(crate) struct MySqlLogin<'a, W> {
    pub(crate) shared: &'a EndpointContext,
    pub(crate) from: SocketAddr,
    pub(crate) must_encrypt: bool,
    pub(crate) session_monitor: &'a mut W,
    /// The endpoint's own number for the session.
    pub(crate) number: Option<u32>,
}

impl<W: SessionMonitor> MySqlLogin<'_, W> {
    /// Forwards the database's greeting to the client, and answers the client's request for TLS.
    pub(crate) async fn begin(mut self, mut client: Conn, server: &mut Conn) -> LoginOutcome {
        // The greeting may take long, because a database may first look up the client's host name.
        let limit = self.shared.limits().startup_timeout;
        let greeting =
            match unless_ended(self.session_monitor, timeout(limit, mysql::read_packet(server))).await {
                Ok(Ok(Ok(greeting))) => greeting,
                Ok(Ok(Err(_)) | Err(_)) => return LoginOutcome::NotStarted(client, SessionEnd::Server),
                Err(ended) => return LoginOutcome::NotStarted(client, ended),
            };
        if mysql::is_not_ready(&greeting) {
            return LoginOutcome::NotStarted(client, SessionEnd::NotReady);
        }
        if let Some(ended) = self.end_reason() {
            return LoginOutcome::NotStarted(client, ended);
        }
        let (mut offer, tls, from) = (greeting, self.shared.tls.as_ref(), self.from);
        if !mysql::offer(&mut offer, tls.is_some()) {
            // The packet is an error, after which the database closes the connection.
            let sent = async {
                client.write_all(&offer).await?;
                client.flush().await
            };
            return match unless_ended(self.session_monitor, sent).await {
                Ok(Ok(())) => LoginOutcome::Ended(client, SessionEnd::Server, None),
                _ => LoginOutcome::Closed,
            };
        }
        let tracker = |encrypted| Tracker::greeted(&offer, encrypted);
        let session = |client: Conn, mut received: Vec<u8>| {
            let origin = client.origin(from);
            let client = mysql::accept_response(client, &origin, &mut received);
            LoginOutcome::Session {
                client,
                received,
                tracker: Some(tracker(origin.is_encrypted)),
                is_greeted: true,
            }
        };
        let first = unless_ended(
            self.session_monitor,
            timeout(limit, mysql::send_greeting(&mut client, &offer, self.number, tls.is_some())),
        )
        .await;
        let first = match first {
            Ok(first) => first.unwrap_or_else(|_| Err(timed_out())),
            Err(ended) => return LoginOutcome::Ended(client, ended, Some(tracker(false).state())),
        };
        match first {
            Ok(GreetingReply::Response(_)) if self.must_encrypt => {
                self.shared.counters.refused.fetch_add(1, Relaxed);
                info!(endpoint = %self.shared.kind, %from, "refused: the connection is not encrypted");
                LoginOutcome::Ended(client, SessionEnd::Unencrypted, Some(tracker(false).state()))
            }
            Ok(GreetingReply::Response(received)) => session(client, received),
            Ok(GreetingReply::Tls) => {
                let Some(tls) = tls else { return LoginOutcome::Closed };
                let mut encrypted = pin!(timeout(limit, mysql::start_tls(client, tls)));
                let begun = unless_ended(self.session_monitor, encrypted.as_mut()).await;
                let ended = match begun {
                    Ok(Ok(Ok((client, received)))) => return session(client, received),
                    Ok(Ok(Err(e))) => return self.refuse(&e),
                    Ok(Err(_)) => return self.refuse(&timed_out()),
                    Err(ended) => ended,
                };
                // No message can be sent in the middle of a TLS handshake, and a client whose handshake is
                // cut off reports an error of TLS. So the handshake goes on, and then the client gets the
                // reason.
                let completed = async {
                    let _ = server.shutdown().await;
                    encrypted.await
                };
                match timeout(self.shared.limits().termination_timeout, completed).await {
                    Ok(Ok(Ok((client, response)))) => {
                        let state = SessionState::after_mysql_response(&response);
                        LoginOutcome::Ended(client, ended, Some(state))
                    }
                    _ => LoginOutcome::Closed,
                }
            }
            Err(e) => self.refuse(&e),
        }
    }

    fn refuse(&self, error: &MySqlStartupError) -> LoginOutcome {
        let has_left =
            matches!(error, MySqlStartupError::Disconnected(e) if e.kind() != std::io::ErrorKind::TimedOut);
        if !has_left {
            self.shared.counters.bad_startups.fetch_add(1, Relaxed);
        }
        debug!(
            endpoint = %self.shared.kind,
            from = %self.from,
            %error,
            source = ?std::error::Error::source(error),
            "closed: the session could not begin"
        );
        LoginOutcome::Closed
    }

    /// Returns the reason why no more bytes of the database may be forwarded. `None`: they may be forwarded.
    fn end_reason(&mut self) -> Option<SessionEnd> {
        if self.session_monitor.has_changed()
            && let Decision::End(ended) = self.session_monitor.check()
        {
            return Some(ended);
        }
        (!self.session_monitor.permitted()).then_some(SessionEnd::PermitLost)
    }
}

/// The error for a client whose response did not arrive in time.
fn timed_out() -> MySqlStartupError {
    MySqlStartupError::Disconnected(std::io::ErrorKind::TimedOut.into())
}
