//! The HTTP client for object stores. It consists of the libraries that the agent contains anyway.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use http_body_util::BodyExt;
use hyper_rustls::{HttpsConnector, HttpsConnectorBuilder};
use hyper_util::client::legacy::{Client, connect};
use hyper_util::rt::{TokioExecutor, TokioTimer};
use md5::{Digest as _, Md5};
use object_store::ClientOptions;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpRequestBody, HttpResponse,
    HttpService,
};
use rustls::{ClientConfig, RootCertStore};

/// How long opening a connection may take.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// How long a request may take. The largest object has about 9 MiB, so 80 KB a second are enough.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(120);
/// How long an unused connection is kept. S3 closes such a connection after about 20 s.
const IDLE_TIMEOUT: Duration = Duration::from_secs(15);

/// The header with the checksum of an upload to S3.
const S3_CHECKSUM: &str = "x-amz-checksum-sha256";

/// Creates the HTTP clients of a bucket. They trust the machine's CA certificates.
#[derive(Debug)]
pub(super) struct HyperConnector;

impl HttpConnector for HyperConnector {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
        let tls = ClientConfig::builder_with_provider(Arc::new(rustls::crypto::ring::default_provider()))
            .with_safe_default_protocol_versions()
            .map_err(|error| object_store::Error::Generic { store: "HTTP", source: Box::new(error) })?
            .with_root_certificates(roots)
            .with_no_client_auth();
        let mut tcp = connect::HttpConnector::new();
        tcp.enforce_http(false);
        tcp.set_nodelay(true);
        tcp.set_connect_timeout(Some(CONNECT_TIMEOUT));
        let connector = HttpsConnectorBuilder::new()
            .with_tls_config(tls)
            .https_or_http()
            .enable_http1()
            .wrap_connector(tcp);
        let client = Client::builder(TokioExecutor::new())
            .pool_timer(TokioTimer::new())
            .pool_idle_timeout(IDLE_TIMEOUT)
            .build(connector);
        Ok(HttpClient::new(HyperService { client, needs_md5: AtomicBool::new(false) }))
    }
}

#[derive(Debug)]
struct HyperService {
    client: Client<HttpsConnector<connect::HttpConnector>, HttpRequestBody>,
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
        // The body is read here, so that the time limit and the retries apply to the body, too.
        let exchange = async {
            let response = self.client.request(request).await.map_err(|error| {
                let kind = if error.is_connect() { HttpErrorKind::Connect } else { HttpErrorKind::Request };
                HttpError::new(kind, error)
            })?;
            let (head, body) = response.into_parts();
            let body =
                body.collect().await.map_err(|error| HttpError::new(HttpErrorKind::Interrupted, error))?;
            Ok(HttpResponse::from_parts(head, body.to_bytes().into()))
        };
        let answered = tokio::time::timeout(REQUEST_TIMEOUT, exchange).await;
        answered.map_err(|elapsed| HttpError::new(HttpErrorKind::Timeout, elapsed))?
    }
}
