//! HTTP proxies: which server is reached through one, and the tunnel for TLS.

use std::io;

use http::header::{HOST, PROXY_AUTHORIZATION};
use http::{Request, StatusCode, Uri};
use hyper::client::conn::http1;
use hyper_util::client::proxy::matcher::{Intercept, Matcher};
use hyper_util::rt::TokioIo;
use trine_platform::BoxStream;
use url::Url;

/// This machine, and the clouds' metadata services. A proxy would reach its own machine under these names,
/// and return its own credentials.
const NEVER_PROXIED: &str =
    "localhost,127.0.0.0/8,::1,169.254.0.0/16,fe80::/10,fd00:ec2::/32,fd20:ce::254,metadata.google.internal";

/// Says which proxy leads to a server. By default, none does.
#[derive(Clone, Default, derive_more::Debug)]
#[debug("ProxyRules")] // Shows no password.
pub struct ProxyRules {
    /// The URL of the proxy for `https://`.
    pub https: Option<String>,
    /// The URL of the proxy for `http://`.
    pub http: Option<String>,
    /// The domains, addresses and networks that are reached directly, with commas between them.
    pub exceptions: String,
}

impl ProxyRules {
    /// Reads `https_proxy`, `http_proxy` and `no_proxy`, or else the same variables in upper case.
    #[must_use]
    pub fn from_env() -> Self {
        let read = |name: &str| std::env::var(name).ok().filter(|value| !value.is_empty());
        let [https, http, exceptions] = ["https_proxy", "http_proxy", "no_proxy"]
            .map(|name| read(name).or_else(|| read(&name.to_uppercase())));
        Self { https, http, exceptions: exceptions.unwrap_or_default() }
    }

    /// The proxy for a server. `None`: the server is reached directly.
    pub(crate) fn proxy_for(&self, server: &Uri) -> io::Result<Option<Intercept>> {
        let (is_tls, _, port) = server_of(server);
        let (text, variable) = if is_tls { (&self.https, "HTTPS_PROXY") } else { (&self.http, "HTTP_PROXY") };
        let Some(text) = text else { return Ok(None) };
        // The matcher knows no ports, brackets or `*.`, which other programs allow in `no_proxy`.
        let port = format!(":{port}");
        let direct = self.exceptions.split([',', ' ']).map(|rule| rule.strip_suffix(&port).unwrap_or(rule));
        let direct = direct.map(|rule| rule.trim_start_matches("*.").trim_matches(['[', ']']));
        let direct = direct.chain([NEVER_PROXIED]).collect::<Vec<_>>().join(",");
        // `Url` encodes the special characters of a password. A wrong URL must not fail a direct request.
        let scheme = if text.contains("://") { "" } else { "http://" };
        let url = Url::parse(&format!("{scheme}{text}")).ok().filter(|url| url.scheme() == "http");
        let matcher = Matcher::builder().all(url.as_ref().map_or("wrong", Url::as_str)).no(direct);
        match matcher.build_strict().map(|matcher| matcher.intercept(server)) {
            Ok(proxy) if proxy.is_none() || url.is_some() => Ok(proxy),
            _ => Err(io::Error::other(format!(
                "can't use the proxy: set {variable}=http://[USER:PASSWORD@]HOST:PORT"
            ))),
        }
    }
}

/// Whether the server speaks TLS, its name, and its port. An IPv6 address is in brackets.
pub(crate) fn server_of(uri: &Uri) -> (bool, &str, u16) {
    let is_tls = uri.scheme_str() == Some("https");
    (is_tls, uri.host().unwrap_or_default(), uri.port_u16().unwrap_or(if is_tls { 443 } else { 80 }))
}

