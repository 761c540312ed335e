//! The structure of `trine.toml`, and its syntax errors.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use serde::Deserialize;
use toml::Spanned;
use trine_description::DatabaseTable;
use trine_notify::NotificationSeverity;
use trine_protocol::NodeName;

use super::spelling::expected_number;
use super::typed::shorten;
use super::{ClientTls, ConfigError, Durability, Grade};

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct ConfigFile {
    pub(super) cluster: Spanned<String>,
    pub(super) cluster_id: Spanned<String>,
    pub(super) node: Spanned<NodeName>,
    pub(super) dir: Spanned<PathBuf>,
    pub(super) listen: Option<Spanned<String>>,
    pub(super) preset: Option<Spanned<String>>,
    #[serde(default)]
    pub(super) ports: PortsTable,
    pub(super) members: Spanned<Vec<Spanned<MemberTable>>>,
    pub(super) engine: EngineTable,
    pub(super) database: Option<Spanned<DatabaseTable>>,
    pub(super) volume: Option<Spanned<VolumeTable>>,
    #[serde(default)]
    pub(super) sync: SyncTable,
    #[serde(default)]
    pub(super) flow_control: FlowControlTable,
    #[serde(default)]
    pub(super) timing: TimingTable,
    #[serde(default)]
    pub(super) endpoint: EndpointTable,
    #[serde(default)]
    pub(super) metrics: MetricsTable,
    #[serde(default)]
    pub(super) alarms: AlarmsTable,
    #[serde(default)]
    pub(super) notify: Vec<NotifyTable>,
    #[serde(default)]
    pub(super) api: ApiTable,
    #[serde(default)]
    pub(super) dns: DnsTable,
    pub(super) store: Option<StoreTable>,
    pub(super) autoscaling: Option<AutoscalingTable>,
}

#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct PortsTable {
    pub(super) writer: Option<Spanned<i64>>,
    pub(super) reader: Option<Spanned<i64>>,
    pub(super) instance: Option<Spanned<i64>>,
    pub(super) api: Option<Spanned<i64>>,
    pub(super) peer: Option<Spanned<i64>>,
    pub(super) database: Option<Spanned<i64>>,
    pub(super) health: Option<Spanned<i64>>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct MemberTable {
    pub(super) name: Spanned<NodeName>,
    pub(super) zone: Spanned<String>,
    pub(super) address: Spanned<String>,
    pub(super) priority: Option<Spanned<i64>>,
    pub(super) voter: Option<bool>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct EngineTable {
    pub(super) kind: Spanned<String>,
    pub(super) bin_dir: Option<Spanned<PathBuf>>,
    pub(super) user: Option<Spanned<String>>,
    #[serde(default)]
    pub(super) parameters: BTreeMap<String, Spanned<toml::Value>>,
    #[serde(default)]
    pub(super) hba: Vec<Spanned<String>>,
    pub(super) verify_every_h: Option<Spanned<i64>>,
}

#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct VolumeTable {
    pub(super) grade: Option<Grade>,
    pub(super) journal_mb: Option<Spanned<i64>>,
    pub(super) verify_every_h: Option<Spanned<i64>>,
    pub(super) verify_mb_s: Option<Spanned<i64>>,
}

#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct SyncTable {
    pub(super) acks: Option<Spanned<i64>>,
    pub(super) durability: Option<Durability>,
    pub(super) grace_ms: Option<Spanned<i64>>,
}

#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct FlowControlTable {
    pub(super) max_backlog_ms: Option<Spanned<i64>>,
}

#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct TimingTable {
    pub(super) lease_ms: Option<Spanned<i64>>,
    pub(super) heartbeat_ms: Option<Spanned<i64>>,
    pub(super) suspect_ms: Option<Spanned<i64>>,
}

#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct EndpointTable {
    pub(super) hold_ms: Option<Spanned<i64>>,
    pub(super) max_connections: Option<Spanned<i64>>,
    pub(super) max_logins_per_address: Option<Spanned<i64>>,
    pub(super) reader_uses_primary: Option<bool>,
    pub(super) reader_max_lag_ms: Option<Spanned<i64>>,
    pub(super) tls: Option<ClientTls>,
    #[serde(default)]
    pub(super) proxy_protocol: bool,
    pub(super) proxy_from: Option<Spanned<Vec<Spanned<String>>>>,
}

#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct MetricsTable {
    #[serde(default)]
    pub(super) public: bool,
}

