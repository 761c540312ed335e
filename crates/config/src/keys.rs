//! The keys of `trine.toml`. The parser, the dry run, the console and docs/keys.md come from this table.
//!
//! A new setting needs a row here, and a [`Setting`](crate::Setting) beside the code that reads it.

use crate::SettingEffect::{self, AgentRestart, Database, FileOnly, Fixed, Live, NextEpoch, Reload};
use crate::kind::Kind::{
    self, Command, Label, Number, Parameter, Path, Switch, Text, Texts, Url, Word, Words,
};
use crate::kind::Unit::{Count, Days, Hours, Mebibytes, MebibytesPerSecond, Milliseconds, Seconds};

/// What the keys of the database's own settings begin with.
pub const PARAMETERS: &str = "engine.parameters.";

/// The declaration of a key.
#[derive(Debug)]
pub struct SettingKey {
    /// The key with its table. A `*` at the end stands for any name.
    pub name: &'static str,
    pub(crate) kind: Kind,
    /// The default, in the syntax of TOML. `None`: there is none, or `help` says what it depends on.
    pub default: Option<&'static str>,
    /// What a change takes.
    pub effect: SettingEffect,
    /// What the key means.
    pub help: &'static str,
}

const fn key(
    name: &'static str,
    kind: Kind,
    default: &'static str,
    effect: SettingEffect,
    help: &'static str,
) -> SettingKey {
    SettingKey { name, kind, default: if default.is_empty() { None } else { Some(default) }, effect, help }
}

const PORT: Kind = Number(1, 65_535, Count);
const RECEIVERS: Kind = Word(&["webhook", "cloudevents", "alertmanager", "pagerduty", "slack", "exec"]);

