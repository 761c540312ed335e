//! Each kind of problem, with all that follows from it. The facts in docs/alarms.md and the console's advice
//! are generated from this table.

use std::time::Duration;

use crate::TroubleSeverity;

/// A row of the table.
#[derive(Clone, Copy, Debug)]
pub struct AlarmFacts {
    /// How the ids of such troubles begin. Programs rely on it.
    pub id: &'static str,
    /// A few words for a heading.
    pub title: &'static str,
    /// How much the problem matters.
    pub severity: TroubleSeverity,
    /// How long the problem must last to become an alarm.
    pub delay: Duration,
    /// Whether the cluster is not healthy meanwhile, even if all of its databases run.
    pub degrades: bool,
    /// What a person should do. `NODE` stands for the node concerned.
    pub remedy: &'static str,
    pub(crate) scope: Scope,
}

/// What the id of a trouble names.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Scope {
    /// No node, whichever reports the problem.
    Cluster,
    /// The problem's other node, or else the reporting one.
    Node,
    /// Both.
    Pair,
}

macro_rules! table {
    (@degrades degrades) => { true };
    (@degrades) => { false };
    ($(
        $kind:ident $id:literal $scope:ident $severity:ident $delay:literal $($bad:ident)?:
        $title:literal $to:literal
    )*) => {
        /// The kind of a problem, and of the trouble and the alarm that it becomes.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum AlarmKind {
            $(#[doc = concat!("`", $id, "`")] $kind,)*
        }

        impl AlarmKind {
            /// Each kind that this version knows.
            pub const ALL: &[Self] = &[$(Self::$kind),*];

            /// Returns the kind's row.
            #[must_use]
            pub const fn facts(self) -> AlarmFacts {
                match self {
                    $(Self::$kind => AlarmFacts {
                        id: $id,
                        title: $title,
                        severity: TroubleSeverity::$severity,
                        delay: Duration::from_secs($delay),
                        degrades: table!(@degrades $($bad)?),
                        remedy: $to,
                        scope: Scope::$scope,
                    },)*
                }
            }
        }
    };
}

