//! Tests databases in containers, on a plain directory. The tests need Docker.

use std::fs::{self, Permissions};
use std::net::{IpAddr, Ipv4Addr, TcpListener};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tempfile::TempDir;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use trine_description::{DatabaseSpec, DatabaseTable, Instance, Placeholders, preset};
use trine_platform::{BootClock, Clock};

use crate::any_database::guard_command;
use crate::wait::wait_stopped;

struct Node {
    _dir: TempDir,
    spec: DatabaseSpec,
    docker: Docker,
}

/// A Docker daemon with an image of this machine's Redis. The script starts the daemon if none is running.
#[derive(Clone)]
struct Docker {
    socket: PathBuf,
}

impl Docker {
    fn start() -> Self {
        let script = concat!(env!("CARGO_MANIFEST_DIR"), "/../../scripts/hosts/docker.sh");
        let output = Command::new("bash").arg(script).output().unwrap();
        let said = String::from_utf8_lossy(&output.stdout);
        assert!(output.status.success(), "there is no Docker: {}", String::from_utf8_lossy(&output.stderr));
        Self { socket: said.trim().into() }
    }

    fn command(&self, args: &[&str]) -> String {
        let at = format!("unix://{}", self.socket.display());
        let output = Command::new("docker").args(["-H", &at]).args(args).output().unwrap();
        String::from_utf8_lossy(&output.stdout).trim().to_owned()
    }
}

fn node(base: Option<&str>, table: &str) -> Node {
    let docker = Docker::start();
    let dir = tempfile::Builder::new().prefix("trine-box").tempdir_in(crate::machine::test_root()).unwrap();
    fs::set_permissions(dir.path(), Permissions::from_mode(0o755)).unwrap();
    for folder in ["run", "log", "data"] {
        fs::create_dir_all(dir.path().join(folder)).unwrap();
    }
    fs::set_permissions(dir.path().join("data"), Permissions::from_mode(0o777)).unwrap();
    let port = crate::machine::free_port();
    let table = if table.contains("socket =") {
        table.to_owned()
    } else {
        format!("socket = {:?}\n{table}", docker.socket)
    };
    let own = toml::from_str::<DatabaseTable>(&table).unwrap().check().map_err(|e| panic!("{e}")).unwrap();
    let part = base.map_or_else(|| own.clone(), |name| own.clone().with_defaults(preset(name).unwrap()));
    let placeholders =
        Placeholders::new(dir.path(), IpAddr::V4(Ipv4Addr::LOCALHOST), port, "abcDEF123abcDEF123")
            .with_names("tests", "n1");
    let spec = part.complete().unwrap().resolve(placeholders).map_err(|e| panic!("{}", e.chain())).unwrap();
    Node { _dir: dir, spec, docker }
}

const REDIS: &str = "image = 'trine-tests/redis:1'\nuser = '999:999'\npull = 'never'";

async fn start_instance(node: &Node) -> Instance {
    let instance = Instance::new(node.spec.clone(), guard_command());
    instance.start().await.map_err(|e| panic!("{}", e.chain())).unwrap();
    instance
}

async fn start_error(node: &Node) -> String {
    let instance = Instance::new(node.spec.clone(), guard_command());
    let e = instance.start().await.unwrap_err().chain();
    instance.kill();
    wait_stopped(&instance).await;
    assert!(!instance.attach().await.unwrap());
    e
}

impl Node {
    fn id(&self) -> String {
        let label = format!("label=trine.dir={}", self.spec.placeholders.dir.display());
        self.docker.command(&["ps", "-aq", "--no-trunc", "--filter", &label])
    }