#[rustfmt::skip]
pub(crate) static KEYS: &[SettingKey] = &[
    key("cluster", Label, "", Fixed, "the name of the cluster"),
    key("cluster_id", Label, "", Fixed, "the identity of the cluster, which its certificates contain"),
    key("node", Text, "", Fixed, "the name of this node"),
    key("dir", Path, "", FileOnly, "the directory for all files of this node"),
    key("listen", Text, "", FileOnly,
        "the IP address on which this node listens. By default its own, or all (::) if it has a host name"),
    key("preset", Word(&[]), "", FileOnly, "the built-in description of a database on a volume"),

    key("ports.writer", PORT, "6432", FileOnly, "the endpoint that routes clients to the primary"),
    key("ports.reader", PORT, "6433", FileOnly, "the endpoint that routes clients to a standby"),
    key("ports.instance", PORT, "6434", FileOnly, "the endpoint that routes clients to this node's database"),
    key("ports.api", PORT, "6400", FileOnly, "the API and the console"),
    key("ports.peer", PORT, "6401", FileOnly, "calls between the agents"),
    key("ports.database", PORT, "6500", FileOnly, "the database, for replication"),
    key("ports.health", Number(0, 65_535, Count), "8008", FileOnly, "health checks and metrics. 0: none"),

    key("members.name", Text, "", Fixed, "the name of the node"),
    key("members.address", Text, "", Fixed, "the IP address or host name of the node"),
    key("members.voter", Switch, "true", Fixed, "whether the node has a vote"),
    key("members.zone", Label, "", Live, "nodes of one zone can fail together"),
    key("members.priority", Number(0, 1000, Count), "100", Live,
        "among nodes with equal data, the one with the highest priority is elected. 0: never the primary"),

    key("engine.kind", Word(&["postgres", "mariadb", "mysql", "volume"]), "", Fixed,
        "the database. Use volume for any other one"),
    key("engine.bin_dir", Path, "", FileOnly,
        "the directory of the database's programs. By default the agent searches for them"),
    key("engine.allow_unknown_version", Switch, "false", FileOnly,
        "whether to run a database that is newer than all that this trine knows. It may lose data"),
    key("engine.user", Text, "", FileOnly,
        "the user that runs the database when the agent is root. By default postgres or mysql"),
    key("engine.parameters.*", Parameter, "", Database, "a setting of the database itself"),
    key("engine.machine_percent", Number(0, 100, Count), "0", Database,
        "the share of the machine's memory, cores and disk from which the defaults are derived. 0: small, \
         fixed defaults. New clusters get 100, unless they are local"),
    key("engine.hba", Texts, "[]", Reload,
        "your own lines of pg_hba.conf. With a host line, each client needs a line that matches it"),
    key("engine.statistics", Switch, "false", Database,
        "whether PostgreSQL and MariaDB collect statement statistics, for trine top. New clusters get true"),
    key("engine.server_id_offset", Number(0, 2_147_483_647, Count), "0", FileOnly,
        "an offset that is added to each server_id of MariaDB and MySQL. A second site gets a random one"),
    key("engine.allowed_extensions", Texts, "[]", Reload,
        "the extensions of PostgreSQL that the owner of a database may create"),
    key("engine.disposable_tables", Texts, "[]", Reload,
        "the unlogged tables of PostgreSQL that planned work may empty, as DATABASE.SCHEMA.TABLE or with *"),
    key("engine.verify_every_h", Number(0, 87_600, Hours), "24", Live,
        "the interval between comparisons of the nodes' data. 0: no periodic ones"),

    key("database.*", Kind::Description, "", FileOnly, "how a database on a volume is started and checked"),
    key("volume.grade", Word(&["disk", "memory"]), "\"disk\"", AgentRestart,
        "whether a standby acknowledges a write when it is on disk, or already in memory"),
    key("volume.journal_mb", Number(16, 1_048_576, Mebibytes), "1024", AgentRestart,
        "how much of the volume's log is retained for standbys that reconnect. With engine.machine_percent, \
         a share of the disk"),
    key("volume.verify_every_h", Number(0, 87_600, Hours), "168", Live,
        "the interval between comparisons of the nodes' data. 0: no periodic ones"),
    key("volume.verify_mb_s", Number(1, 100_000, MebibytesPerSecond), "16", Live,
        "how fast an automatic comparison reads"),

    key("sync.acks", Number(0, 4, Count), "", Live,
        "how many standbys must have a commit before it is acknowledged. By default 1, and 0 with one voter"),
    key("sync.durability", Word(&["strict", "available"]), "\"strict\"", Live,
        "without enough standbys, commits wait (strict), or go on after the grace period (available)"),
    key("sync.grace_ms", Number(0, 3_600_000, Milliseconds), "10000", Live,
        "the grace period: how long a standby may be away before it leaves the sync rule"),
    key("flow_control.max_backlog_ms", Number(0, 3_600_000, Milliseconds), "0", Live,
        "the replay backlog of the best standby above which commits are throttled. 0: never. New clusters \
         get 1000"),
    key("slow.switchover", Switch, "true", Live,
        "whether a primary that is much slower than its standbys hands over. false: there is only an alarm"),
    key("slow.min_flush_ms", Number(5, 5000, Milliseconds), "5", Live,
        "a flush that takes less than this never counts as slow. Raise it if a node has a slower disk on \
         purpose"),

    key("timing.profile", Word(&["fast", "default", "wan"]), "\"default\"", NextEpoch,
        "how soon a lost primary is replaced: with a lease of 400 ms (fast), 1 s (default) or 3 s (wan)"),
    key("timing.lease_ms", Number(300, 60_000, Milliseconds), "", NextEpoch,
        "how long a primary may serve after a majority of the voters last granted the lease. By default that \
         of the profile"),
    key("timing.heartbeat_ms", Number(10, 20_000, Milliseconds), "", NextEpoch,
        "how often the primary asks for the lease. By default a tenth of the lease"),
    key("timing.suspect_ms", Number(50, 59_999, Milliseconds), "", NextEpoch,
        "after this time without a renewed lease, the primary is suspected. By default 0.6 of the lease"),

    key("endpoint.hold_ms", Number(0, 3_600_000, Milliseconds), "30000", Live,
        "how long a new connection waits for a primary. The instance endpoint refuses at once"),
    key("endpoint.move_sessions", Switch, "true", Live,
        "whether sessions move to the next database at a switchover or a standby's restart, instead of \
         ending"),
    key("endpoint.max_connections", Number(1, 100_000, Count), "1000", Live,
        "the limit for one endpoint. With engine.machine_percent, the default grows to the database's limit"),
    key("endpoint.max_logins_per_address", Number(1, 100_000, Count), "16", Live,
        "the limit on concurrent logins from one address at one endpoint. The total limit is twice as high"),
    key("endpoint.reader_uses_primary", Switch, "true", Live,
        "whether the reader endpoint routes clients to the primary when no standby is left"),
    key("endpoint.reader_consistency", Word(&["eventual", "strong"]), "", Live,
        "strong: a transaction at a reader endpoint sees each commit that was acknowledged before it began. \
         By default strong wherever that is possible. Read replicas get readers only with eventual"),
    key("endpoint.reader_wait_ms", Number(1, 3_600_000, Milliseconds), "1000", Live,
        "how long a strong reader waits for its standby before it moves to another database, or fails"),
    key("endpoint.reader_max_lag_ms", Number(0, 86_400_000, Milliseconds), "60000", Live,
        "new readers avoid standbys whose data is older than this. 0: no limit"),
    key("endpoint.tls", Word(&["off", "offer", "remote", "require"]), "", AgentRestart,
        "whether clients must use TLS. By default remote: all but those on the loopback. Off by default on a \
         volume whose clients can't use it"),
    key("endpoint.cert_file", Path, "", FileOnly,
        "your own certificate for the endpoints, with its chain, in PEM. By default that of the node"),
    key("endpoint.key_file", Path, "", FileOnly, "the key of endpoint.cert_file, in PEM"),
    key("endpoint.client_ca_file", Path, "", FileOnly, "the CAs of client certificates, in PEM"),
    key("endpoint.account_hosts", Switch, "true", Live,
        "whether the hosts of MariaDB's and MySQL's accounts are enforced. Otherwise all clients appear to \
         be at localhost"),
    key("endpoint.proxy_protocol", Switch, "false", Live,
        "whether clients come through a proxy that sends a PROXY header"),
    key("endpoint.proxy_from", Texts, "", Live,
        "the networks of the proxies, by default all. Connections from elsewhere have no header"),

    key("api.names", Texts, "[]", AgentRestart,
        "host names under which people may log in to the console, besides those of the nodes"),
    key("metrics.public", Switch, "false", Live,
        "whether other machines may read the metrics without a token"),
    key("alarms.heartbeat_url", Url, "", Live,
        "a URL that is called every minute while the cluster is writable"),
    key("caution.end_after_s", Number(1, 604_800, Seconds), "60", Live,
        "caution ends when the cluster has been healthy for this time"),
    key("observer.url", Url, "", Live,
        "a URL that is asked before each replacement, automatic rebuild and switchover from a slow primary, \
         and can answer hold"),
    key("observer.ca_file", Path, "", FileOnly, "the CA certificates for HTTPS. By default the machine's"),
    key("maintenance.window", Text, "", Live,
        "when planned upgrades begin, in UTC: 03:00-04:00, sun 03:00-04:00 or mon-wed,sat 23:00-01:00"),
    key("upgrade.command", Command, "", FileOnly, "installs new versions on this node for trine upgrade"),

    key("notify.name", Label, "", FileOnly, "the name of a target of notifications"),
    key("notify.kind", RECEIVERS, "", FileOnly, "the format"),
    key("notify.url", Url, "", FileOnly, "the receiver"),
    key("notify.command", Command, "", FileOnly, "the program to run if the kind is exec"),
    key("notify.secret", Text, "", FileOnly, "the name of a key in the section notify of secrets.toml"),
    key("notify.ca_file", Path, "", FileOnly, "the CA certificates for HTTPS. By default the machine's"),
    key("notify.min_severity", Word(&["info", "warning", "critical"]), "\"warning\"", FileOnly,
        "alarms below this severity are not sent"),
    key("notify.kinds", Words, "[]", FileOnly, "the kinds of events that are sent too"),
    key("notify.every", Word(&[]), "\"1m\"", FileOnly,
        "how often an Alertmanager hears of a lasting alarm: 10s to 10m"),

    key("replace.spares", Texts, "[]", FileOnly,
        "empty directories on other disks, which take the place of a failed or slow volume"),
    key("replace.volume", Command, "", FileOnly, "provides a new volume if no spare will do"),
    key("replace.machine", Command, "", FileOnly, "provides a new machine, and delivers its file"),
    key("replace.ca_dir", Path, "", FileOnly, "the directory with ca.pem and ca.key, for replace.machine"),
    key("replace.failed_after_s", Number(0, 604_800, Seconds), "60", Live,
        "a disk that has failed for this long is replaced. 0: never"),
    key("replace.slow_after_s", Number(0, 604_800, Seconds), "600", Live,
        "a volume or a machine that has been slow for this long is replaced. 0: never"),
    key("replace.lost_after_s", Number(0, 604_800, Seconds), "600", Live,
        "a machine that has not reported for this long is replaced. 0: never"),
    key("replace.timeout_s", Number(1, 86_400, Seconds), "600", Live, "the time limit of both programs"),

    key("dns.zone", Text, "", AgentRestart, "the DNS zone with the names of the cluster"),
    key("dns.port", Number(0, 65_535, Count), "53", FileOnly, "where the nodes answer. 0: nowhere"),
    key("dns.ttl", Number(1, 5, Seconds), "1", AgentRestart, "how long resolvers may keep an answer"),
    key("dns.update.server", Text, "", FileOnly, "another DNS server that gets the names"),
    key("dns.update.key_name", Text, "", FileOnly, "the name of the key that signs the updates"),
    key("dns.update.key_file", Path, "", FileOnly, "the file with this key, in the format of BIND"),

    key("store.url", Url, "", FileOnly, "where the backups go"),
    key("store.key_file", Path, "", FileOnly, "the store's keys. By default store.key in the node directory"),
    key("store.interval_ms", Number(200, 60_000, Milliseconds), "1000", Live,
        "how often the transaction log (WAL or binlog) is archived: about what is lost with all nodes"),
    key("store.backup_every_h", Number(1, 168, Hours), "24", Live,
        "the longest time between two base backups"),
    key("store.backup_window", Text, "", Live, "when automatic base backups begin, in UTC: 02:00-04:00"),
    key("store.backup_mb_s", Number(1, 100_000, MebibytesPerSecond), "200", Live,
        "how fast a base backup reads"),
    key("store.retention_days", Number(1, 35, Days), "7", Live,
        "how far back point-in-time recovery reaches"),
    key("store.keep_daily", Number(0, 366, Count), "0", Live,
        "the number of days for which one base backup each is kept"),
    key("store.keep_weekly", Number(0, 260, Count), "0", Live,
        "the number of weeks for which one base backup each is kept"),
    key("store.keep_monthly", Number(0, 240, Count), "0", Live,
        "the number of months for which one base backup each is kept"),
    key("store.verify_every_h", Number(0, 8760, Hours), "168", Live,
        "the time between two test restores. 0: none"),
    key("store.verify_dir", Path, "", FileOnly,
        "where a test restore puts its data. By default in the node directory"),
    key("store.verify_start", Switch, "", Live,
        "whether a test restore of a volume starts the database. By default only with an unchanged preset"),
    key("store.allow_unconditional", Switch, "false", AgentRestart,
        "whether to accept a store without conditional writes, which can't refuse to overwrite an object"),

    key("autoscaling.metric", Word(&["cpu", "connections"]), "", Live,
        "what decides the number of read replicas"),
    key("autoscaling.target", Number(1, 100_000, Count), "", Live,
        "the target CPU usage in percent, or the target number of sessions per database"),
    key("autoscaling.min", Number(0, 15, Count), "0", Live, "the fewest replicas"),
    key("autoscaling.max", Number(0, 15, Count), "", Live, "the most replicas"),
    key("autoscaling.window_s", Number(2, 3600, Seconds), "60", Live,
        "the metric is averaged over this time"),
    key("autoscaling.scale_out_cooldown_s", Number(0, 86_400, Seconds), "300", Live,
        "the time from one scale-out to the next"),
    key("autoscaling.scale_in_cooldown_s", Number(0, 86_400, Seconds), "300", Live,
        "the time from any change to a scale-in"),
    key("autoscaling.disable_scale_in", Switch, "false", Live, "whether surplus replicas stay"),
    key("autoscaling.up", Command, "", FileOnly, "starts a replica"),
    key("autoscaling.down", Command, "", FileOnly, "removes a replica"),
    key("autoscaling.hook_timeout_s", Number(1, 86_400, Seconds), "", Live,
        "the time limit of both programs. By default 300, and at most start_timeout_s"),
    key("autoscaling.start_timeout_s", Number(10, 86_400, Seconds), "900", Live,
        "the time from up to the replica's first report"),
    key("autoscaling.drain_timeout_s", Number(10, 86_400, Seconds), "300", Live,
        "how long the sessions of a replica may delay its removal"),
];

