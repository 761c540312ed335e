//! The errors of a database in a container.

use std::net::SocketAddr;
use std::path::PathBuf;

/// The reason why the container of a database can't be created.
#[derive(Debug, thiserror::Error)]
pub enum ContainerError {
    /// No container daemon has a socket on this machine.
    #[error(
        "no container daemon: there is no socket at {tried}; start Docker or Podman, or name its socket in \
         database.socket"
    )]
    NoSocket {
        /// The paths where a socket was looked for.
        tried: String,
    },
    /// The container daemon does not answer.
    #[error("the container daemon at {} does not answer: {why}; start it, or name another socket in \
        database.socket", socket.display())]
    NoAnswer {
        /// The daemon's socket.
        socket: PathBuf,
        /// What was tried, and the result.
        why: String,
    },
    /// The daemon belongs to another user, so this agent could not end its containers.
    #[error(
        "the container daemon at {} belongs to another user, so the agent could not always end its \
         containers: start the agent as root, or set database.socket to a daemon of the agent's user \
         (rootless Podman or Docker)",
        socket.display()
    )]
    OtherUser {
        /// The daemon's socket.
        socket: PathBuf,
    },
    /// The port on which the database listens in the container is not set.
    #[error(
        "database.port is not set: set it to the port on which the database listens in the container, or use \
         network = \"host\""
    )]
    NoPort,
    /// A mount hides the volume, or the volume hides the mount.
    #[error(
        "database.mounts: {} and the volume at {} overlap, so data written there would not be replicated; \
         use another path",
        mount.display(), data_path.display()
    )]
    MountOverlap {
        /// The path of the mount in the container.
        mount: PathBuf,
        /// The path of the volume in the container.
        data_path: PathBuf,
    },
    /// The file or folder to mount does not exist.
    #[error("database.mounts: {} does not exist; create it, or correct the path", folder.display())]
    MissingMountSource {
        /// The missing file or folder.
        folder: PathBuf,
    },
    /// The image is not on this machine, and the configuration forbids pulling it.
    #[error(
        "database.image: {image} is not on this machine, and database.pull is \"never\": load it (docker \
         load, docker pull), or use pull = \"missing\""
    )]
    NoImage {
        /// The image's name.
        image: String,
    },
    /// The image can't be pulled.
    #[error(
        "database.image: {image} can't be pulled: {why}; correct the name, set [database.registry], or load \
         it yourself (docker load)"
    )]
    Pull {
        /// The image's name.
        image: String,
        /// The daemon's error.
        why: String,
    },
    /// There are no usable credentials for the registry.
    #[error("database.registry: {why}")]
    Credentials {
        /// The reason, and what to do about it.
        why: String,
    },
    /// Another program uses the port.
    #[error(
        "ports.database: {at} can't be used: {source}; stop the program that uses it, or set another port"
    )]
    Port {
        /// The address and the port.
        at: SocketAddr,
        /// The operating system's error.
        source: std::io::Error,
    },
    /// The daemon refuses to create the container.
    #[error("the container can't be created: {why}")]
    Create {
        /// The daemon's error.
        why: String,
    },
    /// A file or folder that the container needs can't be read or written.
    #[error("can't {action} {}: {source}", path.display())]
    File {
        /// The action that failed.
        action: &'static str,
        /// The file or folder.
        path: PathBuf,
        /// The operating system's error.
        source: std::io::Error,
    },
}
