//! The parts of a trouble that reports, commands and events name. [`Trouble`](crate::Trouble) is the whole.

use std::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::NodeName;

/// How much a trouble matters.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum TroubleSeverity {
    /// Good to know. Nobody has to do anything.
    Info,
    /// Clients notice nothing, but the next failure may affect them.
    Warning,
    /// Clients are affected, or will be soon.
    Critical,
}

impl fmt::Display for TroubleSeverity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Info => "info",
            Self::Warning => "warning",
            Self::Critical => "critical",
        })
    }
}

/// The result of one check that a node has made because of a trouble.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize, JsonSchema)]
pub struct TroubleCheck {
    /// The node that has made the check.
    pub node: NodeName,
    /// What was checked, for example `agent n2`.
    pub check: String,
    /// Whether all is well.
    pub ok: bool,
    /// What the node has found, in a few words.
    pub text: String,
}

impl TroubleCheck {
    /// The maximum number of checks of one trouble.
    pub const MAX_COUNT: usize = 40;

    /// The maximum length of `check` and of `text`, in bytes.
    pub const MAX_BYTES: usize = 200;
}

/// What an event says about a trouble.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct TroubleEvent {
    /// The stable id of the trouble.
    pub id: String,
    /// How much the trouble matters.
    pub severity: TroubleSeverity,
    /// What has happened to the trouble.
    pub step: TroubleStep,
    /// When the trouble began, in milliseconds since the Unix epoch.
    #[serde(default)]
    pub since_ms: u64,
    /// Whether the trouble was an alarm at this step. A person may acknowledge a trouble earlier.
    #[serde(default)]
    pub is_alarm: bool,
}

/// A step in the life of a trouble that leaves an event.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum TroubleStep {
    /// The trouble has become an alarm.
    Raised,
    /// A person takes care of the trouble.
    Acknowledged,
    /// The trouble is over. It was an alarm.
    Over,
    /// The trouble is over, and never was an alarm.
    Passed,
}

/// A [`Problem`](crate::Problem) in the form that releases know.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeProblem {
    /// The kind of the problem. It gives the trouble its id.
    pub kind: ProblemKind,
    /// The other node that the problem is about.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub other: Option<NodeName>,
    /// The problem in one sentence, which may change while the problem lasts.
    pub text: String,
}

impl NodeProblem {
    /// The beginning of the text of a problem whose kind is [`ProblemKind::Other`], because that enum can't
    /// grow.
    pub const EXPOSED_ACCOUNTS: &str = "accounts for localhost can log in from the network";
    /// Another such beginning.
    pub const TWO_WRITERS: &str = "another cluster with this name writes to the same store";
}

/// The kind of a node's problem.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ProblemKind {
    /// The agent can't bring the database to its goal: a start, a copy or a repair fails.
    GoalFails,
    /// The node can't lead, or go on leading.
    CannotLead,
    /// The engine of a primary has raised an alarm.
    Database,
    /// A standby does not apply what it receives.
    ReplayStuck,
    /// The database has been starting for a long time.
    NotReady,
    /// The health check of the database fails.
    Unwell,
    /// The node, or the other node, waits for one of its disks.
    DiskMissing,
    /// The disk has little free space.
    DiskSpace,
    /// Readers of a standby see old data.
    Lag,
    /// The agent can't reach the agent of the other node.
    Link,
    /// The member lists of this node and the other node differ.
    MemberLists,
    /// The node's `trine.toml` differs from those of the others, or from what is in force.
    Settings,
    /// The content of the other node's copy differs from the primary's.
    CopiesDiffer,
    /// Notifications wait, because a receiver does not accept them. The leader of consensus reports this.
    Notifications,
    /// The rollout has waited for the same thing for long. The leader of consensus reports this.
    Rollout,
    /// A volume or a machine can't be replaced without a person. The leader of consensus reports this.
    Replacement,
    /// The DNS server does not accept the cluster's names. The leader of consensus reports this.
    DnsUpdate,
    /// The writer endpoint does not serve this node's probes, which connect as clients do.
    WriterEndpoint,
    /// The disk hangs, or refuses small writes.
    Disk,
    /// The store lacks log or base backups, or the node can't use the store.
    Store,
    /// A read replica is stale or silent, or the node can't reach the replica.
    Replicas,
    /// A hook of the autoscaling fails, or a new read replica has not reported. The leader of consensus
    /// reports this.
    Autoscaling,
    /// A certificate expires within 30 days.
    CertificateExpiry,
    /// A certificate expires within 7 days, or has expired.
    CertificateExpiryClose,
    /// The node refuses the files in its `tls/`.
    CertificateFiles,
    /// A kind that this version does not know.
    #[serde(other)]
    Other,
}
