//! The table of all metrics.

use std::borrow::Cow;
use std::fmt;

use prometheus_client::encoding::EncodeMetric;
use prometheus_client::registry::{Registry, Unit};

use crate::definition::split_unit;
use crate::{Counter, Definition, Family, Gauge, Histogram, Instrument, MeasuredCounter, Reading};

/// Whether the history keeps the values of a metric.
macro_rules! is_kept {
    () => {
        false
    };
    (kept) => {
        true
    };
}

/// Defines the metrics, in sections. A line contains the name, the kind, the labels, the word `kept` if the
/// history keeps the metric, the condition under which the metric exists (if any), and the meaning. A name
/// ends with the unit. The last sentence of a meaning has no full stop, because the registry adds one.
macro_rules! metrics {
    ($($section:literal {$(
        $name:ident: $kind:ident[$($label:ident),*] $($kept:ident)? $((if $condition:literal))?
            $meaning:literal;
    )*})*) => {
        /// The metrics of a node: one [`Family`] for each metric.
        #[derive(Debug)]
        pub struct Metrics {
            registry: Registry,
            $($(
                #[doc = $meaning]
                pub $name: Family<$kind, { <[&str]>::len(&[$(stringify!($label)),*]) }>,
            )*)*
        }

        /// The definitions of all metrics, in the order of the documentation.
        pub const DEFINITIONS: &[Definition] = &[$($(Definition {
            section: $section,
            name: stringify!($name),
            kind: <$kind as Instrument>::KIND,
            labels: &[$(stringify!($label)),*],
            condition: concat!($($condition)?),
            meaning: $meaning,
        },)*)*];

        impl Metrics {
            /// Creates the metrics of a node. None of them has a value yet.
            #[must_use]
            pub fn new(cluster: &str, node: &str) -> Self {
                let label = |name: &'static str, value: &str| -> (Cow<'static, str>, Cow<'static, str>) {
                    (Cow::Borrowed(name), Cow::Owned(value.to_owned()))
                };
                let labels = [label("cluster", cluster), label("node", node)];
                let mut metrics = Self {
                    registry: Registry::with_prefix_and_labels("trine", labels.into_iter()),
                    $($($name: Family::new([$(stringify!($label)),*]),)*)*
                };
                $($(register(&mut metrics.registry, stringify!($name), $meaning, metrics.$name.clone());)*)*
                metrics
            }

            /// Reads the values that the history keeps.
            pub(crate) fn kept_readings(&self) -> Vec<(String, Reading)> {
                let mut kept = Vec::new();
                $($(if is_kept!($($kept)?) {
                    kept.extend(self.$name.readings(stringify!($name)));
                })*)*
                kept
            }

            /// Gives every metric a value. Each label has its own name as its value, with `suffix`.
            #[cfg(test)]
            pub(crate) fn fill(&self, suffix: &str) {
                $($(self.$name.fill(suffix);)*)*
            }
        }
    };
}

