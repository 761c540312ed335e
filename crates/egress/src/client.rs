//! The HTTP client. It never follows a redirect, so only the configuration says which server is called.

use std::error::Error;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use http::header::PROXY_AUTHORIZATION;
use http::{Request, Uri};
use hyper::body::Body;
use hyper::rt::{Read, ReadBufCursor, Write};
use hyper_util::client::legacy::connect::{Connected, Connection, HttpConnector};
use hyper_util::client::legacy::{Client, ResponseFuture};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use rustls::ClientConfig;
use rustls::pki_types::ServerName;
use tokio::net::lookup_host;
use tokio::time::timeout;
use tokio_rustls::TlsConnector;
use tower_service::Service;
use trine_platform::{BoxFuture, BoxStream, Network, error_chain};

use crate::proxy::{ProxyRules, server_of, tunnel};

/// Sends requests with bodies of the type `B`.
#[derive(derive_more::Debug)]
#[debug("HttpClient")]
pub struct HttpClient<B> {
    connections: Client<HttpDialer, B>,
    proxies: ProxyRules,
}

impl<B> HttpClient<B>
where
    B: Body<Data: Send, Error: Into<Box<dyn Error + Send + Sync>>> + Send + Unpin + 'static,
{
    /// Keeps an unused connection for `idle_timeout`. Without one, each request has its own connection.
    #[must_use]
    pub fn new(dialer: HttpDialer, idle_timeout: Option<Duration>) -> Self {
        let mut builder = Client::builder(TokioExecutor::new());
        match idle_timeout {
            Some(limit) => builder.pool_timer(TokioTimer::new()).pool_idle_timeout(limit),
            None => builder.pool_max_idle_per_host(0),
        };
        Self { proxies: dialer.proxies.clone(), connections: builder.build(dialer) }
    }

    /// Sends a request with an absolute URL. After an error for which `is_connect` holds, nothing was sent.
    pub fn send(&self, mut request: Request<B>) -> ResponseFuture {
        // Without TLS there is no tunnel: the proxy reads the request itself.
        if request.uri().scheme_str() == Some("http")
            && let Ok(Some(proxy)) = self.proxies.proxy_for(request.uri())
            && let Some(login) = proxy.basic_auth()
        {
            request.headers_mut().insert(PROXY_AUTHORIZATION, login.clone());
        }
        self.connections.request(request)
    }
}

/// Opens connections, directly or through a proxy.
#[derive(Clone, Debug)]
pub struct HttpDialer {
    /// `None`: the operating system's TCP, without the short keepalive that nodes use.
    pub network: Option<Arc<dyn Network>>,
    /// Which proxy leads to a server.
    pub proxies: ProxyRules,
    /// The settings for `https://`.
    pub tls: Option<Arc<ClientConfig>>,
    /// How long the TCP handshake may take.
    pub connect_timeout: Duration,
}

impl HttpDialer {
    async fn dial(self, server: Uri) -> io::Result<Link> {
        let (is_tls, host, _) = server_of(&server);
        let proxy = self.proxies.proxy_for(&server)?;
        let mut stream = match &proxy {
            None => self.connect(&server).await?,
            Some(proxy) => {
                let opened = match self.connect(proxy.uri()).await {
                    Ok(stream) if is_tls => tunnel(stream, proxy, &server).await,
                    other => other,
                };
                let (_, name, port) = server_of(proxy.uri());
                let failed = |e| format!("through the proxy {name}:{port}: {}", error_chain(&e));
                opened.map_err(|e| io::Error::other(failed(e)))?
            }
        };
        if is_tls {
            let tls = self.tls.ok_or_else(|| io::Error::other("no CA certificate is known for HTTPS"))?;
            let name = ServerName::try_from(host.trim_matches(['[', ']']).to_owned());
            stream =
                Box::new(TlsConnector::from(tls).connect(name.map_err(io::Error::other)?, stream).await?);
        }
        Ok(Link { stream: TokioIo::new(stream), is_forwarded: proxy.is_some() && !is_tls })
    }

    /// Looks the name up each time, because it can get new addresses.
    async fn connect(&self, to: &Uri) -> io::Result<BoxStream> {
        let Some(network) = &self.network else {
            let mut tcp = HttpConnector::new();
            tcp.enforce_http(false);
            tcp.set_nodelay(true);
            tcp.set_connect_timeout(Some(self.connect_timeout));
            return Ok(Box::new(tcp.call(to.clone()).await.map_err(io::Error::other)?.into_inner()));
        };
        let (_, host, port) = server_of(to);
        let mut failure = io::Error::other("its name has no address");
        for address in lookup_host((host.trim_matches(['[', ']']), port)).await? {
            failure = match timeout(self.connect_timeout, network.connect(address)).await {
                Ok(Ok(stream)) => return Ok(stream),
                Ok(Err(error)) => error,
                Err(_) => io::Error::new(io::ErrorKind::TimedOut, format!("{address} does not answer")),
            };
        }
        Err(failure)
    }
}

impl Service<Uri> for HttpDialer {
    type Response = Link;
    type Error = io::Error;
    type Future = BoxFuture<'static, io::Result<Link>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, uri: Uri) -> Self::Future {
        Box::pin(self.clone().dial(uri))
    }
}

/// A connection that tells hyper whether its requests must name their server.
pub struct Link {
    stream: TokioIo<BoxStream>,
    is_forwarded: bool,
}

impl Connection for Link {
    fn connected(&self) -> Connected {
        Connected::new().proxy(self.is_forwarded)
    }
}

type Polled<T> = Poll<io::Result<T>>;

impl Read for Link {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: ReadBufCursor<'_>) -> Polled<()> {
        Pin::new(&mut self.stream).poll_read(cx, buf)
    }
}

impl Write for Link {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Polled<usize> {
        Pin::new(&mut self.stream).poll_write(cx, buf)
    }

    fn poll_write_vectored(mut self: Pin<&mut Self>, cx: &mut Context<'_>, all: &[IoSlice]) -> Polled<usize> {
        Pin::new(&mut self.stream).poll_write_vectored(cx, all)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Polled<()> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Polled<()> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}
