//! Runs `trine restore`, and reads the restored list.

use std::fs;

use anyhow::{Context as _, Result, ensure};
use serde_json::Value;

use crate::cluster::TestDatabase;
use crate::mariadb::StandaloneServer;
use crate::sql::SecretsFile;
use crate::store::{TestStore, single_user_value};
use crate::torture::engine::TestedEngine;
use crate::torture::workload::read_list;
use crate::{Cluster, DiskKind, Options, Topology};

/// The outcome of one restore.
#[derive(Debug)]
pub(super) struct RestoredCopy {
    /// The position that the command reports.
    pub(super) position: String,
    /// The time that the command reports, in milliseconds since the Unix epoch.
    pub(super) time_ms: Option<u64>,
    pub(super) list: Vec<u64>,
}

impl RestoredCopy {
    /// Restores `target` into the first node of a new cluster, and starts this cluster. Without `as_cluster`,
    /// a database with its own replication is started alone, which is faster. `number` names the folder.
    pub(super) fn make(
        store: &TestStore,
        old: &Cluster,
        engine: TestedEngine,
        target: &str,
        number: usize,
        as_cluster: bool,
    ) -> Result<Self> {
        let is_alone = !as_cluster && engine.replicates_itself();
        let mut options = Options { disks: Vec::new(), ..engine.options()? };
        if is_alone {
            (options.topology, options.disks) = (Topology::Local, vec![("n1", DiskKind::Small(4096))]);
        }
        let new = Cluster::create(&format!("restored-{number}"), &options)?;
        new.init(&options)?;
        if old.is_on_volume() {
            keep_password(old, &new)?;
        }
        let config = new.config("n1");
        let summary = store.json(old, &["restore", "--to", target, "--config", &config.to_string_lossy()])?;
        let position = summary.pointer("/point/position").and_then(Value::as_str);
        Ok(Self {
            position: position.context("the restore reports no position")?.to_owned(),
            time_ms: summary.pointer("/point/time_ms").and_then(Value::as_u64),
            list: if is_alone { list_of_copy(&new)? } else { list_of_cluster(&new, engine)? },
        })
    }
}

/// Some databases on a volume have the password in their data.
fn keep_password(old: &Cluster, new: &Cluster) -> Result<()> {
    let password = SecretsFile::read(&old.node("n1").dir)?.app_password;
    for node in new.nodes() {
        let (path, own) = (node.dir.join("secrets.toml"), SecretsFile::read(&node.dir)?.app_password);
        fs::write(&path, fs::read_to_string(&path)?.replace(&own, &password))?;
    }
    Ok(())
}

fn list_of_cluster(new: &Cluster, engine: TestedEngine) -> Result<Vec<u64>> {
    new.nodes().iter().try_for_each(|node| new.start_node(&node.name))?;
    let status = new.wait_healthy().with_context(|| new.describe())?;
    ensure!(status.alarms.is_empty(), "the restored cluster has alarms: {:?}", status.alarms);
    Ok(read_list(new, engine)?.1)
}

fn list_of_copy(new: &Cluster) -> Result<Vec<u64>> {
    let data = new.node("n1").data();
    let values: Vec<String> = if new.test_database() == TestDatabase::Postgres {
        let query = "select coalesce(string_agg(value::text, ' ' order by pos), '') from torture_list";
        single_user_value(&data, query)?.split_whitespace().map(str::to_owned).collect()
    } else {
        let is_mysql = new.test_database() == TestDatabase::Mysql;
        let mut server =
            if is_mysql { StandaloneServer::start_mysql } else { StandaloneServer::start }(&data)?;
        server.local()?.rows("select val from app.torture_list order by pos")?.concat()
    };
    values.iter().map(|value| Ok(value.parse()?)).collect()
}
