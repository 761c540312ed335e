//! Asks a cluster for its state with client commands, and waits for states.

use std::fs;
use std::process::{Command, Output, Stdio};
use std::sync::atomic::Ordering;
use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use trine_api::Client;

use super::{API_PORT, Cluster, HEALTHY_WITHIN, TestDatabase, Topology, WRITER_PORT, hosts_file};
use crate::dsn;
use crate::haproxy::Haproxy;
use crate::process::Process;
use crate::sql::SecretsFile;
use crate::status::{EndpointsOutput, StatusOutput};
use crate::wait::wait_for;

impl Cluster {
    /// From now on, asks only these nodes for the cluster's state. A node that is cut off from the others may
    /// still answer, with an old state. An empty list: the command line chooses.
    pub fn query_only(&self, nodes: &[&str]) {
        *self.api_nodes.lock().unwrap() = nodes.iter().map(|n| (*n).to_owned()).collect();
    }

    /// Accepts any epoch in the next status. A restore in place sets the epochs back.
    pub fn forget_epoch(&self) {
        self.newest_epoch.store(0, Ordering::Relaxed);
    }

    /// Runs a client command (`status`, `events`, `switchover`, …), with the arguments with which it finds
    /// this cluster.
    ///
    /// # Errors
    /// The command can't be started. If the command itself fails, the output says so.
    pub fn trine(&self, arguments: &[&str]) -> Result<Output> {
        let mut c = self.api_command(arguments)?;
        c.output().with_context(|| format!("running {c:?}"))
    }

    /// The command that [`Self::trine`] runs.
    ///
    /// # Errors
    /// No node has the token.
    pub fn api_command(&self, arguments: &[&str]) -> Result<Command> {
        let mut c = self.command();
        c.args(arguments);
        if self.topology == Topology::Local && self.api_nodes.lock().unwrap().is_empty() {
            c.arg("--dir").arg(&self.dir);
        } else {
            for url in self.api_urls() {
                c.arg("--api").arg(url);
            }
            c.env("TRINE_TOKEN", self.api_token()?);
            c.arg("--ca").arg(self.dir.join("ca/ca.pem"));
        }
        c.stdin(Stdio::null());
        Ok(c)
    }

    fn api_urls(&self) -> Vec<String> {
        let scheme = if self.topology == Topology::Local { "http" } else { "https" };
        let chosen = self.api_nodes.lock().unwrap();
        let nodes = self.nodes.iter().filter(|n| chosen.is_empty() || chosen.contains(&n.name));
        nodes.map(|n| format!("{scheme}://{}:{}", n.address, self.port(API_PORT))).collect()
    }

    fn api_token(&self) -> Result<String> {
        let secrets = self.nodes.iter().find_map(|n| SecretsFile::read(&n.dir).ok());
        Ok(secrets.context("no node has a secrets.toml")?.api_token)
    }

    /// Returns what `trine status --json` prints. Tests ask many times a second, so this starts no program
    /// where the API's client can do the same.
    fn status_json(&self) -> Result<String> {
        // Only a program sees the cluster's host names, and another version is asked as its users would.
        if hosts_file(&self.dir).exists() || !self.versions.lock().unwrap().is_empty() {
            return self.trine_ok(&["status", "--json"]);
        }
        let client =
            Client::new(&self.api_urls(), Some(self.api_token()?), Some(&self.dir.join("ca/ca.pem")))?;
        self.client_namespace().block_on(async move || Ok(serde_json::to_string(&client.status().await?)?))
    }

    /// Like [`Self::trine`], but the command must succeed. Returns its standard output.
    ///
    /// # Errors
    /// The command fails. The error contains its standard error.
    pub fn trine_ok(&self, arguments: &[&str]) -> Result<String> {
        let o = self.trine(arguments)?;
        if !o.status.success() {
            bail!(
                "trine {} ({}): {}",
                arguments.join(" "),
                o.status,
                String::from_utf8_lossy(&o.stderr).trim()
            );
        }
        Ok(String::from_utf8_lossy(&o.stdout).into_owned())
    }

