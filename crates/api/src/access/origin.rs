//! From which page a browser sends a request. Pages can't change the headers that are checked here.

use http::{HeaderMap, header};

use crate::http_server::is_local_host;

/// The header in which a browser says how the page is related to this server.
const SEC_FETCH_SITE: &str = "sec-fetch-site";

/// Whether a page of this server has sent the request. A browser adds no `Origin` to reading requests, but
/// always adds [`SEC_FETCH_SITE`].
pub(crate) fn is_same_origin(headers: &HeaderMap) -> bool {
    headers.get(SEC_FETCH_SITE).is_some_and(|site| site == "same-origin") && !is_cross_site(headers)
}

/// Whether a page of another server has caused the request. `none` stands for an address that a person has
/// typed. Clients that are not browsers send neither header.
pub(crate) fn is_cross_site(headers: &HeaderMap) -> bool {
    let is_foreign = headers.get(SEC_FETCH_SITE).is_some_and(|site| site != "same-origin" && site != "none");
    is_foreign || (headers.contains_key(header::ORIGIN) && !is_origin_here(headers))
}

/// Whether the `Origin` names the same host and port as the header `Host`.
fn is_origin_here(headers: &HeaderMap) -> bool {
    let text = |name| headers.get(name).and_then(|value| value.to_str().ok());
    let origin = text(header::ORIGIN).and_then(|origin| origin.split_once("://"));
    let here = text(header::HOST);
    origin.zip(here).is_some_and(|((_, origin), here)| origin.eq_ignore_ascii_case(here))
}

/// Whether people may log in under the host name of this request: an address, `localhost` or one of `names`.
///
/// The owner of any other name could first lead this name to this server, where a person logs in, and then to
/// a server of the owner, which reads the session from the page's storage.
pub(super) fn is_known_host(headers: &HeaderMap, names: &[String]) -> bool {
    let host = headers.get(header::HOST).and_then(|host| host.to_str().ok()).unwrap_or_default();
    let name = host.split(':').next().unwrap_or_default().trim_end_matches('.');
    is_local_host(headers) || names.iter().any(|known| known.eq_ignore_ascii_case(name))
}

#[cfg(test)]
mod tests {
    use http::{HeaderName, HeaderValue};

    use super::*;

    fn headers(host: &str, site: Option<&str>, origin: Option<&str>) -> HeaderMap {
        let all = [("host", Some(host)), ("sec-fetch-site", site), ("origin", origin)];
        let given = all.into_iter().filter_map(|(name, value)| Some((name, value?)));
        let parse = |(name, value): (&'static str, &str)| {
            (HeaderName::from_static(name), HeaderValue::from_str(value).unwrap())
        };
        given.map(parse).collect()
    }

    #[test]
    fn the_page_must_come_from_here() {
        let check = |site, origin| {
            let headers = headers("10.0.0.1:6400", site, origin);
            (is_same_origin(&headers), is_cross_site(&headers))
        };
        let here = Some("https://10.0.0.1:6400");
        assert_eq!(check(Some("same-origin"), here), (true, false));
        assert_eq!(check(Some("same-origin"), None), (true, false));
        assert_eq!(check(None, None), (false, false));
        assert_eq!(check(None, here), (false, false));
        let elsewhere =
            ["https://10.0.0.1", "https://10.0.0.1:6401", "https://10.0.0.1:6400.evil.example", "null"];
        for origin in elsewhere {
            assert_eq!(check(Some("same-origin"), Some(origin)), (false, true), "{origin}");
        }
        assert_eq!(check(Some("none"), None), (false, false));
        for site in ["cross-site", "same-site", ""] {
            assert_eq!(check(Some(site), here), (false, true), "{site}");
        }
    }

    #[test]
    fn names_must_be_known() {
        let names = ["n1".to_owned(), "db.example.org".to_owned()];
        let is_known = |host| is_known_host(&headers(host, None, None), &names);
        for host in ["10.0.0.1:6400", "[::1]:6400", "localhost", "n1:6400", "N1", "db.example.org.:6400"] {
            assert!(is_known(host), "{host}");
        }
        for host in ["evil.example:6400", "n1.evil.example", "xn1", ""] {
            assert!(!is_known(host), "{host}");
        }
    }
}
