//! Sends one request to one server.

use std::error::Error;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::{HeaderValue, Method, StatusCode, Uri, header};
use http_body_util::{BodyExt, Full, Limited};
use hyper_util::client::legacy::{self, connect::capture_connection};
use tokio::time::{sleep, timeout};
use trine_egress::{HttpClient, HttpDialer, ProxyRules};
use trine_platform::Network;

use super::error::ClientError;
use crate::inputs::ACTOR_HEADER;

pub(super) const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
const MAX_RESPONSE_BYTES: usize = 64 * 1024 * 1024;

/// What all requests of a client have in common.
#[derive(Clone)]
pub(super) struct RequestSender {
    pub(super) token: Option<String>,
    pub(super) user: Option<String>,
    pub(super) tls: Option<Arc<rustls::ClientConfig>>,
    pub(super) network: Option<Arc<dyn Network>>,
}

/// The API of one node.
#[derive(Clone)]
pub(super) struct Server {
    pub(super) url: String,
    authority: String,
    /// The URL with its port.
    origin: String,
    pub(super) tls: bool,
}

/// The result of a request to one server.
pub(super) enum SendOutcome {
    /// The request was not sent.
    NotSent(String),
    /// The request was sent, but no answer came.
    NoResponse(String),
    /// The server answered.
    Response(StatusCode, Bytes),
}

impl RequestSender {
    pub(super) async fn send(
        &self,
        server: &Server,
        method: Method,
        path: &str,
        body: Bytes,
        deadline: Duration,
    ) -> SendOutcome {
        let mut request = http::Request::builder()
            .method(method)
            .uri(format!("{}{path}", server.origin))
            .header(header::HOST, &server.authority)
            .header(header::CONTENT_TYPE, "application/json")
            .header(header::CONNECTION, "close");
        if let Some(token) = &self.token {
            request = request.header(header::AUTHORIZATION, format!("Bearer {token}"));
        }
        if let Some(user) = self.user.as_ref().and_then(|u| HeaderValue::from_bytes(u.as_bytes()).ok()) {
            request = request.header(ACTOR_HEADER, user);
        }
        let mut request = match request.body(Full::new(body)) {
            Ok(request) => request,
            Err(e) => return SendOutcome::NotSent(e.to_string()),
        };
        let mut connection = capture_connection(&mut request);
        let late = async {
            drop(timeout(CONNECT_TIMEOUT, connection.wait_for_connection_metadata()).await);
            if connection.connection_metadata().is_none() {
                return SendOutcome::NotSent(SILENT.to_owned());
            }
            sleep(deadline).await;
            SendOutcome::NoResponse(format!("no answer within {} s", deadline.as_secs()))
        };
        // Nodes are always reached directly.
        let (network, proxies, tls) = (self.network.clone(), ProxyRules::default(), self.tls.clone());
        let client =
            HttpClient::new(HttpDialer { network, proxies, tls, connect_timeout: CONNECT_TIMEOUT }, None);
        let exchange = async {
            let (head, body) = match client.send(request).await {
                Ok(response) => response.into_parts(),
                Err(e) => return failure(&e, server),
            };
            match Limited::new(body, MAX_RESPONSE_BYTES).collect().await {
                Ok(body) => SendOutcome::Response(head.status, body.to_bytes()),
                Err(e) => SendOutcome::NoResponse(format!("the answer is incomplete: {e}")),
            }
        };
        tokio::select! {
            biased;
            outcome = exchange => outcome,
            outcome = late => outcome,
        }
    }
}

fn failure(error: &legacy::Error, server: &Server) -> SendOutcome {
    let cause = error.source().unwrap_or(error);
    if !error.is_connect() {
        return match cause.downcast_ref().is_some_and(hyper::Error::is_parse) {
            // The server did not understand the request.
            true if !server.tls => SendOutcome::NotSent(USE_HTTPS_HINT.to_owned()),
            _ => SendOutcome::NoResponse(format!("the connection was lost: {cause}")),
        };
    }
    let causes = std::iter::successors(Some(cause), |&cause| cause.source());
    SendOutcome::NotSent(match causes.filter_map(|cause| cause.downcast_ref::<io::Error>()).last() {
        Some(e) if e.kind() == io::ErrorKind::TimedOut => SILENT.to_owned(),
        Some(e) if is_not_tls(e) => USE_HTTP_HINT.to_owned(),
        Some(e) => bad_certificate(e).unwrap_or_else(|| os_message(e)),
        None => cause.to_string(),
    })
}

impl Server {
    pub(super) fn parse(url: &str) -> Result<Self, ClientError> {
        let bad = || ClientError::InvalidUrl { url: url.to_owned() };
        let uri: Uri = url.parse().map_err(|_| bad())?;
        let scheme = uri.scheme_str().filter(|scheme| ["http", "https"].contains(scheme)).ok_or_else(bad)?;
        let authority = uri.authority().ok_or_else(bad)?;
        if !matches!(uri.path(), "" | "/") || uri.query().is_some() || authority.as_str().contains('@') {
            return Err(bad());
        }
        Ok(Self {
            url: url.trim_end_matches('/').to_owned(),
            authority: authority.to_string(),
            origin: format!("{scheme}://{}:{}", authority.host(), authority.port_u16().unwrap_or(6400)),
            tls: scheme == "https",
        })
    }
}

const SILENT: &str = "it does not answer";

/// The hint for a server that uses plain HTTP.
const USE_HTTP_HINT: &str = "it does not use TLS: use http://, as for every cluster of `trine local`";

/// The hint for a server that uses HTTPS.
const USE_HTTPS_HINT: &str = "it does not use plain HTTP: use https://, and --ca with the cluster's ca.pem";

/// Whether the server's answer to the TLS handshake was not TLS.
fn is_not_tls(error: &io::Error) -> bool {
    let error = error.get_ref().and_then(|e| e.downcast_ref::<rustls::Error>());
    matches!(error, Some(rustls::Error::InvalidMessage(_)))
}

/// What to do about the server's certificate, if the handshake has failed because of it.
fn bad_certificate(error: &io::Error) -> Option<String> {
    use rustls::CertificateError::{BadSignature, ExpiredContext, UnknownIssuer};
    match error.get_ref()?.downcast_ref::<rustls::Error>()? {
        rustls::Error::InvalidCertificate(ExpiredContext { not_after, .. }) => {
            let date = jiff::Timestamp::from_second(not_after.as_secs().cast_signed()).ok()?;
            Some(format!("its certificate has expired on {date}: copy the files of `trine cert` to its tls/"))
        }
        rustls::Error::InvalidCertificate(BadSignature | UnknownIssuer) => {
            Some("its certificate is from another CA: use a node's present tls/ca.pem".to_owned())
        }
        _ => None,
    }
}

/// The message of the operating system.
fn os_message(e: &io::Error) -> String {
    trine_platform::strip_os_error_codes(&e.to_string()).to_lowercase()
}
