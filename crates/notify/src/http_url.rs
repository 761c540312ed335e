//! The URLs that are called.

use std::fmt;
use std::net::IpAddr;

use http::Uri;
use http::uri::Authority;

/// A URL that the configuration names. Its path may contain a secret, so texts show only the server.
#[derive(Clone, PartialEq, Eq)]
pub struct HttpUrl {
    pub(crate) tls: bool,
    /// Host and port, as the URL has them.
    pub(crate) authority: String,
    /// Path and query.
    pub(crate) path: String,
}

/// The URL can't be used.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "use https://…, or http:// with an IP address, such as http://10.0.0.9:9093; without user or password"
)]
pub struct InvalidUrl;

impl HttpUrl {
    /// Parses a URL. Plain HTTP needs an IP address: an answer of DNS can be forged, and nothing else would
    /// show who the receiver is.
    ///
    /// # Errors
    /// [`InvalidUrl`]: the URL has another scheme, contains a user, or combines HTTP with a name.
    pub fn parse(text: &str) -> Result<Self, InvalidUrl> {
        let uri: Uri = text.parse().map_err(|_| InvalidUrl)?;
        let usable = |a: &&Authority| !a.as_str().is_empty() && !a.as_str().contains('@');
        let authority = uri.authority().filter(usable).ok_or(InvalidUrl)?;
        let has_port = authority.as_str().len() > authority.host().len();
        let host = authority.host().trim_matches(['[', ']']);
        let tls = match uri.scheme_str() {
            Some("https") => true,
            Some("http") if host.parse::<IpAddr>().is_ok() => false,
            _ => return Err(InvalidUrl),
        };
        if host.is_empty() || (has_port && authority.port_u16().is_none()) {
            return Err(InvalidUrl);
        }
        Ok(Self {
            tls,
            authority: authority.to_string(),
            path: uri.path_and_query().map_or("/", |p| p.as_str()).to_owned(),
        })
    }

    /// Returns the URL of `path` below this URL.
    pub(crate) fn join(&self, path: &str) -> Self {
        let (above, query) =
            self.path.split_once('?').map_or((self.path.as_str(), None), |(p, q)| (p, Some(q)));
        let query = query.map(|q| format!("?{q}")).unwrap_or_default();
        Self { path: format!("{}{path}{query}", above.trim_end_matches('/')), ..self.clone() }
    }

    /// Returns a text for messages from a URL that may be wrong. It contains no user, password, path or
    /// query.
    #[must_use]
    pub fn redact(text: &str) -> String {
        let (scheme, rest) = text.split_once("://").unwrap_or(("", text));
        let separator = if scheme.is_empty() { "" } else { "://" };
        if rest.contains('@') {
            return format!("{scheme}{separator}…");
        }
        let server = rest.split(['/', '?', '#']).next().unwrap_or_default();
        let hidden = if server.len() < rest.len() { "/…" } else { "" };
        format!("{scheme}{separator}{server}{hidden}")
    }
}

impl fmt::Display for HttpUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}://{}", if self.tls { "https" } else { "http" }, self.authority)
    }
}

impl fmt::Debug for HttpUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "HttpUrl({self}/…)")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn https_or_an_address() {
        for good in ["https://hooks.example/a?b=c", "http://10.0.0.9:9093", "http://[fd00::9]:9093/x"] {
            assert!(HttpUrl::parse(good).is_ok(), "{good}");
        }
        for bad in [
            "http://hooks.example/a",
            "ftp://10.0.0.9/",
            "hooks.example",
            "https://a:b@hooks.example/",
            "https://a:99999",
            "/x",
            "",
        ] {
            assert_eq!(HttpUrl::parse(bad), Err(InvalidUrl), "{bad}");
        }
        let url = HttpUrl::parse("http://[fd00::9]").unwrap();
        assert_eq!((url.authority.as_str(), url.path.as_str()), ("[fd00::9]", "/"));
    }

    #[test]
    fn paths_are_joined() {
        let joined = |url: &str| HttpUrl::parse(url).unwrap().join("/api/v2/alerts").path;
        assert_eq!(joined("http://10.0.0.9:9093"), "/api/v2/alerts");
        assert_eq!(joined("https://a.example/am/?x=1"), "/am/api/v2/alerts?x=1");
    }

    #[test]
    fn no_text_shows_the_path() {
        let url = HttpUrl::parse("https://hooks.example/T0/SECRET?key=SECRET").unwrap();
        assert_eq!(url.to_string(), "https://hooks.example");
        assert!(!format!("{url:?}").contains("SECRET"));
        assert_eq!(HttpUrl::redact("http://me:SEC/RET@a.example/SECRET"), "http://…");
        assert_eq!(HttpUrl::redact("a.example?SECRET"), "a.example/…");
    }
}
