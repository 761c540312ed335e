//! The arguments for backups and restores.

use std::path::PathBuf;

use clap::{ArgGroup, Args, Subcommand};
use jiff::Timestamp;
use trine_engine_core::OffsetUnit;
use trine_protocol::NodeName;
use trine_store::{RestoreTarget, StoreUrl};

use super::cluster::ClusterArgs;
use super::setup::NodeSpec;
use super::value;
use crate::since::parse_time;

pub(super) const BACKUP_HELP: &str = "Take a base backup now, or inspect the backups.

A cluster with [store] in its trine.toml archives its transaction log (WAL or binlog) every second, and \
takes a base backup every day. This command takes another one, and returns when the backup can be restored. \
A backup with a name stays until you delete it.";

pub(super) const RESTORE_HELP: &str = "Restore to a point in time (PITR) from the store, into a new cluster \
or in place.

A restore does not need the old cluster, and stops it only with --replace. After an interruption, run it \
again: it resumes with what it has already fetched. A new cluster has new passwords for app and for the \
agents; `trine endpoints` shows them. All other accounts are as they were, and so is a password in the data \
of a volume.

On this machine:
  trine restore --from URL --key-file store.key --to '10 minutes ago' --dir DIR

For three machines, on the first of them:
  trine restore --from URL --key-file store.key --out DIR \\
    --node n1=IP1,zone=a --node n2=IP2,zone=b --node n3=IP3,zone=c

Into the directories that `trine init` has created, on the first node, before its agent starts:
  trine restore --from URL --key-file store.key

With --in-place, the existing cluster is restored. It keeps its addresses, its certificates, and the \
passwords of app and of the agents. All other accounts go back to the restored time, with their passwords. \
Each node keeps its old data aside. For a local cluster:
  trine restore --in-place --to TIME --yes CLUSTER --dir DIR

On three machines: stop the agents. Then run this on one node; it says how the others join:
  trine restore --in-place --to TIME --yes CLUSTER";

#[derive(Debug, Args)]
#[command(args_conflicts_with_subcommands = true)]
pub(crate) struct BackupArgs {
    #[command(subcommand)]
    pub(crate) command: Option<BackupCommand>,
    #[command(flatten)]
    pub(crate) create: CreateBackupArgs,
}

#[derive(Debug, Args)]
pub(crate) struct CreateBackupArgs {
    /// Keep the backup under this name until it is deleted
    #[arg(long)]
    pub(crate) name: Option<String>,
    /// Store all blocks, even those that an earlier backup has
    #[arg(long)]
    pub(crate) full: bool,
    /// The node whose files are read [default: the node that archives the transaction log]
    #[arg(long, value_name = "NAME", value_parser = value::node)]
    pub(crate) node: Option<NodeName>,
    #[command(flatten)]
    pub(crate) target: ClusterArgs,
}

#[derive(Debug, Subcommand)]
pub(crate) enum BackupCommand {
    /// The same as `trine backup`
    #[command(hide = true)]
    Create(CreateBackupArgs),
    /// Show the base backups, and the times that can be restored
    List(StoreOrApiArgs),
    /// Show one base backup
    Show(ShowBackupArgs),
    /// Read and check everything in the store that a restore may need
    Verify(VerifyBackupArgs),
    /// Delete a backup that has a name
    Delete(DeleteBackupArgs),
}

/// Which store.
#[derive(Debug, Args)]
#[command(group(ArgGroup::new("store").args(["dir", "config", "from"])))]
pub(crate) struct StoreArgs {
    /// The directory of a local cluster, or of a node
    #[arg(long)]
    pub(crate) dir: Option<PathBuf>,
    /// A node's configuration [default: /var/lib/trine/trine.toml]
    #[arg(long, value_name = "FILE")]
    pub(crate) config: Option<PathBuf>,
    /// The store: file:///PATH, s3://BUCKET/PREFIX, az://… or gs://…
    #[arg(long, value_name = "URL", requires = "key_file")]
    pub(crate) from: Option<StoreUrl>,
    /// The cluster's store.key
    #[arg(long, value_name = "FILE", requires = "from")]
    pub(crate) key_file: Option<PathBuf>,
    /// The cluster's name, or its directory in the store, if the key opens several
    #[arg(long, value_name = "NAME")]
    pub(crate) cluster: Option<String>,
    /// Print one JSON object
    #[arg(long)]
    pub(crate) json: bool,
}