metrics! {
    "The cluster, as the node sees it" {
        info: Gauge[version, engine, engine_version, zone]
            "Always 1. The labels describe the node: `version` is the agent's, `engine_version` the \
             database's. For a database on a volume, `engine_version` is empty";
        nodes: Gauge[] "The number of nodes in the cluster";
        node_state: Gauge[state] "1 for the present state of the node, as `trine status` names it";
        primary: Gauge[] "1 if the node is the primary";
        sync_member: Gauge[] "1 if the sync rule names the node as a standby";
        writable: Gauge[] kept "1 if commits succeed";
        health: Gauge[health]
            "1 for the present health of the cluster: `healthy`, `degraded` or `unavailable`";
        following: Gauge[] "1 while the cluster follows another site or a server";
        source_lag_seconds: Gauge[] (if "the node follows another site or a server")
            "The replication lag: the age of the newest state of the source that the node has in full";
        paused: Gauge[] "1 if automatic repair is paused";
        caution: Gauge[] "1 while the cluster is cautious";
        avoided_zones: Gauge[] "The number of zones that are avoided";
        held_repairs: Gauge[] "The number of repairs that the observer or a pause holds";
        observer_failures: Counter[] "The requests of this node that the observer has not answered";
        pending_restart: Gauge[] (if "the database is PostgreSQL")
            "1 if settings of the database have changed and need a restart";
        epoch: Gauge[] "The number of the present epoch";
        last_event: Gauge[] "The number of the latest event";
        alarm: Gauge[alarm, severity] (if "there is an alarm") "1 while the alarm lasts";
        events: Counter[kind] "The events of the cluster since the agent has started";
        requests: Counter[request, outcome]
            "The operator requests that have ended since the agent has started, `done` or `failed`";
        failovers: Counter[kind]
            "The changes of the primary since the agent has started. `failover`: without the help of the old \
             primary. `switchover`: by a clean handover. `restart`: the same node leads again";
        failover_seconds: Histogram[kind]
            "The time without an open primary. It begins with the last renewal of the old primary's lease, \
             or with the start of the switchover";
    }
    "The store" {
        store_behind_seconds: Gauge[] kept (if "the cluster has a store and a primary")
            "The archiving lag: the age of the oldest transaction log that is not in the store, and would be \
             lost with all nodes";
        store_behind_bytes: Gauge[] (if "the cluster has a store and a primary")
            "The amount of transaction log (WAL or binlog) that is not archived yet";
        store_last_backup_timestamp_seconds: Gauge[]
            (if "the newest transaction log in the store has a base backup")
            "When the newest base backup without a name began, as a Unix time";
        store_last_verified_timestamp_seconds: Gauge[] (if "a backup in the store was verified")
            "When a backup was last restored and checked, as a Unix time";
    }
    "Read replicas" {
        replicas: Gauge[state] (if "the cluster has a store") "The read replicas that report to the node";
        replica_staleness_seconds: Gauge[replica] (if "the replica has data")
            "The age of the data that new sessions of a read replica see";
        replica_sessions: Gauge[replica] (if "a replica reports") "The sessions of a read replica";
        replica_weight: Gauge[replica] (if "a replica reports")
            "A read replica's share of new sessions. A standby without lag has 1";
        autoscaling_desired_replicas: Gauge[] (if "the autoscaling is configured")
            "The number of read replicas that the present load needs";
        autoscaling_load_ratio: Gauge[] (if "the autoscaling has measured its metric")
            "The metric of the autoscaling, divided by its target";
    }
    "Consensus and the lease" {
        consensus_leader: Gauge[] "1 if the node is the Raft leader";
        consensus_has_leader: Gauge[] "1 if the node knows a leader that has a majority";
        consensus_applied_index: Gauge[] "The number of Raft log entries that the node has applied";
        consensus_commit_seconds: Histogram[] kept "The time from a proposal of the node to its outcome";
        lease_seconds: Gauge[] "The length of the primary's lease";
        lease_renewal_seconds: Histogram[peer] kept
            "The time until a voter has answered a request to renew the lease. Only the primary sends such \
             requests";
        lease_left_seconds: Histogram[] kept
            "What was left of the lease at each renewal. A primary that has nothing left is fenced";
        heartbeats_late: Counter[] "The heartbeats that came late by more than a quarter of the lease";
        fences: Counter[reason]
            "How often the node was fenced. `lease`: its lease ran out. `epoch`: a newer epoch began. \
             `database`: its database failed. `disk`: its disk failed";
    }
    "Replication" {
        streaming: Gauge[] "1 if the node is a standby that streams from the primary";
        sync_standbys: Gauge[] "The number of standbys in the sync rule";
        sync_acks_required: Gauge[] "How many of these standbys must have a commit before it is acknowledged";
        replication_lag_seconds: Gauge[] kept (if "the lag is known")
            "The age of the data that readers see on the node. 0 on the primary";
        replication_lag_bytes: Gauge[] kept (if "the lag is known")
            "The amount of transaction log that the node does not have yet. 0 on the primary";
        standby_lag_bytes: Gauge[standby, stage] kept
            (if "the node is the primary, and its database is PostgreSQL or on a volume")
            "The amount of WAL or volume log that has not yet been `sent` to the standby (only PostgreSQL), \
             or `flushed` or `replayed` by it";
        slot_retained_bytes: Gauge[slot] (if "the database is PostgreSQL and has slots")
            "The amount of WAL that is retained for a replication slot";
        slot_retained_max_bytes: Gauge[] (if "the database is PostgreSQL and has a limit")
            "The maximum amount of WAL that is retained for a replication slot. A slot that needs more is \
             invalidated";
        rejoins: Counter[how]
            "How the node came to replicate from the primary: `follow` (it began to follow a primary), \
             `rewind`, `rebuild`, or `clone` (it had no data)";
        copy_done_bytes: Gauge[]
            "The bytes copied so far while the node is cloned or rebuilt. 0: no copy is in progress";
        copy_total_bytes: Gauge[] "The size of this copy. 0: the size is not known";
    }
    "Endpoints" {
        sessions: Gauge[endpoint] kept "The clients' sessions, including those that wait for a database";
        sessions_held: Gauge[endpoint] kept "The sessions that wait for a database";
        sessions_starting: Gauge[endpoint] "The connections in their startup phase";
        sessions_max: Gauge[endpoint] "The maximum number of sessions";
        connections: Counter[endpoint, result]
            "The connections. `accepted` counts all of them. `refused`, `invalid` (its first bytes or TLS) \
             and `expired` (it waited too long for a database) count those that became no session";
        sessions_ended: Counter[endpoint, reason]
            "The sessions that the endpoint has ended. `route`: another node leads. `lease`: the primary has \
             no lease. `sync`: the wait of a commit for the standbys was cancelled";
        sessions_moved: Counter[endpoint] "The sessions that went on with a new connection to a database";
        sessions_not_moved: Counter[endpoint, reason]
            "The sessions that ended because they could not move. `unplanned`: their database was lost";
        dial_errors: Counter[endpoint] "The failed attempts to reach a database";
        endpoint_bytes: Counter[endpoint, direction] kept
            "The bytes from clients (`in`) and to clients (`out`)";
        reader_wait_seconds: Histogram[]
            "How long the requests of strong readers have waited until their database had all commits";
        reader_waits_failed: Counter[] "The waits of strong readers after which a session had to move or end";
        hold_seconds: Histogram[endpoint] kept
            "How long clients have waited for a database, of those that waited";
    }
    "Probes" {
        probe_disk_seconds: Histogram[what] kept
            "The time of a small write to the disk of a directory of the node";
        probe_database_seconds: Histogram[kind] kept (if "the node has probed the writer endpoint")
            "The time of a successful probe of the availability: a connection, a login, and a `commit` on \
             PostgreSQL or a `read` on other databases";
        probe_peer_seconds: Histogram[peer] kept (if "the cluster has several nodes")
            "The time of a call to another node";
        slow: Gauge[part] "1 if this part of the node is much slower than on the other nodes, otherwise 0";
        part_latency_seconds: Gauge[part] (if "the agent has run for some seconds")
            "The median of the last 10 s that the nodes are compared by: a flush on a disk or by the \
             database (`commits`), or the time in which the node gets 1 ms of a `processor`";
        link_round_trip_seconds: Gauge[peer] (if "the other node answers")
            "The median time of a call to another node in the last 10 s";
        link_loss_ratio: Gauge[peer] (if "the other node answers")
            "The share of the calls of the last 20 s that packet loss has held up";
    }
    "The machine" {
        time_seconds: Gauge[] "The clock of the node at the scrape, in seconds since the Unix epoch";
        cpu_seconds: Counter[mode] kept "The time of all CPUs. `steal` went to other virtual machines";
        memory_size_bytes: Gauge[] "The size of the memory";
        memory_available_bytes: Gauge[] kept "The memory that programs can still get";
        swap_used_bytes: Gauge[] kept "The swap space in use";
        filesystem_size_bytes: Gauge[what] "The size of the file system of a directory of the node";
        filesystem_free_bytes: Gauge[what] kept "The free space in this file system";
        filesystem_files_free: Gauge[what] (if "the file system has a limit")
            "The number of files that can still be created there";
        disk_operations: Counter[what, direction] kept (if "the kernel counts them")
            "The reads and writes of the disk of this file system";
        disk_bytes: Counter[what, direction] kept (if "the kernel counts them")
            "The bytes read and written there";
        disk_seconds: Counter[what, direction] kept (if "the kernel counts them")
            "The time of all reads and writes together";
        disk_queue: Gauge[what] kept (if "the kernel counts them") "The reads and writes that are under way";
        network_bytes: Counter[direction] kept
            "The bytes that all network interfaces together receive and transmit, without the loopback \
             interface";
        pressure_seconds: Counter[resource, kind] (if "the kernel measures it")
            "The time in which `some` processes, or all of them (`full`), waited for the resource (PSI)";
    }
    "The database" {
        database_up: Gauge[] kept "1 if the database runs and answers";
        database_start_time_seconds: Gauge[] (if "the database is PostgreSQL, MariaDB or MySQL")
            "The start of the database, in seconds since the Unix epoch";
        database_connections: Gauge[state] kept (if "the database is PostgreSQL, MariaDB or MySQL")
            "The clients' connections: `active`, `idle`, or `idle_in_transaction`";
        database_connections_max: Gauge[] (if "the database is PostgreSQL, MariaDB or MySQL")
            "The maximum number of connections";
        database_size_bytes: Gauge[] (if "the database is PostgreSQL, MariaDB or MySQL")
            "The size of the data without the transaction log";
        database_log_bytes: Gauge[] kept (if "the database has run since the start of the agent")
            "The size of the transaction log on disk: the WAL, the binlog and relay log, or a volume's log";
        database_log_generated_bytes: MeasuredCounter[] kept
            (if "the database has run since the start of the agent")
            "The amount of transaction log that was written";
        database_transaction_age_ids: Gauge[] (if "the database is PostgreSQL")
            "The age of the oldest unfrozen transaction ID. PostgreSQL stops writes before the wraparound at \
             2 billion";
        database_oldest_transaction_seconds: Gauge[] kept
            (if "the database is PostgreSQL, MariaDB or MySQL")
            "The age of the oldest open transaction. 0: no transaction is open";
        database_checkpoint_age_seconds: Gauge[] (if "the database is PostgreSQL or on a volume")
            "The time since the last checkpoint";
        database_transactions: MeasuredCounter[result] kept
            (if "the database is PostgreSQL, MariaDB or MySQL")
            "The transactions that were committed (`commit`) and rolled back (`rollback`, only PostgreSQL). \
             MariaDB and MySQL count only transactions that have changed data";
        database_deadlocks: MeasuredCounter[] (if "the database is PostgreSQL, MariaDB or MySQL")
            "The deadlocks";
        database_cache: MeasuredCounter[result] kept (if "the database is PostgreSQL, MariaDB or MySQL")
            "The pages that were found in the database's cache (`hit`) and not found there (`miss`)";
        flow_control_delay_seconds: Gauge[]
            "How long flow control delays each commit, because no standby replays fast enough";
        commit_seconds: Gauge[part] kept
            (if "the node is the primary, and a commit was measured in the last 2 s")
            "How long a commit takes until it is on the primary's disk (`local`), and how long it then waits \
             for the standbys (`replication`). On PostgreSQL, the agent measures two small commits of its \
             own. On a volume, the values are averages of the database's syncs. On MariaDB and MySQL, \
             `replication` is the average wait of the clients' commits, and `local` is the time of a flush \
             of the redo log";
    }
    "Availability and trine itself" {
        availability_minutes: Counter[verdict] (if "availability is measured")
            "The minutes in which the cluster was `up`, was `down`, or was not probed (`unknown`)";
        unavailable_seconds: Counter[kind] (if "availability is measured")
            "The seconds in which no write succeeded: `planned` if a person had asked for another primary, \
             and `unplanned` otherwise";
        notifications: Counter[target, result] (if "there are targets")
            "The attempts of this node to deliver a notification: `accepted` or `failed`";
        notifications_waiting: Gauge[] (if "there are targets")
            "The notifications that are not delivered yet. Only the leader of consensus has any";
        dns_queries: Counter[kind, rcode] (if "DNS is switched on") "The answered DNS queries";
        api_requests: Counter[path, code] (if "there were requests")
            "The requests to the API, by the first two parts of their path. `other`: there is no such path";
        certificate_expiry_time_seconds: Gauge[which] (if "the node has read its certificates")
            "When the certificate of the `node`, `database` or `ca` expires, in seconds since the Unix epoch";
        collector_age_seconds: Gauge[collector]
            "The age of the figures of the `machine` and of the `database`, which are read in the background";
        process_cpu_seconds: Counter[] kept "The CPU time of the agent";
        process_resident_memory_bytes: Gauge[] kept "The memory of the agent";
        process_open_fds: Gauge[] "The open files and sockets of the agent";
        process_start_time_seconds: Gauge[] "The start of the agent, in seconds since the Unix epoch";
    }
}

