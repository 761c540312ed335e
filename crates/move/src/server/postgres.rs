//! Logs in to PostgreSQL with the URL, the variables and the files that libpq would use.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use rustls::ClientConfig;
use tokio_postgres::config::SslMode;
use tokio_postgres::{Client, Config};
use tokio_postgres_rustls::MakeRustlsConnect;
use trine_engine_core::common::quoting::postgres::conninfo_value;
use trine_platform::{pem_certificates, pem_key};

use super::{CONNECT_TIMEOUT, decoded, home_file, is_loopback, section};
use crate::error::{MoveInError, MoveResult};

/// The parameters that the driver reads itself, and those that it leaves to its user.
const OF_DRIVER: [&str; 9] = [
    "host",
    "hostaddr",
    "port",
    "user",
    "password",
    "dbname",
    "options",
    "channel_binding",
    "sslnegotiation",
];
const OTHERS: [&str; 5] = ["sslmode", "sslrootcert", "sslcert", "sslkey", "passfile"];
/// The machine's trusted certificates on Debian, Red Hat and SUSE.
const CA_BUNDLES: [&str; 3] =
    ["/etc/ssl/certs/ca-certificates.crt", "/etc/pki/tls/certs/ca-bundle.crt", "/etc/ssl/ca-bundle.pem"];

#[derive(Clone)]
pub(crate) struct Parameters(BTreeMap<String, String>);

impl Parameters {
    pub(super) fn of(url: &str, password: Option<&str>, uses_environment: bool) -> Self {
        let rest = url.split_once("://").map_or(url, |(_, rest)| rest);
        let (place, query) = rest.split_once('?').unwrap_or((rest, ""));
        let (place, database) = place.split_once('/').unwrap_or((place, ""));
        let (user, hosts) = place.rsplit_once('@').unwrap_or(("", place));
        let split = hosts.split(',').map(|host| {
            let (host, port) = host.rsplit_once(':').filter(|_| !host.ends_with(']')).unwrap_or((host, ""));
            (host.trim_matches(['[', ']']), port)
        });
        let (hosts, ports): (Vec<_>, Vec<_>) = split.unzip();
        let (hosts, ports) = (hosts.join(","), ports.join(","));
        let named = [("user", user), ("host", &hosts), ("port", &ports), ("dbname", database)];
        let pairs = named.into_iter().chain(query.split('&').filter_map(|pair| pair.split_once('=')));
        let given = pairs.filter(|(_, value)| !value.is_empty());
        let mut all: BTreeMap<_, _> = given.map(|(key, value)| (key.to_owned(), decoded(value))).collect();
        let variable =
            |key: &str| std::env::var(format!("PG{}", key.to_uppercase())).ok().filter(|_| uses_environment);
        let services = variable("servicefile").map_or(home_file(".pg_service.conf"), PathBuf::from);
        let service = all.get("service").cloned().or(variable("service"));
        let defaults = password
            .map(|password| ("password".to_owned(), password.to_owned()))
            .into_iter()
            .chain(service.into_iter().flat_map(|name| section(&services, &name)))
            .chain(
                OF_DRIVER.iter().chain(&OTHERS).filter_map(|key| Some(((*key).to_owned(), variable(key)?))),
            )
            .chain([("host".to_owned(), "/var/run/postgresql".to_owned())]);
        for (key, value) in defaults {
            all.entry(key).or_insert(value);
        }
        Self(all)
    }

    pub(crate) fn get(&self, key: &str) -> &str {
        self.0.get(key).map_or("", String::as_str)
    }

    /// The same for each of the hosts alone.
    pub(crate) fn hosts(&self) -> Vec<Self> {
        let one = |at: usize| {
            let mut own = self.0.clone();
            for (key, default) in [("host", ""), ("hostaddr", ""), ("port", "5432")] {
                let value = self.get(key).split(',').cycle().nth(at).filter(|value| !value.is_empty());
                own.insert(key.to_owned(), value.unwrap_or(default).to_owned());
            }
            Self(own)
        };
        (0..self.get("host").split(',').count()).map(one).collect()
    }

    /// What the URL must add, so that libpq's programs check the source as well. By itself, libpq checks
    /// nothing, and tries again without TLS.
    pub(super) fn default_tls(&self) -> Vec<(&'static str, &'static str)> {
        let is_near = |one: &Self| match one.get("hostaddr") {
            "" => one.get("host").starts_with('/') || is_loopback(one.get("host")),
            address => is_loopback(address),
        };
        if !self.get("sslmode").is_empty() || self.hosts().iter().all(is_near) {
            return Vec::new();
        }
        // Only libpq 16 knows `system`.
        let bundle = CA_BUNDLES.into_iter().find(|path| Path::new(path).exists());
        let bundle = bundle.filter(|_| self.file("sslrootcert", ".postgresql/root.crt").is_none());
        [("sslmode", "verify-full")].into_iter().chain(bundle.map(|path| ("sslrootcert", path))).collect()
    }

