//! The arguments of `trine user-data`. They are also the keys of `launch.json`, which the scripts in
//! contrib/launch read.

use std::collections::BTreeMap;
use std::path::PathBuf;

use clap::{Args, ValueEnum};
use serde::{Serialize, Serializer};

use super::value;

const PROGRAMS: [&str; 13] = [
    "secret-get",
    "secret-put",
    "instance-id",
    "instance-gone",
    "instance-end",
    "volume-attach",
    "volume-grow",
    "name-take",
    "notice",
    "notice-done",
    "ready",
    "registry-password",
    "fetch",
];

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, ValueEnum)]
#[serde(rename_all = "lowercase")]
pub(crate) enum LaunchRole {
    Solo,
    Replica,
    Node,
}

#[derive(Debug, Args, Serialize)]
pub(crate) struct UserDataArgs {
    /// A group of one, a read replica, or a node of a cluster
    #[arg(ignore_case = true)]
    pub(crate) role: LaunchRole,
    /// The cluster's name
    #[arg(long, value_name = "NAME", default_value = "main")]
    pub(crate) cluster: String,
    /// The database: postgres, mariadb, mysql, or volume for any other (--set preset=redis)
    #[arg(long, default_value = "postgres", value_parser = value::engine)]
    pub(crate) engine: String,
    /// Settings to merge into trine.toml
    #[arg(long, value_name = "FILE")]
    #[serde(skip)]
    pub(crate) config: Option<PathBuf>,
    /// One setting of trine.toml, such as database.image=redis:7; may be repeated
    #[arg(long, value_name = "KEY=VALUE")]
    pub(crate) set: Vec<String>,
    /// For a node: which of the members it is
    #[arg(long, value_name = "NAME", required_if_eq("role", "node"), requires = "members")]
    pub(crate) node: Option<String>,
    /// For a node: NAME=HOST,zone=ZONE; repeat it for each member
    #[arg(long = "member", value_name = "NODE", requires = "node")]
    pub(crate) members: Vec<String>,
    /// For a replica behind the nodes' reader endpoints: a node's API; may be repeated
    #[arg(long, value_name = "URL")]
    pub(crate) api: Vec<String>,
    /// For a group of one or a replica: a further argument of `trine agent`; may be repeated
    #[arg(long = "agent-arg", value_name = "ARG", allow_hyphen_values = true, conflicts_with = "node")]
    pub(crate) agent_args: Vec<String>,

    /// The deb or rpm of trine [default: the machine's image has it]
    #[arg(long, value_name = "URL", requires = "package_sha256", help_heading = "Software")]
    pub(crate) package_url: Option<String>,
    /// The package's checksum
    #[arg(long, value_name = "HEX", requires = "package_url", help_heading = "Software")]
    #[arg(value_parser = checksum)]
    package_sha256: Option<String>,
    /// A package in place of the default (the database, or Docker); may be repeated
    #[arg(long = "install", value_name = "NAME", help_heading = "Software")]
    pub(crate) packages: Vec<String>,
    /// Commands for bash that run first, for example to add a repository
    #[arg(long, value_name = "TEXT", help_heading = "Software")]
    pub(crate) prepare: Option<String>,
    /// Log in to the image's registry as this user
    #[arg(long, value_name = "NAME", help_heading = "Software")]
    registry_user: Option<String>,

    /// The store: s3://BUCKET/PREFIX, or a directory below --mount-path
    #[arg(long, value_name = "URL", required_unless_present = "node", help_heading = "Store")]
    pub(crate) store: Option<String>,
    /// The file system with the store, such as HOST:/
    #[arg(long, value_name = "SOURCE", help_heading = "Store")]
    mount_source: Option<String>,
    /// Where it is mounted. Without --mount-source, the launch waits for a mount there
    #[arg(long, value_name = "DIR", default_value = "/mnt/store", help_heading = "Store")]
    pub(crate) mount_path: String,
    /// Its type [default: nfs4]
    #[arg(long, value_name = "TYPE", requires = "mount_source", help_heading = "Store")]
    mount_type: Option<String>,
    /// Its options [default: those that a store on NFS needs]
    #[arg(long, value_name = "LIST", requires = "mount_source", help_heading = "Store")]
    mount_options: Option<String>,
    /// Copy the store into this one regularly
    #[arg(long, value_name = "URL", requires = "store", help_heading = "Store")]
    pub(crate) backup_store: Option<String>,
    /// The pause between two copies [default: 300]
    #[arg(long, value_name = "SECONDS", requires = "backup_store", help_heading = "Store")]
    #[arg(value_parser = value::seconds)]
    pub(crate) backup_every_s: Option<u64>,

    /// The directory with the provider's programs, such as /usr/lib/trine/aws
    #[arg(long, value_name = "DIR", help_heading = "Provider")]
    pub(crate) programs: Option<String>,
    /// Commands for bash in place of one program, such as secret-get; may be repeated
    #[arg(long = "command", value_name = "NAME=TEXT", value_parser = command, help_heading = "Provider")]
    #[serde(serialize_with = "as_map")]
    pub(crate) commands: Vec<(String, String)>,
    /// A variable for the programs and the agent; may be repeated
    #[arg(long, value_name = "NAME=VALUE", value_parser = variable, help_heading = "Provider")]
    #[serde(serialize_with = "as_map")]
    env: Vec<(String, String)>,
    /// A variable whose value secret-get fetches; may be repeated
    #[arg(long, value_name = "NAME=SECRET_NAME", value_parser = variable, help_heading = "Provider")]
    #[serde(serialize_with = "as_map")]
    pub(crate) secret_env: Vec<(String, String)>,
}

fn as_map<S: Serializer>(pairs: &[(String, String)], serializer: S) -> Result<S::Ok, S::Error> {
    pairs.iter().cloned().collect::<BTreeMap<_, _>>().serialize(serializer)
}

fn checksum(text: &str) -> Result<String, &'static str> {
    let is_valid = text.len() == 64 && text.bytes().all(|b| b.is_ascii_hexdigit());
    is_valid.then(|| text.to_owned()).ok_or("use the 64 digits that sha256sum prints")
}

fn command(text: &str) -> Result<(String, String), String> {
    match text.split_once('=') {
        Some((name, text)) if PROGRAMS.contains(&name) => Ok((name.to_owned(), text.to_owned())),
        _ => Err(format!("use NAME=TEXT, with one of these names: {}", PROGRAMS.join(", "))),
    }
}

fn variable(text: &str) -> Result<(String, String), &'static str> {
    let is_name = |name: &str| {
        name.starts_with(|c: char| !c.is_ascii_digit())
            && name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_')
    };
    match text.split_once('=') {
        Some((name, value)) if is_name(name) => Ok((name.to_owned(), value.to_owned())),
        _ => Err("use NAME=VALUE, with letters, digits and _ in the name"),
    }
}
