//! Tests of descriptions: combined, resolved on a node, and turned into URIs for clients.

use std::fs;
use std::net::SocketAddr;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use trine_engine_core::EngineError;
use trine_platform::HostPort;

use super::*;

fn part(text: &str) -> PartialDescription {
    toml::from_str::<DatabaseTable>(text).unwrap().check().unwrap()
}

fn placeholders(dir: &Path) -> Placeholders {
    Placeholders::new(dir, "127.0.0.2".parse().unwrap(), 6500, "secret-password")
}

/// A temporary folder that every user can enter.
fn open_folder() -> tempfile::TempDir {
    let dir = tempfile::tempdir().unwrap();
    fs::set_permissions(dir.path(), PermissionsExt::from_mode(0o755)).unwrap();
    dir
}

fn user() -> &'static str {
    if rustix::process::geteuid().is_root() { "user = 'nobody'\n" } else { "" }
}

fn resolve_in(dir: &Path, text: &str) -> DatabaseSpec {
    part(&format!("{}{text}", user())).complete().unwrap().resolve(placeholders(dir)).unwrap()
}

fn resolve(text: &str) -> Result<DatabaseSpec, EngineError> {
    let dir = open_folder();
    part(&format!("{}{text}", user())).complete().unwrap().resolve(placeholders(dir.path()))
}

fn endpoints(at: [&str; 2]) -> [HostPort; 2] {
    at.map(|at| at.parse::<SocketAddr>().unwrap().into())
}

#[test]
fn every_preset_is_right() {
    for name in PRESETS {
        let database = preset(name).unwrap_or_else(|| panic!("{name} can't be read")).complete();
        let database = database.unwrap_or_else(|| panic!("{name} has no command"));
        assert!(database.package().is_some() && database.user().is_some(), "{name}");
        let at = endpoints(["10.0.0.1:6432", "10.0.0.2:6432"]);
        let uris = database.uris(&at, "app", "a/b");
        assert!(uris[0].contains("a%2Fb") && uris[0].contains("10.0.0.1:6432"), "{uris:?}");
    }
    assert!(preset("oracle").is_none());
}

#[test]
fn uris_are_what_clients_take() {
    let at = endpoints(["127.0.0.2:6432", "[fd00::1]:6432"]);
    let of = |name: &str| preset(name).unwrap().complete().unwrap().uris(&at, "app", "pw");
    assert_eq!(of("redis"), ["redis://default:pw@127.0.0.2:6432", "redis://default:pw@[fd00::1]:6432"]);
    let all = "postgresql://app:pw@127.0.0.2:6432,[fd00::1]:6432/app?target_session_attrs=any";
    assert_eq!(of("postgres"), [all]);
}

#[test]
fn a_table_is_laid_over_a_preset_key_by_key() {
    let below = part(
        "command = 'a'\nargs = ['1']\nuser = 'p'\npackage = 'pa'\nenv = { A = '1', B = '2' }\nready = { \
         tcp = true, within_ms = 5000 }",
    );
    let below = below.into_preset("test");
    let over = part("env = { B = '3' }\nready = { every_ms = 70 }\nhealth = { failures = 9 }")
        .with_defaults(below.clone());
    let both = over.complete().unwrap();
    assert_eq!((both.args.len(), both.user()), (1, Some("p")));
    assert_eq!(both.env.iter().map(|(k, v)| format!("{k}{v}")).collect::<Vec<_>>(), ["A1", "B3"]);
    assert_eq!((both.ready.every, both.ready_within), (Duration::from_millis(70), Duration::from_secs(5)));
    assert_eq!((both.health_failures, both.stop_patience), (9, Duration::from_secs(20)));
    // The arguments of the preset belong to the preset's program.
    let other = part("command = 'b'").with_defaults(below).complete().unwrap();
    assert_eq!((other.args.len(), other.package()), (0, None));
}

