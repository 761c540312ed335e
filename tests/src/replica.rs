//! A read replica of a test cluster.

use std::fs::{self, File};
use std::path::PathBuf;
use std::process::{Child, Command, ExitStatus, Stdio};

use anyhow::{Context as _, Result, ensure};
use rustix::process::Signal;
use serde_json::Value;
use trine_drill::UriTls;

use crate::cluster::{HEALTHY_WITHIN, Node, client_binary};
use crate::store::{S3_CREDENTIALS, TestStore};
use crate::{Cluster, namespace, process, wait_for};

/// A replica in the network of a cluster's clients. Dropping the value kills its processes, and prints its
/// logs.
#[derive(Debug)]
pub struct TestReplica<'a> {
    cluster: &'a Cluster,
    store: &'a TestStore,
    /// The value of `--dir`.
    pub dir: PathBuf,
    /// The further arguments of each start.
    pub arguments: Vec<String>,
    /// The URI for the user `app`.
    pub uri: String,
    child: Option<Child>,
}

impl<'a> TestReplica<'a> {
    /// The replica's address.
    pub const ADDRESS: &'static str = "127.0.0.9";

    /// Starts nothing.
    ///
    /// # Errors
    /// The cluster does not say its endpoints.
    pub fn new(cluster: &'a Cluster, store: &'a TestStore, arguments: &[&str]) -> Result<Self> {
        let writer = format!("{}:6432", cluster.node("n1").address);
        let uri = cluster.writer_at(&["n1"])?.replace(&writer, &format!("{}:6433", Self::ADDRESS));
        // Without `--tls-dir`, a replica's certificate is not from the cluster's CA.
        let (uri, _) = UriTls::take_from(&uri.replace("attrs=read-write", "attrs=any"))?;
        let arguments = arguments.iter().map(|&argument| argument.to_owned()).collect();
        Ok(Self { cluster, store, dir: store.objects().with_file_name("r"), arguments, uri, child: None })
    }

    /// The command that runs the replica.
    #[must_use]
    pub fn command(&self) -> Command {
        let mut command = self.cluster.command();
        command.args(["agent", "--replica", "--store", &self.store.url, "--address", Self::ADDRESS]);
        command.arg("--key-file").arg(self.store.key_file()).arg("--dir").arg(&self.dir);
        command.args(&self.arguments).envs(S3_CREDENTIALS).stdin(Stdio::null());
        command
    }

    /// Starts the replica. Does not wait.
    ///
    /// # Errors
    /// The process can't be started.
    pub fn start(&mut self) -> Result<()> {
        let log = File::options().create(true).append(true).open(self.dir.with_extension("log"))?;
        self.child = Some(self.command().arg("--session").stdout(log.try_clone()?).stderr(log).spawn()?);
        Ok(())
    }

    /// The id of the replica's own process.
    ///
    /// # Errors
    /// The replica was never started.
    pub fn pid(&self) -> Result<u32> {
        Ok(self.child.as_ref().context("no replica runs")?.id())
    }

    /// Sends a signal to the replica's own process, and waits for its end.
    ///
    /// # Errors
    /// The process does not end.
    pub fn end(&mut self, signal: Signal) -> Result<ExitStatus> {
        process::signal(self.pid()?, signal)?;
        self.wait_ended()
    }

    /// Waits for the end of the replica's own process.
    ///
    /// # Errors
    /// The process does not end.
    pub fn wait_ended(&mut self) -> Result<ExitStatus> {
        let child = self.child.as_mut().context("no replica runs")?;
        wait_for("the end of the replica", HEALTHY_WITHIN, || Ok(child.try_wait()?))
    }

    /// The replica's processes, with those of its database.
    #[must_use]
    pub fn processes(&self) -> Vec<process::Process> {
        Node { dir: self.dir.clone(), ..self.cluster.node("n1").clone() }.processes()
    }

    /// All that the replica has logged, in all its runs.
    #[must_use]
    pub fn log(&self) -> String {
        fs::read_to_string(self.dir.with_extension("log")).unwrap_or_default()
    }

    /// How many copies the replica has begun, in all its runs.
    #[must_use]
    pub fn copies(&self) -> usize {
        self.log().matches("fetching a base backup").count()
    }

    /// Waits until `trine status` shows this state. Returns the status.
    ///
    /// # Errors
    /// The replica does not get there in time.
    pub fn wait_state(&self, state: &str) -> Result<Value> {
        wait_for(&format!("the replica to be {state}"), HEALTHY_WITHIN, || {
            let text =
                namespace::run(self.cluster.command().args(["status", "--json", "--dir"]).arg(&self.dir))?;
            let status: Value = serde_json::from_str(&text)?;
            ensure!(status.get("state").is_some_and(|found| found == state), "{status}");
            Ok(Some(status))
        })
    }

    /// Runs a statement at `uri`, and returns the first column of its rows, with commas in between.
    ///
    /// # Errors
    /// The login or the statement is refused.
    pub fn query_at(&self, uri: &str, statement: &str) -> Result<String> {
        let mut select = self.cluster.client_namespace().command(client_binary()?.as_os_str());
        let rows = namespace::run(select.args(["select", "--dsn", uri, statement]))?;
        let rows: Vec<Vec<String>> = serde_json::from_str(&rows)?;
        Ok(rows.into_iter().filter_map(|row| row.into_iter().next()).collect::<Vec<_>>().join(","))
    }

    /// Waits until a query of the replica has this result, in the form of [`Self::query_at`].
    ///
    /// # Errors
    /// The replica has another result for too long.
    pub fn wait_result(&self, statement: &str, wanted: &str) -> Result<()> {
        wait_for(&format!("the replica to have {wanted}"), HEALTHY_WITHIN, || {
            let found = self.query_at(&self.uri, statement)?;
            ensure!(found == wanted, "the replica has {found}");
            Ok(Some(()))
        })
    }
}

impl Drop for TestReplica<'_> {
    fn drop(&mut self) {
        let _ = process::kill_all(&self.processes());
        let _ = self.child.as_mut().map(Child::wait);
        let own = self.dir.join("replica");
        let folders = [own.join("view-a"), own.join("view-b"), own];
        // The replica of a volume leaves its views mounted if it is killed.
        folders.iter().for_each(|folder| drop(trine_volume::detach_stale_mounts(&folder.join("data"))));
        let logs = folders.iter().filter_map(|dir| fs::read_to_string(dir.join("log/database.log")).ok());
        let database: String = logs.collect();
        let lines: Vec<&str> = database.lines().collect();
        let end = lines.get(lines.len().saturating_sub(40)..).unwrap_or_default().join("\n");
        eprintln!("--- the replica\n{}--- its database\n{end}", self.log());
    }
}
