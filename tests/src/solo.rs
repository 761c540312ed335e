//! A group of one: instances on three machines, which share nothing but a store.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::path::PathBuf;
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::Once;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use rustix::process::Signal;
use serde_json::Value;

use crate::cluster::{HEALTHY_WITHIN, Node, client_binary, trine_binary};
use crate::machine_lock::lock_machine;
use crate::store::{S3_CREDENTIALS, TestStore};
use crate::{
    Cluster, Options, Writer, WriterOptions, health_poller, namespace, process, redis, wait_for, wait_until,
};

/// The lease of the instances.
pub const SOLO_LEASE: Duration = Duration::from_secs(2);
/// The table of the writers.
const TABLE: &str = "ledger";

/// The machines `n1`, `n2` and `n3`, and their store.
#[derive(Debug)]
pub struct SoloGroup {
    /// Only the networks and the folders of this cluster are used.
    pub machines: Cluster,
    /// The store.
    pub store: TestStore,
    /// The first start runs `trine store init`, unless this is done.
    pub founding: Once,
    options: Options,
}

/// Runs `body` with machines on which nothing runs yet.
///
/// # Panics
/// Something failed. By then, the logs are printed, and the directory is kept.
pub fn solo_scenario(name: &str, options: Options, body: impl FnOnce(&mut SoloGroup) -> Result<()>) {
    let _lock = lock_machine().expect("the tests' directory");
    let (machines, store) = (Cluster::create(name, &options).unwrap(), TestStore::create(name).unwrap());
    let mut group = SoloGroup { machines, store, founding: Once::new(), options };
    let outcome = catch_unwind(AssertUnwindSafe(|| body(&mut group)));
    for name in ["n1", "n2", "n3"] {
        let _ = group.kill(name);
    }
    if matches!(outcome, Ok(Ok(()))) {
        return;
    }
    group.machines.keep_dir(outcome.as_ref().ok().and_then(|ended| ended.as_ref().err()));
    for name in ["n1", "n2", "n3"] {
        eprintln!("--- {name}\n{}", group.log(name));
    }
    match outcome {
        Ok(ended) => ended.unwrap_or_else(|e| panic!("{name}: {e:#}")),
        Err(panic) => resume_unwind(panic),
    }
}

impl SoloGroup {
    /// The folder of an instance.
    #[must_use]
    pub fn dir(&self, name: &str) -> PathBuf {
        self.machines.node(name).dir.clone()
    }

    /// All that the instances on this machine have logged.
    #[must_use]
    pub fn log(&self, name: &str) -> String {
        fs::read_to_string(self.dir(name).with_extension("log")).unwrap_or_default()
    }

    fn init_store(&self) -> Result<()> {
        fs::remove_file(self.store.key_file())?;
        let mut c = self.machines.command();
        c.args(["store", "init", "--store", &self.store.url, "--key-file"]).arg(self.store.key_file());
        namespace::run(c.envs(S3_CREDENTIALS)).map(drop)
    }

