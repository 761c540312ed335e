//! The arguments for creating a cluster, and for running a node.

use std::path::PathBuf;

use clap::Args;
use trine_platform::HostAddress;
use trine_protocol::NodeName;

use super::replica::ReplicaArgs;
use super::solo::SoloArgs;
use super::value;

#[derive(Debug, Args)]
pub(crate) struct InitArgs {
    /// The cluster's name
    #[arg(long)]
    pub(crate) cluster: String,
    /// A node: NAME=ADDRESS,zone=ZONE[,priority=N][,voter=false]; repeat it for each node
    #[arg(long = "node", required = true, value_name = "NODE")]
    pub(crate) nodes: Vec<NodeSpec>,
    /// The directory in which to create the nodes' directories
    #[arg(long, value_name = "DIR")]
    pub(crate) out: PathBuf,
    /// Where each node's directory will be on its machine [default: the same path as here]
    #[arg(long, value_name = "PATH")]
    pub(crate) node_dir: Option<PathBuf>,
    /// The database: postgres, mariadb, mysql, or volume for any other (--set preset=redis)
    #[arg(long, default_value = "postgres", value_parser = value::engine)]
    pub(crate) engine: String,
    /// Settings to merge into each node's trine.toml
    #[arg(long, value_name = "FILE")]
    pub(crate) config: Option<PathBuf>,
    /// One setting of trine.toml, such as timing.lease_ms=2000; may be repeated
    #[arg(long, value_name = "KEY=VALUE")]
    pub(crate) set: Vec<String>,
    #[command(flatten)]
    pub(crate) source: super::site::SourceArgs,
}

#[derive(Debug, Args)]
pub(crate) struct SecretsArgs {
    /// The directory for the files. If it has a cluster's secrets, they stay
    #[arg(long, value_name = "DIR")]
    pub(crate) out: PathBuf,
    /// A file with the password of app [default: a random one]
    #[arg(long, value_name = "FILE")]
    pub(crate) password_file: Option<PathBuf>,
    #[command(flatten)]
    pub(crate) source: super::site::SourceArgs,
    /// With --follow: the file with settings that `trine node prepare` will get
    #[arg(long, value_name = "FILE", requires = "follow")]
    pub(crate) config: Option<PathBuf>,
    /// With --follow: a setting that it will get; may be repeated
    #[arg(long, value_name = "KEY=VALUE", requires = "follow")]
    pub(crate) set: Vec<String>,
}

#[derive(Debug, Args)]
#[command(override_usage = "trine node prepare NAME --cluster NAME --node NODE --secrets DIR")]
pub(crate) struct PrepareArgs {
    /// This node's name
    #[arg(value_parser = value::node)]
    pub(crate) name: NodeName,
    /// The cluster's name
    #[arg(long)]
    pub(crate) cluster: String,
    /// A member: NAME=ADDRESS,zone=ZONE[,priority=N][,voter=false]; repeat it for each node
    #[arg(long = "node", required = true, value_name = "NODE")]
    pub(crate) nodes: Vec<NodeSpec>,
    /// The directory with the files of `trine node create-secrets`. It is only read
    #[arg(long, value_name = "DIR")]
    pub(crate) secrets: PathBuf,
    /// The node directory
    #[arg(long, value_name = "DIR", default_value = super::OWN_DIR)]
    pub(crate) dir: PathBuf,
    /// If this file exists, the node may bootstrap the cluster, and the file is deleted. Give it to one node
    #[arg(long, value_name = "FILE")]
    pub(crate) seed: Option<PathBuf>,
    /// A further name for the node's first certificate, such as that of a load balancer; may be repeated
    #[arg(long = "address", value_name = "ADDRESS")]
    pub(crate) addresses: Vec<HostAddress>,
    /// The database: postgres, mariadb, mysql, or volume for any other (--set preset=redis)
    #[arg(long, default_value = "postgres", value_parser = value::engine)]
    pub(crate) engine: String,
    /// Settings to merge into trine.toml
    #[arg(long, value_name = "FILE")]
    pub(crate) config: Option<PathBuf>,
    /// One setting of trine.toml, such as timing.lease_ms=2000; may be repeated
    #[arg(long, value_name = "KEY=VALUE")]
    pub(crate) set: Vec<String>,
}

