//! The TLS that a URI asks for. None of the drill's drivers reads these parameters itself.

use std::io;
use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::Arc;

use mysql_async::{Conn, DriverError, Error, Opts, OptsBuilder, SslOpts};
use percent_encoding::percent_decode_str;
use rustls::ClientConfig;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, ServerName};
use tokio::net::TcpStream;
use tokio_postgres::config::SslMode;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tokio_util::either::Either;

/// A connection with or without TLS.
pub type UriStream = Either<TcpStream, TlsStream<TcpStream>>;

/// What a URI says about TLS, in the parameters of libpq, MySQL or redis-py.
#[derive(Clone, Debug, Default)]
pub struct UriTls {
    /// `None`: the URI does not say.
    mode: Option<SslMode>,
    /// `None`: any certificate will do.
    ca: Option<PathBuf>,
    checks_name: bool,
}

impl UriTls {
    /// Returns the URI without its parameters for TLS, and what they say.
    ///
    /// # Errors
    /// The mode is unknown, or needs a CA that the URI does not name.
    pub fn take_from(uri: &str) -> io::Result<(String, Self)> {
        let (location, query) = uri.split_once('?').unwrap_or((uri, ""));
        let (mut mode, mut ca, mut others) = (String::new(), None, Vec::new());
        for pair in query.split('&').filter(|pair| !pair.is_empty()) {
            match pair.split_once('=') {
                Some(("sslmode" | "ssl-mode", value)) => mode = value.to_lowercase(),
                Some(("ssl_check_hostname", "false")) => "verify-ca".clone_into(&mut mode),
                Some(("sslrootcert" | "ssl-ca" | "ssl_ca_certs", path)) => {
                    ca = Some(PathBuf::from(&*percent_decode_str(path).decode_utf8_lossy()));
                }
                _ => others.push(pair),
            }
        }
        let begins_with_tls = ["rediss:", "https:"].iter().any(|scheme| uri.starts_with(scheme));
        let (mode, checks_name) = match &*mode {
            "" => ((begins_with_tls || ca.is_some()).then_some(SslMode::Require), true),
            "disable" | "disabled" => (Some(SslMode::Disable), false),
            "allow" | "prefer" | "preferred" => (Some(SslMode::Prefer), false),
            "require" | "required" => (Some(SslMode::Require), false),
            "verify-ca" | "verify_ca" if ca.is_some() => (Some(SslMode::Require), false),
            "verify-full" | "verify_identity" if ca.is_some() => (Some(SslMode::Require), true),
            _ => return Err(io::Error::other(format!("{mode} is no mode of TLS, or needs the CA's file"))),
        };
        let rest = format!("{location}{}{}", if others.is_empty() { "" } else { "?" }, others.join("&"));
        Ok((rest, Self { mode, ca, checks_name }))
    }

    pub(crate) fn mode(&self, host: &str) -> SslMode {
        let is_loopback = host.parse().is_ok_and(|address: IpAddr| address.is_loopback());
        self.mode.unwrap_or(if is_loopback { SslMode::Disable } else { SslMode::Prefer })
    }

    /// Reads the CA anew, because a rotation changes it.
    pub(crate) async fn config(&self) -> io::Result<ClientConfig> {
        let mut trusted = None;
        if let Some(path) = &self.ca {
            let unreadable = |e| io::Error::other(format!("can't read {}: {e}", path.display()));
            let pem = tokio::fs::read(path).await.map_err(unreadable)?;
            trusted = Some(CertificateDer::pem_slice_iter(&pem).flatten().collect());
        }
        let builder = trine_egress::checking(trusted, self.checks_name, false).map_err(io::Error::other)?;
        Ok(builder.with_no_client_auth())
    }

    /// Connects for a protocol whose clients begin with TLS, if they use it.
    ///
    /// # Errors
    /// The connection or the handshake fails.
    pub async fn connect(&self, host: &str, port: u16) -> io::Result<UriStream> {
        let host = host.trim_matches(['[', ']']);
        let stream = TcpStream::connect((host, port)).await?;
        stream.set_nodelay(true)?;
        if self.mode != Some(SslMode::Require) {
            return Ok(Either::Left(stream));
        }
        let name = ServerName::try_from(host.to_owned()).map_err(io::Error::other)?;
        TlsConnector::from(Arc::new(self.config().await?)).connect(name, stream).await.map(Either::Right)
    }

    /// Logs in to MariaDB or MySQL.
    ///
    /// # Errors
    /// Those of the driver.
    pub async fn connect_mysql(&self, options: Opts) -> Result<Conn, Error> {
        let mode = self.mode(options.ip_or_hostname());
        let skips_name = self.ca.is_some() && !self.checks_name;
        let tls = SslOpts::default()
            .with_root_certs(self.ca.iter().map(|path| path.clone().into()).collect())
            .with_disable_built_in_roots(self.ca.is_some())
            .with_danger_accept_invalid_certs(self.ca.is_none())
            .with_danger_skip_domain_validation(skips_name)
            // The driver skips the name only if the error's text has this word, and rustls writes the name.
            .with_danger_tls_hostname_override(skips_name.then_some("NotValidForName"));
        let tls = (mode != SslMode::Disable).then_some(tls);
        match Conn::new(OptsBuilder::from_opts(options.clone()).ssl_opts(tls)).await {
            Err(Error::Driver(DriverError::NoClientSslFlagFromServer)) if mode == SslMode::Prefer => {
                Conn::new(options).await
            }
            other => other,
        }
    }
}
