//! Writer endpoints as one string. If a URI can hold only one address, the string contains one URI for each
//! endpoint, with commas in between.

use std::time::Duration;

use anyhow::{Context as _, Result};
use tokio::time::timeout;
use trine_drill::{UriStream, UriTls};

/// In the place of a time limit: the client has only the timeouts of its URI, as an application has.
pub const AS_PRINTED: Duration = Duration::MAX;

/// Opens the URIs in order, and returns the result of the first URI that answers. Each URI has the time
/// `each` to answer, because an endpoint accepts a connection before it knows whether there is a database
/// behind it.
///
/// # Errors
/// No URI answers. Returns the last error.
pub async fn connect_first<'a, T, F>(dsn: &'a str, each: Duration, open: impl Fn(&'a str) -> F) -> Result<T>
where
    F: Future<Output = Result<T>>,
{
    let mut last = anyhow::anyhow!("no address in the DSN");
    for uri in dsn.split(',') {
        match timeout(each, open(uri.trim())).await {
            Ok(Ok(opened)) => return Ok(opened),
            Ok(Err(e)) => last = e,
            Err(e) => last = e.into(),
        }
    }
    Err(last)
}

/// A printed URI for an address that no certificate has.
#[must_use]
pub fn without_name_check(uri: &str) -> String {
    let uri = uri.replace("verify-full", "verify-ca").replace("VERIFY_IDENTITY", "VERIFY_CA");
    uri.replace("ssl_ca_certs", "ssl_check_hostname=false&ssl_ca_certs")
}

/// Connects to the one address of a URI, with TLS if its scheme says so.
///
/// # Errors
/// The connection or the handshake fails.
pub async fn stream_to(uri: &str) -> Result<UriStream> {
    let (uri, tls) = UriTls::take_from(uri)?;
    let address = uri.trim_end_matches('/').rsplit(['@', '/']).next().unwrap_or_default();
    let (host, port) = address.rsplit_once(':').context("no port in the URI")?;
    Ok(tls.connect(host, port.parse()?).await?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_first_that_answers_is_taken() {
        let open = async |uri: &str| {
            anyhow::ensure!(uri != "a", "a is down");
            if uri == "b" {
                std::future::pending::<()>().await;
            }
            Ok(uri.to_owned())
        };
        let each = Duration::from_millis(10);
        assert_eq!(connect_first("a,b, c,d", each, open).await.unwrap(), "c");
        assert_eq!(connect_first("a", each, open).await.unwrap_err().to_string(), "a is down");
        assert!(connect_first("b", each, open).await.unwrap_err().is::<tokio::time::error::Elapsed>());
    }
}
