//! The API client. It asks several nodes and returns the first good answer.

mod applications;
mod backups;
mod error;
mod members;
mod rotation;
mod sender;
mod site;
mod specification;
mod switchover;
mod tokens;
mod upgrade;

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::{Method, StatusCode};
use serde::de::DeserializeOwned;
use tokio::task::JoinSet;
use tokio::time::timeout;
use trine_platform::Network;

use crate::json::uris::percent_encode;
use crate::routes::LoginLink;
use crate::{
    Accepted, ApiError, AvailabilityReport, DrillStatus, ErrorCode, EventView, Events, Findings,
    FinishedDrill, Month, NotificationTest, ReplicaInstructions, ReplicaReport, ReplicaToken, Request,
    Status, Uris,
};

pub use error::ClientError;

use sender::{CONNECT_TIMEOUT, RequestSender, SendOutcome, Server};

/// The timeout for slow answers. It is longer than the server's own timeout, so that the server's error
/// arrives.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(25);
/// The timeout for answers that the server gives from memory.
const QUICK_RESPONSE_TIMEOUT: Duration = Duration::from_secs(3);
/// How long the client waits for an answer before it also asks the next server.
const NEXT_SERVER_DELAY: Duration = Duration::from_millis(300);

/// A client for the API of a cluster. Any node can answer.
#[derive(Clone)]
pub struct Client {
    servers: Vec<Server>,
    sender: RequestSender,
}

impl Client {
    /// Creates a client for these API addresses. `ca` is the path of the cluster's CA certificate, which
    /// HTTPS needs. Most requests need `token`.
    ///
    /// # Errors
    /// [`ClientError`]: an address is not valid, or the CA certificate is missing or unusable.
    pub fn new(urls: &[String], token: Option<String>, ca: Option<&Path>) -> Result<Self, ClientError> {
        let servers = urls.iter().map(|url| Server::parse(url)).collect::<Result<Vec<_>, _>>()?;
        if servers.is_empty() {
            return Err(ClientError::NoUrl);
        }
        let tls = match (ca, servers.iter().find(|s| s.tls)) {
            (Some(ca), Some(_)) => Some(crate::tls::client_config(ca).map_err(ClientError::InvalidCa)?),
            (None, Some(server)) => return Err(ClientError::NoCa { url: server.url.clone() }),
            _ => None,
        };
        Ok(Self { servers, sender: RequestSender { token, user: None, tls, network: None } })
    }

    /// Sets the name of the user. It appears in the events that the user's requests cause.
    #[must_use]
    pub fn with_user(mut self, user: Option<String>) -> Self {
        self.sender.user = user;
        self
    }

    /// Makes the client use another network. That network must support IP addresses, but no host names.
    #[must_use]
    pub fn with_network(mut self, network: Arc<dyn Network>) -> Self {
        self.sender.network = Some(network);
        self
    }

    /// The addresses of the client.
    pub fn urls(&self) -> impl Iterator<Item = &str> {
        self.servers.iter().map(|s| s.url.as_str())
    }

    /// Creates a client for one address, with the same token and CA certificate.
    ///
    /// # Errors
    /// [`ClientError`]: the address is not valid, or it needs a CA certificate that this client does not
    /// have.
    pub fn for_url(&self, url: &str) -> Result<Self, ClientError> {
        let server = Server::parse(url)?;
        if server.tls && self.sender.tls.is_none() {
            return Err(ClientError::NoCa { url: server.url });
        }
        Ok(Self { servers: vec![server], sender: self.sender.clone() })
    }

    /// Returns the status of the cluster. An answer from a node that knows the leader of consensus and the
    /// newest epoch is preferred.
    pub async fn status(&self) -> Result<Status, ClientError> {
        // A node whose disk hangs still knows the leader, but stays in its epoch.
        let is_current = |status: &Status| {
            status.leader.is_some() && status.nodes.iter().all(|node| node.data_epoch <= Some(status.epoch))
        };
        self.get_any("/v1/status", QUICK_RESPONSE_TIMEOUT, is_current).await
    }