impl SettingKey {
    /// Returns the declaration of a key.
    #[must_use]
    pub fn named(name: &str) -> Option<&'static Self> {
        let of_member = crate::member_key(name).map(|(_, field)| format!("members.{field}"));
        let name = of_member.as_deref().unwrap_or(name);
        let covers = |pattern: &str| pattern.strip_suffix('*').is_some_and(|table| name.starts_with(table));
        KEYS.iter().find(|key| key.name == name || covers(key.name))
    }

    /// The type and the range, in words.
    #[must_use]
    pub fn allowed(&self) -> String {
        self.kind.allowed()
    }

    /// All allowed values, if they are few.
    #[must_use]
    pub fn choices(&self) -> &'static [&'static str] {
        match self.kind {
            Word(words) => words,
            Switch => &["true", "false"],
            _ => &[],
        }
    }
}

/// The keys of a table, without its name. The table at the top has an empty name.
pub(crate) fn keys_below(table: &str) -> impl Iterator<Item = &'static str> {
    KEYS.iter().filter_map(move |key| match table {
        "" => Some(key.name),
        _ => key.name.strip_prefix(table)?.strip_prefix('.'),
    })
}

/// The key that somebody has misspelt, or has written without its table or its unit.
pub(crate) fn key_meant_by(typed: &str) -> Option<&'static str> {
    let slips = |key: &SettingKey| {
        let without_table = key.name.rsplit('.').next().unwrap_or(key.name);
        let has_unit = matches!(key.kind, Number(_, _, unit) if unit != Count);
        let without_unit = key.name.rsplit_once('_').filter(|_| has_unit).map_or(key.name, |(stem, _)| stem);
        [key.name, without_table, without_unit]
            .map(|name| strsim::osa_distance(typed, name))
            .into_iter()
            .min()
    };
    let near = KEYS.iter().filter(|_| typed.len() < 100).filter_map(|key| Some((slips(key)?, key.name)));
    near.min().filter(|(slips, _)| *slips <= (typed.len() / 5).min(2)).map(|(_, name)| name)
}

