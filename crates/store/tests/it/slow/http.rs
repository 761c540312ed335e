//! The client for S3, against a server that answers as each test says.
//!
//! The client reads variables, and a test can't set its own. So each test serves, and runs itself again as
//! the client.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use rcgen::{BasicConstraints, CertificateParams, IsCa, KeyPair};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpListener;
use tokio_rustls::TlsAcceptor;
use trine_store::{Bucket, StoreUrl};

/// The variable with the server's URL, in the client's process. No client may ask the machine's real
/// metadata service, so the test's server takes its place, too.
const SERVER: &str = "AWS_METADATA_ENDPOINT";
const KEYS: &str = "[default]\naws_access_key_id = USUAL\naws_secret_access_key = s\n\n\
    [work]\n; aws_session_token = no\naws_access_key_id=WORK\naws_secret_access_key=s\n";
const CONFIG: &str = r#"
[profile work]
region = eu-west-3
[profile program]
credential_process = echo '{"Version":1,"AccessKeyId":"PRINTED","SecretAccessKey":"s","SessionToken":"t"}'
"#;

/// Gives the status and the body for the head of the request with this number. `None`: no answer comes.
type Answer = fn(usize, String) -> Option<(u16, String)>;

const ECHO: Answer = |_, head| Some((200, head));

fn refusal(status: u16, code: &str) -> Option<(u16, String)> {
    let id = "x".repeat(500);
    Some((status, format!("<Error><Code>{code}</Code><Message>Why.</Message><HostId>{id}</HostId></Error>")))
}

async fn read_request(stream: &mut (impl AsyncRead + Unpin)) -> Option<String> {
    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") {
        head.push(stream.read_u8().await.ok()?.into());
    }
    let length = head.lines().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
    stream.read_exact(&mut vec![0; length.unwrap_or(0)]).await.ok().map(|_| head)
}

async fn reply(mut stream: impl AsyncWrite + Unpin, answer: Option<(u16, String)>) -> Option<()> {
    let Some((status, body)) = answer else { return std::future::pending().await };
    let head =
        format!("HTTP/1.1 {status} X\r\nconnection: close\r\netag: e\r\ncontent-length: {}", body.len());
    stream.write_all(format!("{head}\r\n\r\n{body}").as_bytes()).await.ok()?;
    stream.shutdown().await.ok()
}

/// Is its own proxy, too. Behind a tunnel, it speaks TLS.
async fn serve(listener: TcpListener, tls: TlsAcceptor, answer: Answer) {
    let count = Arc::new(AtomicUsize::new(0));
    loop {
        let (mut stream, tls, count) = (listener.accept().await.unwrap().0, tls.clone(), count.clone());
        tokio::spawn(async move {
            let answer = |head| answer(count.fetch_add(1, Ordering::Relaxed), head);
            let head = read_request(&mut stream).await?;
            if !head.starts_with("CONNECT ") {
                return reply(stream, answer(head)).await;
            }
            stream.write_all(b"HTTP/1.1 200 OK\r\n\r\n").await.ok()?;
            let mut stream = tls.accept(stream).await.ok()?;
            let inner = read_request(&mut stream).await?;
            reply(stream, answer(head + &inner)).await
        });
    }
}

/// Runs `client` with only these variables, in whose values `SERVER` stands for the server's address.
async fn run(variables: &[(&str, &str)], answer: Answer, client: impl Future<Output = ()>) {
    if std::env::var("TRINE_TEST_CLIENT").is_ok() {
        return client.await;
    }
    let (key, home) = (KeyPair::generate().unwrap(), tempfile::tempdir().unwrap());
    let mut params = CertificateParams::new(["s3.invalid".to_owned()]).unwrap();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let own = params.self_signed(&key).unwrap();
    std::fs::create_dir(home.path().join(".aws")).unwrap();
    for (name, text) in [(".aws/credentials", KEYS), (".aws/config", CONFIG), ("own.pem", &own.pem())] {
        std::fs::write(home.path().join(name), text).unwrap();
    }
    let tls = rustls::ServerConfig::builder_with_provider(trine_platform::tls_provider())
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_no_client_auth();
    let tls = tls.with_single_cert(vec![own.der().clone()], key.serialize_der().try_into().unwrap());
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    tokio::spawn(serve(listener, Arc::new(tls.unwrap()).into(), answer));
    let mut test = tokio::process::Command::new(std::env::current_exe().unwrap());
    test.args(["--include-ignored", "--exact", std::thread::current().name().unwrap()])
        .current_dir(&home)
        .env_clear();
    test.env("TRINE_TEST_CLIENT", "1").env("HOME", home.path()).env(SERVER, format!("http://{address}"));
    test.envs(variables.iter().map(|(name, value)| (name, value.replace("SERVER", &address))));
    let said = String::from_utf8(test.output().await.unwrap().stdout).unwrap();
    assert!(said.contains(" 1 passed"), "{variables:?}: {said}");
}

fn url_at(endpoint: &str) -> StoreUrl {
    format!("s3://b?endpoint={endpoint}").parse().unwrap()
}

fn url() -> StoreUrl {
    url_at(&std::env::var(SERVER).unwrap())
}

