//! Runs `sysbench oltp_write_only` on three servers of MariaDB or MySQL.

use std::time::Duration;

use anyhow::{Context as _, Result};
use trine_tests::mariadb::NodeSession;
use trine_tests::{Cluster, namespace, now_ns, wait_until};

const APPLIES_WITHIN: Duration = Duration::from_secs(300);

pub(crate) struct Sysbench<'a> {
    cluster: &'a Cluster,
    login: [String; 3],
    /// The primary is the first.
    servers: &'a [NodeSession],
    /// The longest time that the standbys have needed after a run, in seconds.
    pub(crate) backlog: f64,
}

impl<'a> Sysbench<'a> {
    /// Creates the tables as the user `app` of `uri`, in the network of `cluster`.
    pub(crate) fn prepare(cluster: &'a Cluster, uri: &str, servers: &'a [NodeSession]) -> Result<Self> {
        let parts: Vec<_> = uri.split([':', '@', '/']).collect();
        let [_, _, _, _, password, host, port, ..] = parts[..] else { anyhow::bail!("a URI without a port") };
        let login = [("password", password), ("host", host), ("port", port)];
        let login = login.map(|(key, value)| format!("--mysql-{key}={value}"));
        let this = Self { cluster, login, servers, backlog: 0.0 };
        servers[0].rows("create table app.runs (id serial)")?;
        this.run(&["prepare"])?;
        this.wait_applied()?;
        Ok(this)
    }

    /// Measures the transactions a second. Returns when the standbys rest, so that they slow no other run.
    pub(crate) fn rate(&mut self, clients: usize, seconds: u32) -> Result<f64> {
        let said = self.run(&[&format!("--threads={clients}"), &format!("--time={seconds}"), "run"])?;
        self.backlog = self.backlog.max(self.wait_applied()?);
        let rate = || said.split_once("transactions:")?.1.split_once('(')?.1.split_once(' ')?.0.parse().ok();
        rate().with_context(|| format!("no rate in {said}"))
    }

    fn run(&self, arguments: &[&str]) -> Result<String> {
        let mut command = self.cluster.client_namespace().command("sysbench".as_ref());
        command.args(["oltp_write_only", "--tables=4", "--table-size=10000", "--mysql-user=app"]);
        namespace::run(command.arg("--mysql-db=app").args(&self.login).args(arguments))
    }

    fn wait_applied(&self) -> Result<f64> {
        let began = now_ns();
        self.servers[0].rows("insert into app.runs values ()")?;
        let runs = |server: &NodeSession| server.value("select count(*) from app.runs");
        for standby in self.servers {
            wait_until("the standbys", APPLIES_WITHIN, || Ok(runs(standby)? == runs(&self.servers[0])?))?;
        }
        Ok(crate::machine::seconds(now_ns() - began))
    }
}
