//! Creates the files of a new cluster: its CA, and the certificates, secrets and configuration of each node.

use std::fs::{OpenOptions, Permissions};
use std::io::Write;
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::{fs, io};

use rand::RngExt;
use rand::distr::Alphanumeric;
use toml::{Table, Value};
use trine_config::{CONFIG_FILE, Config, SECRETS_FILE, STORE_KEY_FILE, Secrets};
use trine_platform::{HostAddress, if_found};
use trine_protocol::NodeName;
use trine_store::Keyring;
use trine_transport::Authority;

use crate::args::{CertArgs, NodeSpec};
use crate::failure::{CliResult, Failure, error_chain};
use crate::{print, settings};

/// The checked configuration of a new cluster, before any file is written.
pub(crate) struct ClusterPlan {
    pub(crate) cluster: String,
    pub(crate) cluster_id: String,
    pub(crate) secrets: Secrets,
    nodes: Vec<PlannedNode>,
}

struct PlannedNode {
    spec: NodeSpec,
    text: String,
    config: Config,
}

/// The input for a [`ClusterPlan`].
pub(crate) struct ClusterSpec<'a> {
    pub(crate) cluster: &'a str,
    pub(crate) engine: &'a str,
    pub(crate) nodes: &'a [NodeSpec],
    pub(crate) overrides: &'a Table,
    /// The file that the overrides come from, for messages.
    pub(crate) file: Option<&'a Path>,
    /// Whether the nodes are a trial on a machine that has other work.
    pub(crate) is_local: bool,
}

impl ClusterSpec<'_> {
    /// The text of the `trine.toml` of the node whose folder is `dir`.
    pub(crate) fn config_text(&self, cluster_id: &str, node: &NodeSpec, dir: &Path) -> CliResult<String> {
        let engine = &*trine_config::engine_name(self.engine);
        let mut table = Table::new();
        table.insert("cluster".into(), self.cluster.into());
        table.insert("cluster_id".into(), cluster_id.into());
        table.insert("node".into(), node.name.as_str().into());
        let path = dir
            .to_str()
            .ok_or_else(|| Failure::wrong_use(format!("{} is not UTF-8: use another path", dir.display())))?;
        table.insert("dir".into(), path.into());
        table.insert("members".into(), Value::Array(self.nodes.iter().map(member_table).collect()));
        // These are not the defaults of the settings, because an upgrade must not change an existing cluster.
        let mut of_engine = Table::from_iter([("kind".to_owned(), engine.into())]);
        if !self.is_local {
            of_engine.insert("machine_percent".into(), 100.into());
        }
        table.insert("engine".into(), of_engine.into());
        if self.nodes.len() > 1 && matches!(engine, "postgres" | "mariadb" | "mysql") {
            let limit = Table::from_iter([("max_backlog_ms".into(), 1000.into())]);
            table.insert("flow_control".into(), limit.into());
        }
        settings::merge(&mut table, self.overrides.clone());
        settings::to_toml(&table)
    }
}

impl ClusterPlan {
    /// Creates and checks the configuration of every node, in memory. `dir_of` returns the folder of a node.
    pub(crate) fn new(wanted: &ClusterSpec<'_>, dir_of: impl Fn(&NodeSpec) -> PathBuf) -> CliResult<Self> {
        Self::with_id(wanted, uuid::Uuid::new_v4().to_string(), dir_of)
    }

    /// Like [`new`](Self::new), for a cluster that has its id already.
    pub(crate) fn with_id(
        wanted: &ClusterSpec<'_>,
        cluster_id: String,
        dir_of: impl Fn(&NodeSpec) -> PathBuf,
    ) -> CliResult<Self> {
        // Not in `config_text`, with which a group of one writes its file again at each start.
        let defaults = match &*trine_config::engine_name(wanted.engine) {
            "postgres" | "mariadb" => "engine.statistics = true",
            _ => "",
        };
        let (mut overrides, mut nodes) = (defaults.parse().unwrap_or_default(), Vec::new());
        settings::merge(&mut overrides, wanted.overrides.clone());
        let wanted = &ClusterSpec { overrides: &overrides, ..*wanted };
        for spec in wanted.nodes {
            let text = wanted.config_text(&cluster_id, spec, &dir_of(spec))?;
            let config = settings::check_config(&text, wanted.file)?;
            nodes.push(PlannedNode { spec: spec.clone(), text, config });
        }
        Ok(Self { cluster: wanted.cluster.to_owned(), cluster_id, secrets: new_secrets(), nodes })
    }

