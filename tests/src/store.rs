//! The store of a cluster: its state, restores from it, and a server with the protocol of S3.

use std::fs::{self, File};
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use rustix::fs::{CWD, RenameFlags, renameat_with};
use serde_json::Value;
use trine_platform::{BootClock, Clock};

pub use crate::cluster::S3_CREDENTIALS;
use crate::cluster::test_root;
use crate::{Cluster, Options, namespace, postgres, process, wait_for, wait_until};

/// The time limit for the store to catch up. The limit only ends a test that hangs.
const STORED_WITHIN: Duration = Duration::from_secs(90);

/// A store, and a copy of its key outside the cluster. Dropping the value removes both.
#[derive(Debug)]
pub struct TestStore {
    /// The value of `store.url`.
    pub url: String,
    dir: PathBuf,
}

impl TestStore {
    /// Creates an empty directory as a store, and a key.
    ///
    /// # Errors
    /// The directory or the key can't be created.
    pub fn create(name: &str) -> Result<Self> {
        let dir = test_root().join(format!("{}-{name}-store", process::own_id()));
        let store = Self { url: format!("file://{}/objects", dir.display()), dir };
        fs::create_dir_all(store.objects())?;
        let trine = crate::cluster::trine_binary()?;
        namespace::run(Command::new(trine).args(["store", "create-key"]).arg(store.key_file()))?;
        Ok(store)
    }

    /// The directory with the objects.
    #[must_use]
    pub fn objects(&self) -> PathBuf {
        self.dir.join("objects")
    }

    /// The file with the key.
    #[must_use]
    pub fn key_file(&self) -> PathBuf {
        self.dir.join("store.key")
    }

    /// The objects whose paths within the store contain `part`, sorted.
    ///
    /// # Errors
    /// There is no such object.
    pub fn objects_with(&self, part: &str) -> Result<Vec<PathBuf>> {
        let (mut open, mut found) = (vec![self.objects()], Vec::new());
        while let Some(path) = open.pop() {
            let name = path.strip_prefix(self.objects())?.to_string_lossy().into_owned();
            match fs::read_dir(&path) {
                Ok(entries) => open.extend(entries.flatten().map(|entry| entry.path())),
                // The name of an upload that is under way has a `#`.
                Err(_) => found.extend((name.contains(part) && !name.contains('#')).then_some(path)),
            }
        }
        ensure!(!found.is_empty(), "the store has no object with {part}");
        found.sort();
        Ok(found)
    }

    /// Deletes the [objects with](Self::objects_with) `part`.
    ///
    /// # Errors
    /// There is no such object.
    pub fn delete(&self, part: &str) -> Result<()> {
        Ok(self.objects_with(part)?.iter().try_for_each(fs::remove_file)?)
    }

    /// Adds the settings for this store to the options of a cluster.
    #[must_use]
    pub fn options(&self, options: Options) -> Options {
        options
            .set(&format!("store.url={}", self.url))
            .set(&format!("store.key_file={}", self.key_file().display()))
    }

    /// Runs a command that reads this store, in the network of the clients of `cluster`.
    ///
    /// # Errors
    /// The command can't be started.
    pub fn trine(&self, cluster: &Cluster, arguments: &[&str]) -> Result<Output> {
        let mut command = cluster.command();
        command.args(arguments).args(["--from", &self.url, "--key-file"]).arg(self.key_file());
        Ok(command.envs(S3_CREDENTIALS).stdin(Stdio::null()).output()?)
    }

    /// Like [`Self::trine`], but the command must succeed. Returns its output as JSON.
    ///
    /// # Errors
    /// The command fails.
    pub fn json(&self, cluster: &Cluster, arguments: &[&str]) -> Result<Value> {
        let output = self.trine(cluster, &[arguments, &["--json"]].concat())?;
        ensure!(output.status.success(), "{arguments:?}: {}", String::from_utf8_lossy(&output.stderr));
        Ok(serde_json::from_slice(&output.stdout)?)
    }

    /// Restores `target` into the first node of a new cluster, and starts no agent.
    ///
    /// # Errors
    /// The restore fails.
    pub fn restore(&self, cluster: &Cluster, target: &str) -> Result<Cluster> {
        let options = Options::network().with(cluster.test_database());
        let restored = Cluster::create("restored", &options)?;
        restored.init(&options)?;
        self.json(
            cluster,
            &["restore", "--to", target, "--config", &restored.config("n1").to_string_lossy()],
        )?;
        Ok(restored)
    }

    /// Restores `target`, and returns the one value of a query in the database `app`.
    ///
    /// # Errors
    /// The restore or the query fails.
    pub fn restored_value(&self, cluster: &Cluster, target: &str, query: &str) -> Result<String> {
        single_user_value(&self.restore(cluster, target)?.node("n1").data(), query)
    }
}

/// A folder of a store in which each request fails. Dropping the value puts the folder back.
#[derive(Debug)]
pub struct StoreOutage {
    folder: PathBuf,
    aside: PathBuf,
}

impl StoreOutage {
    /// Puts a file into the place of `folder`, in one step. So no writer can create the folder anew.
    ///
    /// # Errors
    /// The system refuses.
    pub fn begin(store: &TestStore, folder: PathBuf) -> Result<Self> {
        let aside = store.dir.join("away");
        fs::write(&aside, "")?;
        renameat_with(CWD, &folder, CWD, &aside, RenameFlags::EXCHANGE)?;
        Ok(Self { folder, aside })
    }
}

impl Drop for StoreOutage {
    fn drop(&mut self) {
        let _ = renameat_with(CWD, &self.folder, CWD, &self.aside, RenameFlags::EXCHANGE);
    }
}

