//! The store on real servers. `scripts/install.sh` installs them.
//!
//! The credentials come from variables, and a test can't set its own. So each test starts its server, and
//! then runs itself again in a process with these variables.

use std::net::{TcpListener, TcpStream};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use trine_platform::{BootClock, Clock};
use trine_protocol::{Epoch, Position};
use trine_store::{
    BaseWriter, BucketFeatures, Catalog, Descriptor, FileChunk, Keyring, Marks, NewBackup, RestoreTarget,
    Store, StoreCopy, StoreError, StoreUrl,
};

use crate::fixture::{Fixture, history, log_bytes, noise, one_file, series};

/// The variable with the URL of the store, in the second process.
const URL: &str = "TRINE_TEST_STORE";
/// The variables with the server's program and with its own URL, in the second process.
const PROGRAM: &str = "TRINE_TEST_SERVER";
const ENDPOINT: &str = "TRINE_TEST_ENDPOINT";
const CREDENTIALS: [(&str, &str); 4] = [
    ("AWS_ACCESS_KEY_ID", "S3RVER"),
    ("AWS_SECRET_ACCESS_KEY", "S3RVER"),
    ("AZURE_STORAGE_ACCOUNT_KEY", "dGVzdA=="),
    // Without an account, the client would ask the machine for its own credentials.
    (
        "GOOGLE_SERVICE_ACCOUNT_KEY",
        r#"{"private_key":"","private_key_id":"","client_email":"","disable_oauth":true}"#,
    ),
];

/// Creates the container `backups` in Azurite. The first argument is the port.
const CREATE_CONTAINER: &str = r#"
const headers = { 'x-ms-date': new Date().toUTCString(), 'x-ms-version': '2023-11-03' };
const text = 'PUT' + '\n'.repeat(12) + Object.entries(headers).map(([k, v]) => `${k}:${v}\n`).join('') +
    '/test/test/backups\nrestype:container';
headers.authorization = 'SharedKey test:' + crypto.createHmac('sha256', 'test').update(text).digest('base64');
fetch(`http://127.0.0.1:${process.argv[1]}/test/backups?restype=container`, { method: 'PUT', headers })
    .then(response => process.exit(response.status === 201 ? 0 : 1));
"#;

/// Runs a step of the test of the object lock. The arguments are the step and moto's URL.
const OBJECT_LOCK: &str = r#"
import boto3, botocore.exceptions, sys
s3, bucket = boto3.client('s3', endpoint_url=sys.argv[2], region_name='us-east-1'), {'Bucket': 'locked'}
if sys.argv[1] == 'create':
    s3.create_bucket(**bucket, ObjectLockEnabledForBucket=True)
    rule = {'DefaultRetention': {'Mode': 'COMPLIANCE', 'Days': 1}}
    s3.put_object_lock_configuration(
        **bucket, ObjectLockConfiguration={'ObjectLockEnabled': 'Enabled', 'Rule': rule})
elif sys.argv[1] == 'attack':
    for version in s3.list_object_versions(**bucket, Prefix='copy/')['Versions']:
        s3.delete_object(**bucket, Key=version['Key'])
        try:
            s3.delete_object(**bucket, Key=version['Key'], VersionId=version['VersionId'])
            sys.exit(version['Key'] + ' is not locked')
        except botocore.exceptions.ClientError:
            pass
else:
    for marker in s3.list_object_versions(**bucket, Prefix='copy/')['DeleteMarkers']:
        s3.delete_object(**bucket, Key=marker['Key'], VersionId=marker['VersionId'])
"#;

struct Server(Child);

