//! The HTTP client: one request on one connection, with limits for everything.

use std::error::Error;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::{HeaderMap, Method, Request, StatusCode, header};
use http_body_util::{BodyExt, Full};
use tokio::time::timeout;
use trine_egress::{HttpDialer, ProxyRules};
use trine_platform::{Network, error_chain};

use crate::formats::Post;
use crate::tls::TlsSettings;
use crate::{DeliveryError, HttpUrl};

/// The longest body of a request, in bytes.
pub(crate) const MAX_REQUEST: usize = 64 << 10;
/// How much of an answer is read, in bytes.
const MAX_ANSWER: usize = 16 << 10;
/// The time limit for one address of the server.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// The time limit for a request with everything that it needs.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(20);
/// The longest rest that a receiver gets. Even one that is gone is asked again: it may be the only way to
/// reach a person.
const MAX_REST: Duration = Duration::from_secs(3600);

/// A delivery that has failed.
pub(crate) struct Setback {
    pub(crate) error: DeliveryError,
    /// For how long the receiver wants no request.
    pub(crate) rest: Duration,
}

impl From<DeliveryError> for Setback {
    fn from(error: DeliveryError) -> Self {
        Self { error, rest: Duration::ZERO }
    }
}

/// Sends requests. Never follows a redirect: only the configuration says who is told.
#[derive(Clone, Debug)]
pub(crate) struct HttpClient {
    network: Arc<dyn Network>,
    tls: Arc<TlsSettings>,
    pub(crate) proxies: ProxyRules,
}

impl HttpClient {
    pub(crate) fn new(network: Arc<dyn Network>) -> Self {
        Self { network, tls: Arc::default(), proxies: ProxyRules::from_env() }
    }

    /// Sends a JSON body. Succeeds when the server has accepted it and its answer is complete.
    pub(crate) async fn post(&self, post: Post, ca_file: Option<&Path>) -> Result<Vec<u8>, Setback> {
        let Post { url, headers, body } = post;
        if body.len() > MAX_REQUEST {
            let reason = format!("it has {} bytes, and {MAX_REQUEST} are allowed", body.len());
            return Err(DeliveryError::Request { server: url.to_string(), reason }.into());
        }
        let mut request = Request::builder().method(Method::POST);
        for (name, value) in headers {
            request = request.header(name, value);
        }
        self.send(&url, ca_file, request, body.into()).await
    }

    /// Calls a URL.
    pub(crate) async fn get(&self, url: &HttpUrl) -> Result<Vec<u8>, Setback> {
        self.send(url, None, Request::builder().method(Method::GET), Bytes::new()).await
    }

    async fn send(
        &self,
        url: &HttpUrl,
        ca_file: Option<&Path>,
        request: http::request::Builder,
        body: Bytes,
    ) -> Result<Vec<u8>, Setback> {
        let request = request
            .uri(format!("{url}{}", url.path))
            .header(header::USER_AGENT, "trine")
            .header(header::CONNECTION, "close")
            .body(Full::new(body))
            .map_err(|e| DeliveryError::Request { server: url.to_string(), reason: e.to_string() })?;
        timeout(REQUEST_TIMEOUT, self.exchange(url, ca_file, request)).await.unwrap_or_else(|_| {
            Err(DeliveryError::Timeout { receiver: url.to_string(), seconds: REQUEST_TIMEOUT.as_secs() }
                .into())
        })
    }

    async fn exchange(
        &self,
        url: &HttpUrl,
        ca_file: Option<&Path>,
        request: Request<Full<Bytes>>,
    ) -> Result<Vec<u8>, Setback> {
        let server = || url.to_string();
        let tls = if url.tls { self.tls.get(ca_file).await.map(Some) } else { Ok(None) };
        let tls =
            tls.map_err(|e| DeliveryError::Certificates { server: server(), reason: error_chain(&e) })?;
        let (network, proxies) = (Some(Arc::clone(&self.network)), self.proxies.clone());
        let dialer = HttpDialer { network, proxies, tls, connect_timeout: CONNECT_TIMEOUT };
        let lost = |reason| DeliveryError::Answer { server: server(), reason };
        let response = trine_egress::HttpClient::new(dialer, None).send(request).await.map_err(|e| {
            let mut reason = error_chain(e.source().unwrap_or(&e));
            if reason.contains("UnknownIssuer") {
                reason = "its certificate is not trusted: name a file with it or its CA in ca_file".into();
            }
            if e.is_connect() { DeliveryError::Connect { server: server(), reason } } else { lost(reason) }
        })?;
        let status = response.status();
        if !status.is_success() {
            let rest =
                if status == StatusCode::GONE { Some(MAX_REST) } else { retry_after(response.headers()) };
            let error = DeliveryError::Refused { server: server(), status };
            return Err(Setback { error, rest: rest.unwrap_or_default().min(MAX_REST) });
        }
        // A receiver that dies while it answers may also have lost the notification.
        let (mut body, mut read) = (response.into_body(), Vec::new());
        while let Some(frame) = body.frame().await {
            read.extend_from_slice(&frame.map_err(|e| lost(e.to_string()))?.into_data().unwrap_or_default());
            if read.len() > MAX_ANSWER {
                break;
            }
        }
        Ok(read)
    }
}

/// `Retry-After` has seconds, or a time on the receiver's clock, which `Date` shows.
fn retry_after(headers: &HeaderMap) -> Option<Duration> {
    let text = |name: header::HeaderName| headers.get(name)?.to_str().ok();
    if let Ok(seconds) = text(header::RETRY_AFTER)?.parse() {
        return Some(Duration::from_secs(seconds));
    }
    let time = |name| jiff::fmt::rfc2822::parse(text(name)?).ok();
    time(header::RETRY_AFTER)?.duration_since(&time(header::DATE)?).try_into().ok()
}
