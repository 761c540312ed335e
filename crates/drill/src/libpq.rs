//! Gives a URI of PostgreSQL the meaning that it has for libpq. The drill's driver reads some of its
//! parameters differently.

use std::time::Duration;

use tokio_postgres::Config;
use tokio_postgres::config::{Host, SslMode};
use tokio_postgres_rustls::MakeRustlsConnect;
use trine_platform::error_chain;

use crate::session_error::DrillSessionError;
use crate::tls::UriTls;

/// One address of a URI, with the URI's timeouts and no others.
#[derive(Debug)]
pub struct LibpqHost {
    /// The driver's options.
    pub config: Config,
    /// How long the whole login may take before the next address is tried. The driver can't limit this.
    pub login_timeout: Option<Duration>,
    tls: UriTls,
}

impl LibpqHost {
    /// Reads the addresses of a URI, in their order.
    ///
    /// # Errors
    /// The URI is not valid.
    pub fn all_of(uri: &str) -> Result<Vec<Self>, DrillSessionError> {
        let (uri, tls) = UriTls::take_from(uri).map_err(|e| DrillSessionError::Uri(e.to_string()))?;
        let all = uri.replace("keepalives_count=", "keepalives_retries=").parse::<Config>();
        let all = all.map_err(|e| DrillSessionError::Uri(error_chain(&e)))?;
        Ok(all.get_hosts().iter().enumerate().map(|(n, host)| Self::of(&all, n, host, tls.clone())).collect())
    }

    /// The TLS for [`Config::connect`].
    ///
    /// # Errors
    /// The CA's file can't be read.
    pub async fn tls(&self) -> std::io::Result<MakeRustlsConnect> {
        self.tls.config().await.map(MakeRustlsConnect::new)
    }

    fn of(all: &Config, number: usize, host: &Host, tls: UriTls) -> Self {
        let (mut config, ports) = (Config::new(), all.get_ports());
        match host {
            Host::Tcp(name) => config.host(name).ssl_mode(tls.mode(name)),
            Host::Unix(path) => config.host_path(path).ssl_mode(SslMode::Disable),
        };
        config.port(ports.get(number).or(ports.first()).copied().unwrap_or(5432));
        if let Some(user) = all.get_user() {
            config.user(user);
        }
        if let Some(name) = all.get_dbname() {
            config.dbname(name);
        }
        if let Some(password) = all.get_password() {
            config.password(password);
        }
        config.keepalives(all.get_keepalives()).keepalives_idle(all.get_keepalives_idle());
        if let Some(interval) = all.get_keepalives_interval() {
            config.keepalives_interval(interval);
        }
        if let Some(count) = all.get_keepalives_retries() {
            config.keepalives_retries(count);
        }
        // libpq sets this option only with keepalives.
        let unanswered = all.get_tcp_user_timeout().filter(|_| all.get_keepalives()).copied();
        if let Some(time) = unanswered {
            config.tcp_user_timeout(time);
        }
        // Before version 17, libpq waits at least 2 s.
        let login_timeout = all.get_connect_timeout().map(|time| Duration::from_secs(2).max(*time));
        // libpq sets the socket's options before it connects, so both limits hold for a silent address.
        if let Some(time) = unanswered.into_iter().chain(login_timeout).min() {
            config.connect_timeout(time);
        }
        Self { config, login_timeout, tls }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_address_has_the_timeouts_of_the_uri_and_no_others() {
        let uri = "postgresql://app:a%2Fb@10.0.0.1:6432,10.0.0.2:6433/app?target_session_attrs=any";
        let LibpqHost { config, login_timeout, .. } = &LibpqHost::all_of(uri).unwrap()[1];
        assert_eq!((config.get_ports(), config.get_password()), (&[6433][..], Some(&b"a/b"[..])));
        assert_eq!([login_timeout.as_ref(), config.get_connect_timeout()], [None, None]);
        assert_eq!((config.get_tcp_user_timeout(), config.get_keepalives_retries()), (None, None));

        let uri =
            format!("{uri}&connect_timeout=5&tcp_user_timeout=2500&keepalives_idle=1&keepalives_count=3");
        let LibpqHost { config, login_timeout, .. } = &LibpqHost::all_of(&uri).unwrap()[1];
        let unanswered = Some(&Duration::from_millis(2500));
        assert_eq!([config.get_tcp_user_timeout(), config.get_connect_timeout()], [unanswered; 2]);
        assert_eq!((config.get_keepalives_idle().as_secs(), config.get_keepalives_retries()), (1, Some(3)));
        assert_eq!(*login_timeout, Some(Duration::from_secs(5)));

        assert!(LibpqHost::all_of("postgresql://").unwrap().is_empty());
        assert!(matches!(LibpqHost::all_of("nonsense"), Err(DrillSessionError::Uri(_))));
    }
}