impl Drop for Server {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Starts a server, and waits for its port. Each server except moto has the bucket `backups`.
fn start(name: &str, program: &str, dir: &Path, port: &str) -> Server {
    let mut command = Command::new(program);
    match name {
        "moto" => command.args(["-p", port]),
        "localbucket" => {
            std::fs::create_dir(dir.join("backups")).unwrap();
            command.args(["--port", port, "."])
        }
        // s3rver encrypts its tokens for long listings with DES.
        "s3rver" => command.env("NODE_OPTIONS", "--openssl-legacy-provider").args([
            "-a",
            "127.0.0.1",
            "-p",
            port,
            "-d",
            ".",
            "--configure-bucket",
            "backups",
        ]),
        _ => {
            command.env("AZURITE_ACCOUNTS", "test:dGVzdA==").args(["--blobPort", port, "--disableTelemetry"])
        }
    };
    let log = std::fs::File::create(dir.join(".log")).unwrap();
    let mut server = Server(command.current_dir(dir).stdout(Stdio::null()).stderr(log).spawn().unwrap());
    while TcpStream::connect(format!("127.0.0.1:{port}")).is_err() {
        let has_ended = server.0.try_wait().unwrap().is_some();
        assert!(!has_ended, "{name} has ended: {:?}", std::fs::read_to_string(dir.join(".log")));
        std::thread::park_timeout(Duration::from_millis(20));
    }
    if name == "azurite" {
        assert!(Command::new("node").args(["-e", CREATE_CONTAINER, port]).status().unwrap().success());
    }
    server
}

/// In the second process, returns the URL. In the first one, runs the second one, with the server's port
/// instead of `PORT`.
fn with_server(name: &str, url: &str) -> Option<StoreUrl> {
    if let Ok(url) = std::env::var(URL) {
        return Some(url.parse().unwrap());
    }
    let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../scripts/install.sh");
    let installed = Command::new("bash").arg(script).arg(name).output().unwrap();
    assert!(installed.status.success(), "{}", String::from_utf8_lossy(&installed.stderr));
    let dir = tempfile::tempdir().unwrap();
    let port = TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap().port().to_string();
    let program = String::from_utf8(installed.stdout).unwrap();
    let _server = start(name, program.trim(), dir.path(), &port);
    let mut test = Command::new(std::env::current_exe().unwrap());
    test.env(PROGRAM, program.trim()).env(ENDPOINT, format!("http://127.0.0.1:{port}"));
    test.args(["--include-ignored", "--exact", std::thread::current().name().unwrap()]);
    let output = test.envs(CREDENTIALS).env(URL, url.replace("PORT", &port)).output().unwrap();
    let said = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success() && said.contains(" 1 passed"), "{said}");
    None
}

/// Uses each kind of request.
async fn round_trip(url: &StoreUrl, allow_unconditional: bool) -> Result<BucketFeatures, StoreError> {
    let (bucket, keys, line) = (url.bucket()?, Keyring::generate()?, history(&[], 1));
    let (store, features) =
        Store::open_or_create(bucket.clone(), series(), keys, allow_unconditional).await?;
    assert_eq!(Descriptor::list(&*bucket).await?, [store.descriptor().clone()]);
    features.check_clock(BootClock.wall_ms(), Duration::ZERO)?;
    store.write_history(&line).await?;
    let far = 1 << 30;
    for range in [0..50, 0..50, 40..100, far..far + 10] {
        store.write_log(Epoch(1), range.start, log_bytes(&line, range), &Marks::default()).await?;
    }
    assert_eq!(store.log_end(&line, far).await?, Some(far + 10));
    let new = NewBackup { name: Some("a".into()), node: "n1".into(), started_ms: 1, parent: None };
    let mut writer = BaseWriter::begin(&store, new).await?;
    for path in ["a", "b"] {
        writer.add(FileChunk { path: path.into(), offset: 0, bytes: Some(noise(1, 1 << 20)) }).await?;
    }
    writer.finish(0, Position { epoch: Epoch(1), offset: 60 }, 2).await?;
    let mut plan = Catalog::read(&store).await?.plan(&RestoreTarget::Offset(100)).await?;
    store.read_backup(&plan.backup, None, &|_| {}).await?;
    assert_eq!(plan.log.next_bytes().await?.unwrap(), log_bytes(&line, 0..50));
    store.delete_backup("a", 0).await?;
    assert_eq!(bucket.list("c1/data", "").await.unwrap(), []);
    bucket.delete("c1/missing").await.unwrap();
    Ok(BucketFeatures { time_ms: 0, ..features })
}

const CAPABLE: BucketFeatures = BucketFeatures { is_conditional: true, can_delete: true, time_ms: 0 };

#[tokio::test]
#[ignore = "make test-all runs it"]
async fn a_server_that_knows_only_one_condition_is_enough() {
    let Some(url) = with_server("localbucket", "s3://backups/a/b?endpoint=http://127.0.0.1:PORT") else {
        return;
    };
    assert_eq!(round_trip(&url, false).await.unwrap(), CAPABLE);
}

