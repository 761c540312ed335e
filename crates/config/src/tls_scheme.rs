//! The kinds of clients for which an endpoint does TLS.

/// The schemes of the URIs whose clients can use TLS with an endpoint.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TlsScheme {
    /// `postgresql://`
    Postgres,
    /// `mysql://`
    MySql,
    /// `redis://`
    Redis,
    /// `mongodb://`
    MongoDb,
    /// `http://`
    Http,
}

impl TlsScheme {
    /// `None`: no endpoint does TLS for this URI's clients.
    #[must_use]
    pub fn of(uri: &str) -> Option<Self> {
        Some(match uri.split_once("://")?.0 {
            "postgresql" | "postgres" => Self::Postgres,
            "mysql" => Self::MySql,
            "redis" | "rediss" => Self::Redis,
            "mongodb" => Self::MongoDb,
            "http" | "https" => Self::Http,
            _ => return None,
        })
    }

    /// The scheme of a URI in the description of a volume. `None` also if the database does TLS itself.
    #[must_use]
    pub fn of_volume(uri: &str) -> Option<Self> {
        let has_own = ["rediss:", "https:"].iter().any(|scheme| uri.starts_with(scheme))
            || uri.split(['?', '&']).skip(1).any(|pair| pair.starts_with("ssl") || pair.starts_with("tls"));
        Self::of(uri).filter(|_| !has_own)
    }
}
