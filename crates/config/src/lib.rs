//! The configuration files `trine.toml` and `secrets.toml`.
//!
//! All values are checked before the agent changes anything. An error names the file, the line, the key, the
//! value and the allowed values.

mod autoscaling;
mod backup_window;
mod check;
mod dns;
mod edit;
mod effect;
mod engine;
mod error;
mod fields;
mod file;
mod file_only;
mod incarnation;
mod keys;
mod kind;
mod maintenance_window;
mod members;
mod notify;
mod overlay;
mod paths;
mod ports;
mod replace;
mod secrets;
mod setting;
mod settings;
mod shown;
mod sizing;
mod spelling;
mod store;
mod tls_scheme;
pub mod typed;
mod volume;

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};
use std::time::Duration;

use ipnet::IpNet;
use serde::{Deserialize, Serialize};
use trine_description::DatabaseDescription;
use trine_endpoint::{EndpointLimits, WireProtocol};
use trine_notify::HttpUrl;
use trine_platform::{HostAddress, HostPort};
use trine_protocol::{ClusterSettings, NodeName};
pub use trine_volume::Grade;

pub use trine_protocol::Durability;

pub use autoscaling::{AutoscalingConfig, ScalingHook};
pub use backup_window::BackupWindow;
pub use edit::{member_key, typed_key, typed_value};
pub use effect::SettingEffect;
pub use error::ConfigError;
pub use file_only::is_settable;
pub use keys::{PARAMETERS, SettingKey};
pub use maintenance_window::MaintenanceWindow;
pub use notify::{NotifyConfig, NotifyReceiver};
pub use overlay::{ConfigSource, SPECIFICATION_FILE, decode_specification, encode_specification};
pub use ports::{Ports, api_url};
pub use replace::ReplaceConfig;
pub use secrets::{NotifySecret, SECRETS_FILE, Secrets};
pub use setting::Setting;
pub use settings::{check_acks, rule_values};
pub use shown::{
    HIDDEN, is_custom_parameter, looks_secret, public_value, shown_rule, shown_value, without_credentials,
};
pub use sizing::{FittedValue, MACHINE_PERCENT};
pub use spelling::{canonical_toml, engine_name};
pub use store::{STORE_KEY_FILE, StoreConfig, load_store_keys};
pub use tls_scheme::TlsScheme;

pub use secrets::read_secret_file;

/// The name of the configuration file in a node's folder.
pub const CONFIG_FILE: &str = "trine.toml";