/// Which store, for a command that a node can also carry out for a caller without the store's key.
#[derive(Debug, Args)]
pub(crate) struct StoreOrApiArgs {
    #[command(flatten)]
    pub(crate) direct: StoreArgs,
    /// Ask this node's API, instead of the store [default: TRINE_API, on a machine without a node]
    #[arg(long, value_name = "URL", value_delimiter = ',', conflicts_with_all = ["store", "cluster"])]
    pub(crate) api: Vec<String>,
    /// A file that contains the token [default: the variable TRINE_TOKEN]
    #[arg(long, value_name = "FILE", conflicts_with = "store")]
    pub(crate) token_file: Option<PathBuf>,
    /// The certificate of the cluster's CA, for https [default: the variable TRINE_CA]
    #[arg(long, value_name = "FILE", conflicts_with = "store")]
    pub(crate) ca: Option<PathBuf>,
}

#[derive(Debug, Args)]
pub(crate) struct VerifyBackupArgs {
    /// Restore the newest state into a scratch directory of the node, start it, and check it
    #[arg(long, conflicts_with = "from")]
    pub(crate) deep: bool,
    /// The agent runs the command: exit with the agent, and leave the CPU to the database
    #[arg(long, hide = true, requires = "deep")]
    pub(crate) automatic: bool,
    #[command(flatten)]
    pub(crate) store: StoreArgs,
}

#[derive(Debug, Args)]
#[command(override_usage = "trine backup show <NAME> [OPTIONS]")]
pub(crate) struct ShowBackupArgs {
    /// The name or the id of the backup
    pub(crate) name: String,
    #[command(flatten)]
    pub(crate) store: StoreArgs,
}

#[derive(Debug, Args)]
#[command(override_usage = "trine backup delete <NAME> --yes [OPTIONS]")]
pub(crate) struct DeleteBackupArgs {
    /// The name of the backup
    pub(crate) name: String,
    /// Confirm that the backup is deleted permanently
    #[arg(long)]
    pub(crate) yes: bool,
    #[command(flatten)]
    pub(crate) store: StoreOrApiArgs,
}

#[derive(Debug, Args)]
#[command(override_usage = "trine restore --from <URL> --key-file <FILE> [OPTIONS]\n       \
    trine restore --in-place --to <TARGET> --yes <CLUSTER> [OPTIONS]")]
#[command(group(ArgGroup::new("created").args(["dir", "out"])))]
pub(crate) struct RestoreArgs {
    /// The store: file:///PATH, s3://BUCKET/PREFIX, az://… or gs://… [default: the node's store.url]
    #[arg(long, value_name = "URL", requires = "key_file")]
    pub(crate) from: Option<StoreUrl>,
    /// The old cluster's store.key
    #[arg(long, value_name = "FILE", requires = "from")]
    pub(crate) key_file: Option<PathBuf>,
    /// The old cluster's name, or its directory in the store, if the key opens several
    #[arg(long, value_name = "NAME")]
    pub(crate) cluster: Option<String>,
    /// latest, a time (2026-12-01T14:30:05, or '10 minutes ago'), an LSN (16/B374D848), a position
    /// (position:3:57), name:BACKUP, or event:NUMBER for the time just before an event [default for a new
    /// cluster: latest]
    #[arg(long, value_name = "TARGET", value_parser = parse_restore_to)]
    pub(crate) to: Option<RestoreTo>,
    /// For event:NUMBER: the directory of a node of the old cluster [default: the node itself]
    #[arg(long, value_name = "DIR")]
    pub(crate) events_in: Option<PathBuf>,
    /// Create and start a local cluster in this new directory. With --in-place: the local cluster's directory
    #[arg(long, conflicts_with = "config")]
    pub(crate) dir: Option<PathBuf>,
    /// Create the directories of a new cluster in this new directory, as `trine init` does. This machine gets
    /// the data, and is the first node that may lead
    #[arg(long, value_name = "DIR", requires = "nodes", conflicts_with_all = ["config", "in_place"])]
    pub(crate) out: Option<PathBuf>,
    /// With --out, a node: NAME=ADDRESS,zone=ZONE[,priority=N][,voter=false]; repeat it for each node
    #[arg(long = "node", value_name = "NODE", requires = "out", conflicts_with_all = ["dir", "config"])]
    pub(crate) nodes: Vec<NodeSpec>,
    /// With --out: where each node's directory is on its machine [default: the same path as here]
    #[arg(long, value_name = "PATH", requires = "out", conflicts_with_all = ["dir", "config"])]
    pub(crate) node_dir: Option<PathBuf>,
    /// One setting of the new cluster's trine.toml; may be repeated
    #[arg(long, value_name = "KEY=VALUE", requires = "created", conflicts_with = "in_place")]
    pub(crate) set: Vec<String>,
    /// A file with the password of app for the new cluster, if a volume's data contains the old password
    #[arg(long, value_name = "FILE", requires = "created", conflicts_with = "in_place")]
    pub(crate) password_file: Option<PathBuf>,
    /// The configuration of the node that gets the data: the first node of a new cluster, or any node with
    /// --in-place [default: /var/lib/trine/trine.toml]
    #[arg(long, value_name = "FILE")]
    pub(crate) config: Option<PathBuf>,
    /// Reuse unchanged blocks from this old data directory (a node's data/ or volume/), which is only read
    #[arg(long, value_name = "DIR", conflicts_with = "in_place")]
    pub(crate) delta: Option<PathBuf>,
    /// Take the place of the old cluster with this name: through the store, stop its writes if it still runs
    /// or comes back. Needed to use its name and its store. Never add this to a rehearsal
    #[arg(long, value_name = "CLUSTER", conflicts_with = "join")]
    pub(crate) replace: Option<String>,
    /// Restore the existing cluster. Later commits are then only in the old data and in the store
    #[arg(long)]
    pub(crate) in_place: bool,
    /// Refuse a --cluster that a later restore in place has replaced
    #[arg(long, requires = "in_place")]
    pub(crate) newest_only: bool,
    /// Confirm --in-place with the cluster's name
    #[arg(long, value_name = "CLUSTER", requires = "in_place")]
    pub(crate) yes: Option<String>,
    /// Let this node join a restore in place, with the number that the restored node has printed
    #[arg(long, value_name = "NUMBER", requires = "in_place")]
    #[arg(conflicts_with_all = ["dir", "from", "cluster", "to", "events_in", "dry_run"])]
    pub(crate) join: Option<u64>,
    /// Only show what would be restored, and how long it takes
    #[arg(long)]
    pub(crate) dry_run: bool,
    /// Print one JSON object
    #[arg(long)]
    pub(crate) json: bool,
}

