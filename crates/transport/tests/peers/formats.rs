//! Calls and streams as a released node sends them, without today's client. See docs/internals/formats.md.

use http_body_util::{BodyExt, Full};
use hyper_util::rt::{TokioExecutor, TokioIo};
use tokio_rustls::client::TlsStream;

use super::*;

async fn connect(ca: &Authority, address: SocketAddr, protocol: String) -> TlsStream<TcpStream> {
    let certificate = |pem: &str| CertificateDer::from_pem_slice(pem.as_bytes()).unwrap();
    let (own, key) = ca.issue(&name("n2"), &[]).unwrap();
    let mut roots = rustls::RootCertStore::empty();
    roots.add(certificate(&ca.to_pem().0)).unwrap();
    let key = PrivateKeyDer::from_pem_slice(key.as_bytes()).unwrap();
    let builder = rustls::ClientConfig::builder_with_provider(trine_platform::tls_provider())
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_root_certificates(roots);
    let mut config = builder.with_client_auth_cert(vec![certificate(&own)], key).unwrap();
    config.alpn_protocols = vec![protocol.into()];
    let connector = tokio_rustls::TlsConnector::from(Arc::new(config));
    connector.connect("n1".try_into().unwrap(), TcpStream::connect(address).await.unwrap()).await.unwrap()
}

#[tokio::test]
async fn released_calls_and_streams_are_answered() {
    let ca = Authority::create("c1").unwrap();
    for (incarnation, suffix) in [(0, ""), (12, "+12")] {
        let own = Arc::into_inner(identity(&ca, "n1")).unwrap().with_incarnation(incarnation);
        let server = TestServer::start(Arc::new(own), on(1)).await;
        let tls = TokioIo::new(connect(&ca, server.address, format!("trine-rpc/1{suffix}")).await);
        let (mut calls, connection) =
            hyper::client::conn::http2::handshake(TokioExecutor::new(), tls).await.unwrap();
        tokio::spawn(connection);
        for (method, status, body) in [("add", 200, "3"), ("a/b", 422, r#"{"unknown_method":"a/b"}"#)] {
            let request =
                http::Request::post(format!("https://n1/{method}")).body(Full::<Bytes>::from("[1,2]"));
            let answer = calls.send_request(request.unwrap()).await.unwrap();
            assert_eq!(answer.status(), status);
            assert_eq!(answer.collect().await.unwrap().to_bytes(), body);
        }

        let mut stream = connect(&ca, server.address, format!("trine-stream/1{suffix}")).await;
        stream.write_all(b"{\"to\":\"echo\"}\nbytes").await.unwrap();
        stream.shutdown().await.unwrap();
        let mut echo = String::new();
        stream.read_to_string(&mut echo).await.unwrap();
        assert_eq!(echo, "n2 echo\nbytes");
        server.stop().await;
    }
}
