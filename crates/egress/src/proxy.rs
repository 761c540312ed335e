//! HTTP proxies: which server is reached through one, and the tunnel for TLS.

use std::net::IpAddr;
use std::{fmt, io};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use http::{HeaderValue, StatusCode};
use ipnet::IpNet;
use percent_encoding::percent_decode_str;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use url::Url;

/// This machine, and the clouds' metadata services. A proxy would reach its own machine under these names,
/// and return its own credentials.
const NEVER_PROXIED: &str =
    "localhost,127.0.0.0/8,::1,169.254.0.0/16,fe80::/10,fd00:ec2::/32,fd20:ce::254,metadata.google.internal";
/// The longest answer to `CONNECT`, in bytes.
const MAX_ANSWER: usize = 16 << 10;

/// Says which proxy leads to a server. By default, none does.
#[derive(Clone, Default)]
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
    ///
    /// # Errors
    /// The URL of this proxy can't be used.
    pub fn proxy_for(&self, is_tls: bool, host: &str, port: u16) -> io::Result<Option<HttpProxy>> {
        let (url, variable) = if is_tls { (&self.https, "HTTPS_PROXY") } else { (&self.http, "HTTP_PROXY") };
        let mut rules = self.exceptions.split([',', ' ']).chain(NEVER_PROXIED.split(','));
        let Some(url) = url.as_ref().filter(|_| !rules.any(|rule| covers(rule, host, port))) else {
            return Ok(None);
        };
        HttpProxy::parse(url).map(Some).ok_or_else(|| {
            io::Error::other(format!("can't use the proxy: set {variable}=http://[USER:PASSWORD@]HOST:PORT"))
        })
    }
}

/// Shows no password.
impl fmt::Debug for ProxyRules {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ProxyRules")
    }
}

/// Whether one entry of `no_proxy` means this server.
fn covers(rule: &str, host: &str, port: u16) -> bool {
    let rule = rule.strip_suffix(&format!(":{port}")).unwrap_or(rule);
    let [name, host] = [rule, host].map(|text| text.trim_matches(['[', ']', '*', '.']).to_lowercase());
    match host.parse::<IpAddr>() {
        _ if rule == "*" => true,
        Ok(ip) => name.parse() == Ok(ip) || name.parse::<IpNet>().is_ok_and(|net| net.contains(&ip)),
        Err(_) => host == name || host.ends_with(&format!(".{name}")),
    }
}

/// A proxy. Its text is `HOST:PORT`.
#[derive(Clone, Debug)]
pub struct HttpProxy {
    /// The name or the address. An IPv6 address is in brackets.
    pub host: String,
    /// The port.
    pub port: u16,
    /// The value of `Proxy-Authorization`.
    pub authorization: Option<HeaderValue>,
}

impl HttpProxy {
    fn parse(text: &str) -> Option<Self> {
        let scheme = if text.contains("://") { "" } else { "http://" };
        let url = Url::parse(&format!("{scheme}{text}")).ok().filter(|url| url.scheme() == "http")?;
        let login = format!("{}:{}", url.username(), url.password().unwrap_or_default());
        let encoded = BASE64.encode(percent_decode_str(&login).collect::<Vec<_>>());
        let mut value = HeaderValue::try_from(format!("Basic {encoded}")).ok()?;
        value.set_sensitive(true);
        let authorization = (login != ":").then_some(value);
        Some(Self { host: url.host_str()?.to_owned(), port: url.port_or_known_default()?, authorization })
    }

    /// Turns a connection to this proxy into one to a server. The proxy resolves the server's name.
    ///
    /// # Errors
    /// The proxy refuses, or the connection fails.
    pub async fn tunnel(
        &self,
        stream: &mut (impl AsyncRead + AsyncWrite + Unpin),
        host: &str,
        port: u16,
    ) -> io::Result<()> {
        let server = match host.parse() {
            Ok(IpAddr::V6(ip)) => format!("[{ip}]:{port}"),
            _ => format!("{host}:{port}"),
        };
        let login = self.authorization.as_ref().and_then(|value| value.to_str().ok());
        let login = login.map(|value| format!("Proxy-Authorization: {value}\r\n")).unwrap_or_default();
        stream
            .write_all(format!("CONNECT {server} HTTP/1.1\r\nHost: {server}\r\n{login}\r\n").as_bytes())
            .await?;
        // What follows the empty line belongs to the caller, so nothing is read ahead.
        let mut answer = Vec::new();
        while !answer.ends_with(b"\r\n\r\n") && answer.len() < MAX_ANSWER {
            answer.push(stream.read_u8().await?);
        }
        let why = match answer.get(9..12).and_then(|code| StatusCode::from_bytes(code).ok()) {
            Some(status) if status.is_success() => return Ok(()),
            Some(StatusCode::PROXY_AUTHENTICATION_REQUIRED) => {
                "it wants a login: check USER:PASSWORD@ in HTTPS_PROXY".to_owned()
            }
            Some(status) => format!("it answers {status}: allow {server} there, or add it to NO_PROXY"),
            None => "its answer is not HTTP: check HTTPS_PROXY".to_owned(),
        };
        Err(io::Error::other(why))
    }
}

impl fmt::Display for HttpProxy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.host, self.port)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn proxy(url: &str, exceptions: &str, host: &str) -> io::Result<Option<HttpProxy>> {
        let rules = ProxyRules { https: Some(url.into()), http: None, exceptions: exceptions.into() };
        rules.proxy_for(true, host, 443)
    }

    #[test]
    fn this_machine_the_metadata_and_the_exceptions_are_reached_directly() {
        let is_direct = |exceptions, host| proxy("p:3128", exceptions, host).unwrap().is_none();
        for host in ["169.254.169.254", "169.254.170.2", "[fd00:ec2::23]", "metadata.google.internal", "::1"]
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
    }

    #[tokio::test]
    async fn a_tunnel_logs_in_and_opens_only_if_the_proxy_agrees() {
        let proxy = proxy("http://me:a%40b@p", "", "a").unwrap().unwrap();
        for status in [200, 403, 407] {
            let ((mut near, mut far), mut sent) = (tokio::io::duplex(1024), String::new());
            far.write_all(format!("HTTP/1.1 {status} X\r\nVia: p\r\n\r\n!").as_bytes()).await.unwrap();
            assert_eq!(proxy.tunnel(&mut near, "fd00::9", 443).await.is_ok(), status == 200);
            assert_eq!(near.read_u8().await.unwrap(), b'!');
            drop(near);
            far.read_to_string(&mut sent).await.unwrap();
            assert!(sent.starts_with("CONNECT [fd00::9]:443 ") && sent.contains(" bWU6YUBi\r\n"), "{sent}");
        }
    }
}
