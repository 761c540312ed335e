//! The description of the container on this node.

use std::net::{IpAddr, Ipv4Addr};
use std::path::PathBuf;

use trine_engine_core::{ContainerError, EngineError};
use xxhash_rust::xxh3::xxh3_64;

use super::placeholders::Placeholders;
use super::table::{BindMount, ListenTemplate, PartialContainer, PullPolicy, RegistryLogin};

/// The default path of the volume in the container.
const DATA: &str = "/data";

/// The container of a database on one node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ContainerSpec {
    /// The image's name.
    pub image: String,
    /// When the image is pulled.
    pub pull: PullPolicy,
    /// The credentials for the registry. `None`: the registry needs none.
    pub registry: Option<RegistryLogin>,
    /// The configured socket of the daemon. `None`: the default socket of Docker or of Podman.
    pub socket: Option<PathBuf>,
    /// The path of the volume in the container.
    pub data_path: PathBuf,
    /// The port on which the database listens in the container.
    pub port: u16,
    /// `bridge`, `host`, or the name of a network.
    pub network: String,
    /// Further files and folders of the machine that are mounted into the container.
    pub mounts: Vec<BindMount>,
    /// The memory limit, in bytes.
    pub memory: Option<i64>,
    /// The processor limit, in billionths of a processor.
    pub nano_cpus: Option<i64>,
    /// Whether the container can only read the files of its image.
    pub read_only: bool,
    /// The name of the container.
    pub name: String,
}

impl ContainerSpec {
    pub(super) fn resolve(
        image: &str,
        part: &PartialContainer,
        listen: &ListenTemplate,
        placeholders: &Placeholders,
    ) -> Result<Self, EngineError> {
        let network = part.network.clone().unwrap_or_else(|| "bridge".to_owned());
        let port = match part.port {
            _ if network == "host" => placeholders.port,
            Some(port) => port,
            // Clients reach the database by its socket, so the port does not matter.
            None if *listen != ListenTemplate::Tcp => placeholders.port,
            None => return Err(ContainerError::NoPort.into()),
        };
        let data_path = part.data_path.clone().unwrap_or_else(|| DATA.into());
        let mounts = part.mounts.clone().unwrap_or_default();
        let within = |b: &&BindMount| b.target.starts_with(&data_path) || data_path.starts_with(&b.target);
        if let Some(bad) = mounts.iter().find(within) {
            return Err(ContainerError::MountOverlap { mount: bad.target.clone(), data_path }.into());
        }
        // A hash of the folder's path, so that nodes on the same machine have different container names.
        let number = xxh3_64(placeholders.dir.as_os_str().as_encoded_bytes());
        Ok(Self {
            image: image.to_owned(),
            pull: part.pull.unwrap_or_default(),
            registry: part.registry.clone(),
            socket: part.socket.clone(),
            data_path,
            port,
            network,
            mounts,
            memory: part.memory,
            nano_cpus: part.nano_cpus,
            read_only: part.read_only.unwrap_or_default(),
            name: format!(
                "trine-{}-{number:016x}",
                if placeholders.names.1.is_empty() { "node" } else { &placeholders.names.1 }
            ),
        })
    }

    pub(super) fn is_host(&self) -> bool {
        self.network == "host"
    }

    /// The values of the placeholders in the container. `{run}` and `{log}` have the same paths inside and
    /// outside.
    pub(super) fn inner(&self, placeholders: &Placeholders) -> Placeholders {
        Placeholders {
            data: self.data_path.clone(),
            address: if self.is_host() { placeholders.address } else { IpAddr::V4(Ipv4Addr::UNSPECIFIED) },
            port: self.port,
            ..placeholders.clone()
        }
    }
}