// The delays are in seconds. A failover is over within 5, clients give up after about 30, a machine restarts
// within 60, and peaks of load are shorter than 180. With 0, whoever finds the problem has waited enough.
table! {
    NoPrimary "no-primary" Cluster Critical 5 degrades: "No primary"
        "If nodes are still replaying their transaction log, wait. Otherwise bring a missing node back. Only \
         if the nodes are gone for good, run `trine failover --accept-data-loss`: it first shows what would \
         be lost."
    NoMajority "no-majority" Cluster Critical 30 degrades: "No majority"
        "Repair the network, or start the other nodes."
    NotOpen "not-open" Cluster Critical 30 degrades: "The new primary is not open"
        "Check the states of the standbys, and their logs."
    TooFewStandbys "too-few-standbys" Cluster Critical 30 degrades: "Too few standbys"
        "Start the machine or the agent of a missing standby. Commits then resume automatically."
    LastSurvivor "last-survivor" Cluster Critical 0 degrades: "Only one node is left"
        "Bring a standby back, or replace its machine."
    WritesAlone "writes-alone" Cluster Critical 0 degrades: "Commits are not replicated"
        "Bring a standby back: new commits are not replicated."
    WriterEndpoint "writer-endpoint" Cluster Critical 30 degrades: "New clients fail"
        "The message quotes the error that a new client gets. If another alarm names its cause, follow that \
         one."
    ReadOnly "read-only" Cluster Critical 5 degrades: "The primary is read-only"
        "Find out who has made it read-only, and why. Then undo the setting or end the lock that the \
         message names."
    ProbeRefused "probe-refused" Cluster Warning 60 degrades: "The probes are refused"
        "Fix what the message quotes. If the password of app was changed, run `trine rotate password app`."
    AgentUnreachable "agent-unreachable" Node Warning 60 degrades: "A node is unreachable"
        "See whether the machine of NODE runs and has a network. Then start its agent. If the machine is \
         gone for good, prepare a new one, and run `trine node replace NODE`."
    NotJoined "not-joined" Node Warning 60 degrades: "A node has not joined"
        "Start the agent on NODE. If it runs, read its log."
    Link "link" Pair Warning 60: "A network link fails"
        "Check these links for delay and loss. Ports 6401 and 6500 must be open."
    Slow "slow" Node Warning 0 degrades: "A node is slow"
        "Check the part of NODE that the message names. If it remains the primary, run `trine switchover`."
    MemberLists "member-lists" Pair Warning 60: "Member lists differ"
        "Make [[members]] in trine.toml the same on both nodes, and restart their agents."
    Settings "settings-differ" Node Warning 60: "Settings differ"
        "Run the command in the message, or correct trine.toml on NODE."
    DiskSpace "disk-space" Node Critical 0 degrades: "A disk is full"
        "Free some space on NODE, or give it a larger disk."
    DiskNearlyFull "disk-nearly-full" Node Critical 5 degrades: "A disk is nearly full"
        "Remove what the message names as the largest consumer, or enlarge the disk of NODE now."
    DiskFilling "disk-filling" Node Warning 30: "A disk is filling up"
        "Remove what the message names as the largest consumer, or enlarge the disk of NODE."
    DiskMissing "disk-missing" Node Warning 0 degrades: "A disk is missing"
        "Mount the disk on NODE, and the node continues."
    Disk "disk-fails" Node Warning 60 degrades: "A disk fails"
        "Check the disk of NODE that the message names. The node rejoins when it works again, or is replaced."
    GoalFails "goal-fails" Node Warning 60: "A database can't start"
        "Fix the problem that the message names. The agent retries automatically."
    CannotLead "cannot-lead" Node Warning 60: "A node can't be promoted"
        "Fix the problem that the message names. Until then, this node can't be promoted."
    Database "database" Node Warning 0 degrades: "A database needs attention"
        "The message says what the database of NODE needs."
    DatabaseFails "database-fails" Cluster Critical 0 degrades: "The database keeps failing"
        "Read the end of log/database.log on the node that the message names."
    NotReady "database-not-ready" Node Warning 60: "A database is not ready"
        "If NODE is still replaying its transaction log, wait. Otherwise its log/database.log says what the \
         database is waiting for."
    Unwell "database-unwell" Node Warning 60: "A health check fails"
        "See what keeps the database of NODE busy, and read the end of its log/database.log."
    StandbyLost "standby-lost" Node Warning 60 degrades: "A standby is lost"
        "If a rebuild is in progress, wait. Otherwise read the end of log/database.log on NODE, and rebuild \
         the node if necessary."
    ReplayStuck "replay-stuck" Node Warning 0 degrades: "Replay is stuck"
        "If the message quotes a database error, see docs/emergencies.md. Otherwise look for a paused replay \
         on NODE, or for a long query there that holds it up."
    Lag "lag" Node Warning 180 degrades: "A standby lags"
        "Look for a slow disk on NODE, or for a bulk write."
    CopiesDiffer "copies-differ" Node Critical 0 degrades: "The copies differ"
        "Run `trine doctor`: it says which tables differ. Decide which node's data is right before you \
         rebuild one."
    Collation "collation-differs" Node Warning 60: "Collations differ"
        "Give all nodes the same release of the operating system. To continue with that of NODE, run `trine \
         switchover --to NODE`: clients then wait for a check of the indexes on text."
    ExposedAccounts "exposed-accounts" Cluster Warning 0: "Accounts are exposed"
        "Create accounts for '%' for the clients that use these accounts. Then enforce account hosts with \
         endpoint.account_hosts."
    WraparoundClose "wraparound-close" Cluster Critical 0 degrades: "Transaction ID wraparound is imminent"
        "End what the message names, and run VACUUM in its database now. A switchover does not help."
    Wraparound "wraparound" Cluster Warning 0: "Transaction ID wraparound is approaching"
        "End what the message names, and run VACUUM in its database. A switchover does not help."
    Sequence "sequence" Cluster Warning 0: "A sequence is running out"
        "Change the column and its sequence to bigint. Inserts fail when no value is left."
    Connections "connections" Node Warning 30: "Connections are running out"
        "Stop or restart the program that the message names. `trine top --all` lists its sessions."
    LoginsRefused "logins-refused" Node Warning 30: "Logins are refused"
        "`trine logs NODE --agent` says why. Correct the client, or the rule."
    BlockedSessions "blocked-sessions" Node Warning 30: "Sessions are blocked"
        "`trine top` shows the chain of locks. Wait for the session at its head, or end it."
    Slot "replication-slot" Node Warning 30: "A replication slot is falling behind"
        "Start the slot's consumer, or drop the slot if nobody needs it."
    Memory "memory" Node Warning 60: "Memory is running out"
        "Stop what the message names, lower the database's memory settings, or give NODE more memory."
    Limit "limit" Node Warning 30: "A limit is nearly reached"
        "Find the program that leaks what the message names, or raise the limit."
    Finding "finding" Node Warning 0: "An urgent finding"
        "Run `trine doctor`, which says what to do."
    Store "store" Node Warning 60 degrades: "Backups are at risk"
        "The backups are at risk. Run `trine store check` on NODE."
    TwoWriters "two-writers" Cluster Critical 0 degrades: "Two clusters take writes"
        "Point all clients at one of the two writers, and stop the other. Keep its data: it has commits that \
         the first lacks."
    Replicas "replicas" Cluster Warning 60 degrades: "A read replica fails"
        "Read the log of the read replica that the message names."
    ReplicaLost "replica-lost" Cluster Warning 30: "A read replica is lost"
        "Start the read replica again. If it is gone for good, acknowledge this alarm, which ends it."
    Autoscaling "autoscaling" Cluster Warning 60 degrades: "Autoscaling fails"
        "Check the hooks and settings of [autoscaling]."
    CertificateExpiry "certificate-expiry" Node Warning 0: "A certificate expires"
        "Replace it as the message says."
    CertificateExpiryClose "certificate-expiry-close" Node Critical 0 degrades: "A certificate expires soon"
        "Replace it now as the message says: NODE or its clients will be cut off."
    CertificateFiles "certificate-files" Node Warning 60: "Certificate files are rejected"
        "Correct the files on NODE before it restarts."
    Caution "caution" Cluster Warning 60: "Repairs are on hold"
        "Look for a common cause of the failures. Then repair the nodes, or run `trine resume`."
    Replacement "replacement-stopped" Cluster Warning 0 degrades: "A replacement has stopped"
        "Fix the problem that the message names, and the cluster retries. Or run the command in the message."
    Rollout "rollout-stopped" Cluster Warning 180: "A change is stuck"
        "Fix the problem that the message names, or roll back with `trine settings --revert`."
    DnsUpdate "dns-update-fails" Cluster Warning 60 degrades: "DNS updates fail"
        "Check the external DNS server and the key."
    Notifications "notifications-waiting" Cluster Warning 60: "Notifications are not delivered"
        "Check the target with `trine notify test`."
    OldRelease "old-release" Node Warning 0 degrades: "A node runs an old release"
        "Install the version of trine that the other nodes run on NODE, and restart its agent."
    Other "other" Pair Warning 60: "An unknown problem"
        "Read the log of the node that the message names."
}