    /// Says how far the rollout is, and whether `revision` was rolled back.
    pub async fn rollout(&self, revision: u64) -> Result<crate::RolloutStatus, ClientError> {
        self.get_any(&format!("/v1/rollout?revision={revision}"), QUICK_RESPONSE_TIMEOUT, |_| true).await
    }

    /// Returns the events with a number greater than `after`, oldest first. With `wait`, waits a while if
    /// there are none.
    pub async fn events(&self, after: u64, wait: bool) -> Result<Vec<EventView>, ClientError> {
        self.fetch_events(&format!("/v1/events?after={after}&wait={}", u8::from(wait)), wait).await
    }

    /// Returns the events with a number greater than `after` and a time of at least `since_ms` (in
    /// milliseconds since the Unix epoch), oldest first.
    pub async fn events_since(&self, after: u64, since_ms: u64) -> Result<Vec<EventView>, ClientError> {
        self.fetch_events(&format!("/v1/events?after={after}&since={since_ms}"), false).await
    }

    async fn fetch_events(&self, path: &str, wait: bool) -> Result<Vec<EventView>, ClientError> {
        let deadline = if wait { RESPONSE_TIMEOUT } else { QUICK_RESPONSE_TIMEOUT };
        Ok(self.get_any(path, deadline, |_: &Events| true).await?.events)
    }

    /// Returns connection strings for the database's clients.
    pub async fn uris(&self) -> Result<Uris, ClientError> {
        Ok(self.client_access().await?.uris)
    }

    /// Like [`uris`](Self::uris), with what a load balancer needs.
    pub async fn client_access(&self) -> Result<crate::ClientAccess, ClientError> {
        self.get_any("/v1/endpoints", QUICK_RESPONSE_TIMEOUT, |_| true).await
    }

    /// Returns the cluster's availability in a month. `None`: the present month.
    pub async fn availability(&self, month: Option<Month>) -> Result<AvailabilityReport, ClientError> {
        let path = match month {
            Some(month) => format!("/v1/availability?month={month}"),
            None => "/v1/availability".to_owned(),
        };
        self.get_any(&path, RESPONSE_TIMEOUT, |_| true).await
    }

    /// Returns the latest drills that the agents run or have run, oldest first.
    pub async fn drills(&self) -> Result<Vec<DrillStatus>, ClientError> {
        self.get_any("/v1/drills", QUICK_RESPONSE_TIMEOUT, |_| true).await
    }

    /// Makes the primary of a volume write or read the rows of a drill.
    pub async fn drill_rows(
        &self,
        request: trine_protocol::DrillRowsRequest,
    ) -> Result<trine_protocol::DrillRows, ClientError> {
        self.post_to_any("/v1/drill-rows", json_body(&request)?, QUICK_RESPONSE_TIMEOUT).await
    }

    /// Hands a drill that the caller has run to one node, and returns the drill's name. If a node does not
    /// answer, the next one is asked, so the drill may be stored twice.
    pub async fn record_drill(&self, drill: &FinishedDrill) -> Result<String, ClientError> {
        self.post_to_any("/v1/drills", json_body(drill)?, QUICK_RESPONSE_TIMEOUT).await
    }

    /// Returns lines of a node's log.
    pub async fn logs(&self, query: &crate::LogQuery) -> Result<crate::LogLines, ClientError> {
        let crate::LogQuery { node, log, lines, after, contains } = query;
        let log = if *log == crate::LogKind::Agent { "agent" } else { "database" };
        let mut path = format!("/v1/logs?node={node}&log={log}&contains={}", percent_encode(contains));
        path.extend(lines.map(|lines| format!("&lines={lines}")));
        path.extend(after.map(|after| format!("&after={after}")));
        self.get_any(&path, RESPONSE_TIMEOUT, |_| true).await
    }

    /// Sends a read replica's report to the first node that answers. Each node needs the report, so use one
    /// client [for each node](Self::for_url).
    pub async fn report_replica(&self, report: &ReplicaReport) -> Result<ReplicaInstructions, ClientError> {
        self.post_to_any("/v1/replicas", json_body(report)?, QUICK_RESPONSE_TIMEOUT).await
    }

    /// Returns the token that permits a read replica's reports, and nothing else.
    pub async fn replica_token(&self) -> Result<ReplicaToken, ClientError> {
        self.get_any("/v1/replicas/token", QUICK_RESPONSE_TIMEOUT, |_| true).await
    }

