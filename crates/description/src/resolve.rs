//! Resolves a database's description on one node.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv6Addr, SocketAddr};
use std::path::PathBuf;
use std::sync::Arc;

use trine_engine_core::common::account::Account;
use trine_engine_core::{ContainerError, EngineError};
use trine_platform::{HostAddress, HostPort};

use super::container_spec::ContainerSpec;
use super::placeholders::Placeholders;
use super::spec::{
    Check, CheckMethod, DatabaseSpec, HealthCheck, ListenAddress, Program, ReadyCheck, StopMethod,
};
use super::table::{CheckMethodTemplate, CheckTemplate, DatabaseDescription, ListenTemplate, user_numbers};
use super::template::{Placeholder, Template};
use super::{program, source_address};

/// The maximum length of a unix socket's path, in bytes (`sun_path` without the zero byte at its end).
const SOCKET_LIMIT: usize = 107;

impl DatabaseDescription {
    /// Resolves the description on this node. Looks for the programs and for the user. Starts and writes
    /// nothing.
    ///
    /// # Errors
    /// [`EngineError::NoBinaries`] names the missing program and its package. [`EngineError::Config`]: the
    /// user does not exist, the path of a socket is too long, or the password contains characters that are
    /// not safe in a file.
    pub fn resolve(&self, mut placeholders: Placeholders) -> Result<DatabaseSpec, EngineError> {
        let image = self.container.image.as_deref();
        // The network of a container brings an IPv4 address with it.
        let is_on_host = image.is_none() || self.container.network.as_deref() == Some("host");
        if is_on_host && self.listen == ListenTemplate::Tcp && source_address::needs_ipv6(placeholders.node) {
            placeholders.address = Ipv6Addr::LOCALHOST.into();
        }
        let account = match (&self.user, &self.default_user) {
            // The users of an image are not the users of this machine.
            (user, _) if image.is_some() => Account::from_ids(user.as_deref().and_then(user_numbers)),
            (None, None) => Account::owner_of(&placeholders.dir, "database.user")?,
            (user, default) => Account::find(user.as_deref(), default.as_deref(), "database.user")
                .map_err(|e| self.with_package(e))?,
        };
        let in_image = self.default_user.clone().filter(|_| image.is_some());
        placeholders.system_user = in_image.unwrap_or_else(|| account.login_name());
        self.plain_password(&placeholders)?;
        let folders = program::folders(&self.path, &account);
        let container =
            image.map(|image| ContainerSpec::resolve(image, &self.container, &self.listen, &placeholders));
        let container = container.transpose()?;
        // The database in a container sees the paths and the address of the container.
        let inner = container.as_ref().map_or_else(|| placeholders.clone(), |c| c.inner(&placeholders));
        let fill = |t: &Template| t.render(|p| inner.value(p));
        let program = |name: &str, args: &[Template]| {
            let args = args.iter().map(fill).collect();
            match image {
                // The image contains the programs, and checks run in the container.
                Some(_) => Ok(Program { path: name.into(), args }),
                None => self.program(name, args, &folders),
            }
        };
        let words = |list: &[Template]| {
            let name = list.first().map(fill).unwrap_or_default();
            program(&name, list.get(1..).unwrap_or_default())
        };
        let check = |c: &CheckTemplate| -> Result<Check, EngineError> {
            let how = match &c.how {
                CheckMethodTemplate::Connect { send, expect } => {
                    CheckMethod::Connect { send: send.as_ref().map(fill), expect: expect.clone() }
                }
                CheckMethodTemplate::Command { words: w, expect } => {
                    CheckMethod::Command { program: words(w)?, expect: expect.clone() }
                }
            };
            Ok(Check { how, alive: c.alive.clone(), every: c.every, deadline: c.deadline })
        };
        let listen = match &self.listen {
            ListenTemplate::Tcp => {
                ListenAddress::Tcp(SocketAddr::new(placeholders.address, placeholders.port))
            }
            ListenTemplate::Unix(path) => {
                ListenAddress::Unix(short_enough(path.render(|p| placeholders.value(p)).into())?)
            }
        };
        let own = self.env.iter().map(|(k, v)| (k.clone(), fill(v)));
        let main = match (image, &self.command) {
            (Some(image), command) => {
                let words = command.iter().chain(&self.args).map(fill).collect();
                Program { path: image.into(), args: words }
            }
            (None, Some(command)) => program(&fill(command), &self.args)?,
            (None, None) => return Err(EngineError::config("database.command is not set")),
        };
        Ok(DatabaseSpec {
            program: main,
            env: if container.is_some() { own.collect() } else { environment(&placeholders, &folders, own) },
            container,
            workdir: self.workdir.as_ref().map_or_else(|| placeholders.run.clone(), |w| fill(w).into()),
            listen,
            init: self.init.iter().map(|c| words(c)).collect::<Result<_, _>>()?,
            init_deadline: self.init_deadline,
            remove: self.remove.iter().map(|name| placeholders.data.join(name)).collect(),
            ready: ReadyCheck { check: check(&self.ready)?, within: self.ready_within },
            health: HealthCheck { check: check(&self.health)?, failures: self.health_failures },
            probe: check(&self.probe)?,
            stop: StopMethod { signal: self.stop_signal, patience: self.stop_patience },
            files: self.files.iter().map(|(name, text)| (placeholders.run.join(name), fill(text))).collect(),
            description: Arc::new(self.clone()),
            account,
            placeholders,
        })
    }