    /// Refuses a description with which a cluster without data would not work.
    pub(crate) fn check_description(&self) -> CliResult {
        let volume = self.configs().find_map(|config| config.volume.as_ref());
        volume.map_or(Ok(()), |volume| volume.database.check_new()).map_err(Failure::wrong_use)
    }

    /// Refuses this machine's database if trine does not know its version.
    pub(crate) fn check_version(&self) -> CliResult {
        let refused = self.configs().next().map_or(Ok(()), trine_engine::refuse_unknown_version);
        refused.map_err(|error| Failure::wrong_use(error.chain()))
    }

    /// The configuration of every node.
    pub(crate) fn configs(&self) -> impl Iterator<Item = &Config> {
        self.nodes.iter().map(|n| &n.config)
    }

    /// The configuration of a node, and its text.
    pub(crate) fn node(&self, name: &NodeName) -> Option<(&Config, &str)> {
        self.nodes.iter().find(|node| node.spec.name == *name).map(|node| (&node.config, node.text.as_str()))
    }

    /// The node that creates the cluster: the first one that may lead.
    fn seed(&self) -> Option<&PlannedNode> {
        self.nodes.iter().find(|n| n.spec.voter && n.config.me.priority > 0)
    }

    /// The configuration of the node that creates the cluster, and its text.
    pub(crate) fn seed_config(&self) -> CliResult<(&Config, &str)> {
        let seed = self.seed().map(|node| (&node.config, node.text.as_str()));
        seed.ok_or_else(|| Failure::wrong_use("no node may lead, so no node can have the first copy"))
    }

    /// Refuses a folder `out` that is in use.
    pub(crate) fn check_unused(&self, out: &Path) -> CliResult {
        for entry in list_entries(out)? {
            // The folder of a node may already exist, as the mount point of its disk.
            let is_node = self.configs().any(|config| config.node.as_str() == entry);
            if !is_node || !list_entries(&out.join(&entry))?.is_empty() {
                return Err(already_contains(out, &entry));
            }
        }
        Ok(())
    }

    /// Writes all files into `out`, which must be empty or missing. Overwrites no file.
    pub(crate) fn write(&self, out: &Path) -> CliResult {
        self.write_to(out, |config| out.join(config.node.as_str()))
    }

    /// Like [`write`](Self::write), but `folder_of` says where the files of each node go.
    pub(crate) fn write_to(&self, out: &Path, folder_of: impl Fn(&Config) -> PathBuf) -> CliResult {
        create_folder(out, 0o755)?;
        let authority = Authority::create(&self.cluster_id)
            .map_err(|e| Failure::with_cause("can't create the CA", &e))?;
        let (ca_cert, ca_key) = authority.to_pem();
        create_folder(&out.join("ca"), 0o700)?;
        create_file(&out.join("ca/ca.pem"), &ca_cert, 0o644)?;
        create_file(&out.join("ca/ca.key"), &ca_key, 0o600)?;
        for node in &self.nodes {
            let name = &node.spec.name;
            let dir = folder_of(&node.config);
            create_folder(&dir, 0o755)?;
            create_certificates(&authority, name, &node.config.certified_addresses(), &dir.join("tls"))?;
            let path = dir.join(SECRETS_FILE);
            self.secrets.create(&path).map_err(|e| io_failure("write", &path, &e))?;
            create_file(&dir.join(CONFIG_FILE), &node.text, 0o600)?;
            complete_store_key(&out.join("ca"), &node.config, &dir)?;
        }
        if let Some(seed) = self.seed() {
            let text = format!("{}\n", self.cluster_id);
            create_file(&folder_of(&seed.config).join("seed"), &text, 0o644)?;
        }
        Ok(())
    }
}

/// Creates the certificates of a node: one for the agent, which clients see at `addresses`, and one for the
/// database.
pub(crate) fn create_certificates(
    authority: &Authority,
    node: &NodeName,
    addresses: &[HostAddress],
    tls: &Path,
) -> CliResult {
    let failed = |e| Failure::with_cause(format!("can't create the certificate of {node}"), &e);
    let (cert, key) = authority.issue(node, addresses).map_err(failed)?;
    create_folder(tls, 0o755)?;
    create_file(&tls.join("ca.pem"), &authority.to_pem().0, 0o644)?;
    create_file(&tls.join("node.pem"), &cert, 0o644)?;
    create_file(&tls.join("node.key"), &key, 0o600)?;
    create_database_certificate(authority, node, tls)
}

