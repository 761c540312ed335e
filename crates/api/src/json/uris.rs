//! The JSON of the connection strings.

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde::{Deserialize, Serialize};
use trine_config::TlsScheme;

/// Connection strings for the database's clients. They contain the user, the password and the nodes'
/// addresses.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema, derive_more::Debug)]
// The URIs contain the password.
#[debug("Uris(…)")]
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
    /// The file on the answering node with which the strings check the endpoints' certificates. Absent if the
    /// endpoints are on the loopback, have no TLS, or have a certificate of your own.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ca_file: Option<String>,
    /// With `ca_file`: the names and addresses in the certificate of the answering node, and those of the
    /// other nodes.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub certified: Vec<String>,
}

/// The answer to a request for the connection strings.
#[derive(Clone, Debug, Serialize, Deserialize, schemars::JsonSchema)]
pub struct ClientAccess {
    /// The strings without timeouts.
    #[serde(flatten)]
    pub uris: Uris,
    /// For PostgreSQL: the same strings with the timeouts that get libpq away from a silent node. Other
    /// drivers refuse or misread them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub libpq: Option<Uris>,
    /// The port of the nodes' health checks. Without one, the API's port answers them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub health_port: Option<u16>,
}

impl ClientAccess {
    /// Adds the strings for libpq.
    #[must_use]
    pub fn new(uris: Uris, health_port: Option<u16>) -> Self {
        Self { libpq: uris.for_libpq(), uris, health_port }
    }
}

impl Uris {
    /// The parameters with which libpq leaves a silent machine after about 2 s: when it connects, sends or
    /// waits. They limit no query. With 2000 ms, one lost keepalive probe would end a session.
    pub const LIBPQ_SILENCE: &str =
        "tcp_user_timeout=2200&keepalives_idle=1&keepalives_interval=1&keepalives_count=3";

    /// How many seconds a login may take at one address. It must outlast an election, but a frozen agent
    /// uses it up, so it is short if another address could serve.
    #[must_use]
    pub const fn login_seconds(has_other_address: bool) -> u32 {
        if has_other_address { 5 } else { 30 }
    }

    /// The same URIs with the timeouts for libpq. `None`: they are not for PostgreSQL.
    #[must_use]
    pub fn for_libpq(&self) -> Option<Self> {
        let one = |uri: &str| {
            let (location, query) = uri.split_once('?').unwrap_or((uri, ""));
            let seconds = Self::login_seconds(location.contains(','));
            let timeouts = format!("connect_timeout={seconds}&{}", Self::LIBPQ_SILENCE);
            // The description of a volume may have its own values.
            let own = query.split('&').filter(|pair| !pair.is_empty());
            let is_new = |pair: &&str| own.clone().all(|own| own.split('=').next() != pair.split('=').next());
            let pairs: Vec<&str> = own.clone().chain(timeouts.split('&').filter(is_new)).collect();
            format!("{location}?{}", pairs.join("&"))
        };
        (TlsScheme::of(&self.writer) == Some(TlsScheme::Postgres)).then(|| self.map(one))
    }

    /// The same URIs with TLS. They check the certificate against the file `ca`, if there is one.
    #[must_use]
    pub fn with_tls(&self, ca: Option<&str>) -> Self {
        Self { ca_file: ca.map(str::to_owned), ..self.map(|uri| encrypt(uri, ca)) }
    }

    fn map(&self, one: impl Fn(&str) -> String) -> Self {
        let all = |uris: &[String]| uris.iter().map(|uri| one(uri)).collect();
        Self {
            writer: one(&self.writer),
            reader: one(&self.reader),
            writers: all(&self.writers),
            readers: all(&self.readers),
            instances: all(&self.instances),
            ..self.clone()
        }
    }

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
            ca_file: None,
            certified: Vec::new(),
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

/// The parameters that [`Uris::with_tls`] sets.
const TLS_PARAMETERS: [&str; 7] =
    ["sslmode", "sslrootcert", "ssl-mode", "ssl-ca", "ssl_ca_certs", "tls", "tlsCAFile"];

fn encrypt(uri: &str, ca: Option<&str>) -> String {
    let (Some(scheme), Some((name, rest))) = (TlsScheme::of(uri), uri.split_once("://")) else {
        return uri.to_owned();
    };
    let (name, encrypted, verified) = match scheme {
        TlsScheme::Postgres => (name, "sslmode=require", "sslmode=verify-full&sslrootcert="),
        TlsScheme::MySql => (name, "ssl-mode=REQUIRED", "ssl-mode=VERIFY_IDENTITY&ssl-ca="),
        TlsScheme::Redis => ("rediss", "", "ssl_ca_certs="),
        TlsScheme::MongoDb => (name, "tls=true", "tls=true&tlsCAFile="),
        TlsScheme::Http => return format!("https://{rest}"),
    };
    let added = ca.map_or(encrypted.to_owned(), |ca| format!("{verified}{}", percent_encode(ca)));
    let (location, query) = rest.split_once('?').unwrap_or((rest, ""));
    let is_other = |pair: &&str| !TLS_PARAMETERS.iter().any(|own| pair.split('=').next() == Some(own));
    let pairs = query.split('&').filter(is_other).chain([&*added]).filter(|pair| !pair.is_empty());
    let query = pairs.collect::<Vec<_>>().join("&");
    format!("{name}://{location}{}{query}", if query.is_empty() { "" } else { "?" })
}

/// Percent-encodes all characters except the unreserved characters of RFC 3986.
pub fn percent_encode(text: &str) -> String {
    const RESERVED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');
    utf8_percent_encode(text, RESERVED).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_uris_of_postgres_get_timeouts_and_keep_their_own() {
        let of = |uri: &str| Uris::new(vec![uri.to_owned()], Vec::new()).for_libpq().map(|uris| uris.writer);
        for (uri, added) in [
            ("postgresql://a,b/app?target_session_attrs=any", "&connect_timeout=5"),
            ("postgres://a/app", "?connect_timeout=30"),
            ("postgresql://a/app?connect_timeout=9", ""),
        ] {
            assert_eq!(of(uri), Some(format!("{uri}{added}&{}", Uris::LIBPQ_SILENCE)));
        }
        assert_eq!(of("mysql://a/app"), None);
    }

    #[test]
    fn each_scheme_gets_tls_once_and_keeps_its_parameters() {
        for (plain, verified) in [
            ("postgresql://a/app?x=1", "postgresql://a/app?x=1&sslmode=verify-full&sslrootcert=%2Fca"),
            ("mysql://a/app", "mysql://a/app?ssl-mode=VERIFY_IDENTITY&ssl-ca=%2Fca"),
            ("redis://a:1", "rediss://a:1?ssl_ca_certs=%2Fca"),
            ("mongodb://a/app?x=1", "mongodb://a/app?x=1&tls=true&tlsCAFile=%2Fca"),
            ("http://a/", "https://a/"),
            ("firebird://a/app", "firebird://a/app"),
        ] {
            let uris = Uris::new(vec![plain.to_owned()], Vec::new());
            assert_eq!(uris.with_tls(Some("other")).with_tls(Some("/ca")).writer, verified);
            assert_eq!(TlsScheme::of_volume(plain).is_some(), plain != verified);
            assert_eq!(TlsScheme::of_volume(verified), None);
        }
    }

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