    /// Checks the description of a new cluster, without looking at this machine.
    ///
    /// # Errors
    /// The database would not start, or nothing tells it where the volume is.
    pub fn check_new(&self) -> Result<(), String> {
        let container = &self.container;
        if container.image.is_none() {
            let text = "[database] never uses {data}, so the database would write outside the volume, and \
                        nothing would be replicated: name {data} in args, env, files or workdir";
            return if self.names_volume() { Ok(()) } else { Err(text.to_owned()) };
        }
        let has_port = container.port.is_some() || container.network.as_deref() == Some("host");
        if has_port || self.listen != ListenTemplate::Tcp {
            Ok(())
        } else {
            Err(ContainerError::NoPort.to_string())
        }
    }

    /// Whether the description says where the database finds the volume.
    #[must_use]
    pub fn names_volume(&self) -> bool {
        let texts = self.command.iter().chain(&self.args).chain(self.env.values()).chain(self.files.values());
        let mut texts = texts.chain(&self.workdir);
        self.container.data_path.is_some()
            || texts.any(|text| text.contains(Placeholder::Data) || text.contains(Placeholder::Dir))
    }

    /// Whether the description says how the database refuses writes on a read replica.
    #[must_use]
    pub fn has_read_only_mode(&self) -> bool {
        !self.replica_args.is_empty() || !self.replica_wrapper.is_empty()
    }

    /// Whether the database runs in a container.
    #[must_use]
    pub fn has_image(&self) -> bool {
        self.container.image.is_some()
    }

    /// Finds a program, such as the database's shell, in `database.path` or in PATH.
    #[must_use]
    pub fn find_program(&self, name: &str) -> Option<PathBuf> {
        program::find(name, &program::folders(&self.path, &Account::from_ids(None)))
    }

    fn program(&self, name: &str, args: Vec<String>, folders: &[PathBuf]) -> Result<Program, EngineError> {
        match program::find(name, folders) {
            Some(path) => Ok(Program { path, args }),
            None => {
                let location = if name.contains('/') { "" } else { " in PATH" };
                let what = format!("the database's program {name} was not found{location}");
                let install = self
                    .package
                    .as_ref()
                    .map(|p| format!("install the package {p} (its name in Debian), or "));
                let install = install.unwrap_or_default();
                Err(EngineError::NoBinaries(format!("{what}: {install}set the full path in [database]")))
            }
        }
    }