impl Drop for TestStore {
    fn drop(&mut self) {
        if !std::thread::panicking() {
            let _ = fs::remove_dir_all(&self.dir);
        }
    }
}

/// Runs a query with one value in the database `app`, on the files of a PostgreSQL that does not run.
pub(crate) fn single_user_value(data: &Path, query: &str) -> Result<String> {
    let mut command = postgres::program("postgres")?;
    // The agent's settings are not in these files, and a start needs room for all that the copy holds.
    command.args(["--single", "-c", "max_replication_slots=16", "-c", "max_prepared_transactions=100"]);
    command.args(["-c", postgres::room_for_origins()?, "-D"]).arg(data).arg("app");
    let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn()?;
    writeln!(child.stdin.take().context("no input")?, "{query}")?;
    let output = child.wait_with_output()?;
    let text = String::from_utf8_lossy(&output.stdout);
    let value = text.split_once(" = \"").and_then(|(_, rest)| rest.split_once('"'));
    Ok(value
        .with_context(|| format!("{query}: {text}{}", String::from_utf8_lossy(&output.stderr)))?
        .0
        .to_owned())
}

/// The part of the cluster's status that is about the store. Null while there is no primary.
///
/// # Errors
/// No node answers.
pub fn store_status(cluster: &Cluster) -> Result<Value> {
    Ok(cluster.status()?.more.get("store").cloned().unwrap_or_default())
}

/// Runs `trine backup verify --deep` on the first node. Returns its output as JSON.
///
/// # Errors
/// The command fails.
pub fn verify_deep(cluster: &Cluster) -> Result<Value> {
    let mut command = cluster.command();
    command
        .args(["backup", "verify", "--deep", "--json", "--config"])
        .arg(cluster.config(&cluster.nodes()[0].name));
    Ok(serde_json::from_str(&namespace::run(&mut command)?)?)
}

/// Waits until the status says that everything before this call can be restored. Returns a time that has
/// exactly this state, if nobody writes meanwhile, as an argument for `--to`.
///
/// # Errors
/// The store does not catch up.
pub fn wait_restorable(cluster: &Cluster) -> Result<String> {
    // The end of the log is read a moment before the clock. The second time was read wholly after this call.
    let mut time_ms = BootClock.wall_ms();
    for _ in 0..2 {
        time_ms = wait_for("the store to have the log", STORED_WITHIN, || {
            Ok(store_status(cluster)?
                .get("restorable_to_ms")
                .and_then(Value::as_u64)
                .filter(|to| *to > time_ms))
        })?;
    }
    Ok(jiff::Timestamp::from_millisecond(time_ms.try_into()?)?.to_string())
}

/// Damages the store. Waits until the cluster has raised its alarm, has repaired the store, and has ended the
/// alarm.
///
/// # Errors
/// One of these does not happen.
pub fn damage_and_wait(cluster: &Cluster, damage: impl FnOnce() -> Result<()>) -> Result<()> {
    let has_alarm = || Ok(cluster.status()?.alarms.iter().any(|alarm| alarm.contains("the store")));
    let wait_quiet = || {
        wait_until("the end of the alarm", STORED_WITHIN, || has_alarm().map(|is_raised: bool| !is_raised))?;
        wait_restorable(cluster).map(drop)
    };
    wait_quiet()?;
    damage()?;
    wait_until("the alarm for the store", Duration::from_secs(120), has_alarm)?;
    wait_quiet()
}

/// The program moto, with one bucket. Dropping the value ends the program.
#[derive(Debug)]
pub struct S3Server(Child);

impl S3Server {
    /// The value of `store.url` for this server.
    pub const URL: &str = "s3://backups/a/b?endpoint=http://127.0.0.1:9000";

    /// Finds the program.
    ///
    /// # Errors
    /// The program can't be installed on this machine.
    pub fn program() -> Result<PathBuf> {
        let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("../scripts/install.sh");
        Ok(namespace::run(Command::new("bash").arg(script).arg("moto"))?.trim().into())
    }

    /// Starts the server in the network of the clients of `cluster`.
    ///
    /// # Errors
    /// The server does not start.
    pub fn start(cluster: &Cluster, program: &Path) -> Result<Self> {
        let network = cluster.client_namespace();
        let log = File::create(test_root().join(format!("{}-moto.log", process::own_id())))?;
        let mut command = network.command(program.as_os_str());
        let server = Self(command.args(["-p", "9000"]).stdout(log.try_clone()?).stderr(log).spawn()?);
        let create = "exec 3<>/dev/tcp/127.0.0.1/9000 && \
            printf 'PUT /backups HTTP/1.0\\r\\nHost: 127.0.0.1\\r\\n\\r\\n' >&3 && head -n 1 <&3";
        wait_until("the bucket", Duration::from_secs(60), || {
            Ok(namespace::run(network.command("bash".as_ref()).args(["-c", create]))?.contains(" 200"))
        })?;
        Ok(server)
    }

    /// The names of the first thousand objects whose names contain `part`.
    ///
    /// # Errors
    /// The server does not answer.
    pub fn objects(cluster: &Cluster, part: &str) -> Result<Vec<String>> {
        let list = "exec 3<>/dev/tcp/127.0.0.1/9000 && \
            printf 'GET /backups HTTP/1.0\\r\\nHost: 127.0.0.1\\r\\n\\r\\n' >&3 && cat <&3";
        let reply = namespace::run(cluster.client_namespace().command("bash".as_ref()).args(["-c", list]))?;
        let names = reply.split("<Key>").skip(1).filter_map(|rest| rest.split("</Key>").next());
        Ok(names.filter(|name| name.contains(part)).map(str::to_owned).collect())
    }

    /// The id of the server's process.
    #[must_use]
    pub fn pid(&self) -> u32 {
        self.0.id()
    }
}

impl Drop for S3Server {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}