#[tokio::test]
#[ignore = "make test-all runs it"]
async fn a_server_that_overwrites_is_refused_unless_it_is_allowed() {
    let Some(url) = with_server("s3rver", "s3://backups/a?endpoint=http://127.0.0.1:PORT") else { return };
    assert!(matches!(round_trip(&url, false).await, Err(StoreError::Unconditional)));
    assert_eq!(url.bucket().unwrap().list("c1", "").await.unwrap(), []);
    assert!(!round_trip(&url, true).await.unwrap().is_conditional);
}

#[tokio::test]
#[ignore = "make test-all runs it"]
async fn azure_takes_a_store_and_a_copy() {
    let url = "az://backups/a?account=test&endpoint=http://127.0.0.1:PORT/test";
    let Some(url) = with_server("azurite", url) else { return };
    assert_eq!(round_trip(&url, false).await.unwrap(), CAPABLE);
    let other =
        |new| url.to_string().replace("backups/a", new).parse::<StoreUrl>().unwrap().bucket().unwrap();
    let refused = Descriptor::list(&*other("missing")).await.unwrap_err();
    assert!(trine_platform::error_chain(&refused).contains("does not exist"), "{refused:?}");

    let (f, target) = (Fixture::new().await, other("backups/copy"));
    f.ship(&history(&[], 1), 0..100).await;
    f.back_up(&one_file(1), (1, 0..10), None, None).await.unwrap();
    StoreCopy::plan(&f.store, &*target).await.unwrap().carry_out(&|_| {}).await.unwrap();
    let copy = Fixture { store: Store::open(target, "c1", f.keys.clone()).await.unwrap(), ..f };
    assert_eq!(copy.restore(RestoreTarget::Latest).await.unwrap().0, one_file(1));
}

#[tokio::test]
#[ignore = "make test-all runs it"]
async fn a_bucket_with_an_object_lock_is_restored_after_everything_was_deleted() {
    let Some(url) = with_server("moto", "s3://locked/a?endpoint=http://127.0.0.1:PORT") else { return };
    let run = |step: &str| {
        let mut python = Command::new(Path::new(&std::env::var(PROGRAM).unwrap()).with_file_name("python"));
        let output = python.args(["-c", OBJECT_LOCK, step, &std::env::var(ENDPOINT).unwrap()]).output();
        assert!(output.as_ref().unwrap().status.success(), "{step}: {output:?}");
    };
    run("create");
    // A deletion only hides a locked object, so expiry works as in any bucket.
    assert_eq!(round_trip(&url, false).await.unwrap(), CAPABLE);

    let target =
        url.to_string().replace("locked/a", "locked/copy").parse::<StoreUrl>().unwrap().bucket().unwrap();
    let f = Fixture::new().await;
    f.ship(&history(&[], 1), 0..100).await;
    f.back_up(&one_file(1), (1, 0..10), None, None).await.unwrap();
    StoreCopy::plan(&f.store, &*target).await.unwrap().carry_out(&|_| {}).await.unwrap();
    run("attack");
    assert_eq!(target.list("c1", "").await.unwrap(), []);
    run("recover");
    let copy = Fixture { store: Store::open(target, "c1", f.keys.clone()).await.unwrap(), ..f };
    assert_eq!(copy.restore(RestoreTarget::Latest).await.unwrap().0, one_file(1));
}

/// Google's XML API is that of S3, apart from the signatures and the conditions. This test covers neither.
#[tokio::test]
#[ignore = "make test-all runs it"]
async fn the_requests_for_google_reach_a_server() {
    let Some(url) = with_server("localbucket", "gs://backups/a?endpoint=http://127.0.0.1:PORT") else {
        return;
    };
    assert!(round_trip(&url, true).await.unwrap().can_delete);
}

#[tokio::test]
#[ignore = "make test-all runs it"]
async fn a_pack_that_is_cut_in_a_directory_is_damage_and_no_outage() {
    let dir = tempfile::tempdir().unwrap();
    let bucket = dir.path().to_str().unwrap().parse::<StoreUrl>().unwrap().bucket().unwrap();
    let f = Fixture::new().await;
    let f = Fixture {
        store: Store::open_or_create(bucket, series(), f.keys.clone(), false).await.unwrap().0,
        ..f
    };
    let backup = f.back_up(&one_file(1), (1, 0..10), None, None).await.unwrap();
    std::fs::write(dir.path().join(format!("c1/data/{0}/{0}/pack-0", backup.id)), "").unwrap();
    assert!(f.store.read_backup(&backup, None, &|_| {}).await.unwrap_err().is_damage());
}
