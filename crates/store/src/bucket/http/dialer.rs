//! Opens connections, directly or through a proxy.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use hyper::Uri;
use hyper::rt::{Read, ReadBufCursor, Write};
use hyper_util::client::legacy::connect::{Connected, Connection, HttpConnector};
use hyper_util::rt::TokioIo;
use tokio::net::TcpStream;
use tower_service::Service;
use trine_egress::{HttpProxy, ProxyRules};
use trine_platform::{BoxFuture, error_chain};

/// How long opening a connection may take.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);

#[derive(Clone, Debug)]
pub(super) struct Dialer(pub(super) ProxyRules);

impl Dialer {
    /// The proxy that reads the requests for `uri` itself. It can't if they are encrypted.
    pub(super) fn forwarder(&self, uri: &Uri) -> Option<HttpProxy> {
        let (is_tls, host, port) = server_of(uri);
        self.0.proxy_for(is_tls, host, port).ok()?.filter(|_| !is_tls)
    }

    async fn dial(self, uri: Uri) -> io::Result<Link> {
        let (is_tls, host, port) = server_of(&uri);
        let Some(proxy) = self.0.proxy_for(is_tls, host, port)? else {
            return Ok(Link { stream: connect(host, port).await?, is_forwarded: false });
        };
        let failed = |error| io::Error::other(format!("the proxy {proxy}: {}", error_chain(&error)));
        let mut stream = connect(&proxy.host, proxy.port).await.map_err(failed)?;
        if is_tls {
            proxy.tunnel(stream.inner_mut(), host, port).await.map_err(failed)?;
        }
        Ok(Link { stream, is_forwarded: !is_tls })
    }
}

/// Whether the server speaks TLS, its name, and its port.
fn server_of(uri: &Uri) -> (bool, &str, u16) {
    let is_tls = uri.scheme_str() == Some("https");
    (is_tls, uri.host().unwrap_or_default(), uri.port_u16().unwrap_or(if is_tls { 443 } else { 80 }))
}

async fn connect(host: &str, port: u16) -> io::Result<TokioIo<TcpStream>> {
    let mut tcp = HttpConnector::new();
    tcp.set_nodelay(true);
    tcp.set_connect_timeout(Some(CONNECT_TIMEOUT));
    let uri = format!("http://{host}:{port}").parse().map_err(io::Error::other)?;
    tcp.call(uri).await.map_err(io::Error::other)
}

impl Service<Uri> for Dialer {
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
pub(super) struct Link {
    stream: TokioIo<TcpStream>,
    is_forwarded: bool,
}

impl Connection for Link {
    fn connected(&self) -> Connected {
        self.stream.connected().proxy(self.is_forwarded)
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