/// The checked configuration of a node. Newer settings have no field: see [`Setting`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Config {
    /// The cluster's name, for people: it appears in messages and in the API.
    pub cluster: String,
    /// The cluster's identity. Every node's certificate contains it, and nodes with another identity are
    /// refused.
    pub cluster_id: String,
    /// The restore in place that this node's data and state belong to. A later restore has a higher number.
    /// 0: the cluster as it was created. The number is in the [node's folder](Self::incarnation_file).
    pub incarnation: u64,
    /// The name of this node.
    pub node: NodeName,
    /// The entry of this node in `members`.
    pub me: MemberConfig,
    /// The address that this node listens on: by default its own, or all addresses of the machine (`::`) if
    /// the node has a host name.
    pub listen: IpAddr,
    /// The folder that contains all files of this node. An absolute path.
    pub dir: PathBuf,
    /// The file that this configuration was read from.
    pub file: PathBuf,
    /// The ports. They are the same on every node.
    pub ports: Ports,
    /// All members, in the order of the file. Those of a specification may lack this node.
    pub members: Vec<MemberConfig>,
    /// The settings of the database.
    pub engine: EngineConfig,
    /// The database and the replication of its volume. Set only with [`EngineKind::Volume`].
    pub volume: Option<VolumeSection>,
    /// The conditions under which a commit is acknowledged.
    pub sync: SyncConfig,
    /// Whether a primary that is much slower than its standbys hands over.
    pub leaves_slow_primary: bool,
    /// `slow.min_flush_ms`.
    pub tolerated_flush: Duration,
    /// The lease and the detection of failures.
    pub timing: Timing,
    /// The settings of the endpoints.
    pub endpoint: EndpointConfig,
    /// The settings of the metrics.
    pub metrics: MetricsConfig,
    /// The URL that is called every minute while the cluster is writable.
    pub heartbeat_url: Option<HttpUrl>,
    /// For how long the cluster must be well before caution ends.
    pub caution_ends_after: Duration,
    /// The URL that is asked before a repair that can wait.
    pub observer_url: Option<HttpUrl>,
    /// A file with the CA certificates for this URL. `None`: those of this machine.
    pub observer_ca_file: Option<PathBuf>,
    /// Who is told about alarms and events.
    pub notify: Vec<NotifyConfig>,
    /// The host names under which people may log in to the web console, besides the nodes' own names. Empty
    /// by default. Addresses are always allowed.
    pub api_names: Vec<String>,
    /// The cluster's names in DNS. `None`: the cluster has no names.
    pub dns: Option<DnsConfig>,
    /// Where the backups go. `None`: the cluster has no backups.
    pub store: Option<StoreConfig>,
    /// When read replicas are added and removed. `None`: only people do this.
    pub autoscaling: Option<AutoscalingConfig>,
    /// When volumes and machines are replaced, and by what.
    pub replace: ReplaceConfig,
    /// When planned upgrades begin.
    pub maintenance_window: Option<MaintenanceWindow>,
    /// The program that installs new versions on this node, and its arguments.
    pub upgrade_command: Option<Vec<String>>,
    /// The file and the specification that the other fields come from.
    pub source: ConfigSource,
}

/// A member of the cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MemberConfig {
    /// The node's name. It is also in the node's certificate.
    pub name: NodeName,
    /// The node's zone. No zone may contain a majority of the voters.
    pub zone: String,
    /// The IP address or the host name at which clients and other nodes reach this node.
    pub address: HostAddress,
    /// The priority in elections. Of several nodes with the same data, the one with the highest priority is
    /// elected. A node with priority 0 must not lead. 100 by default.
    pub priority: u32,
    /// Whether the node has a vote. `true` by default.
    pub voter: bool,
}

/// The settings of the database.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EngineConfig {
    /// The kind of database.
    pub kind: EngineKind,
    /// The directory of the database's programs. `None`: the agent searches for them.
    pub bin_dir: Option<PathBuf>,
    /// Whether a version may run that is newer than all known ones.
    pub allow_unknown_version: bool,
    /// The operating system user that the database runs as when the agent is root. `None`: the default of the
    /// engine, for example `postgres`.
    pub user: Option<String>,
    /// Additional settings of the database. The engine refuses settings that it must control itself.
    pub parameters: BTreeMap<String, String>,
    /// Additional lines for `pg_hba.conf`.
    pub hba: Vec<String>,
    /// The extensions of PostgreSQL that the owner of a database may create.
    pub allowed_extensions: Vec<String>,
    /// The unlogged tables of PostgreSQL that planned work may empty.
    pub disposable_tables: Vec<String>,
    /// The time between two comparisons of the copies' content. `None`: the copies are compared only when an
    /// operator asks. One day by default. A volume has [its own setting](VolumeSection::verify_every).
    pub verify_every: Option<Duration>,
}

/// A kind of database.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum EngineKind {
    /// PostgreSQL 13 or later.
    Postgres,
    /// MariaDB 10.11 or later.
    MariaDb,
    /// MySQL 8.0.26 or later.
    MySql,
    /// Any other database, on a replicated volume.
    Volume,
}

impl EngineKind {
    /// Returns the name that is used in the configuration file.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Postgres => "postgres",
            Self::MariaDb => "mariadb",
            Self::MySql => "mysql",
            Self::Volume => "volume",
        }
    }

    /// The protocol of the database's sessions.
    #[must_use]
    pub const fn wire(self) -> WireProtocol {
        match self {
            Self::Postgres => WireProtocol::Postgres,
            Self::MariaDb | Self::MySql => WireProtocol::MySql,
            Self::Volume => WireProtocol::Raw,
        }
    }
}

