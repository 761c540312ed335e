//! Databases that run in a container of Docker or of Podman.
//!
//! | file | what |
//! |---|---|
//! | `spec.rs` | the description of the container on this node |
//! | `mod.rs` | the request that creates the container; the end of all containers of a node |
//! | `daemon.rs` | requests to the daemon: images, creating, removing, running a check in the container |
//! | `credentials.rs` | the credentials for the registry |
//! | `error.rs` | the errors |
//!
//! `guard/container.rs` and `guard/container_holder.rs` start, watch and end the container, even if the
//! daemon fails.

mod credentials;
mod daemon;

use std::collections::HashMap;
use std::path::{Path, PathBuf};

use bollard::models::{
    ContainerCreateBody, HostConfig, HostConfigLogConfig, Mount, MountType, PortBinding, RestartPolicy,
    RestartPolicyNameEnum,
};
use trine_engine_core::common::temp_folder;

use super::container_spec::ContainerSpec;
use super::placeholders::Placeholders;
use super::spec::{DatabaseSpec, ListenAddress};
use super::table::BindMount;

pub(super) use daemon::{Containers, exec_in_container, image_id};

/// The path of the gate in the container. The gate is an empty folder (see `guard/container.rs`).
const GATE: &str = "/run/trine-gate";

/// Ends the containers that were started on the node in `dir`, for a caller that ends all processes of the
/// node. Afterwards no process of the containers is left, and none of the containers can be started again.
/// Works without the daemon. Blocks.
///
/// # Errors
/// The ids of the processes that still run after 10 s.
pub fn end_containers(dir: &Path) -> Result<usize, Vec<u32>> {
    let mut count = 0;
    for cage in daemon::read_record(&dir.join("run").join(daemon::RECORD)) {
        count += trine_engine_core::guard::container::ContainerProcesses::new(cage)
            .terminate(std::time::Duration::from_secs(10))?;
    }
    Ok(count)
}

/// The labels by which a container that was left behind is recognised as this node's.
fn labels(placeholders: &Placeholders) -> [(&'static str, String); 3] {
    let (cluster, node) = placeholders.names.clone();
    [("trine.cluster", cluster), ("trine.node", node), ("trine.dir", placeholders.dir.display().to_string())]
}

/// The label that contains the path of the gate.
const GATE_LABEL: &str = "trine.gate";

/// Capabilities that container daemons grant by default and that no database needs: make device files, forge
/// packets, give capabilities to programs, change the root folder. The other default capabilities are for
/// images that begin as root and change to the database's user.
const DROPPED_CAPABILITIES: [&str; 4] = ["MKNOD", "NET_RAW", "SETFCAP", "SYS_CHROOT"];

/// The folders that stay writable, in memory, if the container can only read the files of its image.
const WRITABLE_FOLDERS: [&str; 2] = ["/run", "/tmp"];

/// The file systems in memory for [`WRITABLE_FOLDERS`]. A folder that is mounted anyway needs none.
fn writable_folders(mounts: &[Mount]) -> HashMap<String, String> {
    let folders = WRITABLE_FOLDERS.into_iter().filter(|folder| !is_mounted(mounts, folder));
    folders.map(|folder| (folder.to_owned(), "mode=1777".to_owned())).collect()
}

fn is_mounted(mounts: &[Mount], folder: &str) -> bool {
    mounts.iter().any(|mount| mount.target.as_deref().map(Path::new) == Some(Path::new(folder)))
}

impl DatabaseSpec {
    /// The request by which the daemon creates the container.
    fn create_request(&self, c: &ContainerSpec, gate: &Path) -> ContainerCreateBody {
        // Mounts are used instead of `binds`: with `binds` the daemon creates a missing source, and so also a
        // removed gate.
        let mount = |source: String, target: String, read_only: bool| Mount {
            source: Some(source),
            target: Some(target),
            typ: Some(MountType::BIND),
            read_only: Some(read_only),
            ..Mount::default()
        };
        let same = |path: &PathBuf| mount(path.display().to_string(), path.display().to_string(), false);
        let placeholders = &self.placeholders;
        let mut mounts = vec![
            mount(gate.display().to_string(), GATE.to_owned(), true),
            mount(placeholders.data.display().to_string(), c.data_path.display().to_string(), false),
            same(&placeholders.run),
            same(&placeholders.log),
        ];
        let own = |b: &BindMount| {
            mount(b.source.display().to_string(), b.target.display().to_string(), b.read_only)
        };
        mounts.extend(c.mounts.iter().map(own));
        // The source is never taken from the link, which the database's user can change.
        if placeholders.run.join("tmp").is_symlink()
            && let Some(private) = temp_folder::path(&placeholders.dir, &placeholders.run)
        {
            let folder = private.join("tmp");
            mounts.push(same(&folder));
            if !is_mounted(&mounts, "/tmp") {
                mounts.push(mount(folder.display().to_string(), "/tmp".to_owned(), false));
            }
        }
        let tmpfs = c.read_only.then(|| writable_folders(&mounts));
        let inside = format!("{}/tcp", c.port);
        let outside = match &self.listen {
            ListenAddress::Tcp(at) if !c.is_host() => Some(PortBinding {
                host_ip: Some(at.ip().to_string()),
                host_port: Some(at.port().to_string()),
            }),
            _ => None,
        };
        let mut all: HashMap<String, String> = labels(placeholders).map(|(k, v)| (k.to_owned(), v)).into();
        all.insert(GATE_LABEL.to_owned(), gate.display().to_string());
        let (uid, gid) = self.owner();
        ContainerCreateBody {
            image: Some(c.image.clone()),
            cmd: Some(self.program.args.clone()).filter(|a| !a.is_empty()),
            env: Some(self.env.iter().map(|(k, v)| format!("{k}={v}")).collect()),
            user: self.account.is_other().then(|| format!("{uid}:{gid}")),
            working_dir: self.own_workdir().map(|w| w.display().to_string()),
            labels: Some(all),
            hostname: self.host_name().map(str::to_owned),
            exposed_ports: outside.is_some().then(|| vec![inside.clone()]),
            host_config: Some(HostConfig {
                mounts: Some(mounts),
                network_mode: Some(c.network.clone()),
                // In other networks, the daemon adds the name by itself.
                extra_hosts: self
                    .host_name()
                    .filter(|_| c.is_host())
                    .map(|name| vec![format!("{name}:127.0.0.1")]),
                port_bindings: outside.map(|at| HashMap::from([(inside, Some(vec![at]))])),
                memory: c.memory,
                nano_cpus: c.nano_cpus,
                readonly_rootfs: Some(c.read_only),
                tmpfs,
                // Only trine starts the container, and trine inspects the container after its end.
                restart_policy: Some(RestartPolicy {
                    name: Some(RestartPolicyNameEnum::NO),
                    ..Default::default()
                }),
                auto_remove: Some(false),
                // The holder collects the output. The daemon would keep a second copy that grows without
                // limit.
                log_config: Some(HostConfigLogConfig { typ: Some("none".to_owned()), config: None }),
                security_opt: Some(vec!["no-new-privileges".to_owned()]),
                cap_drop: Some(DROPPED_CAPABILITIES.map(str::to_owned).into()),
                ..HostConfig::default()
            }),
            ..ContainerCreateBody::default()
        }
    }
}