    /// The processes in the container's cgroups.
    fn processes(&self, id: &str) -> Vec<String> {
        assert_eq!(id.len(), 64, "{id}");
        let groups = |e: &fs::DirEntry| fs::read_to_string(e.path().join("cgroup")).unwrap_or_default();
        let all = fs::read_dir("/proc").unwrap().flatten().filter(|e| groups(e).contains(id));
        let stat = |e: fs::DirEntry| fs::read_to_string(e.path().join("stat")).unwrap_or_default();
        // A zombie process uses nothing any more.
        let stats = all.map(stat).filter(|s| !s.is_empty() && !s.contains(") Z "));
        stats.map(|s| s.chars().take(60).collect()).collect()
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn temporary_files_go_to_their_disk() {
    let node = node(Some("redis"), &format!("{REDIS}\nread_only = true"));
    let place = &node.spec.placeholders;
    std::os::unix::fs::symlink("emptied/disk", place.dir.join("tmp")).unwrap();
    let instance = start_instance(&node).await;
    let script = format!("echo sorted >/tmp/x && read x <{}/tmp/x && echo $x", place.run.display());
    assert_eq!(node.docker.command(&["exec", &node.id(), "sh", "-c", &script]), "sorted");
    assert!(place.run.join("tmp/x").canonicalize().unwrap().starts_with(place.dir.join("emptied")));
    instance.kill();
    wait_stopped(&instance).await;
    assert!(!instance.attach().await.unwrap());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_whole_life() {
    let node = node(Some("redis"), REDIS);
    let began = BootClock.now();
    let instance = start_instance(&node).await;
    eprintln!("ready after {:?}", BootClock.now().since(began));
    let id = node.id();
    assert!(!node.processes(&id).is_empty());
    assert!(node.spec.placeholders.data.join("appendonlydir").exists());
    let log = fs::read_to_string(node.spec.placeholders.dir.join("log/database.log")).unwrap();
    assert!(log.contains("Ready to accept connections"), "{log}");

    // The agent is restarted.
    let again = Instance::new(node.spec.clone(), guard_command());
    assert!(again.attach().await.unwrap());
    again.start().await.unwrap();
    assert_eq!(again.pids(), instance.pids());

    again.stop().await.map_err(|e| panic!("{e}")).unwrap();
    assert_eq!(again.last_exit().and_then(|e| e.code), Some(0), "{:?}", again.last_exit());
    wait_stopped(&instance).await;
    assert!(!again.attach().await.unwrap());
    assert_eq!(node.id(), "", "the container is removed");

    // The database ends by a kill, and then by the guard's deadline.
    for end in ["kill", "deadline"] {
        instance.start().await.map_err(|e| panic!("{}", e.chain())).unwrap();
        let id = node.id();
        let began = BootClock.now();
        if end == "kill" {
            instance.kill()
        } else {
            instance.extend_deadline(BootClock.now())
        }
        wait_stopped(&instance).await;
        eprintln!("{end}: gone after {:?}", BootClock.now().since(began));
        assert_eq!(node.processes(&id), Vec::<String>::new(), "{end}");
        // The daemon learns of the end later. Until then, it answers a start with "already running".
        node.docker.command(&["wait", &id]);
        // The container can't be started again without the guard.
        assert_eq!(node.docker.command(&["start", &id]), "", "{end}: it was started");
        assert!(!instance.attach().await.unwrap());
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_can_be_wrong_is_named() {
    let bad = node(None, "image = 'trine-tests/none:1'\nport = 1\npull = 'never'");
    let e = start_error(&bad).await;
    assert!(e.contains("trine-tests/none:1 is not on this machine") && e.contains("database.pull"), "{e}");
    let bad = node(None, "image = 'localhost:1/none:1'\nport = 1");
    let e = start_error(&bad).await;
    assert!(e.contains("localhost:1/none:1 can't be pulled"), "{e}");
    let bad = node(None, "socket = '/no/such.sock'\nimage = 'x:1'\nport = 1");
    let e = start_error(&bad).await;
    assert!(e.contains("no socket at /no/such.sock") && e.contains("database.socket"), "{e}");
    let bad = node(Some("redis"), &format!("{REDIS}\nargs = ['redis-server', '--no-such-setting', 'x']"));
    let e = start_error(&bad).await;
    assert!(e.contains("exit code 1") && e.contains("Bad directive"), "{e}");
    let bad = node(Some("redis"), &format!("{REDIS}\nargs = ['no-such-program']"));
    let e = start_error(&bad).await;
    assert!(e.contains("no-such-program") && e.contains("database.args"), "{e}");
    let bad = node(Some("redis"), &format!("{REDIS}\nmounts = ['/no/such/folder:/x:ro']"));
    let e = start_error(&bad).await;
    assert!(e.contains("/no/such/folder") && e.contains("database.mounts"), "{e}");
    let bad = node(Some("redis"), &format!("{REDIS}\nnetwork = 'no-such-network'"));
    let e = start_error(&bad).await;
    assert!(e.contains("no-such-network") && e.contains("database.network"), "{e}");
    let bad = node(Some("redis"), REDIS);
    let _taken = TcpListener::bind(("127.0.0.1", bad.spec.placeholders.port)).unwrap();
    let e = start_error(&bad).await;
    assert!(e.contains("ports.database: 127.0.0.1:"), "{e}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_container_has_no_privileges_that_no_database_needs() {
    let node = node(Some("redis"), REDIS);
    let instance = start_instance(&node).await;
    let format = "{{.HostConfig.SecurityOpt}} {{.HostConfig.CapDrop}} {{.HostConfig.ReadonlyRootfs}}";
    let said = node.docker.command(&["inspect", "-f", format, &node.id()]);
    for part in ["no-new-privileges", "MKNOD", "NET_RAW", "SETFCAP", "SYS_CHROOT", "false"] {
        assert!(said.contains(part), "{part}: {said}");
    }
    instance.kill();
    wait_stopped(&instance).await;
    assert!(!instance.attach().await.unwrap());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn limits_the_host_network_mounts_and_a_check_inside() {
    let table = format!(
        "{REDIS}\nnetwork = 'host'\nmemory_mb = 64\ncpus = 0.5\nmounts = ['/etc:/machine:ro']\n\
         read_only = true\nready = {{ command = ['test', '-e', '/machine/hosts'] }}\n\
         env = {{ HERE = '{{data}}' }}"
    );
    let node = node(Some("redis"), &table);
    let instance = start_instance(&node).await;
    node.spec.run_check(&node.spec.health.check).await.unwrap();
    let format = "{{.HostConfig.Memory}} {{.HostConfig.NanoCpus}} {{.HostConfig.RestartPolicy.Name}} \
        {{.Config.User}} {{.Config.Env}}";
    let id = node.id();
    let said = node.docker.command(&["inspect", "-f", format, &id]);
    assert!(said.starts_with("67108864 500000000 no 999:999 [") && said.contains("HERE=/data"), "{said}");
    // Not even root can write to the image's files.
    let writes = "echo >/tmp/x && ! echo >/x && echo true";
    assert_eq!(node.docker.command(&["exec", "-u", "0", &id, "sh", "-c", writes]), "true");
    instance.kill();
    wait_stopped(&instance).await;
    assert!(!instance.attach().await.unwrap());
}

/// A proxy in front of the real daemon, which simulates a slow dockerd. The proxy holds back a request to
/// start a container until the test allows it. The two flags: a start was requested; the start may go on.
fn slow_daemon_proxy(real: PathBuf, at: &Path) -> (Arc<AtomicBool>, Arc<AtomicBool>) {
    let (asked, go_on) = (Arc::new(AtomicBool::new(false)), Arc::new(AtomicBool::new(false)));
    let told = (Arc::clone(&asked), Arc::clone(&go_on));
    let listener = tokio::net::UnixListener::bind(at).unwrap();
    tokio::spawn(async move {
        while let Ok((client, _)) = listener.accept().await {
            let (real, (asked, go_on)) = (real.clone(), told.clone());
            tokio::spawn(async move {
                let mut daemon = tokio::net::UnixStream::connect(real).await.unwrap();
                let (mut from, mut to) = client.into_split();
                let (mut back, mut there) = daemon.split();
                let ahead = async {
                    let mut buffer = [0; 65536];
                    while let Ok(n @ 1..) = from.read(&mut buffer).await {
                        if buffer[..n].starts_with(b"POST")
                            && String::from_utf8_lossy(&buffer[..n]).contains("/start")
                        {
                            asked.store(true, Ordering::SeqCst);
                            while !go_on.load(Ordering::SeqCst) {
                                tokio::time::sleep(Duration::from_millis(5)).await;
                            }
                        }
                        there.write_all(&buffer[..n]).await.unwrap();
                    }
                    // The client may have gone, but the daemon still carries out its request.
                    tokio::time::sleep(Duration::from_secs(3)).await;
                };
                let behind = async {
                    let _ = tokio::io::copy(&mut back, &mut to).await;
                };
                tokio::join!(ahead, behind);
            });
        }
    });
    (asked, go_on)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_start_that_the_daemon_gets_to_after_the_end_comes_to_nothing() {
    let docker = Docker::start();
    let folder = tempfile::tempdir().unwrap();
    let at = folder.path().join("sleepy.sock");
    let (asked, go_on) = slow_daemon_proxy(docker.socket.clone(), &at);
    let node = node(Some("redis"), &format!("socket = {at:?}\n{REDIS}"));
    let instance = Instance::new(node.spec.clone(), guard_command());
    let starting = tokio::spawn({
        let instance = instance.clone();
        async move { instance.start().await }
    });
    while !asked.load(Ordering::SeqCst) {
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    let node = Node { docker, ..node };
    let id = node.id();
    instance.extend_deadline(BootClock.now());
    wait_stopped(&instance).await;
    assert!(starting.await.unwrap().is_err());
    // The node has already reported that nothing runs. Only now does the daemon receive the request.
    go_on.store(true, Ordering::SeqCst);
    let began = BootClock.now();
    while BootClock.now().since(began) < Duration::from_secs(2) {
        assert_eq!(node.processes(&id).len(), 0, "it was started");
        assert!(tokio::net::TcpStream::connect(("127.0.0.1", node.spec.placeholders.port)).await.is_err());
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    let state = node.docker.command(&["inspect", "-f", "{{.State.Status}} {{.State.StartedAt}}", &id]);
    assert!(state.starts_with("created 0001"), "{state}");
    assert!(!instance.attach().await.unwrap());
}

fn signal(pid: u32, signal: rustix::process::Signal) {
    let pid = rustix::process::Pid::from_raw(i32::try_from(pid).unwrap()).unwrap();
    rustix::process::kill_process(pid, signal).unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn it_ends_whoever_dies_or_is_frozen() {
    use rustix::process::Signal;
    let node = node(Some("redis"), REDIS);
    for case in ["guard killed", "guard frozen", "holder frozen", "paused", "all killed"] {
        let instance = start_instance(&node).await;
        let (guard_pid, holder) = instance.pids().unwrap();
        let id = node.id();
        match case {
            "guard killed" => signal(guard_pid, Signal::KILL),
            "guard frozen" => signal(guard_pid, Signal::STOP),
            "holder frozen" => signal(holder, Signal::STOP),
            "paused" => drop(node.docker.command(&["pause", &id])),
            _ => {
                // Both are frozen first, so that neither of them notices the other's end.
                // The guard dies last, because its end takes the holder away.
                [guard_pid, holder].iter().for_each(|p| signal(*p, Signal::STOP));
                [holder, guard_pid].iter().for_each(|p| signal(*p, Signal::KILL));
            }
        }
        match case {
            "guard killed" | "all killed" => {}
            "guard frozen" => instance.kill(),
            _ => instance.extend_deadline(BootClock.now()),
        }
        wait_stopped(&instance).await;
        assert_eq!(node.processes(&id), Vec::<String>::new(), "{case}");
        assert!(!instance.attach().await.unwrap());
        assert_eq!(node.id(), "", "{case}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_a_dead_agent_left_is_found_and_others_are_not_touched() {
    use rustix::process::Signal;
    let node = node(Some("redis"), REDIS);
    let other = self::node(Some("redis"), REDIS);
    let (instance, neighbour) = (start_instance(&node).await, start_instance(&other).await);
    let id = node.id();
    let (guard_pid, holder) = instance.pids().unwrap();
    // No process of this node is left to notice the end, and the record of the containers is lost too.
    drop(instance);
    [guard_pid, holder].iter().for_each(|p| signal(*p, Signal::STOP));
    let record = node.spec.placeholders.dir.join("run/containers.json");
    fs::remove_file(&record).unwrap();
    let another = Instance::new(node.spec.clone(), guard_command());
    [holder, guard_pid].iter().for_each(|p| signal(*p, Signal::KILL));
    assert!(!another.attach().await.unwrap());
    assert_eq!(node.processes(&id), Vec::<String>::new());
    assert_eq!(node.id(), "");
    assert!(!other.processes(&other.id()).is_empty());
    neighbour.kill();
    wait_stopped(&neighbour).await;
    assert!(!neighbour.attach().await.unwrap());
}
