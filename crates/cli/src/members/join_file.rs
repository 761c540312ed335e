//! The one file that a new machine needs: the first content of its folder.
//!
//! It is made from the folder of a present node, because the API hands out neither the superuser's password
//! nor the key of the store.

use std::collections::BTreeMap;
use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use toml::{Table, Value};
use trine_api::Status;
use trine_config::{CONFIG_FILE, Config, SECRETS_FILE, STORE_KEY_FILE, canonical_toml, typed};
use trine_protocol::{Member, NodeName, NodeSpecification};
use trine_transport::{Authority, Identity};

use crate::args::NewMachineArgs;
use crate::create::{already_contains, create_file, create_folder, io_failure, list_entries, load_ca};
use crate::failure::{CliResult, Failure};
use crate::place::Place;
use crate::{connect, settings};

const CA: &str = "tls/ca.pem";
const SPECIFICATION: &str = "state/specification.json";
const CERTIFICATES: [&str; 4] = ["tls/node.key", "tls/node.pem", "tls/database.key", "tls/database.pem"];

/// The files that are the same on all nodes. The first two always exist.
const SHARED: [&str; 5] = [SECRETS_FILE, CA, STORE_KEY_FILE, "secrets-history.json", "incarnation"];

#[derive(Serialize, Deserialize)]
pub(super) struct JoinFile {
    /// The text of `trine.toml`.
    config: String,
    /// The other files, by their paths in the node's folder.
    files: BTreeMap<String, String>,
}

/// What a join file is made from.
pub(super) struct Template {
    config: Table,
    /// The node's folder on the new machine.
    dir: PathBuf,
    files: BTreeMap<String, String>,
    authority: Authority,
}

impl Template {
    pub(super) fn open(args: &NewMachineArgs, status: &Status) -> CliResult<Self> {
        let target = &args.options.target;
        let place = Place::find(target.config.as_deref(), target.dir.as_deref())?;
        let reports = |name| status.node(name).is_some_and(|node| node.agent_version.is_some());
        let source = match &place {
            Some(Place::Local(cluster)) => {
                cluster.nodes.iter().find(|n| reports(&n.name)).map(|n| n.config())
            }
            Some(Place::Solo(_)) => {
                return Err(Failure::wrong_use(
                    "a group of one has no members: restore its store into a cluster",
                ));
            }
            other => other.as_ref().map(Place::config),
        };
        let source = source.transpose()?.filter(|config| config.cluster_id == status.cluster_id);
        let source = source.ok_or_else(|| {
            Failure::wrong_use("a new machine needs the cluster's secrets, which only the nodes have")
                .hint("run the command with sudo on a node")
        })?;
        let (folder, mut files) = (connect::folder_of(&source), BTreeMap::new());
        for (place, name) in SHARED.into_iter().enumerate() {
            match typed::read_text(folder.join(name)) {
                Ok(text) => drop(files.insert(name.to_owned(), text)),
                Err(error) if error.kind() == ErrorKind::NotFound && place >= 2 => {}
                Err(error) => return Err(io_failure("read", &folder.join(name), &error)),
            }
        }
        let ca_dir = args.ca_dir.clone().unwrap_or_else(|| folder.with_file_name("ca"));
        let hint = "name the ca/ directory of `trine init` with --ca-dir";
        let authority = load_ca(&ca_dir).map_err(|failure| failure.hint(hint))?;
        let (cert, key) = authority.issue(&args.node, &[]).map_err(|e| Failure::with_cause("the CA", &e))?;
        if Identity::load(files.get(CA).map_or("", String::as_str), &cert, &key, &source.cluster_id).is_err()
        {
            let message = format!("{} does not have this cluster's present CA", ca_dir.display());
            return Err(Failure::wrong_use(message).hint(hint));
        }
        let text = typed::read_text(&source.file).map_err(|e| io_failure("read", &source.file, &e))?;
        let mut dir = source.dir.clone();
        if dir.ends_with(source.node.as_str()) {
            dir.set_file_name(args.node.as_str());
        }
        Ok(Self { config: parse_table(&text)?, dir, files, authority })
    }