#[derive(Debug, Args)]
pub(crate) struct KeyFileArgs {
    /// The key file
    pub(crate) file: PathBuf,
}

/// What `trine restore --to` accepts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum RestoreTo {
    /// A state that the store finds by itself.
    Target(RestoreTarget),
    /// The time just before the event with this number.
    Event(u64),
}

/// The rest of `KIND:REST`.
fn after<'a>(kind: &str, text: &'a str) -> Option<&'a str> {
    let (first, rest) = text.trim().split_once(':')?;
    first.eq_ignore_ascii_case(kind).then_some(rest)
}

pub(super) fn parse_restore_to(text: &str) -> Result<RestoreTo, String> {
    let Some(number) = after("event", text) else { return parse_target(text).map(RestoreTo::Target) };
    number.parse().map(RestoreTo::Event).map_err(|_| "use a number of `trine events`: event:17".to_owned())
}

pub(super) fn parse_target(text: &str) -> Result<RestoreTarget, String> {
    let text = text.trim();
    if text.eq_ignore_ascii_case("latest") {
        return Ok(RestoreTarget::Latest);
    }
    if let Some(name) = after("name", text) {
        return Ok(RestoreTarget::Backup(name.to_owned()));
    }
    if let Some(offset) = OffsetUnit::Bytes.parse(text) {
        return Ok(RestoreTarget::Offset(offset));
    }
    // Without the prefix, 14:30 could be a time of day.
    if let Some(offset) = after("position", text).and_then(|text| OffsetUnit::Transactions.parse(text)) {
        return Ok(RestoreTarget::Offset(offset));
    }
    let forms = "this form is not known: use latest, a time (2026-12-01T14:30:05, or '10 minutes ago'), an \
                 LSN (16/B374D848), a position (position:3:57), name:BACKUP, or event:NUMBER";
    let time = parse_time(text, &jiff::ZonedDateTime::now()).ok_or(forms)??;
    if time > Timestamp::now() {
        return Err(format!("{time:.0} is in the future: check the time zone, or use latest"));
    }
    u64::try_from(time.as_millisecond()).map(RestoreTarget::Time).map_err(|_| forms.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_forms_of_a_target() {
        assert_eq!(parse_target("16/B374D848"), Ok(RestoreTarget::Offset(0x16_B374_D848)));
        assert_eq!(parse_target("position:3:57"), Ok(RestoreTarget::Offset((3 << 40) + 57)));
        assert_eq!(parse_target("name:a"), Ok(RestoreTarget::Backup("a".into())));
        assert_eq!(parse_target("Name:A"), Ok(RestoreTarget::Backup("A".into())));
        // The second form is that of PostgreSQL's now().
        for time in ["1970-01-01T00:00:01.5Z", "1970-01-01 01:00:01.500123+01"] {
            assert_eq!(parse_target(time), Ok(RestoreTarget::Time(1500)), "{time}");
        }
        assert!(matches!(parse_target("10 minutes ago"), Ok(RestoreTarget::Time(_))));
        assert_eq!(parse_restore_to("event:17"), Ok(RestoreTo::Event(17)));
        assert!(parse_target("2999-01-01").unwrap_err().contains("future"));
        assert!(parse_target("yesterday").unwrap_err().contains("name:BACKUP"));
    }
}