    /// Starts an instance with these further arguments. Does not wait.
    ///
    /// # Errors
    /// The process can't be started.
    pub fn start_with(&self, name: &str, more: &[&str]) -> Result<Child> {
        let mut founded = Ok(());
        self.founding.call_once(|| founded = self.init_store());
        founded?;
        let log = File::options().create(true).append(true).open(self.dir(name).with_extension("log"))?;
        let mut c = self.machines.node_namespace(name).command(trine_binary()?.as_os_str());
        c.args(["agent", "--session", "--solo", "--store", &self.store.url, "--key-file"])
            .arg(self.store.key_file());
        c.args(["--address", &self.machines.node(name).address, "--dir"]).arg(self.dir(name));
        c.args(["--lease-ms", &SOLO_LEASE.as_millis().to_string()]).args(self.options.engine()).args(more);
        c.arg("--set=engine.machine_percent=0");
        c.args(self.options.set.iter().flat_map(|setting| ["--set", setting])).envs(S3_CREDENTIALS);
        Ok(c.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log).spawn()?)
    }

    /// Starts an instance. Does not wait.
    ///
    /// # Errors
    /// The process can't be started.
    pub fn start(&self, name: &str) -> Result<Child> {
        self.start_with(name, &[])
    }

    /// Waits for the end of an instance.
    ///
    /// # Errors
    /// The instance does not end.
    pub fn wait_ended(&self, instance: &mut Child) -> Result<ExitStatus> {
        wait_for("the end of the instance", HEALTHY_WITHIN, || Ok(instance.try_wait()?))
    }

    /// Stops an instance with SIGTERM.
    ///
    /// # Errors
    /// The instance does not end with exit code 0.
    pub fn stop(&self, instance: &mut Child) -> Result<()> {
        process::signal(instance.id(), Signal::TERM)?;
        let status = self.wait_ended(instance)?;
        ensure!(status.success(), "the instance has ended with {status}");
        Ok(())
    }

    /// Kills all processes of a machine.
    ///
    /// # Errors
    /// A process does not end.
    pub fn kill(&self, name: &str) -> Result<()> {
        let node = Node { dir: self.dir(name).join("node"), ..self.machines.node(name).clone() };
        // Only the node's own folder leads to a container.
        let below = node.processes();
        self.machines.kill_nodes(&[name])?;
        process::kill_all(&below)?;
        wait_until("the database's end", HEALTHY_WITHIN, || Ok(node.processes().is_empty()))?;
        if let Some(docker) = &self.options.docker {
            docker.remove_below(&self.dir(name))?;
        }
        let _ = trine_volume::detach_stale_mounts(&node.data());
        Ok(())
    }

    /// Kills all processes of a machine, and wipes its disk.
    ///
    /// # Errors
    /// A process does not end, or a file can't be removed.
    pub fn destroy(&self, name: &str) -> Result<()> {
        self.kill(name)?;
        Ok(fs::remove_dir_all(self.dir(name))?)
    }

    /// Whether a load balancer would send clients to this machine.
    #[must_use]
    pub fn serves(&self, name: &str) -> bool {
        let address = format!("{}:8008", self.machines.node(name).address);
        let ask = move || health_poller::get(address.parse()?, "/primary");
        self.machines.client_namespace().enter(ask).is_ok_and(|answer| answer.contains(" 200 "))
    }

    /// Waits until [`Self::serves`].
    ///
    /// # Errors
    /// The instance does not serve in time.
    pub fn wait_serving(&self, name: &str) -> Result<()> {
        wait_until(&format!("{name} to serve"), HEALTHY_WITHIN, || Ok(self.serves(name)))
    }

    /// Runs a client command for the instance on this machine, and returns its output.
    ///
    /// # Errors
    /// The command fails. The error contains its standard error.
    pub fn trine(&self, name: &str, arguments: &[&str]) -> Result<String> {
        namespace::run(self.machines.command().args(arguments).arg("--dir").arg(self.dir(name)))
    }

    /// Waits until the output or the error of a command contains `words`. Returns the line with them.
    ///
    /// # Errors
    /// The command does not say this in time.
    pub fn wait_said(&self, name: &str, arguments: &[&str], words: &str) -> Result<String> {
        wait_for(&format!("{arguments:?} on {name} to say {words:?}"), HEALTHY_WITHIN, || {
            let said = self.trine(name, arguments).unwrap_or_else(|error| error.to_string());
            Ok(Some(said.lines().find(|line| line.contains(words)).context(said.clone())?.to_owned()))
        })
    }

    /// Waits for the event that says where the data of an instance has come from, and contains `words`.
    ///
    /// # Errors
    /// There is no such event in time.
    pub fn wait_event(&self, name: &str, words: &str) -> Result<String> {
        self.wait_said(name, &["events", "--json", "--after", "0"], words)
    }

    /// The URI for the writer endpoints of all machines, with the password that this instance shows.
    ///
    /// # Errors
    /// The instance does not answer.
    pub fn writers(&self, name: &str) -> Result<String> {
        let mut endpoints: Value = serde_json::from_str(&self.trine(name, &["endpoints", "--json"])?)?;
        if let Some(own) = endpoints["ca_file"].as_str() {
            // The clients' copy outlasts the instance.
            let copy = format!("{}/clients-ca.pem", self.machines.dir().display());
            fs::copy(own, format!("{copy}.new")).and_then(|_| fs::rename(format!("{copy}.new"), &copy))?;
            endpoints =
                serde_json::from_str(&self.trine(name, &["endpoints", "--json", "--ssl-ca", &copy])?)?;
        }
        let uri = endpoints["writer"].as_str().context("no writer")?;
        let own = format!("{}:6432", self.machines.node(name).address);
        let hosts = self.machines.nodes().iter().map(|node| format!("{}:6432", node.address));
        if uri.starts_with("postgres") {
            return Ok(uri.replace(&own, &hosts.collect::<Vec<_>>().join(",")));
        }
        Ok(hosts.map(|host| uri.replace(&own, &host)).collect::<Vec<_>>().join(","))
    }

    /// Starts clients that write to whichever instance serves, and waits for their first rows.
    ///
    /// # Errors
    /// No insert is acknowledged.
    pub fn writer(&self, dsn: &str) -> Result<Writer> {
        let (dsn, table) = (dsn.to_owned(), TABLE.to_owned());
        // A group of one has one address, which moves with its machine. These limits stand for that.
        let (connect_timeout_ms, answer_timeout_ms) = (500, 5000);
        let options =
            WriterOptions { dsn, table, connect_timeout_ms, answer_timeout_ms, ..Default::default() };
        let writer = Writer::start(self.machines.client_namespace(), options)?;
        writer.wait_acked(100)?;
        Ok(writer)
    }

    /// The ids that the writers' table has.
    ///
    /// # Errors
    /// No instance answers.
    pub fn ids(&self, dsn: &str) -> Result<BTreeSet<i64>> {
        let (network, dsn) = (self.machines.client_namespace(), dsn.to_owned());
        if redis::is_redis(&dsn) {
            return network.block_on(async move || Ok(redis::written_ids(&dsn, TABLE).await?.0));
        }
        let mut select: Command = network.command(client_binary()?.as_os_str());
        select.args(["select", "--dsn", &dsn, &crate::writer::rows_sql(&dsn, TABLE)]);
        let rows: Vec<Vec<String>> = serde_json::from_str(&namespace::run(&mut select)?)?;
        rows.iter().map(|row| Ok(row[0].parse()?)).collect()
    }
}
