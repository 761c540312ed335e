//! The fuzz target of `fuzz/` for this crate: the bytes that arrive at the ports of the API and of health
//! checks. Panics if a result is wrong.

pub mod fake;

use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::runtime::Builder;
use tokio::sync::watch;
use trine_platform::PendingConnections;
use trine_platform::fuzzing::stream_of;

use self::fake::{FakeAgent, server_config};
use crate::{ApiServer, HealthServer, ServerConfig, TokenRecord, TokenRole, TokenView};

const TOKEN: &str = "token";
const VIEWER_TOKEN: &str = "trine_viewer";

/// An agent that panics if a caller without the right permission reaches it. The first two arguments say
/// which tokens the input contains.
fn permission_check(has_token: bool, has_viewer_token: bool, is_local: bool) -> Arc<FakeAgent> {
    let viewer = TokenView { name: "v".to_owned(), role: TokenRole::Viewer, created_ms: 0, expires_ms: None };
    Arc::new(FakeAgent {
        is_mute: true,
        events: watch::Sender::new(0),
        named: Mutex::new(vec![TokenRecord::new(viewer, VIEWER_TOKEN)]),
        on_call: Box::new(move |needed| match needed {
            None => assert!(has_token || has_viewer_token || is_local, "nothing is shown to a stranger"),
            Some(TokenRole::Viewer) if has_viewer_token => {}
            Some(_) => assert!(has_token, "nothing is done for a stranger"),
        }),
        ..FakeAgent::default()
    })
}

/// What the routes of a server share whose agent has nothing to say.
#[cfg(test)]
pub(crate) fn server_state() -> Arc<crate::server_state::ServerState> {
    Arc::new(crate::server_state::ServerState::new(permission_check(true, true, true), &server_config()))
}

/// Sends the bytes to both ports: once from this machine, and once from another machine.
pub fn api(bytes: &[u8]) {
    let [has_token, has_viewer_token] =
        [TOKEN, VIEWER_TOKEN].map(|token| bytes.windows(token.len()).any(|part| part == token.as_bytes()));
    let Ok(runtime) = Builder::new_current_thread().enable_time().build() else { return };
    for address in [Ipv4Addr::LOCALHOST, Ipv4Addr::new(10, 0, 0, 9)] {
        let is_local = address.is_loopback();
        let config = ServerConfig { token: TOKEN.to_owned(), ..server_config() };
        let api = ApiServer::new(permission_check(has_token, has_viewer_token, is_local), config);
        // The health port knows no token.
        let health = permission_check(false, false, is_local);
        let health = HealthServer::new(health, IpAddr::V4(Ipv4Addr::new(10, 0, 0, 1)));
        for server in [api.http, health.http] {
            let pending = Arc::new(PendingConnections::default().add(IpAddr::V4(address), 1));
            let _ = runtime.block_on(server.serve_connection(stream_of(bytes), (address, 1).into(), pending));
        }
    }
}