    /// Makes all nodes examine their databases, and returns the findings. The client asks one node after the
    /// other: if two nodes were asked at once, every database would be examined twice.
    pub async fn examine(&self) -> Result<Findings, ClientError> {
        let mut tried = Vec::new();
        let mut refused = None;
        for server in &self.servers {
            match self.get(server, "/v1/doctor", RESPONSE_TIMEOUT).await {
                Err(ClientError::NoResponse { tried: one }) => tried.extend(one),
                // Another node may reach more of the cluster, or run a newer version that supports this
                // request.
                Err(ClientError::Refused(r)) => refused = Some(r),
                done => return done,
            }
        }
        Err(refused.map_or(ClientError::NoResponse { tried }, ClientError::Refused))
    }

    /// Makes a node send a test to the target of notifications with this name, or to all targets. If a node
    /// does not answer, the next one is asked, so a test may arrive twice.
    pub async fn test_notifications(&self, target: Option<&str>) -> Result<NotificationTest, ClientError> {
        // A name can contain any character until the node has checked it.
        let query = target.map(|name| format!("?target={}", percent_encode(name))).unwrap_or_default();
        let path = format!("/v1/notify/test{query}");
        self.post_to_any(&path, Bytes::new(), RESPONSE_TIMEOUT).await
    }

    /// Sends a request to the cluster. Returns when the request is accepted, not when it is done.
    ///
    /// # Errors
    /// [`ClientError`]. After [`ClientError::Unknown`], the cluster may have accepted the request.
    pub async fn request(&self, request: &Request) -> Result<Accepted, ClientError> {
        self.post_once("/v1/request", json_body(request)?).await
    }

    /// Ends the rebuild, switchover or failover that is under way.
    ///
    /// # Errors
    /// As for [`request`](Self::request).
    pub async fn cancel(&self) -> Result<Accepted, ClientError> {
        self.post_once("/v1/cancel", Bytes::new()).await
    }

    /// Pauses for a time, or avoids a zone.
    ///
    /// # Errors
    /// As for [`request`](Self::request).
    pub async fn restrain(&self, request: &crate::RestraintRequest) -> Result<Accepted, ClientError> {
        self.post_once("/v1/restraints", json_body(request)?).await
    }

    /// Lets a last survivor commit alone, until a standby is back.
    ///
    /// # Errors
    /// As for [`request`](Self::request).
    pub async fn write_alone(&self) -> Result<Accepted, ClientError> {
        self.post_once("/v1/write-alone", Bytes::new()).await
    }

    async fn post_once<T: DeserializeOwned>(&self, path: &str, body: Bytes) -> Result<T, ClientError> {
        let mut tried = Vec::new();
        let mut refused = None;
        for server in &self.servers {
            match self.sender.send(server, Method::POST, path, body.clone(), RESPONSE_TIMEOUT).await {
                SendOutcome::NotSent(reason) => tried.push(format!("{}: {reason}", server.url)),
                SendOutcome::NoResponse(reason) => {
                    return Err(ClientError::Unknown { url: server.url.clone(), reason });
                }
                SendOutcome::Response(status, bytes) => match parse_response(server, status, &bytes) {
                    // This node can't reach the others, but another node may. A request that may have been
                    // accepted is not sent again, because it could be done twice.
                    Err(ClientError::Refused(r)) if status == StatusCode::SERVICE_UNAVAILABLE => {
                        refused = Some(r)
                    }
                    // A node that was away may not know the token yet.
                    Err(ClientError::Refused(r)) if status == StatusCode::UNAUTHORIZED => {
                        refused = refused.or(Some(r))
                    }
                    done => return done,
                },
            }
        }
        Err(refused.map_or(ClientError::NoResponse { tried }, ClientError::Refused))
    }

    /// Returns the address of the web console, with a code that logs one person in, once and soon.
    pub async fn login_link(&self) -> Result<String, ClientError> {
        let link: LoginLink =
            self.post_to_any("/v1/login-link", Bytes::new(), QUICK_RESPONSE_TIMEOUT).await?;
        Ok(link.url)
    }