fn create_database_certificate(authority: &Authority, node: &NodeName, tls: &Path) -> CliResult {
    let failed = |e| Failure::with_cause(format!("can't create the certificate of {node}'s database"), &e);
    let (cert, key) = authority.issue_for_database(node).map_err(failed)?;
    create_file(&tls.join("database.key"), &key, 0o600)?;
    create_file(&tls.join("database.pem"), &cert, 0o644)
}

/// Creates a certificate for the database of a node that an older version has created without one. Does
/// nothing if the CA's key is not in `ca`.
pub(crate) fn complete_certificates(ca: &Path, config: &Config) -> CliResult {
    if config.shares_certificate() && ca.join("ca.key").exists() {
        create_database_certificate(&load_ca(ca)?, &config.node, &config.dir.join("tls"))?;
    }
    Ok(())
}

/// Gives a node with a store the cluster's key, unless the node has a key file. `dir` is where the node's
/// folder is now. The cluster's key is in the folder `ca`, and is created there if it is missing.
pub(crate) fn complete_store_key(ca: &Path, config: &Config, dir: &Path) -> CliResult {
    let (original, copy) = (ca.join(STORE_KEY_FILE), dir.join(STORE_KEY_FILE));
    if config.store.as_ref().is_none_or(|store| store.key_file != config.dir.join(STORE_KEY_FILE))
        || copy.exists()
    {
        return Ok(());
    }
    if !original.exists() {
        create_file(&original, &Keyring::generate()?.to_file(), 0o600)?;
        print::note(format!(
            "Keep a copy of {}\noutside the cluster: without it, no backup can be restored.",
            original.display()
        ));
    }
    create_file(&copy, &fs::read_to_string(&original).map_err(|e| io_failure("read", &original, &e))?, 0o600)
}

/// Reads the cluster's CA from the folder that `trine init` has created.
pub(crate) fn load_ca(folder: &Path) -> CliResult<Authority> {
    let read = |name: &str| {
        let path = folder.join(name);
        trine_config::typed::read_text(&path).map_err(|e| io_failure("read", &path, &e))
    };
    let made = Authority::from_pem(&read("ca.pem")?, &read("ca.key")?);
    made.map_err(|e| Failure::with_cause(format!("can't use the CA in {}", folder.display()), &e))
}

/// `trine cert`.
pub(crate) fn cert(args: &CertArgs) -> CliResult {
    let authority = load_ca(&args.ca)?;
    if let Some(first) = list_entries(&args.out)?.first() {
        return Err(already_contains(&args.out, first));
    }
    create_certificates(&authority, &args.node, &args.addresses, &args.out)?;
    print::line(format!(
        "Created the certificates of {} in {}.\nNext: copy them to tls/ in the node directory, and keep the \
         file modes. A running agent loads them by itself.",
        args.node,
        args.out.display()
    ));
    Ok(())
}

/// The refusal of a folder that must be empty.
pub(crate) fn already_contains(folder: &Path, entry: &str) -> Failure {
    Failure::wrong_use(format!("{} already contains {entry}; nothing was overwritten", folder.display()))
        .hint("use a new or an empty directory")
}

fn member_table(spec: &NodeSpec) -> Value {
    let mut m = Table::new();
    m.insert("name".into(), spec.name.as_str().into());
    m.insert("zone".into(), spec.zone.clone().into());
    m.insert("address".into(), spec.address.to_string().into());
    if let Some(priority) = spec.priority {
        m.insert("priority".into(), i64::from(priority).into());
    }
    if !spec.voter {
        m.insert("voter".into(), false.into());
    }
    Value::Table(m)
}

/// The passwords and the token of a new cluster.
pub(crate) fn new_secrets() -> Secrets {
    Secrets {
        api_token: random_secret(),
        superuser_password: random_secret(),
        app_password: random_secret(),
        notify: std::collections::BTreeMap::new(),
    }
}

/// A random string of 32 letters and digits, which has 190 bits of entropy.
fn random_secret() -> String {
    rand::rng().sample_iter(Alphanumeric).take(32).map(char::from).collect()
}

