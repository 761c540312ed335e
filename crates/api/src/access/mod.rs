//! Who may do what. A caller has the cluster's token, or a session cookie, or neither.

mod failed_logins;
mod origin;
mod session;
mod signer;
mod token_record;
mod used_ids;

use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use http::{HeaderMap, HeaderValue, header};
use schemars::JsonSchema;
use serde::Deserialize;
use tracing::{info, warn};
use trine_platform::{Clock, RateLimitedLog};
use trine_protocol::{Moment, NodeName};

use crate::ServerConfig;

use failed_logins::FailedLogins;
pub(crate) use origin::is_cross_site;
use session::MAX_CLOCK_SKEW;
pub(crate) use session::Session;
use signer::Signer;
pub use token_record::{TOKEN_PREFIX, TokenRecord};
use used_ids::UsedIds;

/// How long a login code can be used.
const CODE_LIFETIME: Duration = Duration::from_secs(5 * 60);
/// The minimum time between two log messages about failed logins.
const LOG_INTERVAL: Duration = Duration::from_secs(10);
/// The purposes of signatures.
const SESSION: &str = "session";
const CODE: &str = "code";
const REPLICA: &str = "replica";

/// Checks tokens, session cookies and login codes.
pub(crate) struct Access {
    token: String,
    pub(crate) replica_token: String,
    node: NodeName,
    /// The name of the cookie. Cookies ignore ports, so the name contains the cluster's identity.
    cookie: String,
    is_https: bool,
    host_names: Vec<String>,
    clock: Arc<dyn Clock>,
    signer: Signer,
    /// When this server started, by both clocks.
    started: (Moment, u64),
    /// The number of sessions and codes that this server has issued.
    issued: AtomicU64,
    used: UsedIds,
    failed_logins: FailedLogins,
    failure_log: RateLimitedLog,
}

/// What a person logs in with.
#[derive(Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Credential {
    /// The cluster's token.
    Token(String),
    /// The code of a login link.
    Code(String),
}

/// The reason why a login failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum LoginError {
    /// The token is wrong.
    #[error("the token is wrong: use the api_token of a node's secrets.toml")]
    Token,
    /// The code is wrong, was used before, or is too old.
    #[error(
        "this login link was used before, is too old, or is for another node: `trine console` makes a new one"
    )]
    Code,
    /// Too many logins from this address have failed.
    #[error("too many logins from this address have failed: try again in {seconds} s")]
    Delayed {
        /// The time until the next attempt is checked.
        seconds: u64,
    },
}

impl Access {
    pub(crate) fn new(config: &ServerConfig) -> Self {
        let prefix: String = config.cluster_id.chars().take(8).collect();
        Self {
            token: config.token.clone(),
            replica_token: replica_token(&config.token, &config.cluster_id),
            node: config.node.clone(),
            cookie: format!("trine_{prefix}"),
            is_https: config.tls.is_some(),
            host_names: config.host_names.clone(),
            clock: Arc::clone(&config.clock),
            signer: Signer::new(&config.token, &config.cluster_id),
            started: (config.clock.now(), config.clock.wall_ms()),
            issued: AtomicU64::new(0),
            used: UsedIds::default(),
            failed_logins: FailedLogins::default(),
            failure_log: RateLimitedLog::new(LOG_INTERVAL),
        }
    }

    /// Whether the request contains the token.
    pub(crate) fn has_token(&self, headers: &HeaderMap) -> bool {
        constant_time_eq(bearer(headers), self.token.as_bytes())
    }

    /// Whether the caller may report as a read replica.
    pub(crate) fn may_report(&self, headers: &HeaderMap) -> bool {
        constant_time_eq(bearer(headers), self.replica_token.as_bytes()) || self.has_token(headers)
    }

    /// The session that the request belongs to. A page of another site has none.
    pub(crate) fn session(&self, headers: &HeaderMap) -> Option<Session> {
        if is_cross_site(headers) || !self.is_known_host(headers) {
            return None;
        }
        // With HTTP/2, each cookie may have a header of its own.
        let cookies = headers.get_all(header::COOKIE).iter().filter_map(|cookies| cookies.to_str().ok());
        let mut named = cookies.flat_map(|cookies| cookies.split(';')).filter_map(|cookie| {
            let (name, value) = cookie.trim().split_once('=')?;
            (name == self.cookie).then_some(value)
        });
        named.find_map(|value| {
            let session = Session::parse(self.signer.open(SESSION, value)?)?;
            (session.is_valid(self.now_ms()) && !self.has_ended(&session)).then_some(session)
        })
    }

    /// Whether the caller may see secrets and change the cluster: with the token, or as the console's own
    /// page in a session.
    pub(crate) fn may_change(&self, headers: &HeaderMap) -> bool {
        self.has_token(headers) || (origin::is_same_origin(headers) && self.session(headers).is_some())
    }

    /// Whether people may log in under the host name of this request.
    pub(crate) fn is_known_host(&self, headers: &HeaderMap) -> bool {
        origin::is_known_host(headers, &self.host_names)
    }

