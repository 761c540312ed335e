//! The configuration of the engine for MariaDB and MySQL.

use std::collections::BTreeMap;
use std::path::PathBuf;

use trine_engine_core::CopyId;
use trine_engine_core::guard::GuardCommand;
use trine_protocol::NodeName;
use xxhash_rust::xxh3::xxh3_64;

use super::dialect::Dialect;

/// The configuration of the engine on this node.
#[derive(Clone, derive_more::Debug)]
#[debug("MysqlConfig({me:?}, {dir:?})")]
pub struct MysqlConfig {
    /// The kind of database.
    pub dialect: Dialect,
    /// This node's name.
    pub me: NodeName,
    /// The node's folder: `data/`, `run/`, `log/`, `conf/` are made below it.
    pub dir: PathBuf,
    /// The folder of the database's programs. `None`: the engine looks for them.
    pub bin_dir: Option<PathBuf>,
    /// Whether a version may run that is newer than all known ones.
    pub allow_unknown_version: bool,
    /// The user that the database runs as, when the agent is root. `None`: `mysql`.
    pub user: Option<String>,
    /// The user's own settings, from `engine.parameters`.
    pub parameters: BTreeMap<String, String>,
    /// The password of the cluster's own accounts, `trine`, `trine_admin` and `trine_replication`.
    pub superuser_password: String,
    /// The password of the user `app`.
    pub app_password: String,
    /// How a guard is started.
    pub guard: GuardCommand,
    /// The `server_id` of this node's database, see [`server_id`].
    pub server_id: u32,
    /// The identity that a first copy gets.
    pub identity: CopyId,
}

/// Returns the `server_id` of a node's database. It is computed from the node's name, so it stays the same
/// when other nodes come and go. Two members must not have the same one.
#[must_use]
pub fn server_id(node: &NodeName) -> u32 {
    // Zero means "none" to the database.
    u32::try_from(xxh3_64(node.as_str().as_bytes()) & 0x7fff_ffff).unwrap_or(1).max(1)
}
