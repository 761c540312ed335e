//! The JSON of a cluster that follows a source, or has a second site.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use trine_protocol::{NodeName, Site, SiteSource, SiteStage, SourceComparison};

/// How a cluster stands towards its source.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct SiteStatus {
    /// The kind of source.
    pub source: SiteSource,
    /// The stage.
    pub stage: SiteStage,
    /// The same for people.
    pub text: String,
    /// Whether it follows with all of its nodes, and nothing fails.
    pub is_well: bool,
    /// How far the first copy is.
    pub progress: Option<String>,
    /// The age of the data in the copies that a promotion needs.
    pub lag_seconds: Option<f64>,
    /// The time of the newest log in the store, in milliseconds since the Unix epoch.
    pub newest_log_ms: Option<u64>,
    /// How much log a server keeps for the cluster. For MariaDB and MySQL: its whole binary log.
    pub kept_bytes: Option<u64>,
    /// What keeps `trine promote` from working now.
    pub obstacle: Option<String>,
    /// Why the latest promotion or demotion was given up.
    pub failure: Option<String>,
    /// Whether nothing of a cancelled move is left on the source.
    pub is_clean: bool,
    /// Whether the site has left the log that the sites share, so that none follows it.
    #[serde(default)]
    pub has_departed: bool,
    /// How the cluster compares with a server whose rows it repeats.
    #[serde(default)]
    pub comparison: Option<SourceComparison>,
    /// How many comparisons people have asked for.
    #[serde(default)]
    pub requested_comparisons: u64,
    /// What fails in the move from a server.
    #[serde(default)]
    pub problem: Option<String>,
}

impl From<&Site> for SiteStatus {
    fn from(site: &Site) -> Self {
        Self {
            source: site.source,
            stage: site.stage,
            text: site.text().to_owned(),
            is_well: false,
            progress: None,
            lag_seconds: None,
            newest_log_ms: None,
            kept_bytes: None,
            obstacle: None,
            failure: site.failure.clone(),
            is_clean: false,
            has_departed: site.shared.is_some(),
            comparison: None,
            requested_comparisons: site.orders.comparisons,
            problem: None,
        }
    }
}

/// What a person wants of a site.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum SiteAction {
    /// Let other sites follow this cluster.
    Allow,
    /// Stop taking writes, and follow.
    Demote,
    /// Take writes.
    Promote,
    /// Follow the site that has replaced this one.
    Follow,
    /// Give the move from a server up.
    Cancel,
    /// Compare the cluster with the server again.
    Compare,
    /// Give the copy of the server up, and make a new one.
    CopyAgain,
}

/// A request about a site. It is refused as unsafe while something is in its way that may pass.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct SiteRequest {
    /// What to do.
    pub action: SiteAction,
    /// Promotes without the source's last changes.
    #[serde(default)]
    pub accept_data_loss: bool,
    /// Only checks the request.
    #[serde(default)]
    pub dry_run: bool,
    /// With `accept_data_loss`: promotes the copies as they are, and leaves the log that the sites share.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub ignore_store: bool,
    /// Promotes although the cluster differs from the server, if the differences have this digest.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub accept_differences: Option<String>,
}

impl From<SiteAction> for SiteRequest {
    fn from(action: SiteAction) -> Self {
        Self {
            action,
            accept_data_loss: false,
            dry_run: false,
            ignore_store: false,
            accept_differences: None,
        }
    }
}

/// The answer to a [`SiteRequest`]. The status shows when it is done.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct SiteAnswer {
    /// What the request does, for people.
    pub effect: String,
    /// In a dry run: whether the store can't be used, so that the effect is that of `ignore_store`.
    #[serde(default)]
    pub ignores_store: bool,
    /// Without a majority: the node with the furthest copy. Only this node takes the request.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node: Option<NodeName>,
}

impl From<String> for SiteAnswer {
    fn from(effect: String) -> Self {
        Self { effect, ignores_store: false, node: None }
    }
}