#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct AlarmsTable {
    pub(super) heartbeat_url: Option<Spanned<String>>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct NotifyTable {
    pub(super) name: Spanned<String>,
    pub(super) kind: Spanned<String>,
    pub(super) url: Option<Spanned<String>>,
    pub(super) command: Option<Spanned<Vec<String>>>,
    pub(super) secret: Option<Spanned<String>>,
    pub(super) ca_file: Option<Spanned<PathBuf>>,
    pub(super) min_severity: Option<NotificationSeverity>,
    #[serde(default)]
    pub(super) kinds: Vec<Spanned<String>>,
    pub(super) every: Option<Spanned<String>>,
}

#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct ApiTable {
    #[serde(default)]
    pub(super) names: Vec<Spanned<String>>,
}

#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct DnsTable {
    pub(super) zone: Option<Spanned<String>>,
    pub(super) port: Option<Spanned<i64>>,
    pub(super) ttl: Option<Spanned<i64>>,
    pub(super) update: Option<DnsUpdateTable>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct DnsUpdateTable {
    pub(super) server: Spanned<String>,
    pub(super) key_name: Spanned<String>,
    pub(super) key_file: Spanned<PathBuf>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct AutoscalingTable {
    pub(super) metric: Spanned<String>,
    pub(super) target: Spanned<i64>,
    pub(super) min: Option<Spanned<i64>>,
    pub(super) max: Spanned<i64>,
    pub(super) window_s: Option<Spanned<i64>>,
    pub(super) scale_out_cooldown_s: Option<Spanned<i64>>,
    pub(super) scale_in_cooldown_s: Option<Spanned<i64>>,
    #[serde(default)]
    pub(super) disable_scale_in: bool,
    pub(super) up: Spanned<Vec<String>>,
    pub(super) down: Spanned<Vec<String>>,
    pub(super) hook_timeout_s: Option<Spanned<i64>>,
    pub(super) start_timeout_s: Option<Spanned<i64>>,
    pub(super) drain_timeout_s: Option<Spanned<i64>>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct StoreTable {
    pub(super) url: Spanned<String>,
    pub(super) key_file: Option<Spanned<PathBuf>>,
    pub(super) interval_ms: Option<Spanned<i64>>,
    pub(super) backup_every_h: Option<Spanned<i64>>,
    pub(super) backup_window: Option<Spanned<String>>,
    pub(super) retention_days: Option<Spanned<i64>>,
    pub(super) keep_daily: Option<Spanned<i64>>,
    pub(super) keep_weekly: Option<Spanned<i64>>,
    pub(super) keep_monthly: Option<Spanned<i64>>,
    pub(super) backup_mb_s: Option<Spanned<i64>>,
    pub(super) verify_every_h: Option<Spanned<i64>>,
    pub(super) verify_dir: Option<Spanned<PathBuf>>,
    pub(super) verify_start: Option<bool>,
    #[serde(default)]
    pub(super) allow_unconditional: bool,
}

/// Converts a parser error into one line that names the key.
pub(super) fn syntax_error(path: &Path, text: &str, error: &toml::de::Error) -> ConfigError {
    let at = error.span().map_or(0, |s| s.start);
    let message = error.message().lines().collect::<Vec<_>>().join(", ");
    // A very long key would push the cause out of the message.
    let message = match key_at(text, at).filter(|key| key.len() < 100) {
        Some(key) if !message.contains(&format!("`{key}`")) => {
            format!("{key}: {}", message.replace("expected i64", &expected_number(&key)))
        }
        _ => message,
    };
    ConfigError::Syntax { path: path.to_owned(), line: line_number(text, at), message: shorten(&message) }
}

pub(super) fn line_number(text: &str, at: usize) -> usize {
    text.bytes().take(at).filter(|b| *b == b'\n').count() + 1
}

/// Finds the dotted key of the line at byte offset `at`. Looks only at this line and the table headers above
/// it.
fn key_at(text: &str, at: usize) -> Option<String> {
    let mut table = String::new();
    let mut offset = 0;
    for line in text.split_inclusive('\n') {
        let header = line.trim();
        let is_header = header.starts_with('[') && header.contains(']');
        if is_header {
            table = header.trim_start_matches('[').split(']').next()?.trim().to_owned();
        }
        offset += line.len();
        if at < offset {
            if is_header {
                return Some(table);
            }
            let key = line.split_once('=')?.0.trim();
            let plain =
                !key.is_empty() && key.chars().all(|c| c.is_ascii_alphanumeric() || "_-.\"".contains(c));
            return plain.then(|| if table.is_empty() { key.to_owned() } else { format!("{table}.{key}") });
        }
    }
    None
}
