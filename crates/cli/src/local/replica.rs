//! The folder and the process of one read replica of a local cluster.

use std::ffi::OsString;
use std::fs::{self, OpenOptions};
use std::io::Write;
use std::net::{Ipv4Addr, TcpListener};
use std::os::unix::fs::{OpenOptionsExt, symlink};
use std::path::Path;
use std::time::Duration;

use toml::Table;
use trine_config::{CONFIG_FILE, Config, SECRETS_FILE, STORE_KEY_FILE};
use trine_platform::if_found;

use super::cluster::{LocalCluster, LocalNode, StartedAgent, load_api_token};
use super::{down, mounts};
use crate::create::{self, io_failure};
use crate::failure::{CliResult, Failure};
use crate::settings;

/// The settings that a replica has in common with the nodes.
const SHARED_SETTINGS: [&str; 7] = ["preset", "ports", "engine", "database", "volume", "endpoint", "store"];
const ADDRESS_FILE: &str = "address";
const TOKEN_FILE: &str = "token";
const CA_FILE: &str = "ca.pem";
/// How long a replica may take to drain and to stop its database.
const STOP_TIMEOUT: Duration = Duration::from_secs(60);

/// Starts a replica. The caller holds the cluster's lock. `None`: the replica already runs.
pub(super) fn start(cluster: &LocalCluster, replica: &LocalNode) -> CliResult<Option<StartedAgent>> {
    let node = cluster.nodes.first().ok_or_else(|| Failure::failed("the cluster has no node"))?;
    let config = node.config()?;
    let Some(store) = &config.store else {
        return Err(Failure::wrong_use("read replicas follow the store, and this cluster has none")
            .hint("stop the cluster, and start it with --set store.url=file:///PATH"));
    };
    if replica.running_agent()?.is_some() {
        return Ok(None);
    }
    for folder in [&cluster.replicas_dir(), &replica.dir].into_iter().filter(|folder| !folder.exists()) {
        create::create_folder(folder, 0o755)?;
    }
    let file = |name: &str| replica.dir.join(name);
    let text = fs::read_to_string(&config.file).map_err(|e| io_failure("read", &config.file, &e))?;
    let mut table: Table = text.parse().map_err(|e| Failure::with_cause("can't read the settings", &e))?;
    table.retain(|key, _| SHARED_SETTINGS.contains(&key));
    let address = free_address(cluster, replica, &config)?.to_string();
    write(&file(ADDRESS_FILE), &address)?;
    write(&file(CONFIG_FILE), &settings::to_toml(&table)?)?;
    write(&file(TOKEN_FILE), &trine_api::replica_token(&load_api_token(node)?, &config.cluster_id))?;
    // A process whose arguments name a node's folder would count as a part of this node.
    let secrets = node.dir.join(SECRETS_FILE);
    for (name, target) in
        [(STORE_KEY_FILE, &store.key_file), (SECRETS_FILE, &secrets), (CA_FILE, &config.ca_cert())]
    {
        let _ = fs::remove_file(file(name));
        symlink(target, file(name)).map_err(|e| io_failure("create", &file(name), &e))?;
    }
    let options: [(&str, OsString); 10] = [
        ("--name", replica.name.as_str().into()),
        ("--dir", replica.dir.clone().into()),
        ("--address", address.into()),
        ("--store", store.url.to_string().into()),
        ("--cluster", config.cluster_id.clone().into()),
        ("--key-file", file(STORE_KEY_FILE).into()),
        ("--password-file", file(SECRETS_FILE).into()),
        ("--api", config.api_urls().join(",").into()),
        ("--token-file", file(TOKEN_FILE).into()),
        ("--ca", file(CA_FILE).into()),
    ];
    let options = options.into_iter().flat_map(|(name, value)| [name.into(), value]);
    replica.start_with(&std::iter::once("--replica".into()).chain(options).collect::<Vec<_>>()).map(Some)
}

/// Gives the replicas the token that belongs to a new `api_token`.
pub(crate) fn renew_replica_tokens(cluster: &LocalCluster, api_token: &str) -> CliResult {
    let token = trine_api::replica_token(api_token, &cluster.record.cluster_id);
    cluster.replicas().iter().try_for_each(|replica| write(&replica.dir.join(TOKEN_FILE), &token))
}

/// Drains and stops replicas, and deletes their folders.
pub(super) async fn remove(replicas: &[&LocalNode]) -> CliResult {
    down::stop(replicas, STOP_TIMEOUT).await?;
    for replica in replicas {
        mounts::unmount_all(&replica.dir)?;
        if_found(fs::remove_dir_all(&replica.dir)).map_err(|e| io_failure("remove", &replica.dir, &e))?;
    }
    Ok(())
}

/// Each replica has an address of its own in 127.0.1.0/24, and the same ports as the nodes. The address of
/// another replica is taken even if that replica does not listen yet.
fn free_address(cluster: &LocalCluster, replica: &LocalNode, config: &Config) -> CliResult<Ipv4Addr> {
    let others = cluster.replicas().into_iter().filter(|other| other.name != replica.name);
    let taken: Vec<Ipv4Addr> = others
        .filter_map(|other| fs::read_to_string(other.dir.join(ADDRESS_FILE)).ok()?.parse().ok())
        .collect();
    let ports = [config.ports.reader, config.ports.peer];
    let is_free = |ip: &Ipv4Addr| {
        !taken.contains(ip) && ports.iter().all(|port| TcpListener::bind((*ip, *port)).is_ok())
    };
    (1..=254).map(|n| Ipv4Addr::new(127, 0, 1, n)).find(is_free).ok_or_else(|| {
        Failure::failed(format!(
            "the ports {ports:?} are in use on all addresses from 127.0.1.1 to 127.0.1.254"
        ))
    })
}

fn write(path: &Path, text: &str) -> CliResult {
    let file = OpenOptions::new().write(true).create(true).truncate(true).mode(0o600).open(path);
    file.and_then(|mut file| file.write_all(text.as_bytes())).map_err(|e| io_failure("write", path, &e))
}