/// Turns a connection to a proxy into one to a server, whose name the proxy resolves. hyper-util's `Tunnel`
/// would hide the status of a refusal, which tells a forbidden server from one that is down.
pub(crate) async fn tunnel(stream: BoxStream, proxy: &Intercept, server: &Uri) -> io::Result<BoxStream> {
    let (_, host, port) = server_of(server);
    let server = format!("{host}:{port}");
    let mut request = Request::connect(&server).header(HOST, &server);
    if let Some(login) = proxy.basic_auth() {
        request = request.header(PROXY_AUTHORIZATION, login);
    }
    let request = request.body(String::new()).map_err(io::Error::other)?;
    let failed = |e| io::Error::other(format!("it gives no answer in HTTP ({e}): check HTTPS_PROXY"));
    let handshake = http1::Builder::new().title_case_headers(true).handshake(TokioIo::new(stream));
    let (mut sender, connection) = handshake.await.map_err(failed)?;
    tokio::spawn(connection.with_upgrades());
    let answer = sender.send_request(request).await.map_err(failed)?;
    let why = match answer.status() {
        status if status.is_success() => {
            return Ok(Box::new(TokioIo::new(hyper::upgrade::on(answer).await.map_err(failed)?)));
        }
        StatusCode::PROXY_AUTHENTICATION_REQUIRED => {
            "it wants a login: check USER:PASSWORD@ in HTTPS_PROXY".into()
        }
        status => format!("it answers {status}: allow {server} there, or add it to NO_PROXY"),
    };
    Err(io::Error::other(why))
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::*;

    fn proxy(url: &str, exceptions: &str, host: &str) -> io::Result<Option<Intercept>> {
        let rules = ProxyRules { https: Some(url.into()), http: None, exceptions: exceptions.into() };
        rules.proxy_for(&format!("https://{host}").parse().unwrap())
    }

    #[test]
    fn this_machine_the_metadata_and_the_exceptions_are_reached_directly() {
        let is_direct = |exceptions, host| proxy("p:3128", exceptions, host).unwrap().is_none();
        for host in
            ["169.254.169.254", "169.254.170.2", "[fd00:ec2::23]", "metadata.google.internal", "[::1]"]
        {
            assert!(is_direct("", host), "{host}");
        }
        let exceptions = "a.example, .B.example,c.example:443,d.example:80,10.0.0.0/8,fd00::9,";
        for host in ["a.example", "s3.a.example", "b.example", "c.example", "10.1.2.3", "[fd00::9]"] {
            assert!(is_direct(exceptions, host) && !is_direct("", host) && is_direct("*", host), "{host}");
        }
        for host in ["aa.example", "d.example", "192.0.2.1"] {
            assert!(!is_direct(exceptions, host), "{host}");
        }
        assert!(!proxy("socks5://me:SECRET@p", "", "a").unwrap_err().to_string().contains("SECRET"));
        assert!(proxy("socks5://p", "*.example", "a.example").unwrap().is_none());
    }

    #[tokio::test]
    async fn a_tunnel_logs_in_and_opens_only_if_the_proxy_agrees() {
        let server = Uri::from_static("https://[fd00::9]");
        for (url, status) in [("http://me:a%40b@p", 200), ("me:a@b@p", 403), ("me:a%40b@p:1", 407)] {
            let (proxy, (near, mut far)) = (proxy(url, "", "a").unwrap().unwrap(), tokio::io::duplex(1024));
            let (opened, sent) = tokio::join!(tunnel(Box::new(near), &proxy, &server), async {
                let mut sent = Vec::with_capacity(1024);
                far.read_buf(&mut sent).await.unwrap();
                far.write_all(format!("HTTP/1.1 {status} X\r\nVia: p\r\n\r\n!").as_bytes()).await.unwrap();
                String::from_utf8(sent).unwrap()
            });
            assert!(sent.starts_with("CONNECT [fd00::9]:443 ") && sent.contains(" bWU6YUBi\r\n"), "{sent}");
            assert_eq!(opened.is_ok(), status == 200);
            if let Ok(mut stream) = opened {
                assert_eq!(stream.read_u8().await.unwrap(), b'!');
            }
        }
    }
}