#[test]
fn placeholders_lead_to_the_nodes_folder_and_its_own_address() {
    let text = "command = 'sh'\nargs = ['{data}', '{run}/x', '{log}', '{dir}', '{address}:{port}', \
        '{user}']\n\
        env = { PW = '{password}', HOME = '{data}' }\nfiles = { 'a.conf' = 'p {password}' }\n\
        remove = ['x.pid']";
    let spec = resolve(text).unwrap();
    let dir = spec.placeholders.dir.display();
    let expected = [
        format!("{dir}/data"),
        format!("{dir}/run/db/x"),
        format!("{dir}/log/db"),
        dir.to_string(),
        "127.0.0.2:6500".into(),
        "app".into(),
    ];
    assert_eq!(spec.program.args, expected);
    let env = |key: &str| spec.env.iter().find(|(k, _)| k == key).map(|(_, v)| v.as_str()).unwrap();
    assert_eq!((env("PW"), env("HOME"), env("LC_ALL")), ("secret-password", expected[0].as_str(), "C"));
    assert_eq!(spec.listen, ListenAddress::Tcp("127.0.0.2:6500".parse().unwrap()));
    assert_eq!(spec.workdir, spec.placeholders.run);
    assert_eq!(spec.remove, [spec.placeholders.data.join("x.pid")]);
    assert!(!format!("{spec:?} {:?}", spec.order(Path::new("/r"), "/l".into())).contains("secret-password"));
    // The database listens on loopback even if the node's address is another one.
    assert_eq!(
        Placeholders::new(Path::new("/x"), "10.0.0.1".parse().unwrap(), 1, "").address.to_string(),
        "127.0.0.1"
    );
}

#[test]
fn only_the_folders_of_the_database_are_looked_through_for_its_processes() {
    let workdir = |text: &str| {
        let spec = resolve(&format!("command = 'sh'\nworkdir = '{text}'")).unwrap();
        (spec.process_folders().len(), spec.workdir)
    };
    assert_eq!(workdir("/"), (2, PathBuf::from("/")));
    assert_eq!(workdir("{dir}").0, 2);
    assert_eq!(workdir("{dir}/work").0, 3);
}

#[test]
fn what_is_missing_is_named() {
    let said = |text: &str| resolve(text).unwrap_err().to_string();
    let e = said("command = 'no-such-db'\npackage = 'nsdb'");
    assert!(e.contains("no-such-db was not found in PATH") && e.contains("install the package nsdb"), "{e}");
    let e = said("command = '/nowhere/db'");
    assert!(e.contains("/nowhere/db was not found:") && !e.contains("package"), "{e}");
    assert!(said("command = 'sh'\nready = { command = ['no-such-check'] }").contains("no-such-check"));
    assert!(said("command = 'sh'\ninit = [['no-such-init']]").contains("no-such-init"));
    let long = format!("command = 'sh'\nlisten = '{{run}}/{}'", "x".repeat(100));
    assert!(said(&long).contains("longer than 107 bytes"));
    let e = part("command = 'sh'\nuser = 'no-such-user'")
        .complete()
        .unwrap()
        .resolve(placeholders(open_folder().path()));
    assert!(e.unwrap_err().to_string().contains("database.user"));
}

#[test]
fn a_presets_user_comes_with_its_package_and_matters_to_root_only() {
    let dir = open_folder();
    let database = part("command = 'sh'\nuser = 'no-such-user'\npackage = 'nsdb'")
        .into_preset("test")
        .complete()
        .unwrap();
    let resolved = database.resolve(placeholders(dir.path()));
    if rustix::process::geteuid().is_root() {
        let e = resolved.unwrap_err().to_string();
        assert!(e.contains("no-such-user") && e.contains("install the package nsdb"), "{e}");
        // No user is configured, and the folder belongs to root.
        let e = part("command = 'sh'")
            .complete()
            .unwrap()
            .resolve(placeholders(dir.path()))
            .unwrap_err()
            .to_string();
        assert!(e.contains("does not run as root") && e.contains("database.user"), "{e}");
    } else {
        assert!(resolved.is_ok());
    }
}

#[test]
fn a_password_that_would_need_quotes_is_refused_where_it_stands_in_a_file() {
    let dir = open_folder();
    let odd = || Placeholders { password: "it's \"odd\"".into(), ..placeholders(dir.path()) };
    let try_it = |text: &str| part(&format!("{}{text}", user())).complete().unwrap().resolve(odd());
    assert!(try_it("command = 'sh'\nenv = { A = '{password}' }").is_ok());
    for text in ["files = { a = '{password}' }", "ready = { send = '{password}' }"] {
        let e = try_it(&format!("command = 'sh'\n{text}")).unwrap_err().to_string();
        assert!(e.contains("app_password") && !e.contains("odd"), "{e}");
    }
}

#[test]
fn a_database_in_a_container_that_is_reached_by_its_socket_needs_no_port() {
    let dir = open_folder();
    let resolve = |text: &str| {
        let placeholders = Placeholders::new(dir.path(), "127.0.0.1".parse().unwrap(), 4000, "pw");
        part(&format!("image = 'i'\n{text}")).complete().unwrap().resolve(placeholders)
    };
    let e = resolve("").unwrap_err().to_string();
    assert!(e.contains("database.port"), "{e}");
    resolve("port = 5000").unwrap();
    resolve("listen = '{run}/db.sock'").unwrap();
}

