//! Sends one request to one server.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::{HeaderValue, Method, StatusCode, Uri, header};
use http_body_util::{BodyExt, Full, Limited};
use hyper::client::conn::http1;
use hyper_util::rt::TokioIo;
use rustls_pki_types::ServerName;
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::TlsConnector;
use trine_platform::{BoxStream, Network};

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
    host: String,
    port: u16,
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
        let stream = match timeout(CONNECT_TIMEOUT, self.connect(server)).await {
            Ok(Ok(stream)) => stream,
            Ok(Err(e)) if is_not_tls(&e) => return SendOutcome::NotSent(USE_HTTP_HINT.to_owned()),
            Ok(Err(e)) => return SendOutcome::NotSent(bad_certificate(&e).unwrap_or_else(|| os_message(&e))),
            Err(_) => return SendOutcome::NotSent("it does not answer".to_owned()),
        };
        match timeout(deadline, self.exchange(stream, server, method, path, body)).await {
            Ok(Ok((status, body))) => SendOutcome::Response(status, body),
            Ok(Err(outcome)) => outcome,
            Err(_) => SendOutcome::NoResponse(format!("no answer within {} s", deadline.as_secs())),
        }
    }

    async fn connect(&self, server: &Server) -> io::Result<BoxStream> {
        let tcp: BoxStream = match &self.network {
            Some(network) => {
                let address = server.host.parse().map_err(io::Error::other)?;
                network.connect(SocketAddr::new(address, server.port)).await?
            }
            None => {
                let tcp = TcpStream::connect((server.host.as_str(), server.port)).await?;
                tcp.set_nodelay(true)?;
                Box::new(tcp)
            }
        };
        let Some(tls) = self.tls.as_ref().filter(|_| server.tls) else { return Ok(tcp) };
        let name = ServerName::try_from(server.host.clone()).map_err(io::Error::other)?;
        Ok(Box::new(TlsConnector::from(Arc::clone(tls)).connect(name, tcp).await?))
    }

    async fn exchange(
        &self,
        stream: BoxStream,
        server: &Server,
        method: Method,
        path: &str,
        body: Bytes,
    ) -> Result<(StatusCode, Bytes), SendOutcome> {
        let (mut sender, connection) = http1::handshake(TokioIo::new(stream))
            .await
            .map_err(|e| SendOutcome::NoResponse(format!("it does not speak HTTP: {e}")))?;
        let mut request = http::Request::builder()
            .method(method)
            .uri(path)
            .header(header::HOST, &server.authority)
            .header(header::CONTENT_TYPE, "application/json")
            .header(header::CONNECTION, "close");
        if let Some(token) = &self.token {
            request = request.header(header::AUTHORIZATION, format!("Bearer {token}"));
        }
        if let Some(user) = self.user.as_ref().and_then(|u| HeaderValue::from_bytes(u.as_bytes()).ok()) {
            request = request.header(ACTOR_HEADER, user);
        }
        let request = request.body(Full::new(body)).map_err(|e| SendOutcome::NotSent(e.to_string()))?;
        let exchange = async {
            let response = sender.send_request(request).await.map_err(|e| match e.is_parse() {
                // The server did not understand the request.
                true if !server.tls => SendOutcome::NotSent(USE_HTTPS_HINT.to_owned()),
                _ => SendOutcome::NoResponse(format!("the connection was lost: {e}")),
            })?;
            let status = response.status();
            let body = Limited::new(response.into_body(), MAX_RESPONSE_BYTES).collect().await;
            let body = body.map_err(|e| SendOutcome::NoResponse(format!("the answer is incomplete: {e}")))?;
            Ok((status, body.to_bytes()))
        };
        // The connection must be polled while the exchange waits. The end of the connection is not an error.
        tokio::pin!(exchange, connection);
        tokio::select! {
            done = &mut exchange => done,
            _ = &mut connection => exchange.await,
        }
    }
}

impl Server {
    pub(super) fn parse(url: &str) -> Result<Self, ClientError> {
        let bad = || ClientError::InvalidUrl { url: url.to_owned() };
        let uri: Uri = url.parse().map_err(|_| bad())?;
        let tls = match uri.scheme_str() {
            Some("http") => false,
            Some("https") => true,
            _ => return Err(bad()),
        };
        let authority = uri.authority().ok_or_else(bad)?;
        if !matches!(uri.path(), "" | "/") || uri.query().is_some() || authority.as_str().contains('@') {
            return Err(bad());
        }
        Ok(Self {
            url: url.trim_end_matches('/').to_owned(),
            authority: authority.to_string(),
            host: authority.host().trim_matches(['[', ']']).to_owned(),
            port: authority.port_u16().unwrap_or(6400),
            tls,
        })
    }
}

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