    fn file(&self, key: &str, usual: &str) -> Option<PathBuf> {
        self.0.get(key).map(PathBuf::from).or(Some(home_file(usual)).filter(|path| path.exists()))
    }

    fn stored_password(&self) -> Option<String> {
        let text = std::fs::read_to_string(self.file("passfile", ".pgpass")?).ok()?;
        let host = Some(self.get("host")).filter(|host| !host.starts_with('/')).unwrap_or("localhost");
        text.lines().find_map(|line| {
            let line = line.replace(r"\\", "\0").replace(r"\:", "\n");
            let mut fields = line.split(':').map(|field| field.replace('\0', r"\").replace('\n', ":"));
            let own = [host, self.get("port"), self.get("dbname"), self.get("user")];
            let fits = own.iter().all(|own| fields.next().is_some_and(|field| field == "*" || field == *own));
            fields.next().filter(|_| fits)
        })
    }

    /// For one host.
    pub(crate) async fn connect(&self) -> MoveResult<Client> {
        let pair = |key: &&str| format!("{key}={} ", conninfo_value(self.get(key)));
        let text: String = OF_DRIVER.iter().filter(|key| !self.get(key).is_empty()).map(pair).collect();
        let mut config: Config = text.parse()?;
        if let (None, Some(password)) = (config.get_password(), self.stored_password()) {
            config.password(password);
        }
        config.application_name(super::APPLICATION).keepalives_idle(CONNECT_TIMEOUT);
        config
            .keepalives_interval(CONNECT_TIMEOUT)
            .keepalives_retries(3)
            .tcp_user_timeout(12 * CONNECT_TIMEOUT);
        let mode = match self.get("sslmode") {
            _ if self.get("host").starts_with('/') => SslMode::Disable,
            "" if self.get("sslrootcert") == "system" => SslMode::Require,
            "" | "allow" | "prefer" => SslMode::Prefer,
            "disable" => SslMode::Disable,
            "require" | "verify-ca" | "verify-full" => SslMode::Require,
            other => return Err(MoveInError::wrong_use(format!("{other} is no sslmode"))),
        };
        let tls = MakeRustlsConnect::new(
            self.tls()
                .map_err(|e| MoveInError::with_cause("can't use sslrootcert, sslcert or sslkey", &*e))?,
        );
        let (client, connection) = super::in_time(async {
            match config.ssl_mode(mode).connect(tls.clone()).await {
                Err(first) if mode == SslMode::Prefer => {
                    config.ssl_mode(SslMode::Disable).connect(tls).await.or(Err(first.into()))
                }
                other => Ok(other?),
            }
        })
        .await?;
        tokio::spawn(connection);
        Ok(client)
    }

    fn tls(&self) -> Result<ClientConfig, Box<dyn std::error::Error>> {
        let read = |path: PathBuf| pem_certificates(&path, 16);
        let is_system = self.get("sslrootcert") == "system";
        let trusted = match self.file("sslrootcert", ".postgresql/root.crt") {
            _ if is_system => Some(trine_egress::machine_certificates()),
            None if self.get("sslmode").starts_with("verify") => {
                return Err("name the CA's file with sslrootcert".into());
            }
            file => file.map(read).transpose()?,
        };
        let checks_name = is_system || self.get("sslmode") == "verify-full";
        let builder = trine_egress::checking(trusted, checks_name, self.get("channel_binding") == "require")?;
        let mut config = match self
            .file("sslcert", ".postgresql/postgresql.crt")
            .zip(self.file("sslkey", ".postgresql/postgresql.key"))
        {
            Some((chain, key)) => builder.with_client_auth_cert(read(chain)?, pem_key(&key)?)?,
            None => builder.with_no_client_auth(),
        };
        config.alpn_protocols = vec![b"postgresql".to_vec()];
        Ok(config)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_source_in_the_network_is_verified_unless_the_url_decides() {
        for (rest, is_verified) in [
            ("old/db", true),
            ("localhost,old/db", true),
            ("localhost/db?hostaddr=10.0.0.1", true),
            ("old/db?sslrootcert=ca.pem", true),
            ("old/db?sslmode=disable", false),
            ("127.0.0.2,[::1],localhost/db", false),
            ("/db", false),
        ] {
            let added = Parameters::of(&format!("postgresql://u@{rest}"), None, false).default_tls();
            assert_eq!(added.contains(&("sslmode", "verify-full")), is_verified, "{rest}");
        }
    }

    #[test]
    fn a_url_means_what_it_means_to_libpq() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, "a:2:*:*:wrong\na:1:new:u@x:p\\:\\\\\n\\:\\:1:*:*:*:six\n").unwrap();
        let url = format!("postgresql://u%40x@a:1,[::1]/old?dbname=new&passfile={}", file.path().display());
        let shown = |one: &Parameters| {
            format!("{} {} {}", one.get("host"), one.get("port"), one.stored_password().unwrap())
        };
        let hosts: Vec<_> = Parameters::of(&url, None, false).hosts().iter().map(shown).collect();
        assert_eq!(hosts, [r"a 1 p:\", "::1 5432 six"]);
    }
}