    /// Returns the status of the cluster, as the first node that answers sees it.
    ///
    /// # Errors
    /// No node answers, or the node that answers does not know the newest epoch: its agent has just been
    /// started, or the node is cut off.
    pub fn status(&self) -> Result<StatusOutput> {
        let text = self.status_json()?;
        let status: StatusOutput = serde_json::from_str(&text).with_context(|| format!("status: {text}"))?;
        let newest = self.newest_epoch.fetch_max(status.epoch, Ordering::Relaxed);
        if status.epoch < newest {
            bail!("the node that answers is still in epoch {}, others have been in {newest}", status.epoch);
        }
        Ok(status)
    }

    /// Returns the endpoints to which clients connect.
    ///
    /// # Errors
    /// No node answers.
    pub fn endpoints(&self) -> Result<EndpointsOutput> {
        // Starved agents may miss the time limit of one call.
        let ask = || self.trine_ok(&["endpoints", "--json"]).map(Some);
        let text = crate::wait::wait_for("the endpoints", Duration::from_secs(20), ask)?;
        serde_json::from_str(&text).with_context(|| format!("endpoints: {text}"))
    }

    /// Returns the printed writer URI with the endpoints of these nodes only. If a URI of this database can't
    /// hold several addresses, returns one URI for each node, with commas in between.
    ///
    /// # Errors
    /// No node knows the endpoints.
    pub fn writer_at(&self, nodes: &[&str]) -> Result<String> {
        let uri = self.endpoints()?.printed().writer;
        let hosts: Vec<String> =
            nodes.iter().map(|n| format!("{}:{}", self.node(n).address, self.port(WRITER_PORT))).collect();
        let (before, rest) = uri.rsplit_once('@').with_context(|| format!("no user in {uri}"))?;
        let path = rest.find(['/', '?']).map_or("", |at| &rest[at..]);
        if before.starts_with("postgres") {
            return Ok(format!("{before}@{}{path}", hosts.join(",")));
        }
        Ok(hosts.iter().map(|h| format!("{before}@{h}{path}")).collect::<Vec<_>>().join(","))
    }

    /// Returns the writer's URI as `trine endpoints` prints it. If it prints one for each node, they have
    /// commas in between.
    ///
    /// # Errors
    /// No node knows the endpoints.
    pub fn writers(&self) -> Result<String> {
        let EndpointsOutput { writer, writers, .. } = self.endpoints()?.printed();
        Ok(if writers.is_empty() { writer } else { writers.join(",") })
    }

    /// Returns the URI of an HAProxy beside the clients, with the printed configuration. The first call
    /// starts it. Clients need it for a frozen agent, and for a silent machine unless they use PostgreSQL.
    ///
    /// # Errors
    /// No node knows the endpoints, or HAProxy can't be started.
    pub fn balanced_writer(&self) -> Result<String> {
        if self.haproxy.get().is_none() {
            let _ = self.haproxy.set(Haproxy::as_printed(self)?);
        }
        if self.test_database == TestDatabase::Postgres {
            let uri = self.trine_ok(&["endpoints", "--for", "libpq", "--host", Haproxy::WRITER])?;
            return Ok(uri.trim().to_owned());
        }
        let first = &self.nodes[0];
        let uri = self.writer_at(&[&first.name])?;
        Ok(dsn::without_name_check(&uri.replace(&format!("{}:6432", first.address), Haproxy::WRITER)))
    }

