//! The values of a description's placeholders on one node.

use std::fs;
use std::net::{IpAddr, Ipv4Addr};
use std::path::{Path, PathBuf};

use trine_engine_core::common::password_hash;

use super::template::Placeholder;

/// The values of the placeholders on one node.
/// [`DatabaseDescription::resolve`](super::DatabaseDescription::resolve) uses them.
#[derive(Clone, PartialEq, Eq, derive_more::Debug)]
// Does not show the password, so that logs do not contain it.
#[debug("Placeholders({}, {}:{})", dir.display(), address, port)]
pub struct Placeholders {
    /// `{data}`: the data directory of the database.
    pub data: PathBuf,
    /// `{dir}`: the node's folder.
    pub dir: PathBuf,
    /// `{run}`: the folder for sockets and for the files of `[database.files]`.
    pub run: PathBuf,
    /// `{log}`: the folder for the database's own logs.
    pub log: PathBuf,
    /// `{address}`: the address on which the database listens.
    pub address: IpAddr,
    /// The address on which the node's endpoints listen. It may be unspecified, and is no placeholder.
    pub node: IpAddr,
    /// `{port}`: the port on which the database listens.
    pub port: u16,
    /// `{user}`: the clients' user.
    pub user: String,
    /// `{password}`: the password of the clients' user.
    pub password: String,
    /// `{system_user}`: the user that runs the database. It is set when a description is resolved.
    pub system_user: String,
    /// The names of the cluster and of the node. Containers are labelled with them.
    pub names: (String, String),
}

impl Placeholders {
    /// The default values for a node in the folder `dir`. `me` is the address of the node. The database
    /// listens on `me` if that is a loopback address, else on 127.0.0.1, because clients connect only through
    /// the endpoints.
    #[must_use]
    pub fn new(dir: &Path, me: IpAddr, port: u16, password: &str) -> Self {
        // The kernel reports canonical paths. With another path the processes that work in the folder would
        // not be found.
        let dir = &fs::canonicalize(dir).unwrap_or_else(|_| dir.to_owned());
        Self {
            data: dir.join("data"),
            dir: dir.clone(),
            run: dir.join("run/db"),
            log: dir.join("log/db"),
            address: if me.is_loopback() { me } else { Ipv4Addr::LOCALHOST.into() },
            node: me,
            port,
            user: "app".to_owned(),
            password: password.to_owned(),
            system_user: String::new(),
            names: Default::default(),
        }
    }

    /// Returns the same values with the names of the cluster and of the node.
    #[must_use]
    pub fn with_names(self, cluster: &str, node: &str) -> Self {
        Self { names: (cluster.to_owned(), node.to_owned()), ..self }
    }

    pub(super) fn value(&self, of: Placeholder) -> String {
        match of {
            Placeholder::Data => self.data.display().to_string(),
            Placeholder::Dir => self.dir.display().to_string(),
            Placeholder::Run => self.run.display().to_string(),
            Placeholder::Log => self.log.display().to_string(),
            Placeholder::Address => self.address.to_string(),
            Placeholder::Port => self.port.to_string(),
            Placeholder::User => self.user.clone(),
            Placeholder::Password => self.password.clone(),
            Placeholder::PasswordScram => password_hash::scram(&self.password),
            Placeholder::PasswordNative => password_hash::native(&self.password),
            Placeholder::SystemUser => self.system_user.clone(),
            // These two occur only in URIs, which are not resolved here.
            Placeholder::Host | Placeholder::Hosts => String::new(),
        }
    }
}
