//! HTTPS, with the CA certificates of a file.

use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::{fs, io};

use async_trait::async_trait;
use rustls::ServerConfig;
use rustls_pki_types::pem::PemObject;
use rustls_pki_types::{CertificateDer, PrivateKeyDer};
use tokio::io::{AsyncReadExt, AsyncWriteExt, duplex};
use tokio_rustls::TlsAcceptor;
use trine_egress::ProxyRules;
use trine_notify::{Courier, DeliveryError, DeliveryMethod, HttpUrl};
use trine_platform::{BootClock, BoxStream, Listener, Network};
use trine_transport::Authority;

use crate::formats::{notifications, target};

/// A network with one server, which speaks TLS. A proxy on port 3128 leads to it, too.
#[derive(Debug)]
struct TlsNetwork(Arc<ServerConfig>);

#[async_trait]
impl Network for TlsNetwork {
    async fn connect(&self, to: SocketAddr) -> io::Result<BoxStream> {
        let (near, mut far) = duplex(1 << 20);
        let acceptor = TlsAcceptor::from(Arc::clone(&self.0));
        tokio::spawn(async move {
            let mut piece = [0; 16 << 10];
            if to.port() == 3128 {
                let length = far.read(&mut piece).await.unwrap();
                let status = if piece[..length].starts_with(b"CONNECT 10.0.0.9:443 ") { 200 } else { 403 };
                far.write_all(format!("HTTP/1.1 {status} X\r\n\r\n").as_bytes()).await.unwrap();
            }
            let Ok(mut stream) = acceptor.accept(far).await else { return };
            let _ = stream.read(&mut piece).await;
            let _ = stream.write_all(b"HTTP/1.1 204 No Content\r\n\r\n").await;
            // Wait until the client has closed the connection.
            let _ = stream.read(&mut piece).await;
        });
        Ok(Box::new(near))
    }

    async fn listen(&self, _: SocketAddr) -> io::Result<Box<dyn Listener>> {
        Err(io::ErrorKind::Unsupported.into())
    }
}

fn server_config(authority: &Authority) -> Arc<ServerConfig> {
    let (cert, key) = authority.issue(&"n1".parse().unwrap(), &["10.0.0.9".parse().unwrap()]).unwrap();
    let chain = CertificateDer::pem_slice_iter(cert.as_bytes()).collect::<Result<Vec<_>, _>>().unwrap();
    let config = ServerConfig::builder_with_provider(trine_platform::tls_provider())
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_no_client_auth()
        .with_single_cert(chain, PrivateKeyDer::from_pem_slice(key.as_bytes()).unwrap())
        .unwrap();
    Arc::new(config)
}

#[tokio::test]
async fn only_a_server_with_a_certificate_of_the_ca_is_told() {
    let folder = tempfile::tempdir().unwrap();
    let (own, other) = (Authority::create("3f1c").unwrap(), Authority::create("3f1c").unwrap());
    let (ca, other_ca) = (folder.path().join("ca.pem"), folder.path().join("other.pem"));
    fs::write(&ca, own.to_pem().0).unwrap();
    fs::write(&other_ca, other.to_pem().0).unwrap();
    let courier = Courier::new(Arc::new(BootClock), Arc::new(TlsNetwork(server_config(&own))));
    let courier = courier.with_proxies(ProxyRules::default());
    let url = HttpUrl::parse("https://10.0.0.9/hook").unwrap();
    let mut target = target(DeliveryMethod::Slack { url });
    let notification = &notifications()[0];

    target.ca_file = Some(ca);
    courier.deliver(&target, notification).await.unwrap();
    let https = Some("10.0.0.1:3128".to_owned());
    let proxied = courier.clone().with_proxies(ProxyRules { https, ..ProxyRules::default() });
    proxied.deliver(&target, notification).await.unwrap();
    target.method = DeliveryMethod::Slack { url: HttpUrl::parse("https://10.0.0.9:444").unwrap() };
    let e = proxied.deliver(&target, notification).await.unwrap_err().to_string();
    assert!(e.contains("through the proxy 10.0.0.1:3128: it answers 403"), "{e}");

    target.ca_file = Some(other_ca);
    let refused = courier.deliver(&target, notification).await;
    assert!(matches!(refused, Err(DeliveryError::Connect { .. })), "{refused:?}");
    target.ca_file = Some(Path::new("/no/such/ca.pem").to_owned());
    let e = courier.deliver(&target, notification).await.unwrap_err().to_string();
    assert!(e.contains("can't check the certificate of https://10.0.0.9:444: can't use /no/such/"), "{e}");
}
