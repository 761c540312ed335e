//! One connection to an endpoint, from its first byte to its last.

mod attempts;
mod opening;

use std::net::SocketAddr;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::timeout;
use tracing::{debug, info};

use crate::counters::CountGuard;
use crate::postgres::{self, PostgresStartupError, StartupRequest};
use crate::shared::{EndpointContext, StartingConnection};
use crate::{Conn, WireProtocol, proxy, session_end};
use attempts::Attempts;
use opening::{begin_tls, opening_protocol, refusal, send_termination, too_many_connections};

/// How long a database may take to carry out a cancel request. The database then closes the connection.
const CANCEL_TIMEOUT: Duration = Duration::from_secs(2);

/// Serves one connection.
pub(crate) async fn serve(
    shared: &EndpointContext,
    mut conn: Conn,
    mut from: SocketAddr,
    mut starting: StartingConnection<'_>,
) {
    let peer = from.ip();
    if proxy::is_proxy(shared, peer) {
        from = match proxy::client_address(shared, &mut conn, from, &starting).await {
            Ok(client) => client,
            Err(None) => return,
            Err(Some(refusal)) => return send_termination(shared, &mut conn, &refusal).await,
        };
        starting.pending = shared.add_starting(from.ip());
    }
    let must_encrypt = shared.limits().requires_tls_of(peer, from.ip());
    let opened = match opening_protocol(shared) {
        // MySQL servers send the first bytes. In an unknown protocol, either side may do so.
        WireProtocol::Raw if must_encrypt => {
            match begin_tls(shared, Vec::new(), conn, from, &starting.pending).await {
                Some(conn) => Ok((conn, StartupRequest::Session(Vec::new()))),
                None => return,
            }
        }
        WireProtocol::MySql | WireProtocol::Raw => Ok((conn, StartupRequest::Session(Vec::new()))),
        WireProtocol::Postgres => {
            let limit = shared.limits().startup_timeout;
            tokio::select! {
                opened = timeout(limit, postgres::read_startup(conn, shared.tls.as_ref())) => match opened {
                    Ok(opened) => opened,
                    Err(_) => {
                        shared.counters.bad_startups.fetch_add(1, Relaxed);
                        debug!(
                            endpoint = %shared.kind, %from, ?limit,
                            "closed: the client sent no startup packet in time"
                        );
                        return;
                    }
                },
                // Too many connections are in their startup phase, and this one must make room.
                () = starting.pending.evicted() => {
                    shared.counters.refused.fetch_add(1, Relaxed);
                    return;
                }
                () = shared.stop.wait() => return,
            }
        }
    };
    match opened {
        Ok((mut client, StartupRequest::Session(received))) => {
            let free = CountGuard::increment_below(&shared.counters.open, shared.limits().max_connections);
            // If a client that has not logged in is told to leave, its place will be free in a moment.
            let evict_login = || {
                let is_evicted =
                    shared.logins.evict(shared.clock.patient(shared.limits().login_eviction_age()));
                is_evicted.then(|| CountGuard::increment(&shared.counters.open))
            };
            let Some(_open) = free.or_else(evict_login) else {
                shared.counters.refused.fetch_add(1, Relaxed);
                let limit = shared.limits().max_connections;
                debug!(endpoint = %shared.kind, %from, limit, "refused: too many connections");
                send_termination(shared, &mut client, &too_many_connections(shared)).await;
                return;
            };
            drop(starting);
            if let Some(refusal) = refusal(shared, must_encrypt && !client.is_encrypted(), &received) {
                shared.counters.refused.fetch_add(1, Relaxed);
                info!(endpoint = %shared.kind, %from, why = refusal.message, "refused");
                send_termination(shared, &mut client, &refusal).await;
                return;
            }
            let _client = shared.clients.increment(from.ip());
            Attempts::new(shared, received, from, must_encrypt).run(client).await;
        }
        Ok((client, StartupRequest::Cancel(packet))) => cancel(shared, client, &packet).await,
        Err(PostgresStartupError::Disconnected(e)) => {
            debug!(endpoint = %shared.kind, %from, error = %e, "the client closed the connection before the \
                session began")
        }
        Err(e) => {
            shared.counters.bad_startups.fetch_add(1, Relaxed);
            debug!(endpoint = %shared.kind, %from, error = %e, source = ?std::error::Error::source(&e),
            "closed: \
                the session could not begin");
        }
    }
}

/// Forwards a cancel request to all targets of the route (a writer has one). Only the database that runs the
/// session knows the key in the request.
async fn cancel(shared: &EndpointContext, mut client: Conn, packet: &[u8]) {
    let packet = &with_present_key(shared, packet).await.unwrap_or_else(|| packet.to_vec());
    let route = shared.routes.borrow().clone();
    // Without a key, an endpoint has done it. The database would only cancel the queries of a move.
    for target in route.targets().iter().filter(|_| packet.len() > 8) {
        let sent = async {
            let mut backend = shared.dialer.dial(target, route.epoch).await?;
            backend.conn.write_all(packet).await?;
            backend.conn.flush().await?;
            // The database closes the connection once the signal is sent. Any other answer is of no use to
            // the client.
            backend.conn.read(&mut [0; 64]).await
        };
        match timeout(CANCEL_TIMEOUT, sent).await {
            Ok(Ok(_)) => {
                shared.counters.cancels.fetch_add(1, Relaxed);
            }
            Ok(Err(e)) => {
                debug!(endpoint = %shared.kind, %target, error = %e,
                "a cancel request could not be forwarded")
            }
            Err(_) => debug!(endpoint = %shared.kind, %target, "a cancel request was not answered in time"),
        }
    }
    session_end::send_and_close(&mut client, None, shared.limits().termination_timeout).await;
}

/// The client of a moved session still has the key of its first database.
async fn with_present_key(shared: &EndpointContext, packet: &[u8]) -> Option<Vec<u8>> {
    let (code, key) = packet.get(4..)?.split_at_checked(4)?;
    let key = match shared.sessions.cancel(key) {
        None if shared.moves_sessions() => shared.dialer.find_cancel_key(key).await?,
        found => found?,
    };
    Some([&u32::try_from(8 + key.len()).ok()?.to_be_bytes(), code, &key].concat())
}