/// A database without an engine of its own, and the volume that it runs on.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct VolumeSection {
    /// The preset that the description is based on.
    pub preset: Option<String>,
    /// The description of the database. Its programs have not been searched for yet.
    pub database: DatabaseDescription,
    /// When a standby acknowledges a write.
    pub grade: Grade,
    /// How many bytes of the log are kept for standbys that reconnect. 1 GiB by default.
    pub journal_bytes: u64,
    /// The time between two comparisons of the copies' content. `None`: the copies are compared only when an
    /// operator asks. One week by default.
    pub verify_every: Option<Duration>,
    /// The highest speed of an automatic comparison, in bytes per second. 16 MiB/s by default. A comparison
    /// that an operator asks for has no limit.
    pub verify_rate: u64,
}

/// The conditions under which a commit is acknowledged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SyncConfig {
    /// The number of standbys that must have the commit. 1 by default; 0 only in a cluster of one node.
    pub acks: usize,
    /// What happens when there are too few standbys.
    pub durability: Durability,
    /// With [`Durability::Available`]: how long the primary waits for standbys before it continues alone.
    /// 10 s by default.
    pub grace: Duration,
    /// Commits are slowed while the best standby would need longer than this to apply its log. Zero: never.
    pub max_backlog: Duration,
}

/// The lease and the detection of failures.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Timing {
    /// The length of the lease: how long a primary may serve after a majority of the voters last granted it.
    /// By default that of `timing.profile`.
    pub lease: Duration,
    /// The time between two requests of the primary to renew its lease. A tenth of the lease by default.
    pub heartbeat: Duration,
    /// How long the primary may fail to renew its lease before the voters suspect it. 0.6 of the lease by
    /// default.
    pub suspect: Duration,
}

/// The settings of the endpoints.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EndpointConfig {
    /// How long a new connection waits for a primary before it is refused. 30 s by default. The instance
    /// endpoint refuses at once.
    pub hold: Duration,
    /// Whether sessions move to the next database at a switchover or a standby's restart, instead of ending.
    /// `true` by default.
    pub move_sessions: bool,
    /// The maximum number of connections of one endpoint. 1000 by default.
    pub max_connections: usize,
    /// The maximum number of clients of one address that log in at a time at one endpoint. 16 by default.
    pub max_logins_per_address: usize,
    /// Whether the reader endpoint leads to the primary when no standby can be read from, or when all such
    /// standbys exceed `reader_max_lag`. `true` by default.
    pub reader_uses_primary: bool,
    /// The maximum lag of a standby. New readers avoid a standby with older data. 60 s by default. `None`: no
    /// limit.
    pub reader_max_lag: Option<Duration>,
    /// The encryption of clients' connections.
    pub tls: ClientTls,
    /// How the clients ask for it. `None`: they are those of a volume, and trine does not know.
    pub scheme: Option<TlsScheme>,
    /// The networks whose connections begin with a PROXY header, which contains the client's address. Empty
    /// by default. With `endpoint.proxy_protocol` and without `endpoint.proxy_from`: all networks.
    pub proxies: Vec<IpNet>,
}

/// The key that makes the hosts of accounts count. Among the `pg_hba.conf` lines in a store, it stands for
/// the value `true`.
pub const ACCOUNT_HOSTS: &str = "endpoint.account_hosts";

/// The key for strong reads.
pub const READER_CONSISTENCY: &str = "endpoint.reader_consistency";

/// What the owner of read replicas has to decide.
pub const REPLICA_CHOICE: &str = "reads are strong by default, and a read replica lags too far for them. Run \
    `trine set endpoint.reader_consistency=eventual` to let readers use replicas and see old data, or set \
    it to `strong` to leave replicas their own port";

impl Config {
    /// Whether somebody has chosen that readers wait for all acknowledged commits, or that they do not.
    #[must_use]
    pub fn chosen_strong_reads(&self) -> Option<bool> {
        const KEY: Setting<Option<String>> = Setting::text(READER_CONSISTENCY);
        self.get(KEY).map(|mode| mode == "strong")
    }

