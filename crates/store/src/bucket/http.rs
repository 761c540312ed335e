//! The HTTP client for object stores. It consists of the libraries that the agent contains anyway.

mod stalls;

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use http_body_util::BodyExt;
use md5::{Digest as _, Md5};
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpService,
};
use object_store::{ClientConfigKey, ClientOptions};
use rustls::ClientConfig;
use tokio::time::{Instant, sleep, timeout};
use trine_egress::{HttpDialer, ProxyRules, machine_certificates, read_certificates, trusting};

use self::stalls::{Progress, Upload};

/// The pause between two attempts during an outage.
const OUTAGE_PAUSE: Duration = Duration::from_secs(1);
/// How long opening a connection may take.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// How long a request may take. The largest object has about 9 MiB, so 80 KB a second are enough.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(120);
/// How long an unused connection is kept. S3 closes such a connection after about 20 s.
const IDLE_TIMEOUT: Duration = Duration::from_secs(15);

/// The header with the checksum of an upload to S3.
const S3_CHECKSUM: &str = "x-amz-checksum-sha256";

type Connections = trine_egress::HttpClient<Upload>;

/// Creates the HTTP clients of a bucket.
#[derive(Debug)]
pub(super) struct HyperConnector {
    tls: Arc<ClientConfig>,
    patience: Duration,
}

impl HyperConnector {
    /// The clients trust the machine's certificates and those of `ca_file`. Once their server has worked,
    /// they wait out an outage of the length `patience`. This blocks.
    pub(super) fn new(ca_file: Option<&str>, patience: Duration) -> io::Result<Self> {
        let mut certificates = machine_certificates();
        if let Some(path) = ca_file {
            certificates.extend(read_certificates(path.as_ref())?);
        }
        Ok(Self { tls: Arc::new(trusting(certificates)?), patience })
    }
}

impl HttpConnector for HyperConnector {
    fn connect(&self, options: &ClientOptions) -> object_store::Result<HttpClient> {
        let mut proxies = ProxyRules::from_env();
        if let Some(url) = options.get_config_value(&ClientConfigKey::ProxyUrl) {
            (proxies.http, proxies.https) = (Some(url.clone()), Some(url));
        }
        let tls = Some(Arc::clone(&self.tls));
        let dialer = HttpDialer { network: None, proxies, tls, connect_timeout: CONNECT_TIMEOUT };
        Ok(HttpClient::new(HyperService {
            pooled: Connections::new(dialer.clone(), Some(IDLE_TIMEOUT)),
            fresh: Connections::new(dialer, None),
            patience: self.patience,
            has_worked: AtomicBool::new(false),
            needs_md5: AtomicBool::new(false),
        }))
    }
}

#[derive(Debug)]
struct HyperService {
    pooled: Connections,
    /// Opens a connection for each request. What has broken one connection may have broken the whole pool.
    fresh: Connections,
    patience: Duration,
    /// Whether the server has answered since the patience last ran out. A wrong address is no outage.
    has_worked: AtomicBool,
    /// Whether the server has accepted an upload only with `Content-MD5`.
    needs_md5: AtomicBool,
}

#[async_trait]
impl HttpService for HyperService {
    /// A bucket with an object lock needs a checksum of each upload. Amazon's servers take SHA-256, but some
    /// others only MD5. MD5 is slow, so it is added only after a server has refused an upload as a bad
    /// request. Such a request has written nothing.
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        if !request.headers().contains_key(S3_CHECKSUM) {
            return self.send(request).await;
        }
        if !self.needs_md5.load(Ordering::Relaxed) {
            let response = self.send(request.clone()).await?;
            if response.status() != 400 {
                return Ok(response);
            }
        }
        let response = self.send(with_md5(request).await?).await?;
        self.needs_md5.fetch_or(response.status().is_success(), Ordering::Relaxed);
        Ok(response)
    }
}

/// Adds `Content-MD5`. S3's signature need not cover this header.
async fn with_md5(mut request: HttpRequest) -> Result<HttpRequest, HttpError> {
    let body = request.body().clone().collect().await?.to_bytes();
    let value = BASE64.encode(Md5::digest(&body)).parse();
    let value = value.map_err(|error| HttpError::new(HttpErrorKind::Unknown, error))?;
    request.headers_mut().insert("content-md5", value);
    Ok(request)
}

impl HyperService {
    async fn send(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let begun = Instant::now();
        loop {
            let answer = self.send_past_stalls(&request).await;
            let works = answer.as_ref().is_ok_and(|response| !is_outage(response));
            if works || begun.elapsed() >= self.patience || !self.has_worked.load(Ordering::Relaxed) {
                self.has_worked.store(works, Ordering::Relaxed);
                return answer;
            }
            sleep(OUTAGE_PAUSE).await;
        }
    }

    /// Each request may arrive twice: to the store's callers, this looks like a reply that was lost.
    async fn send_past_stalls(&self, request: &HttpRequest) -> Result<HttpResponse, HttpError> {
        let progress = Progress::default();
        let repeat = || async {
            tracing::debug!(path = request.uri().path(), "a request has stalled, and is repeated");
            // A conflict may be one with the first attempt.
            let answer = exchange(&self.fresh, request, &progress).await.ok();
            answer.filter(|response| !is_outage(response) && response.status() != 409).map(Ok)
        };
        let answer = progress.outrun(exchange(&self.pooled, request, &progress), repeat);
        timeout(REQUEST_TIMEOUT, answer).await.map_err(|late| HttpError::new(HttpErrorKind::Timeout, late))?
    }
}

fn is_outage(response: &HttpResponse) -> bool {
    matches!(response.status().as_u16(), 408 | 429 | 500 | 502..=504)
}

/// The body is read here, so that the time limits and the retries apply to the body, too.
async fn exchange(
    connections: &Connections,
    request: &HttpRequest,
    progress: &Progress,
) -> Result<HttpResponse, HttpError> {
    let rest = request.body().clone().collect().await?.to_bytes();
    let request = request.clone().map(|_| Upload { rest, progress: progress.clone() });
    let response = connections.send(request).await.map_err(|error| {
        let kind = if error.is_connect() { HttpErrorKind::Connect } else { HttpErrorKind::Request };
        HttpError::new(kind, error)
    })?;
    let (head, body) = response.into_parts();
    let body = body.map_frame(|frame| {
        progress.note();
        frame
    });
    let body = body.collect().await.map_err(|error| HttpError::new(HttpErrorKind::Interrupted, error))?;
    Ok(HttpResponse::from_parts(head, body.to_bytes().into()))
}
