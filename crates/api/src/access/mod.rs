//! Who may do what. A caller has a token, or a session of the console, or neither.
//!
//! A session is no cookie, because browsers send cookies to every server of a host, whatever its port. The
//! page keeps it in the storage of its origin, and sends it in [`SESSION_HEADER`].

mod failed_logins;
mod logout;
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

use http::{HeaderMap, HeaderName, HeaderValue, header};
use schemars::JsonSchema;
use serde::Deserialize;
use tokio::sync::OnceCell;
use tracing::{info, warn};
use trine_platform::{Clock, RateLimitedLog};
use trine_protocol::{Moment, NodeName};

use crate::{ApiError, Control, ServerConfig};

use failed_logins::FailedLogins;
pub use logout::Logout;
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
/// Carries the session to the node, and a new or renewed one back.
pub(crate) const SESSION_HEADER: HeaderName = HeaderName::from_static("trine-session");
/// The purposes of signatures. Versions that ignore logouts have others, and so accept none of these.
const SESSION: &str = "page session";
const CODE: &str = "page code";
const REPLICA: &str = "replica";

/// Checks tokens, sessions and login codes.
pub(crate) struct Access {
    pub(crate) tokens: Tokens,
    node: NodeName,
    control: Arc<dyn Control>,
    host_names: Vec<String>,
    clock: Arc<dyn Clock>,
    /// When this server started, by both clocks.
    started: (Moment, u64),
    /// The number of sessions and codes that this server has issued.
    issued: AtomicU64,
    used: UsedIds,
    has_looked_for_logouts: OnceCell<()>,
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
        Self {
            tokens: Tokens::new(Arc::clone(&control), config),
            node: config.node.clone(),
            control,
            host_names: config.host_names.clone(),
            clock: Arc::clone(&config.clock),
            started: (config.clock.now(), config.clock.wall_ms()),
            issued: AtomicU64::new(0),
            used: UsedIds::default(),
            has_looked_for_logouts: OnceCell::new(),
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
        self.signed_session(headers).filter(|login| self.counts(&login.session))
    }

    /// Like [`session`](Self::session), but the session may have ended.
    fn signed_session(&self, headers: &HeaderMap) -> Option<Login> {
        if is_cross_site(headers) || !self.is_known_host(headers) {
            return None;
        }
        let (holder, text) = self.tokens.open(SESSION, headers.get(SESSION_HEADER)?.to_str().ok()?)?;
        Some(Login { holder, session: Session::parse(text)? })
    }

    fn counts(&self, session: &Session) -> bool {
        session.is_valid(self.now_ms()) && !self.control.has_logged_out(session.login())
    }

    /// Learns of all logouts so far, if the request depends on a session. Fails without a majority.
    pub(crate) async fn learn_logouts(&self, headers: &HeaderMap) -> Result<(), ApiError> {
        let is_session = self.session(headers).is_some() && self.token_holder(headers).is_none();
        if is_session { self.control.catch_up().await } else { Ok(()) }
    }

    /// Before the first session, looks for the logouts that this node has missed while it was down.
    pub(crate) async fn learn_missed_logouts(&self, headers: &HeaderMap) {
        if !self.has_looked_for_logouts.initialized() && self.session(headers).is_some() {
            self.has_looked_for_logouts.get_or_init(async || drop(self.control.catch_up().await)).await;
        }
    }

    /// Whether people may log in under the host name of this request.
    pub(crate) fn is_known_host(&self, headers: &HeaderMap) -> bool {
        origin::is_known_host(headers, &self.host_names)
    }

    /// Checks a login, and starts a session.
    pub(crate) fn log_in(
        &self,
        from: IpAddr,
        headers: &HeaderMap,
        credential: &Credential,
    ) -> Result<Login, LoginError> {
        let from = from.to_canonical();
        let mut found = None;
        let checked = self.failed_logins.attempt(from, self.clock.now(), || {
            found = match credential {
                Credential::Token(token) => {
                    self.tokens.holder_of(token.as_bytes()).map(|found| (found, None))
                }
                Credential::Code(code) => self.use_code(code),
            };
            found.is_some()
        });
        let error = match (checked.map(|_| found), credential) {
            (Ok(Some((holder, handed_over))), _) => {
                let session = handed_over.unwrap_or_else(|| self.start_session(headers));
                let (token, login) = (holder.name(), session.login());
                info!(%from, token, login, "a person has logged in to the console");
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

    /// A page that logs in again continues its earlier login, which may live on at other nodes. So one logout
    /// ends both.
    fn start_session(&self, headers: &HeaderMap) -> Session {
        let earlier = self.signed_session(headers).map(|earlier| earlier.session.login().to_owned());
        let earlier = earlier.filter(|login| !self.control.has_logged_out(login));
        let new = || format!("{}-{}", self.next_name(), self.now_ms());
        Session::start(earlier.unwrap_or_else(new), self.now_ms())
    }

    /// Ends the login of the request on all nodes. It may count there although it is too idle for this one.
    pub(crate) async fn log_out(&self, from: IpAddr, headers: &HeaderMap) -> Result<(), ApiError> {
        let Some(login) = self.signed_session(headers).filter(|_| is_same_origin(headers)) else {
            return Ok(());
        };
        self.control.log_out(Logout::of(&login)).await?;
        let (from, login) = (from.to_canonical(), login.session.login());
        info!(%from, login, "a person has logged out of the console");
        Ok(())
    }

    /// The value of [`SESSION_HEADER`].
    pub(crate) fn sealed(&self, login: &Login) -> Option<HeaderValue> {
        HeaderValue::try_from(self.tokens.seal(&login.holder, SESSION, &login.session.to_text())).ok()
    }

    /// A newer value for the session of the request, if one is due.
    pub(crate) fn renewed(&self, headers: &HeaderMap) -> Option<HeaderValue> {
        let Login { holder, session } = self.session(headers)?;
        self.sealed(&Login { holder, session: session.renewed(self.now_ms())? })
    }

    /// Returns a code with which one person can log in as `holder` on the node `on`, once and soon. A code
    /// that a session asks for hands this session over, and ends with it.
    pub(crate) fn login_code(&self, holder: &Holder, headers: &HeaderMap, on: Option<&NodeName>) -> String {
        let (on, now_ms) = (on.unwrap_or(&self.node), self.now_ms());
        let session = self.signed_session(headers).map(|login| login.session.seen_at(now_ms).to_text());
        let parts = [format!("{on}.{now_ms}.{}", self.next_name())].into_iter().chain(session);
        self.tokens.seal(holder, CODE, &parts.collect::<Vec<_>>().join("."))
    }

    /// Uses a login code up. `None`: the code does not count here now.
    fn use_code(&self, code: &str) -> Option<(Holder, Option<Session>)> {
        let (holder, text) = self.tokens.open(CODE, code)?;
        let mut parts = text.splitn(4, '.');
        let (on, issued_ms) = (parts.next()?, parts.next()?.parse::<u64>().ok()?);
        let session = match parts.nth(1) {
            Some(text) => Some(Session::parse(text).filter(|session| self.counts(session))?),
            None => None,
        };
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
            .then_some((holder, session))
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

fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}