/// The metrics of Amazon CloudWatch for RDS, and the expressions that give the same values.
pub const CLOUDWATCH: &[(&str, &str)] = &[
    (
        "CPUUtilization",
        "100 * (1 - sum by (cluster, node) (rate(trine_cpu_seconds_total{mode=~\"idle|iowait\"}[1m])) \
         / sum by (cluster, node) (rate(trine_cpu_seconds_total[1m])))",
    ),
    ("DatabaseConnections", "sum by (cluster, node) (trine_database_connections)"),
    ("FreeableMemory", "trine_memory_available_bytes"),
    ("SwapUsage", "trine_swap_used_bytes"),
    ("FreeStorageSpace", "trine_filesystem_free_bytes{what=\"data\"}"),
    ("DiskQueueDepth", "trine_disk_queue{what=\"data\"}"),
    ("ReadIOPS", "rate(trine_disk_operations_total{what=\"data\",direction=\"read\"}[1m])"),
    ("WriteIOPS", "rate(trine_disk_operations_total{what=\"data\",direction=\"write\"}[1m])"),
    ("ReadThroughput", "rate(trine_disk_bytes_total{what=\"data\",direction=\"read\"}[1m])"),
    ("WriteThroughput", "rate(trine_disk_bytes_total{what=\"data\",direction=\"write\"}[1m])"),
    (
        "ReadLatency",
        "rate(trine_disk_seconds_total{what=\"data\",direction=\"read\"}[1m]) \
         / rate(trine_disk_operations_total{what=\"data\",direction=\"read\"}[1m])",
    ),
    (
        "WriteLatency",
        "rate(trine_disk_seconds_total{what=\"data\",direction=\"write\"}[1m]) \
         / rate(trine_disk_operations_total{what=\"data\",direction=\"write\"}[1m])",
    ),
    ("NetworkReceiveThroughput", "rate(trine_network_bytes_total{direction=\"receive\"}[1m])"),
    ("NetworkTransmitThroughput", "rate(trine_network_bytes_total{direction=\"transmit\"}[1m])"),
    ("ReplicaLag", "trine_replication_lag_seconds"),
    ("TransactionLogsDiskUsage", "trine_database_log_bytes"),
    ("BinLogDiskUsage", "trine_database_log_bytes"),
    ("TransactionLogsGeneration", "rate(trine_database_log_generated_bytes_total[1m])"),
    ("OldestReplicationSlotLag", "max by (cluster, node) (trine_slot_retained_bytes)"),
    ("ReplicationSlotDiskUsage", "sum by (cluster, node) (trine_slot_retained_bytes)"),
    ("MaximumUsedTransactionIDs", "trine_database_transaction_age_ids"),
    ("CheckpointLag", "trine_database_checkpoint_age_seconds"),
];

impl Metrics {
    pub(crate) fn registry(&self) -> &Registry {
        &self.registry
    }
}

fn register(
    registry: &mut Registry,
    name: &'static str,
    meaning: &'static str,
    family: impl EncodeMetric + fmt::Debug + Send + Sync + 'static,
) {
    match split_unit(name) {
        (name, Some(unit)) => {
            registry.register_with_unit(name, meaning, Unit::Other(unit.to_owned()), family);
        }
        (name, None) => registry.register(name, meaning, family),
    }
}
