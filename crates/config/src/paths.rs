//! The files and folders of a node.

use std::path::PathBuf;

use trine_platform::{DiskRole, data_home, log_disk, temp_disk};

use super::{Config, EngineKind, Setting};

const CLIENT_TLS_FILES: [Setting<Option<String>>; 3] = [
    Setting::text("endpoint.cert_file"),
    Setting::text("endpoint.key_file"),
    Setting::text("endpoint.client_ca_file"),
];

impl Config {
    /// The certificate of the cluster's CA, in PEM.
    #[must_use]
    pub fn ca_cert(&self) -> PathBuf {
        self.dir.join("tls/ca.pem")
    }

    /// This node's certificate, in PEM.
    #[must_use]
    pub fn node_cert(&self) -> PathBuf {
        self.dir.join("tls/node.pem")
    }

    /// This node's key, in PEM.
    #[must_use]
    pub fn node_key(&self) -> PathBuf {
        self.dir.join("tls/node.key")
    }

    /// The team's own certificate for the endpoints, its key, and the authorities of clients' certificates.
    #[must_use]
    pub fn client_tls_files(&self) -> [Option<PathBuf>; 3] {
        CLIENT_TLS_FILES.map(|key| self.get(key).map(|file| self.dir.join(file)))
    }

    /// The RSA key that the user has given to MySQL, for logins without TLS. The endpoints use it, too.
    #[must_use]
    pub fn rsa_key_file(&self) -> Option<PathBuf> {
        let is_key = |name: &str| name.replace('-', "_") == "caching_sha2_password_private_key_path";
        let (_, file) = self.engine.parameters.iter().find(|(name, _)| is_key(name))?;
        Some(PathBuf::from(file)).filter(|file| file.is_absolute())
    }

    /// The certificate that the database uses for replication, in PEM. See [`Self::database_identity`].
    #[must_use]
    pub fn database_cert(&self) -> PathBuf {
        self.dir.join("tls/database.pem")
    }

    /// The key of [`Self::database_cert`], in PEM.
    #[must_use]
    pub fn database_key(&self) -> PathBuf {
        self.dir.join("tls/database.key")
    }

    /// The certificate and key that the database uses for replication. They are not the agent's own, because
    /// the user that the database runs as can read them. Nodes that were created by an older version have
    /// only one certificate, and their database uses it too.
    #[must_use]
    pub fn database_identity(&self) -> (PathBuf, PathBuf) {
        if self.shares_certificate() {
            (self.node_cert(), self.node_key())
        } else {
            (self.database_cert(), self.database_key())
        }
    }

    /// Whether the database uses the agent's own certificate because it has no other.
    #[must_use]
    pub fn shares_certificate(&self) -> bool {
        self.engine.kind == EngineKind::Postgres
            && !self.database_cert().exists()
            && !self.database_key().exists()
    }

    /// The folder of the agent's own durable state.
    #[must_use]
    pub fn state_dir(&self) -> PathBuf {
        self.dir.join("state")
    }

    /// The folder that has the copy: the root of the data disk, or else the node's folder.
    #[must_use]
    pub fn data_home(&self) -> PathBuf {
        data_home(&self.dir)
    }

    /// A folder of the agent on the disk with this role. `None`: these files are with the data.
    #[must_use]
    pub fn disk(&self, role: DiskRole) -> Option<PathBuf> {
        match role {
            DiskRole::Data => Some(self.data_home()),
            DiskRole::Log => log_disk(&self.dir),
            DiskRole::Temp => temp_disk(&self.dir),
            DiskRole::State => Some(self.state_dir()),
        }
    }

    /// The database's data directory.
    #[must_use]
    pub fn data_dir(&self) -> PathBuf {
        if self.volume.is_some() { self.dir.join("data") } else { self.copy_dir() }
    }

    /// The folder with this node's copy of the data. With a volume, the data directory is only a mount point.
    #[must_use]
    pub fn copy_dir(&self) -> PathBuf {
        self.data_home().join(if self.volume.is_some() { "volume" } else { "data" })
    }

    /// The folder for sockets and process ids.
    #[must_use]
    pub fn run_dir(&self) -> PathBuf {
        self.dir.join("run")
    }

    /// The folder for logs.
    #[must_use]
    pub fn log_dir(&self) -> PathBuf {
        self.dir.join("log")
    }

    /// The file with the node's [incarnation](Self::incarnation). It exists only after a restore in place.
    #[must_use]
    pub fn incarnation_file(&self) -> PathBuf {
        self.dir.join("incarnation")
    }

    /// The folder in which a restore makes its copy.
    #[must_use]
    pub fn restore_dir(&self) -> PathBuf {
        self.data_home().join("restore")
    }

    /// The folder with the data and the state that the node had before it began `incarnation`. What was on
    /// a disk of its own is in a folder of the same name on that disk.
    #[must_use]
    pub fn before_restore_dir(&self, incarnation: u64) -> PathBuf {
        self.dir.join(format!("before-restore-{incarnation}"))
    }

    /// The marker file that allows this node to create the cluster. It is used once.
    #[must_use]
    pub fn seed_marker(&self) -> PathBuf {
        self.dir.join("seed")
    }
}