    /// Why readers can't wait for all acknowledged commits, or need not.
    #[must_use]
    pub fn obstacle_to_strong_reads(&self) -> Option<&'static str> {
        let is_unordered = |(name, value): (&String, &String)| {
            name.replace('-', "_").ends_with("binlog_order_commits")
                && !["on", "1", "true"].contains(&value.to_lowercase().as_str())
        };
        if self.volume.is_some() {
            return Some("the standbys of a volume run no database, so its readers use the primary anyway");
        }
        let why = "without binlog_order_commits, no position tells which commits a standby has";
        self.engine.parameters.iter().any(is_unordered).then_some(why)
    }

    /// Whether `engine.hba` has rules by address.
    #[must_use]
    pub fn has_host_lines(&self) -> bool {
        self.engine.hba.iter().any(|line| line.replace('"', "").trim_start().starts_with("host"))
    }

    /// Whether the hosts of MariaDB's and MySQL's accounts count.
    #[must_use]
    pub fn keeps_account_hosts(&self) -> bool {
        const KEY: Setting<bool> = Setting::switch(ACCOUNT_HOSTS);
        matches!(self.engine.kind, EngineKind::MariaDb | EngineKind::MySql) && self.get(KEY)
    }
}

impl EndpointConfig {
    /// The limits of an endpoint with these settings.
    #[must_use]
    pub fn limits(&self) -> EndpointLimits {
        EndpointLimits {
            max_connections: self.max_connections,
            max_logins_per_address: self.max_logins_per_address,
            hold_timeout: self.hold,
            require_tls: matches!(self.tls, ClientTls::Remote | ClientTls::Require),
            exempts_loopback: self.tls == ClientTls::Remote,
            begins_as: match self.scheme {
                Some(TlsScheme::Postgres) => WireProtocol::Postgres,
                Some(TlsScheme::MySql) => WireProtocol::MySql,
                _ => WireProtocol::Raw,
            },
            proxies: self.proxies.clone(),
            ..EndpointLimits::default()
        }
    }
}

/// The settings of the metrics.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MetricsConfig {
    /// Whether everybody who reaches the port may read the metrics. `false` by default: only programs on this
    /// machine, and callers with the token.
    pub public: bool,
}

/// Whether clients' connections are encrypted. The encryption uses the node's certificate.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum ClientTls {
    /// No connection is encrypted.
    Off,
    /// Connections are encrypted when the client asks for it.
    Offer,
    /// Only clients on the loopback need not encrypt. The default, if there is an [`EndpointConfig::scheme`].
    Remote,
    /// All connections are encrypted. Clients that do not encrypt are refused.
    Require,
}

/// The cluster's names in DNS.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DnsConfig {
    /// The DNS zone that contains the names, without a dot at the end.
    pub zone: String,
    /// The port on which each node answers questions, with UDP and TCP. 53 by default. 0: the nodes answer no
    /// questions.
    pub port: u16,
    /// How long resolvers may keep an answer, in seconds. 1 by default.
    pub ttl: u32,
    /// Another DNS server that gets the names. `None` by default.
    pub update: Option<DnsUpdateConfig>,
}

/// A DNS server that gets the cluster's names by updates.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DnsUpdateConfig {
    /// The address of the server.
    pub server: HostPort,
    /// The name of the key that signs the updates.
    pub key_name: String,
    /// The file with the key, in the format of BIND. Only its owner may read it.
    pub key_file: PathBuf,
}

impl Config {
    /// Reads and checks a configuration file, lays the node's specification over it, and reads the node's
    /// incarnation.
    ///
    /// # Errors
    /// [`ConfigError`]: the file can't be read, is not valid TOML, or contains a value that is not allowed.
    pub fn load(path: &Path) -> Result<Self, ConfigError> {
        let text =
            typed::read_text(path).map_err(|source| ConfigError::Read { path: path.to_owned(), source })?;
        let config = Self::parse(path, &text)?.with_stored_specification()?;
        Ok(Self { incarnation: config.read_incarnation()?, ..config })
    }

