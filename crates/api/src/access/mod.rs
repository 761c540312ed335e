//! Who may do what. A caller has a token, or a session cookie, or neither.

mod failed_logins;
mod origin;
mod session;
mod signer;
mod token_record;
mod tokens;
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

use crate::{Control, ServerConfig};

use failed_logins::FailedLogins;
pub(crate) use origin::{is_cross_site, is_same_origin};
use session::{MAX_CLOCK_SKEW, Session};
use signer::Signer;
pub use token_record::{TOKEN_PREFIX, TokenRecord};
pub(crate) use tokens::Holder;
use tokens::Tokens;
use used_ids::UsedIds;

/// How long a login code can be used.
const CODE_LIFETIME: Duration = Duration::from_secs(5 * 60);
/// The minimum time between two log messages about strangers.
pub(crate) const LOG_INTERVAL: Duration = Duration::from_secs(10);
/// How many cookies with the cluster's name are tried. Each costs a search through the tokens.
const MAX_COOKIES: usize = 4;
/// The purposes of signatures.
const SESSION: &str = "session";
const CODE: &str = "code";
const REPLICA: &str = "replica";

/// Checks tokens, session cookies and login codes.
pub(crate) struct Access {
    pub(crate) tokens: Tokens,
    node: NodeName,
    /// The name of the cookie. Cookies ignore ports, so the name contains the cluster's identity.
    cookie: String,
    is_https: bool,
    host_names: Vec<String>,
    clock: Arc<dyn Clock>,
    /// When this server started, by both clocks.
    started: (Moment, u64),
    /// The number of sessions and codes that this server has issued.
    issued: AtomicU64,
    used: UsedIds,
    failed_logins: FailedLogins,
    failure_log: RateLimitedLog,
}

/// A session, with the token that it depends on.
pub(crate) struct Login {
    pub(crate) holder: Holder,
    session: Session,
}

impl Login {
    /// When the session ends at the latest, in milliseconds since the Unix epoch.
    pub(crate) fn expires_ms(&self) -> u64 {
        self.holder
            .view()
            .and_then(|token| token.expires_ms)
            .unwrap_or(u64::MAX)
            .min(self.session.expires_ms())
    }
}

/// What a person logs in with.
#[derive(Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Credential {
    /// The cluster's token, or a named one.
    Token(String),
    /// The code of a login link.
    Code(String),
}