#[derive(Debug, Args)]
pub(crate) struct CertArgs {
    /// The directory with the cluster's CA, which `trine init` has created: ca.pem and ca.key
    #[arg(long, value_name = "DIR")]
    pub(crate) ca: PathBuf,
    /// The node's name
    #[arg(long, value_name = "NAME", value_parser = value::node)]
    pub(crate) node: NodeName,
    /// An address or a name at which others reach the node; may be repeated
    #[arg(long = "address", value_name = "ADDRESS", required = true)]
    pub(crate) addresses: Vec<HostAddress>,
    /// The directory for the certificates: a new or an empty one
    #[arg(long, value_name = "DIR")]
    pub(crate) out: PathBuf,
}

#[derive(Debug, Args)]
pub(crate) struct AgentArgs {
    /// The node's configuration. With --solo or --replica: settings to merge into it [default for a node of a
    /// cluster: /var/lib/trine/trine.toml]
    #[arg(long, value_name = "FILE")]
    pub(crate) config: Option<PathBuf>,
    /// Leave the terminal's session (for local clusters)
    #[arg(long, hide = true)]
    pub(crate) session: bool,
    /// Only say whether the agent would start, and with which versions (for an agent that restarts)
    #[arg(long, hide = true, conflicts_with = "replica")]
    pub(crate) probe: bool,
    #[command(flatten)]
    pub(crate) instance: SoloArgs,
    #[command(flatten)]
    pub(crate) replica: ReplicaArgs,
}

#[derive(Debug, Args)]
pub(crate) struct AdoptArgs {
    /// The seed node's configuration
    #[arg(long, value_name = "FILE", default_value = super::cluster::OWN_CONFIG)]
    pub(crate) config: PathBuf,
    /// The data directory. Shut its database down cleanly first
    #[arg(long, value_name = "DIR")]
    pub(crate) data: PathBuf,
}

/// A node to be made.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct NodeSpec {
    pub(crate) name: NodeName,
    pub(crate) address: HostAddress,
    pub(crate) zone: String,
    pub(crate) priority: Option<u32>,
    pub(crate) voter: bool,
}

impl std::str::FromStr for NodeSpec {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let (name, rest) = text.split_once('=').ok_or("use NAME=ADDRESS,zone=ZONE")?;
        let name = name.parse::<NodeName>().map_err(|e| e.to_string())?;
        let mut parts = rest.split(',').map(str::trim);
        let address = parts.next().unwrap_or_default();
        let address =
            address.parse::<HostAddress>().map_err(|why| format!("{address:?} is not an address: {why}"))?;
        let mut spec = Self { name, address, zone: String::new(), priority: None, voter: true };
        for part in parts {
            let pair = part.split_once('=').map(|(key, value)| (key.to_ascii_lowercase(), value));
            match pair.as_ref().map(|(key, value)| (key.as_str(), *value)) {
                Some(("zone", zone)) => zone.clone_into(&mut spec.zone),
                None => part.clone_into(&mut spec.zone),
                Some(("priority", n)) => {
                    spec.priority = Some(n.parse().map_err(|_| format!("priority {n:?} is not a number"))?);
                }
                Some(("voter", v)) => {
                    spec.voter = v
                        .to_ascii_lowercase()
                        .parse()
                        .map_err(|_| format!("voter is true or false, not {v:?}"))?;
                }
                Some((key, _)) => return Err(format!("{key:?} is unknown: use zone, priority, voter")),
            }
        }
        if spec.zone.is_empty() {
            return Err(format!("the zone is missing: use {text},zone=ZONE"));
        }
        Ok(spec)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nodes_are_read() {
        let spec: NodeSpec = "n1=10.0.0.1,zone=a,priority=0,voter=false".parse().unwrap();
        assert_eq!(spec.zone, "a");
        assert_eq!((spec.priority, spec.voter), (Some(0), false));
        assert_eq!("n1=fd00::1,b".parse::<NodeSpec>().unwrap().zone, "b");
        assert_eq!("n1=[fd00::1],b".parse::<NodeSpec>(), "n1=fd00::1,b".parse());
        assert_eq!("n1=db1.example,b".parse::<NodeSpec>().unwrap().address.to_string(), "db1.example");
        assert_eq!("n1=10.0.0.1, Zone=a,priority=0,voter=False".parse(), Ok(spec));
        for wrong in ["n1", "N1=10.0.0.1,zone=a", "n1=a:1,zone=a", "n1=10.0.0.1", "n1=10.0.0.1,zone=a,x=1"] {
            assert!(wrong.parse::<NodeSpec>().is_err(), "{wrong}");
        }
    }
}
