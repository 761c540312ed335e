//! The real agent of one simulated node.

use std::net::{IpAddr, Ipv4Addr};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use std::{fs, io};

use tokio::runtime::Handle;
use tokio_util::sync::CancellationToken;
use trine_agent::{AgentError, Machine, RestartReason};
use trine_config::{Config, SECRETS_FILE, SPECIFICATION_FILE, STORE_KEY_FILE, Secrets};
use trine_engine_core::Engine;
use trine_platform::{Clock as _, Disk as _, RelayThreads};
use trine_protocol::{NodeName, Patience};
use trine_store::Keyring;
use trine_transport::Authority;

use super::handle::DatabaseHandle;
use super::host::SimHost;
use super::machine::network::SimNetwork;
use super::plan::Plan;
use super::postgres::engine::SimEngine;
use super::semisync::SemiSyncEngine;
use super::world::Shared;

/// The cluster's identity.
const CLUSTER: &str = "simulated";

/// How long a service manager waits before it restarts an agent.
const RESTART: Duration = Duration::from_millis(500);

/// The token for the API.
pub(super) const TOKEN: &str = "simulated-token";

/// Returns the name of node `i`.
pub(super) fn name(i: usize) -> Option<NodeName> {
    format!("n{}", i + 1).parse().ok()
}

/// Returns the address of node `i`.
pub(super) fn address(i: usize) -> IpAddr {
    IpAddr::V4(Ipv4Addr::new(10, 0, 0, u8::try_from(i + 1).unwrap_or(u8::MAX)))
}

/// The folders of the nodes with their certificates and secrets. These are real files.
#[derive(Debug)]
pub struct Folders {
    path: PathBuf,
    cluster: &'static str,
    store_url: Option<&'static str>,
}

impl Folders {
    /// Creates the folders for up to `nodes` nodes.
    ///
    /// # Errors
    /// The folders can't be created.
    pub fn create(path: &Path, nodes: usize) -> io::Result<Self> {
        Self::open(path).with_certificates(nodes)
    }

    /// Creates the folders of a site, with a store.
    pub(super) fn of_site(path: &Path, cluster: &'static str, store_url: &'static str) -> io::Result<Self> {
        Self { path: path.join(cluster), cluster, store_url: Some(store_url) }.with_certificates(3)
    }

    /// Gives each node these keys of the store.
    pub(super) fn write_keys(&self, keys: &Keyring) -> io::Result<()> {
        for node in fs::read_dir(&self.path)? {
            let file = node?.path().join(STORE_KEY_FILE);
            fs::write(&file, keys.to_file())?;
            fs::set_permissions(file, fs::Permissions::from_mode(0o600))?;
        }
        Ok(())
    }

    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    fn with_certificates(self, nodes: usize) -> io::Result<Self> {
        let authority = Authority::create(self.cluster).map_err(io::Error::other)?.at_time(u64::MAX);
        for i in 0..nodes {
            let Some(name) = name(i) else { continue };
            let tls = self.path.join(name.as_str()).join("tls");
            fs::create_dir_all(&tls)?;
            let (cert, key) = authority.issue(&name, &[address(i).into()]).map_err(io::Error::other)?;
            fs::write(tls.join("ca.pem"), authority.to_pem().0)?;
            fs::write(tls.join("node.pem"), cert)?;
            fs::write(tls.join("node.key"), key)?;
        }
        Ok(self)
    }

    /// Returns the folders that another process has created.
    #[must_use]
    pub fn open(path: &Path) -> Self {
        Self { path: path.to_owned(), cluster: CLUSTER, store_url: None }
    }

    /// Removes the secrets of the last run, and tells the first node to create a new cluster.
    pub(super) fn reset(&self) -> io::Result<()> {
        for node in fs::read_dir(&self.path)? {
            let node = node?.path();
            // Most runs rotate nothing.
            let _ = [SECRETS_FILE, "secrets-history.json"].map(|file| fs::remove_file(node.join(file)));
        }
        fs::write(self.path.join("n1/seed"), "")
    }

    /// Returns the path of the CA's certificate.
    pub(super) fn ca(&self) -> PathBuf {
        self.path.join("n1/tls/ca.pem")
    }