    /// Adds to an error about a preset's user that the preset's package creates this user.
    fn with_package(&self, error: EngineError) -> EngineError {
        match (error, &self.package) {
            (EngineError::Config(bad), Some(package)) if self.user.is_none() => EngineError::config(format!(
                "{}, or install the package {package}, which creates it",
                bad.why
            )),
            (error, _) => error,
        }
    }

    /// Refuses a password that would need quotes in a file. The rules for quotes differ from file to file, so
    /// only a password without special characters is right in all of them.
    fn plain_password(&self, placeholders: &Placeholders) -> Result<(), EngineError> {
        let plain = placeholders.password.chars().all(|c| c.is_ascii_alphanumeric() || "-_.~".contains(c));
        let sends = |c: &CheckTemplate| match &c.how {
            CheckMethodTemplate::Connect { send, .. } => send.clone(),
            CheckMethodTemplate::Command { .. } => None,
        };
        let checks = [&self.ready, &self.health, &self.probe];
        let mut texts = self.files.values().cloned().chain(checks.into_iter().filter_map(sends));
        if plain || !texts.any(|t| t.contains(Placeholder::Password)) {
            return Ok(());
        }
        Err(EngineError::config(
            "app_password in secrets.toml is written into the database's files: use only a-z, A-Z, 0-9, '-', \
             '_', '.' and '~' in it",
        ))
    }

    /// The URIs that clients use for these endpoints. If the database has a URI format with several hosts,
    /// the result is one URI with all endpoints. Otherwise it is one URI for each endpoint, in the same
    /// order.
    #[must_use]
    pub fn uris(&self, endpoints: &[HostPort], user: &str, password: &str) -> Vec<String> {
        let Some(uri) = &self.uri else {
            return endpoints.iter().map(|at| format!("tcp://{at}")).collect();
        };
        let hosts = endpoints.iter().map(ToString::to_string).collect::<Vec<_>>().join(",");
        let one = |at: &HostPort| {
            uri.render(|p| match p {
                Placeholder::Hosts => hosts.clone(),
                Placeholder::Host => match &at.host {
                    HostAddress::Ip(IpAddr::V6(a)) => format!("[{a}]"),
                    host => host.to_string(),
                },
                Placeholder::Port => at.port.to_string(),
                Placeholder::User => escape(user),
                Placeholder::Password => escape(password),
                _ => String::new(),
            })
        };
        let every = if uri.contains(Placeholder::Hosts) { 1 } else { endpoints.len() };
        endpoints.iter().take(every).map(one).collect()
    }
}

/// The environment of the database. PATH is the only variable that depends on the agent's environment.
/// Messages are in English.
fn environment(
    placeholders: &Placeholders,
    folders: &[PathBuf],
    own: impl Iterator<Item = (String, String)>,
) -> Vec<(String, String)> {
    let path = folders.iter().map(|f| f.display().to_string()).collect::<Vec<_>>().join(":");
    let home = placeholders.run.display().to_string();
    let base = [("PATH", path.as_str()), ("LC_ALL", "C"), ("LANG", "C"), ("HOME", home.as_str())];
    let mut all: BTreeMap<String, String> = base.map(|(k, v)| (k.to_owned(), v.to_owned())).into();
    if trine_platform::temp_disk(&placeholders.dir).is_some() {
        all.insert("TMPDIR".to_owned(), format!("{home}/tmp"));
    }
    all.extend(own);
    all.into_iter().collect()
}

fn short_enough(path: PathBuf) -> Result<PathBuf, EngineError> {
    if path.as_os_str().len() <= SOCKET_LIMIT {
        return Ok(path);
    }
    Err(EngineError::config(format!(
        "database.listen: the path of the unix socket, {}, is longer than {SOCKET_LIMIT} bytes: use a \
         shorter one",
        path.display()
    )))
}

/// Percent-encodes all characters except the unreserved ones of RFC 3986.
fn escape(s: &str) -> String {
    let plain = |b: u8| b.is_ascii_alphanumeric() || b"-._~".contains(&b);
    s.bytes().map(|b| if plain(b) { char::from(b).to_string() } else { format!("%{b:02X}") }).collect()
}