/// The reason why a login failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum LoginError {
    /// The token is wrong.
    #[error(
        "the token is wrong, or no longer valid: use one of `trine token create`, or the api_token of a \
         node's secrets.toml"
    )]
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
    pub(crate) fn new(control: Arc<dyn Control>, config: &ServerConfig) -> Self {
        let prefix: String = config.cluster_id.chars().take(8).collect();
        Self {
            tokens: Tokens::new(control, config),
            node: config.node.clone(),
            cookie: format!("trine_{prefix}"),
            is_https: config.tls.is_some(),
            host_names: config.host_names.clone(),
            clock: Arc::clone(&config.clock),
            started: (config.clock.now(), config.clock.wall_ms()),
            issued: AtomicU64::new(0),
            used: UsedIds::default(),
            failed_logins: FailedLogins::default(),
            failure_log: RateLimitedLog::new(LOG_INTERVAL),
        }
    }

    /// The holder of the token that the request contains.
    pub(crate) fn token_holder(&self, headers: &HeaderMap) -> Option<Holder> {
        self.tokens.holder_of(bearer(headers)?)
    }

    /// Who asks, with a token or in a session.
    pub(crate) fn holder(&self, headers: &HeaderMap) -> Option<Holder> {
        self.token_holder(headers).or_else(|| Some(self.session(headers)?.holder))
    }

    /// The session that the request belongs to. A page of another site has none.
    pub(crate) fn session(&self, headers: &HeaderMap) -> Option<Login> {
        if is_cross_site(headers) || !self.is_known_host(headers) {
            return None;
        }
        // With HTTP/2, each cookie may have a header of its own.
        let cookies = headers.get_all(header::COOKIE).iter().filter_map(|cookies| cookies.to_str().ok());
        let named = cookies.flat_map(|cookies| cookies.split(';')).filter_map(|cookie| {
            let (name, value) = cookie.trim().split_once('=')?;
            (name == self.cookie).then_some(value)
        });
        named.take(MAX_COOKIES).find_map(|value| {
            let (holder, text) = self.tokens.open(SESSION, value)?;
            let session = Session::parse(text)?;
            let counts = session.is_valid(self.now_ms()) && !self.used.contains(&session.id());
            counts.then_some(Login { holder, session })
        })
    }

    /// Whether people may log in under the host name of this request.
    pub(crate) fn is_known_host(&self, headers: &HeaderMap) -> bool {
        origin::is_known_host(headers, &self.host_names)
    }

    /// Checks a login, and starts a session.
    pub(crate) fn log_in(&self, from: IpAddr, credential: &Credential) -> Result<Login, LoginError> {
        let from = from.to_canonical();
        let mut holder = None;
        let checked = self.failed_logins.attempt(from, self.clock.now(), || {
            holder = match credential {
                Credential::Token(token) => self.tokens.holder_of(token.as_bytes()),
                Credential::Code(code) => self.use_code(code),
            };
            holder.is_some()
        });
        let error = match (checked.map(|_| holder), credential) {
            (Ok(Some(holder)), _) => {
                let (session, token) = (Session::start(self.next_name(), self.now_ms()), holder.name());
                info!(%from, token, session = session.id(), "a person has logged in to the console");
                return Ok(Login { holder, session });
            }
            (Ok(None), Credential::Token(_)) => LoginError::Token,
            (Ok(None), Credential::Code(_)) => LoginError::Code,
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
        let Some(Login { session, .. }) = self.session(headers).filter(|_| is_same_origin(headers)) else {
            return false;
        };
        info!(from = %from.to_canonical(), session = session.id(), "a person has logged out of the console");
        self.used.add(session.id(), session.expires_ms(), self.now_ms())
    }

    /// The header that gives the browser the cookie of a session. `None`: the header that removes the cookie.
    pub(crate) fn cookie(&self, login: Option<&Login>) -> Option<HeaderValue> {
        let seal = |login: &Login| self.tokens.seal(&login.holder, SESSION, &login.session.to_text());
        let value = login.map(seal).unwrap_or_default();
        let age_ms = login.map_or(0, |login| login.expires_ms().saturating_sub(self.now_ms()));
        let secure = if self.is_https { "; Secure" } else { "" };
        let (name, age_s) = (&self.cookie, age_ms / 1000);
        let cookie = format!("{name}={value}; Path=/; HttpOnly; SameSite=Strict; Max-Age={age_s}{secure}");
        HeaderValue::try_from(cookie).ok()
    }

    /// The header with a newer cookie for the session of the request, if one is due.
    pub(crate) fn renewed_cookie(&self, headers: &HeaderMap) -> Option<HeaderValue> {
        let Login { holder, session } = self.session(headers)?;
        self.cookie(Some(&Login { holder, session: session.renewed(self.now_ms())? }))
    }

    /// Returns a code with which one person can log in as `holder` on the node `on`, once and soon.
    pub(crate) fn login_code(&self, holder: &Holder, on: Option<&NodeName>) -> String {
        let on = on.unwrap_or(&self.node);
        self.tokens.seal(holder, CODE, &format!("{on}.{}.{}", self.now_ms(), self.next_name()))
    }

    /// Uses a login code up. `None`: the code does not count here now.
    fn use_code(&self, code: &str) -> Option<Holder> {
        let (holder, text) = self.tokens.open(CODE, code)?;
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
            .then_some(holder)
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

pub(crate) fn bearer(headers: &HeaderMap) -> Option<&[u8]> {
    headers.get(header::AUTHORIZATION)?.as_bytes().strip_prefix(b"Bearer ")
}

/// Compares two byte strings. The time does not depend on how many bytes are equal.
fn constant_time_eq(a: &[u8], b: &[u8]) -> bool {
    let differ = a.iter().zip(b).fold(0_u8, |d, (x, y)| std::hint::black_box(d | (x ^ y)));
    differ == 0 && a.len() == b.len()
}

fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}