    /// Runs a client's future in the clients' network. The future gets the writer endpoints of all nodes.
    ///
    /// # Errors
    /// No node knows the endpoints, or the client fails.
    pub fn as_client<T: Send + 'static>(
        &self,
        what: impl AsyncFnOnce(String) -> Result<T> + Send + 'static,
    ) -> Result<T> {
        let dsn = self.writers()?;
        self.client_namespace().block_on(async move || what(dsn).await)
    }

    /// Returns the events so far, as JSON.
    ///
    /// # Errors
    /// No node answers.
    pub fn events(&self) -> Result<Vec<serde_json::Value>> {
        let text = self.trine_ok(&["events", "--json", "--after", "0"])?;
        // The output is one object with all events, or one event on each line.
        if let Ok(serde_json::Value::Object(mut o)) = serde_json::from_str(&text)
            && let Some(serde_json::Value::Array(events)) = o.remove("events")
        {
            return Ok(events);
        }
        text.lines().map(|l| serde_json::from_str(l).with_context(|| format!("event: {l}"))).collect()
    }

    /// Waits until the cluster's status meets a condition.
    ///
    /// # Errors
    /// The condition is not met in time. The error contains the last status.
    pub fn wait_status(
        &self,
        what: &str,
        within: Duration,
        is_it: impl Fn(&StatusOutput) -> bool,
    ) -> Result<StatusOutput> {
        let mut last = None;
        wait_for(what, within, || {
            let s = self.status()?;
            let found = is_it(&s).then(|| s.clone());
            last = Some(s);
            Ok(found)
        })
        .map_err(|e| anyhow::anyhow!("{e:#}; the last status: {last:?}"))
    }

    /// Waits until the cluster is healthy. The status must also name the processes that run now. A status
    /// with other processes can date from before a fault that no node has noticed yet.
    ///
    /// # Errors
    /// The cluster does not become healthy in time.
    pub fn wait_healthy(&self) -> Result<StatusOutput> {
        self.wait_status("a healthy cluster", HEALTHY_WITHIN, |s| {
            s.is_healthy()
                && self.nodes.iter().all(|n| {
                    let told = s.node(&n.name);
                    let is = |told: Option<u32>, real: Result<u32>| told.is_some() && told == real.ok();
                    let database = || told.and_then(|t| t.database_pid);
                    is(told.and_then(|t| t.agent_pid), self.agent(&n.name))
                        && match self.is_on_volume() {
                            true if s.primary.as_deref() != Some(&n.name) => database().is_none(),
                            true => database().is_some_and(Process::alive),
                            false => is(database(), self.database(&n.name)),
                        }
                })
        })
    }

    /// Waits until the status says this about the source, under the key `site`. Returns all that it says
    /// there.
    ///
    /// # Errors
    /// It does not say so in time.
    pub fn wait_site(&self, key: &str, value: impl Into<serde_json::Value>) -> Result<serde_json::Value> {
        let (value, mut last) = (value.into(), serde_json::Value::Null);
        let found = wait_for(&format!("site.{key} to be {value}"), HEALTHY_WITHIN, || {
            let status: serde_json::Value =
                serde_json::from_slice(&self.trine(&["status", "--json"])?.stdout)?;
            last = status["site"].clone();
            Ok((last[key] == value).then(|| last.clone()))
        });
        found.with_context(|| format!("the last: {last}"))
    }

    /// Waits until there is a primary with a newer epoch than `after_epoch`.
    ///
    /// # Errors
    /// There is no such primary in time.
    pub fn wait_new_primary(&self, after_epoch: u64) -> Result<StatusOutput> {
        self.wait_status(&format!("a primary after epoch {after_epoch}"), HEALTHY_WITHIN, |s| {
            s.epoch > after_epoch && s.primary.is_some() && s.health != "unavailable"
        })
    }

    /// Returns the primary's name.
    ///
    /// # Errors
    /// There is no primary.
    pub fn primary(&self) -> Result<String> {
        let status = self.wait_status("a primary", Duration::from_secs(30), |s| s.primary.is_some())?;
        status.primary.context("there is no primary")
    }

    /// Describes the cluster after a failure: the status, the latest events, and the last lines of each log.
    #[must_use]
    pub fn describe(&self) -> String {
        let mut told = format!("--- the cluster's directory, kept: {}\n", self.dir.display());
        match self.trine(&["status"]) {
            Ok(o) => told.push_str(&format!(
                "--- status ({})\n{}{}\n",
                o.status,
                String::from_utf8_lossy(&o.stdout),
                String::from_utf8_lossy(&o.stderr)
            )),
            Err(e) => told.push_str(&format!("--- no status: {e:#}\n")),
        }
        match self.events() {
            Ok(events) => {
                told.push_str("--- the latest events\n");
                let skip = events.len().saturating_sub(40);
                events.iter().skip(skip).for_each(|e| told.push_str(&format!("{e}\n")));
            }
            Err(e) => told.push_str(&format!("--- no events: {e:#}\n")),
        }
        for n in &self.nodes {
            for log in ["harness.log", "log/agent.log", "log/database.log", "log/move.log", "log/standby.log"]
            {
                let path = n.dir.join(log);
                if let Ok(text) = fs::read(&path) {
                    let text = String::from_utf8_lossy(&text);
                    let lines: Vec<&str> = text.lines().collect();
                    told.push_str(&format!("--- {} (its last lines of {})\n", path.display(), lines.len()));
                    let skip = lines.len().saturating_sub(25);
                    lines.iter().skip(skip).for_each(|l| told.push_str(&format!("{l}\n")));
                }
            }
        }
        told
    }
}