    pub(super) fn file_for(self, name: &NodeName, specification: &NodeSpecification) -> CliResult<JoinFile> {
        let Self { config: mut table, dir, mut files, authority } = self;
        table.insert("node".into(), name.as_str().into());
        table.insert("dir".into(), dir.display().to_string().into());
        table.remove("listen");
        let members = || specification.members.iter().flatten();
        table.insert("members".into(), members().map(|(n, m)| member_table(n, m)).collect::<Vec<_>>().into());
        if settings::check_config(&settings::to_toml(&table)?, None).is_err() {
            // A file may name only such voters as a new cluster may have. This list says whom to ask.
            let contact = |(n, m): (&NodeName, &Member)| {
                member_table(n, &Member { voter: n == name, priority: m.priority.max(1), ..m.clone() })
            };
            table.insert("members".into(), members().map(contact).collect::<Vec<_>>().into());
            settings::unset(&mut table, &["sync".to_owned(), "acks".to_owned()]);
        }
        let config = settings::to_toml(&table)?;
        let in_force = settings::check_config(&config, None)?.with_specification(specification)?;
        // This machine's clock may be behind that of the node which has revoked the old certificates.
        let revoked = specification.machines.revoked.get(name).copied().unwrap_or(0);
        let issued_ms = authority.time_ms().max(revoked);
        let authority = authority.at_time(issued_ms);
        let failed = |e| Failure::with_cause(format!("can't create the certificate of {name}"), &e);
        let (cert, key) = authority.issue(name, &in_force.certified_addresses()).map_err(failed)?;
        let (database_cert, database_key) = authority.issue_for_database(name).map_err(failed)?;
        files.extend(CERTIFICATES.map(str::to_owned).into_iter().zip([
            key,
            cert,
            database_key,
            database_cert,
        ]));
        files.insert(SPECIFICATION.to_owned(), serde_json::json!(specification).to_string());
        Ok(JoinFile { config, files })
    }
}

impl JoinFile {
    pub(super) fn write(&self, path: &Path) -> CliResult {
        create_file(path, &format!("{:#}\n", serde_json::json!(self)), 0o600)
    }

    pub(super) fn read(path: &Path) -> CliResult<Self> {
        let text = typed::read_text(path).map_err(|e| io_failure("read", path, &e))?;
        serde_json::from_str(&text).map_err(|e| {
            Failure::wrong_use(format!("{} is not a complete file of `trine node add`: {e}", path.display()))
        })
    }

    /// Fills the node's folder. Overwrites nothing, and goes on where an earlier call has ended.
    pub(super) fn unpack(&self, dir: Option<&Path>) -> CliResult<Config> {
        let mut table = parse_table(&self.config)?;
        if let Some(dir) = dir {
            let dir = std::path::absolute(dir).map_err(|e| io_failure("use", dir, &e))?;
            table.insert("dir".into(), dir.display().to_string().into());
        }
        let config = settings::to_toml(&table)?;
        let dir = settings::check_config(&config, None)?.dir;
        let [key, ..] = CERTIFICATES;
        let is_begun = fs::read_to_string(dir.join(key)).is_ok_and(|text| self.files.get(key) == Some(&text));
        if let Some(entry) = list_entries(&dir)?.first().filter(|_| !is_begun) {
            return Err(already_contains(&dir, entry));
        }
        for (folder, mode) in [(dir.clone(), 0o755), (dir.join("tls"), 0o755), (dir.join("state"), 0o700)] {
            create_folder(&folder, mode)?;
        }
        let names = CERTIFICATES.into_iter().chain(SHARED).chain([SPECIFICATION]);
        let files = names.filter_map(|name| Some((name, self.files.get(name)?)));
        for (name, text) in files.chain([(CONFIG_FILE, &config)]).filter(|(name, _)| !dir.join(name).exists())
        {
            let is_secret = name.ends_with("key")
                || name.starts_with("secrets")
                || [SPECIFICATION, CONFIG_FILE].contains(&name);
            create_file(&dir.join(name), text, if is_secret { 0o600 } else { 0o644 })?;
        }
        Ok(Config::load(&dir.join(CONFIG_FILE))?)
    }
}

pub(super) fn check_creatable(path: &Path) -> CliResult {
    create_file(path, "", 0o600).map_err(|failure| failure.hint("name a new file with --out"))?;
    fs::remove_file(path).map_err(|e| io_failure("remove", path, &e))
}

fn parse_table(text: &str) -> CliResult<Table> {
    toml::from_str(&canonical_toml(text)).map_err(|e| Failure::with_cause(CONFIG_FILE, &e))
}

fn member_table(name: &NodeName, member: &Member) -> Value {
    let mut table = Table::try_from(member).unwrap_or_default();
    table.insert("name".into(), name.as_str().into());
    table.into()
}