fn bucket() -> Arc<dyn Bucket> {
    url().bucket().unwrap()
}

/// Checks that the content of an object, or else the error, has the text of the variable `EXPECTED`.
async fn expect_from(url: impl Fn() -> StoreUrl) {
    let text = match url().bucket() {
        Ok(bucket) => format!("{:?}", bucket.read("a", None).await),
        Err(error) => error.to_string(),
    };
    assert!(text.contains(&std::env::var("EXPECTED").unwrap()), "{text}");
}

#[tokio::test]
#[ignore = "make test-all runs it"]
async fn a_stalled_upload_and_a_stalled_read_are_repeated() {
    let client = async {
        let bucket = bucket();
        tokio::try_join!(bucket.create("a", vec![1; 100_000].into()), bucket.read("a", None)).unwrap();
    };
    run(&[], |number, head| (number >= 2).then_some((200, head)), client).await;
}

#[tokio::test]
#[ignore = "make test-all runs it"]
async fn a_patient_client_outlasts_more_refusals_than_the_usual_retries() {
    let client = async {
        let bucket = url().patient_bucket().unwrap();
        bucket.read("a", None).await.unwrap();
        bucket.read("a", None).await.unwrap();
    };
    run(&[], |number, head| Some((if (1..=6).contains(&number) { 503 } else { 200 }, head)), client).await;
}

#[tokio::test]
#[ignore = "make test-all runs it"]
async fn https_goes_through_a_tunnel_to_a_server_whose_certificate_is_named() {
    for (proxy, file, expected) in [
        ("HTTPS_PROXY", "AWS_CA_BUNDLE", "CONNECT s3.invalid:443 "),
        ("AWS_PROXY_URL", "SSL_CERT_FILE", "GET /b/a "),
        ("https_proxy", "UNUSED", "name a file with it or its CA in AWS_CA_BUNDLE"),
    ] {
        let variables = [(proxy, "http://SERVER"), (file, "own.pem"), ("EXPECTED", expected)];
        run(&variables, ECHO, expect_from(|| url_at("https://s3.invalid"))).await;
    }
}

#[tokio::test]
#[ignore = "make test-all runs it"]
async fn plain_http_is_forwarded_with_the_login_of_the_proxy() {
    for expected in ["GET http://s3.invalid/b/a ", "proxy-authorization: Basic YTpi"] {
        let variables = [("http_proxy", "a:b@SERVER"), ("EXPECTED", expected)];
        run(&variables, ECHO, expect_from(|| url_at("http://s3.invalid"))).await;
    }
}

#[tokio::test]
#[ignore = "make test-all runs it"]
async fn the_url_comes_before_the_variables_and_these_before_the_profile() {
    let work = ("AWS_PROFILE", "work");
    for (mut variables, expected) in [
        (vec![], "Credential=USUAL/"),
        (vec![work], "Credential=WORK/"),
        (vec![work], "/eu-west-3/"),
        (vec![work, ("AWS_REGION", "own")], "/own/"),
        (vec![work, ("AWS_ACCESS_KEY_ID", "OWN"), ("AWS_SECRET_ACCESS_KEY", "s")], "Credential=OWN/"),
        (vec![("AWS_PROFILE", "program")], "Credential=PRINTED/"),
        (vec![("AWS_PROFILE", "typo")], "can't read the profile typo"),
        (vec![("AWS_ENDPOINT_URL_S3", "http://SERVER/other")], "GET /b/a "),
    ] {
        variables.push(("EXPECTED", expected));
        run(&variables, ECHO, expect_from(url)).await;
    }
}

#[tokio::test]
#[ignore = "make test-all runs it"]
async fn a_server_that_rejects_the_condition_gets_objects_without_it_but_no_claim() {
    let client = async {
        let bucket = bucket();
        bucket.create("c/log/1", "a".into()).await.unwrap();
        bucket.create("c/claims/1", "a".into()).await.unwrap_err();
    };
    let answer: Answer =
        |_, head| if head.contains("if-none-match") { refusal(400, "NotImplemented") } else { ECHO(0, head) };
    run(&[], answer, client).await;
}

#[tokio::test]
#[ignore = "make test-all runs it"]
async fn a_refusal_is_told_in_plain_words() {
    let client = async {
        let bucket = bucket();
        let read = async |name| bucket.read(name, Some(1..5)).await.unwrap_err().to_string();
        assert!(read("cold").await.contains("archive tier (InvalidObjectState)"));
        assert!(read("whole").await.contains("can't return a part of an object"));
        assert_eq!(read("other").await, "the server answers 400 Bad Request: KMS.Disabled: Why.");
        assert_eq!(
            bucket.top_folders().await.unwrap_err().to_string(),
            "the bucket does not exist: create it"
        );
    };
    let answer: Answer = |_, head| match head.split(' ').nth(1)? {
        "/b/cold" => refusal(403, "InvalidObjectState"),
        "/b/whole" => ECHO(0, head),
        "/b/other" => refusal(400, "KMS.Disabled"),
        _ => refusal(404, "NoSuchBucket"),
    };
    run(&[], answer, client).await;
}