#[cfg(test)]
mod tests {
    use super::*;

    const ROOT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../..");

    #[test]
    fn defaults_are_allowed_and_no_token_sets_a_path_or_a_command() {
        for key in KEYS {
            if let Some(default) = key.default {
                assert_eq!(key.kind.check(&default.parse().unwrap()), Ok(()), "{}", key.name);
            }
            assert!(!matches!(key.kind, Path | Command) || key.effect == FileOnly, "{}", key.name);
        }
    }

    #[test]
    fn the_keys_of_the_releases_remain() {
        let retired = std::fs::read_to_string(format!("{ROOT}/tests/formats/retired.txt")).unwrap();
        let fields = retired.lines().filter_map(|line| line.split_once(':')?.0.split_once('.'));
        let mut found = 0;
        for (of, field) in fields {
            let key = match (of, of.strip_suffix("Table")) {
                ("ConfigFile", _) => field.to_owned(),
                (_, Some("Member")) => format!("members.{field}"),
                (_, Some("DnsUpdate")) => format!("dns.update.{field}"),
                (_, Some(table)) => format!("{}.{field}", table.to_lowercase()),
                _ => continue,
            };
            assert!(SettingKey::named(&key).is_some() || keys_below(&key).next().is_some(), "{key}");
            found += 1;
        }
        assert!(found > 90, "{found}");
    }

    #[test]
    fn the_reference_is_up_to_date() {
        const HEAD: &str = "| key | values | default | a change | meaning |\n|---|---|---|---|---|\n";
        let path = format!("{ROOT}/docs/keys.md");
        let page = std::fs::read_to_string(&path).unwrap();
        let row = |key: &SettingKey| {
            let default = key.default.map(|value| format!("`{value}`")).unwrap_or_default();
            let (name, effect) = (key.name, key.effect.words());
            format!("| `{name}` | {} | {default} | {effect} | {} |\n", key.allowed(), key.help)
        };
        let wanted =
            [page.split(HEAD).next().unwrap(), HEAD, &KEYS.iter().map(row).collect::<String>()].concat();
        if std::env::var_os("TRINE_WRITE_KEYS").is_some() {
            return std::fs::write(path, wanted).unwrap();
        }
        assert!(page == wanted, "docs/keys.md is outdated: run this test with TRINE_WRITE_KEYS=1");
    }
}