    /// Returns the configuration of node `i`.
    pub(super) fn config(&self, plan: &Plan, i: usize, is_strong: bool) -> Option<Config> {
        let reads = if is_strong { "strong" } else { "eventual" };
        let count = if i < plan.founders() { plan.founders() } else { plan.nodes };
        let (me, kind, acks) = (name(i)?, plan.product.engine().as_str(), plan.acks.min(count - 1));
        let durability = if plan.available { "available" } else { "strict" };
        let cluster = self.cluster;
        let mut text = format!(
            "cluster = '{cluster}'\ncluster_id = '{cluster}'\nnode = '{me}'\ndir = '{}'\n\
             engine = {{ kind = '{kind}', verify_every_h = 0 }}\n\
             sync = {{ acks = {acks}, durability = '{durability}', grace_ms = 5000 }}\n\
             replace = {{ spares = ['/spare'], failed_after_s = 1, slow_after_s = 0 }}\n\
             endpoint = {{ max_connections = 100, reader_max_lag_ms = 0, tls = 'off', \
             reader_consistency = '{reads}' }}\n",
            self.path.join(me.as_str()).display()
        );
        if let Some(url) = self.store_url {
            text += &format!("store = {{ url = '{url}', verify_every_h = 0 }}\n");
        }
        for k in 0..count {
            let (name, ip, priority) = (name(k)?, address(k), plan.priorities.get(k).unwrap_or(&100));
            text += &format!(
                "[[members]]\nname = '{name}'\nzone = '{name}'\naddress = '{ip}'\npriority = {priority}\n"
            );
            // A file must have an odd number of voters. The invitation says who votes.
            if count.is_multiple_of(2) && k + 1 == count {
                text += "voter = false\n";
            }
        }
        Config::parse(Path::new("trine.toml"), &text).ok()
    }
}

/// Runs the agent and restarts it when it ends, as a service manager does.
pub(super) async fn run(config: Config, world: Shared, i: usize, is_founder: bool) -> turmoil::Result {
    let text = |s: &str| s.to_owned();
    let secrets = Secrets {
        api_token: text(TOKEN),
        superuser_password: text("not used"),
        app_password: text("not used"),
        notify: std::collections::BTreeMap::new(),
    };
    let (clock, disk, semisync) = {
        let mut world = world.lock();
        let semisync = world.product.is_semisync();
        let machine = world.machine(i);
        (machine.clock.clone(), machine.disk.clone(), semisync)
    };
    loop {
        let invitation = world.lock().machine(i).invitation.clone();
        let is_new = !is_founder && matches!(disk.read(SPECIFICATION_FILE), Ok(None));
        let is_ready = match invitation.filter(|_| is_new) {
            Some(invitation) => disk.write(SPECIFICATION_FILE, &serde_json::to_vec(&invitation)?).is_ok(),
            None => !is_new,
        };
        if !is_ready {
            tokio::time::sleep(RESTART).await;
            continue;
        }
        // A new process begins without patience.
        clock.set_patience(Patience::default());
        let engine: Arc<dyn Engine> = match semisync {
            true => Arc::new(SemiSyncEngine::new(world.clone(), i)),
            false => Arc::new(SimEngine::new(world.clone(), i)),
        };
        let machine = Machine {
            clock: Arc::new(clock.clone()),
            network: Arc::new(SimNetwork::of(world.clone(), i)),
            disk: Arc::new(disk.clone()),
            engine,
            relays: RelayThreads::inline(),
            api: RelayThreads::inline(),
            client_ports: RelayThreads::inline(),
            peer_port: RelayThreads::inline(),
            heartbeat: Handle::current(),
            host_root: None,
            claim: None,
        };
        let host = Arc::new(SimHost::start(DatabaseHandle { world: world.clone(), i }));
        let secrets = Secrets::load(&config.dir.join(SECRETS_FILE)).unwrap_or_else(|_| secrets.clone());
        let ended =
            trine_agent::start(config.clone(), secrets, machine, host, CancellationToken::new()).await;
        if let Err(AgentError::Restart(why @ (RestartReason::Reform { .. } | RestartReason::Superseded))) =
            &ended
            && config.store.is_some()
        {
            // A full disk ends a real agent in the same way.
            let _ = trine_agent::prepare_restart(&disk, why);
        }
        if let Err(error) = ended {
            world.lock().trace(format!("the agent of {} ends: {error}", config.node));
            if !world.lock().machine(i).is_member && error.to_string().contains("is not a member") {
                // The administrator disables the agent of a removed machine.
                std::future::pending::<()>().await;
            }
        }
        tokio::time::sleep(RESTART).await;
    }
}