    /// Checks the text of a configuration file. `path` is used only in messages.
    ///
    /// # Errors
    /// [`ConfigError::Syntax`] or [`ConfigError::Value`].
    pub fn parse(path: &Path, text: &str) -> Result<Self, ConfigError> {
        overlay::parse_file(path, text)
    }

    /// The operating system user that the database runs as when the agent is root. `None`: the owner of the
    /// node's folder.
    #[must_use]
    pub fn database_user(&self) -> Option<&str> {
        match &self.volume {
            Some(volume) => volume.database.user(),
            None => Some(self.engine.user.as_deref().unwrap_or(match self.engine.kind {
                EngineKind::MariaDb | EngineKind::MySql => "mysql",
                EngineKind::Postgres | EngineKind::Volume => "postgres",
            })),
        }
    }

    /// The settings of the file that apply to the whole cluster.
    #[must_use]
    pub fn cluster_settings(&self) -> ClusterSettings {
        let ms = |d: Duration| u64::try_from(d.as_millis()).unwrap_or(u64::MAX);
        ClusterSettings {
            lease_ms: ms(self.timing.lease),
            heartbeat_ms: ms(self.timing.heartbeat),
            suspect_ms: ms(self.timing.suspect),
            acks: self.sync.acks,
            durability: self.sync.durability,
            grace_ms: ms(self.sync.grace),
        }
    }

    /// The member with this name.
    #[must_use]
    pub fn member(&self, name: &NodeName) -> Option<&MemberConfig> {
        self.members.iter().find(|m| m.name == *name)
    }

    /// The members with a vote.
    pub fn voters(&self) -> impl Iterator<Item = &MemberConfig> {
        self.members.iter().filter(|m| m.voter)
    }

    /// The members except this node.
    pub fn other_members(&self) -> impl Iterator<Item = &MemberConfig> {
        self.members.iter().filter(|m| m.name != self.node)
    }

    /// The host names under which people may log in to the web console. Nobody else may own one of them.
    #[must_use]
    pub fn console_names(&self) -> Vec<String> {
        let mut names: Vec<String> = self.members.iter().map(|m| m.name.to_string()).collect();
        if let Some(dns) = &self.dns {
            let labels = names.iter().map(String::as_str).chain(["console"]);
            let in_zone: Vec<String> = labels.map(|label| format!("{label}.{}", dns.zone)).collect();
            names.extend(in_zone);
        }
        let hosts = self.members.iter().map(|m| &m.address).filter(|address| address.ip().is_none());
        names.extend(hosts.map(ToString::to_string));
        names.extend(self.api_names.iter().cloned());
        names
    }

    /// The address of this node, and the names in DNS that lead to it or may lead to it later. Clients that
    /// check the node's certificate need all of them there.
    #[must_use]
    pub fn certified_addresses(&self) -> Vec<HostAddress> {
        let cluster = &self.cluster;
        let labels = [self.node.to_string(), cluster.clone(), format!("{cluster}-ro"), "console".to_owned()];
        let zone = self.dns.as_ref().map(|dns| &dns.zone);
        let names = zone.into_iter().flat_map(|zone| labels.iter().map(move |l| format!("{l}.{zone}")));
        let names = names.filter_map(|name| name.parse::<HostAddress>().ok());
        std::iter::once(self.me.address.clone()).chain(names).collect()
    }

    /// The URL of every member's API.
    #[must_use]
    pub fn api_urls(&self) -> Vec<String> {
        self.members.iter().map(|m| api_url(m.socket_address(self.ports.api))).collect()
    }

    /// The address that this node listens on with one of its ports.
    #[must_use]
    pub fn listen_address(&self, port: u16) -> SocketAddr {
        SocketAddr::new(self.listen, port)
    }
}

impl MemberConfig {
    /// The member's address with one of its ports.
    #[must_use]
    pub fn socket_address(&self, port: u16) -> HostPort {
        HostPort { host: self.address.clone(), port }
    }
}