    /// Checks a login, and starts a session.
    pub(crate) fn log_in(&self, from: IpAddr, credential: &Credential) -> Result<Session, LoginError> {
        let from = from.to_canonical();
        let checked = self.failed_logins.attempt(from, self.clock.now(), || match credential {
            Credential::Token(token) => constant_time_eq(token.as_bytes(), self.token.as_bytes()),
            Credential::Code(code) => self.use_code(code).is_some(),
        });
        let error = match (checked, credential) {
            (Ok(true), _) => {
                let session = Session::start(self.next_name(), self.now_ms());
                info!(%from, session = session.id(), "a person has logged in to the console");
                return Ok(session);
            }
            (Ok(false), Credential::Token(_)) => LoginError::Token,
            (Ok(false), Credential::Code(_)) => LoginError::Code,
            (Err(wait), _) => {
                LoginError::Delayed { seconds: wait.as_secs() + u64::from(wait.subsec_nanos() > 0) }
            }
        };
        if let Some(suppressed) = self.failure_log.allow() {
            warn!(%from, %error, suppressed, "a login to the console has failed");
        }
        Err(error)
    }

    /// Ends the session of the request. Returns `false` if there is none.
    ///
    /// Only this node remembers that the session has ended. A copy of the cookie would count on the other
    /// nodes until it expires.
    pub(crate) fn log_out(&self, from: IpAddr, headers: &HeaderMap) -> bool {
        let Some(session) = self.session(headers).filter(|_| origin::is_same_origin(headers)) else {
            return false;
        };
        info!(from = %from.to_canonical(), session = session.id(), "a person has logged out of the console");
        self.used.add(session.id(), session.expires_ms(), self.now_ms())
    }

    /// Whether the session is too old, or its person has logged out on this node.
    pub(crate) fn has_ended(&self, session: &Session) -> bool {
        self.now_ms() >= session.expires_ms() || self.used.contains(&session.id())
    }

    /// The header that gives the browser the cookie of a session. `None`: the header that removes the cookie.
    pub(crate) fn cookie(&self, session: Option<&Session>) -> Option<HeaderValue> {
        let value = session.map(|session| self.signer.seal(SESSION, &session.to_text())).unwrap_or_default();
        let age_ms = session.map_or(0, |session| session.expires_ms().saturating_sub(self.now_ms()));
        let secure = if self.is_https { "; Secure" } else { "" };
        let (name, age_s) = (&self.cookie, age_ms / 1000);
        let cookie = format!("{name}={value}; Path=/; HttpOnly; SameSite=Strict; Max-Age={age_s}{secure}");
        HeaderValue::try_from(cookie).ok()
    }

    /// The header with a newer cookie for the session of the request, if one is due.
    pub(crate) fn renewed_cookie(&self, headers: &HeaderMap) -> Option<HeaderValue> {
        self.cookie(Some(&self.session(headers)?.renewed(self.now_ms())?))
    }

    /// Returns a code with which one person can log in on the node `on`, once and soon.
    pub(crate) fn login_code(&self, on: Option<&NodeName>) -> String {
        let on = on.unwrap_or(&self.node);
        self.signer.seal(CODE, &format!("{on}.{}.{}", self.now_ms(), self.next_name()))
    }

    /// Uses a login code up. `None`: the code does not count here now.
    fn use_code(&self, code: &str) -> Option<()> {
        let text = self.signer.open(CODE, code)?;
        let mut parts = text.split('.');
        let (on, issued_ms) = (parts.next()?, parts.next()?.parse::<u64>().ok()?);
        let now_ms = self.now_ms();
        let expires_ms = issued_ms.saturating_add(millis(CODE_LIFETIME));
        // This server does not know which codes were used before its own start. Later, all of them have
        // expired.
        let (started, started_ms) = self.started;
        let knows_all = self.clock.now().since(started) >= CODE_LIFETIME + MAX_CLOCK_SKEW;
        let is_current = (knows_all || issued_ms >= started_ms)
            && issued_ms <= now_ms.saturating_add(millis(MAX_CLOCK_SKEW))
            && now_ms < expires_ms;
        (on == self.node.as_str() && is_current && self.used.add(text.to_owned(), expires_ms, now_ms))
            .then_some(())
    }

    /// A name that no other session or code of the same millisecond has.
    fn next_name(&self) -> String {
        format!("{}-{}", self.node, self.issued.fetch_add(1, Relaxed))
    }

    fn now_ms(&self) -> u64 {
        self.clock.wall_ms()
    }
}

/// Returns the token that permits a read replica's reports, and nothing else. Nobody can compute the
/// cluster's token from it.
#[must_use]
pub fn replica_token(token: &str, cluster_id: &str) -> String {
    Signer::new(token, cluster_id).seal(REPLICA, REPLICA)
}

fn bearer(headers: &HeaderMap) -> &[u8] {
    let shown = headers.get(header::AUTHORIZATION).map_or(&b""[..], HeaderValue::as_bytes);
    shown.strip_prefix(b"Bearer ").unwrap_or_default()
}

/// Compares two byte strings. The time does not depend on how many bytes are equal.
fn constant_time_eq(a: &[u8], b: &[u8]) -> bool {
    let differ = a.iter().zip(b).fold(0_u8, |d, (x, y)| std::hint::black_box(d | (x ^ y)));
    differ == 0 && a.len() == b.len()
}

fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}