/// While Redis loads its file, it answers with an error and keeps the connection open until the client sends
/// QUIT. The next check must not wait for the deadline of the first one.
#[tokio::test]
async fn a_redis_that_is_loading_is_asked_again_soon() {
    use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
    let listener = tokio::net::TcpListener::bind("127.0.0.2:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    let redis = tokio::spawn(async move {
        for ping in ["-LOADING Redis is loading the dataset in memory\r\n", "+PONG\r\n"] {
            let (stream, _) = listener.accept().await.unwrap();
            let mut lines = BufReader::new(stream).lines();
            while let Some(line) = lines.next_line().await.unwrap() {
                let answer = if line == "PING" { ping } else { "+OK\r\n" };
                // The client may have closed the connection already.
                let _ = lines.get_mut().get_mut().write_all(answer.as_bytes()).await;
                if line == "QUIT" {
                    break;
                }
            }
        }
    });
    let dir = open_folder();
    let over = part(&format!("{}command = 'sh'", user())).with_defaults(preset("redis").unwrap());
    let spec = over
        .complete()
        .unwrap()
        .resolve(Placeholders::new(dir.path(), "127.0.0.2".parse().unwrap(), port, "pw"))
        .unwrap();
    assert!(spec.ready.check.deadline > Duration::from_secs(4));
    tokio::time::timeout(Duration::from_secs(2), spec.wait_ready(|_| ()))
        .await
        .expect("the second try")
        .unwrap();
    redis.await.unwrap();
}

#[tokio::test]
async fn an_answer_that_means_alive_is_no_failure() {
    let dir = open_folder();
    let ask = async |text: &str| {
        let spec = resolve_in(dir.path(), &format!("command = 'sh'\n[health]\n{text}"));
        spec.prepare().unwrap();
        spec.run_check(&spec.health.check).await
    };
    let busy = "command = ['sh', '-c', 'echo it is busy; exit 3']";
    assert!(matches!(ask(busy).await, Err(CheckError::Program { .. })));
    let said = ask(&format!("{busy}\nalive = ['full', 'busy']")).await.unwrap();
    assert_eq!(said, CheckAnswer::Alive("it is busy".into()));
    assert!(ask(&format!("{busy}\nalive = ['full']")).await.is_err());

    // This database reports that it is full and closes the connection, whatever it is sent.
    let listener = tokio::net::TcpListener::bind("127.0.0.2:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    let full = tokio::spawn(async move {
        use tokio::io::AsyncWriteExt;
        for _ in 0..20 {
            let _ = listener.accept().await.unwrap().0.write_all(b"\xff\x10\x04full").await;
        }
    });
    let text = format!(
        "{}command = 'sh'\nhealth = {{ send = 'hello', expect = 'hi', alive = [\"\\u0010\\u0004\"] }}",
        user()
    );
    let placeholders = Placeholders::new(dir.path(), "127.0.0.2".parse().unwrap(), port, "pw");
    let spec = part(&text).complete().unwrap().resolve(placeholders).unwrap();
    for _ in 0..20 {
        assert_eq!(spec.run_check(&spec.health.check).await.unwrap(), CheckAnswer::Alive("full".into()));
    }
    full.await.unwrap();
    // The texts of `alive` belong to the answer to one particular question.
    let over = part("command = 'b'\nhealth = { send = 'x', expect = 'y' }")
        .with_defaults(part(&text))
        .complete()
        .unwrap();
    assert!(over.health.alive.is_empty());
    let over = part("health = { failures = 9 }").with_defaults(part(&text)).complete().unwrap();
    assert_eq!(over.health.alive.len(), 1);
}

#[tokio::test]
async fn a_start_that_takes_long_says_why() {
    let dir = open_folder();
    let text =
        "command = 'sh'\nready = { command = ['sh', '-c', 'echo no licence; exit 3'], within_ms = 5500 }";
    let spec =
        part(&format!("{}{text}", user())).complete().unwrap().resolve(placeholders(dir.path())).unwrap();
    spec.prepare().unwrap();
    let told = std::sync::Mutex::new(Vec::new());
    let ended = spec.wait_ready(|e| told.lock().unwrap().push(e.to_string())).await;
    assert!(ended.unwrap_err().to_string().contains("no licence"));
    let told = told.into_inner().unwrap();
    assert!(told.first().is_some_and(|why| why.contains("no licence")), "{told:?}");
}