pub(crate) fn io_failure(what: &str, path: &Path, error: &io::Error) -> Failure {
    let failure = Failure::failed(format!("can't {what} {}: {}", path.display(), error_chain(error)));
    match error.kind() {
        io::ErrorKind::PermissionDenied => failure.hint("use a directory that this user may write to"),
        io::ErrorKind::StorageFull => {
            failure.hint("the disk is full: free some space, or use a directory on another disk")
        }
        _ => failure,
    }
}

/// Creates a folder with exactly this mode, whatever the umask is, and its missing parents. An existing
/// folder is not changed.
pub(crate) fn create_folder(path: &Path, mode: u32) -> CliResult {
    let made = || -> io::Result<()> {
        if path.is_dir() {
            return Ok(());
        }
        fs::DirBuilder::new().recursive(true).mode(0o755).create(path)?;
        fs::set_permissions(path, Permissions::from_mode(mode))
    };
    made().map_err(|e| io_failure("create", path, &e))
}

pub(crate) fn create_file(path: &Path, text: &str, mode: u32) -> CliResult {
    let made = || -> io::Result<()> {
        let mut f = OpenOptions::new().write(true).create_new(true).mode(mode).open(path)?;
        f.set_permissions(Permissions::from_mode(mode))?;
        f.write_all(text.as_bytes())?;
        f.sync_all().and_then(|()| sync_name(path))
    };
    made().map_err(|e| io_failure("write", path, &e))
}

/// Flushes the folder that has this entry. Without this, a power cut can undo the entry.
fn sync_name(path: &Path) -> io::Result<()> {
    let folder = path.parent().filter(|folder| !folder.as_os_str().is_empty());
    fs::File::open(folder.unwrap_or(Path::new(".")))?.sync_all()
}

/// Renames a file or a folder, so that no power cut brings the old one back.
pub(crate) fn rename_durably(from: &Path, to: &Path) -> io::Result<()> {
    fs::rename(from, to)?;
    sync_name(to).and_then(|()| sync_name(from))
}

/// Gives a file a new content, in one step and durably.
pub(crate) fn replace_text(path: &Path, text: &str) -> CliResult {
    let mut fresh = path.to_owned();
    fresh.as_mut_os_string().push(".new");
    let replace = || {
        let mode = if_found(fs::metadata(path))?.map_or(0o644, |old| old.permissions().mode() & 0o777);
        let mut file = OpenOptions::new().write(true).create(true).truncate(true).mode(mode).open(&fresh)?;
        file.write_all(text.as_bytes()).and_then(|()| file.sync_all())?;
        rename_durably(&fresh, path)
    };
    replace().map_err(|e| io_failure("write", path, &e))
}

/// The entries of a folder, except `lost+found`. A missing folder has none.
pub(crate) fn list_entries(path: &Path) -> CliResult<Vec<String>> {
    let Some(read) = if_found(fs::read_dir(path)).map_err(|e| io_failure("read", path, &e))? else {
        return Ok(Vec::new());
    };
    let mut names = Vec::new();
    for entry in read {
        let name =
            entry.map_err(|e| io_failure("read", path, &e))?.file_name().to_string_lossy().into_owned();
        let is_of_disk = ["lost+found", trine_platform::KnownDisk::MARKER].contains(&name.as_str());
        if !is_of_disk && !trine_agent::disks::is_empty_disk(&path.join(&name)) {
            names.push(name);
        }
    }
    names.sort();
    Ok(names)
}

/// What a person does when each folder is on its machine.
pub(crate) fn last_steps(plan: &ClusterPlan, out: &Path) -> Vec<String> {
    let mut lines = Vec::new();
    if let Some(config) = plan.configs().next() {
        let dns = config.dns.iter().map(|dns| ("dns", dns.port));
        let ports = config.ports.named().into_iter().chain(dns).filter(|(_, port)| *port != 0);
        let ports: Vec<String> = ports.map(|(name, port)| format!("{name} {port}")).collect();
        lines.push(format!("  open these ports on each: {}", ports.join(", ")));
    }
    lines.push("  on each: trine check --config DIR/trine.toml".to_owned());
    lines.push("  on each: trine agent --config DIR/trine.toml".to_owned());
    lines.push("    or, with the package and /var/lib/trine: sudo systemctl enable --now trine".to_owned());
    lines.push(format!(
        "Keep {} in a safe place: with its key, anybody can add nodes to this cluster.",
        out.join("ca").display()
    ));
    lines
}
