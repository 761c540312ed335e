//! The JSON of the connection strings.

use std::fmt;

use serde::{Deserialize, Serialize};

/// Connection strings for the database's clients. They contain the user, the password and the nodes'
/// addresses.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
pub struct Uris {
    /// Leads to the primary. The primary's own address comes first.
    pub writer: String,
    /// Leads to the standbys.
    pub reader: String,
    /// One string for each node, if a URI can name only one node. The first is [`writer`](Self::writer).
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub writers: Vec<String>,
    /// One string for each node, if a URI can name only one node. The first is [`reader`](Self::reader).
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub readers: Vec<String>,
    /// One string for each node, in the order of the configuration. Each leads to the node's own database,
    /// whatever its role is.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub instances: Vec<String>,
    /// The reason why the database refuses the password in these strings, if it does.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub refusal: Option<String>,
    /// Whether the endpoints offer TLS.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub tls: bool,
}

impl Uris {
    /// Creates the value from lists that contain either one URI for all nodes, or one URI for each node. The
    /// value names no [`instances`](Self::instances).
    #[must_use]
    pub fn new(writers: Vec<String>, readers: Vec<String>) -> Self {
        let first = |list: &[String]| list.first().cloned().unwrap_or_default();
        let several = |list: Vec<String>| if list.len() > 1 { list } else { Vec::new() };
        Self {
            writer: first(&writers),
            reader: first(&readers),
            writers: several(writers),
            readers: several(readers),
            instances: Vec::new(),
            refusal: None,
            tls: false,
        }
    }

    /// URIs for MySQL and MariaDB, one for each address, because most of their drivers accept only one
    /// address.
    #[must_use]
    pub fn mysql(writer: &[String], reader: &[String], user: &str, password: &str, database: &str) -> Self {
        let (user, password, database) =
            (percent_encode(user), percent_encode(password), percent_encode(database));
        let uris = |hosts: &[String]| -> Vec<String> {
            hosts.iter().map(|host| format!("mysql://{user}:{password}@{host}/{database}")).collect()
        };
        Self::new(uris(writer), uris(reader))
    }

    /// URIs for PostgreSQL, in the format of libpq. The endpoints choose the server, so the URIs need not ask
    /// for a primary or a standby.
    #[must_use]
    pub fn postgres(
        writer: &[String],
        reader: &[String],
        user: &str,
        password: &str,
        database: &str,
    ) -> Self {
        let uri = |hosts: &[String]| {
            let (user, password, database) =
                (percent_encode(user), percent_encode(password), percent_encode(database));
            format!("postgresql://{user}:{password}@{}/{database}?target_session_attrs=any", hosts.join(","))
        };
        Self::new(vec![uri(writer)], vec![uri(reader)])
    }
}

/// Hides the password in logs.
impl fmt::Debug for Uris {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Uris(…)")
    }
}

/// Percent-encodes all characters except the unreserved characters of RFC 3986.
pub(crate) fn percent_encode(s: &str) -> String {
    let mut out = String::with_capacity(s.len());
    for b in s.bytes() {
        if b.is_ascii_alphanumeric() || b"-._~".contains(&b) {
            out.push(char::from(b));
        } else {
            out.push_str(&format!("%{b:02X}"));
        }
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn uris_are_what_libpq_takes() {
        let hosts = ["127.0.0.2:6432".to_owned(), "127.0.0.1:6432".to_owned()];
        let uris = Uris::postgres(&hosts, &hosts, "app", "a/b c", "app");
        assert_eq!(
            uris.writer,
            "postgresql://app:a%2Fb%20c@127.0.0.2:6432,127.0.0.1:6432/app?target_session_attrs=any"
        );
    }
}