    /// Returns the answer of the first server that answers. Several servers may do what the request asks for.
    async fn post_to_any<T: DeserializeOwned>(
        &self,
        path: &str,
        body: Bytes,
        limit: Duration,
    ) -> Result<T, ClientError> {
        let mut tried = Vec::new();
        let mut refused = None;
        for server in &self.servers {
            match self.sender.send(server, Method::POST, path, body.clone(), limit).await {
                SendOutcome::NotSent(reason) | SendOutcome::NoResponse(reason) => {
                    tried.push(format!("{}: {reason}", server.url));
                }
                SendOutcome::Response(status @ StatusCode::UNAUTHORIZED, body) => {
                    refused = parse_response::<T>(server, status, &body).err()
                }
                SendOutcome::Response(status, body) => return parse_response(server, status, &body),
            }
        }
        Err(refused.unwrap_or(ClientError::NoResponse { tried }))
    }

    /// Returns the first good answer. Asks the next server after an error, and also after
    /// [`NEXT_SERVER_DELAY`] without an answer: a stopped agent accepts connections but never answers. If no
    /// answer is good, returns any answer.
    async fn get_any<T>(&self, path: &str, deadline: Duration, good: fn(&T) -> bool) -> Result<T, ClientError>
    where
        T: DeserializeOwned + Send + 'static,
    {
        let mut waiting = self.servers.iter();
        let mut requests = JoinSet::new();
        let mut tried = Vec::new();
        let (mut fallback, mut refused) = (None, None);
        loop {
            let next = waiting.next();
            if let Some(server) = next {
                let (client, server, path) = (self.clone(), server.clone(), path.to_owned());
                requests.spawn(async move { client.get::<T>(&server, &path, deadline).await });
            }
            let wait = if waiting.len() > 0 { NEXT_SERVER_DELAY } else { deadline + CONNECT_TIMEOUT };
            let answer = match timeout(wait, requests.join_next()).await {
                Ok(Some(Ok(answer))) => answer,
                Ok(None) if next.is_none() => {
                    return fallback
                        .ok_or(refused.map_or(ClientError::NoResponse { tried }, ClientError::Refused));
                }
                _ => continue,
            };
            match answer {
                Ok(answer) if good(&answer) => return Ok(answer),
                Ok(answer) => fallback = fallback.or(Some(answer)),
                Err(ClientError::NoResponse { tried: one }) => tried.extend(one),
                Err(ClientError::Refused(r)) if matches!(r.code, ErrorCode::Failed | ErrorCode::Unknown) => {
                    tried.push(r.message);
                }
                Err(ClientError::Refused(r)) if r.code == ErrorCode::Unauthorized => refused = Some(r),
                Err(e) => return Err(e),
            }
        }
    }

    async fn get<T: DeserializeOwned>(
        &self,
        server: &Server,
        path: &str,
        deadline: Duration,
    ) -> Result<T, ClientError> {
        match self.sender.send(server, Method::GET, path, Bytes::new(), deadline).await {
            SendOutcome::NotSent(reason) | SendOutcome::NoResponse(reason) => {
                Err(ClientError::NoResponse { tried: vec![format!("{}: {reason}", server.url)] })
            }
            SendOutcome::Response(status, body) => parse_response(server, status, &body),
        }
    }
}

fn json_body(value: &impl serde::Serialize) -> Result<Bytes, ClientError> {
    let body = serde_json::to_vec(value).map(Bytes::from);
    body.map_err(|e| ClientError::InvalidResponse { url: String::new(), reason: e.to_string() })
}

fn parse_response<T: DeserializeOwned>(
    server: &Server,
    status: StatusCode,
    body: &[u8],
) -> Result<T, ClientError> {
    let odd = |reason: String| ClientError::InvalidResponse { url: server.url.clone(), reason };
    if status.is_success() {
        return serde_json::from_slice(body).map_err(|e| odd(e.to_string()));
    }
    match serde_json::from_slice::<ApiError>(body) {
        Ok(refusal) => Err(ClientError::Refused(refusal)),
        Err(_) => Err(odd(format!("HTTP status {status}"))),
    }
}

/// Shows only the addresses, never the token.
impl std::fmt::Debug for Client {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_list().entries(self.urls()).finish()
    }
}
